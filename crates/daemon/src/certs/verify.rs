//! Verifies the kind of a server's certificate, so that a worker signed by the same CA cannot impersonate a master.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, OtherError, SignatureScheme};

use super::identity::Identity;

/// The certificate is signed by the CA, but does not belong to a master.
#[derive(Debug, thiserror::Error)]
#[error("expected a master certificate, found {0}")]
pub struct NotAMaster(pub String);

/// The kinds of server that a client accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// A master.
    Master,
    /// A master or a worker.
    Daemon,
}

impl Expected {
    const fn accepts(self, found: &Identity) -> bool {
        matches!((self, found), (_, Identity::Master(_)) | (Self::Daemon, Identity::Worker(_)))
    }
}

/// A WebPKI verifier that also checks the kind of identity.
#[derive(Debug)]
pub struct KindVerifier(pub Arc<WebPkiServerVerifier>, pub Expected);

impl ServerCertVerifier for KindVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verified = self.0.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)?;
        let found = match Identity::of(end_entity) {
            Ok(found) if self.1.accepts(&found) => return Ok(verified),
            Ok(other) => other.to_string(),
            Err(_) => "an unknown holder".to_owned(),
        };
        Err(CertificateError::Other(OtherError(Arc::new(NotAMaster(found)))).into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
