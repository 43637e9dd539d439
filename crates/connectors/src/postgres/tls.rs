//! Builds the TLS client for a PostgreSQL connection.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme, SupportedProtocolVersion,
};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::certificate::Certificate;
use crate::tls::client;
use crate::tls::pem::{read_certificates, read_key};

/// The checks applied to the server's certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Verify {
    #[default]
    Nothing,
    Chain,
    ChainAndHost,
}

/// The TLS parameters of a URL.
#[derive(Debug)]
pub(super) struct TlsSettings {
    pub verify: Verify,
    /// The trusted authorities. Without a file, the system's are used.
    pub roots: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub versions: Vec<&'static SupportedProtocolVersion>,
    /// Whether the handshake names the host.
    pub has_sni: bool,
}

impl TlsSettings {
    /// Reads the certificate files and returns a connector.
    pub(super) fn connector(&self) -> Result<MakeRustlsConnect, String> {
        self.config().map(MakeRustlsConnect::new)
    }

    /// Reads the certificate files and returns the client's settings.
    pub(super) fn config(&self) -> Result<ClientConfig, String> {
        let roots = match self.verify {
            Verify::Nothing => RootCertStore::empty(),
            _ => client::roots(("sslrootcert", self.roots.as_deref()))?,
        };
        let listed = match self.roots.as_deref().filter(|_| self.verify != Verify::Nothing) {
            Some(path) => read_certificates("sslrootcert", path)?,
            None => Vec::new(),
        };
        #[expect(deprecated, reason = "the other provider, aws-lc, is slow to build")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let verifier = Arc::new(Verifier { verify: self.verify, roots, listed, algorithms });

        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider)).with_protocol_versions(&self.versions);
        let builder =
            builder.map_err(|error| error.to_string())?.dangerous().with_custom_certificate_verifier(verifier);
        let mut config = match self.cert.as_deref().zip(self.key.as_deref()) {
            Some((cert, key)) => builder.with_client_cert_resolver(Arc::new(identity(cert, key, &provider)?)),
            None => builder.with_no_client_auth(),
        };

        config.alpn_protocols = vec![b"postgresql".to_vec()];
        config.enable_sni = self.has_sni;
        Ok(config)
    }
}

/// Reads the client's certificate and key. The library's own check of the pair refuses a version 1 certificate.
fn identity(cert: &Path, key: &Path, provider: &CryptoProvider) -> Result<SingleCertAndKey, String> {
    let chain = read_certificates("sslcert", cert)?;
    let key = provider.key_provider.load_private_key(read_key("sslkey", key)?);
    let key = key.map_err(|error| format!("cannot use `sslkey`: {error}"))?;

    let own = chain.first().and_then(|der| Certificate::parse(der).ok());
    if own.is_none_or(|own| key.public_key().is_some_and(|public| *public != *own.public_key())) {
        return Err("cannot use `sslcert` with `sslkey`: the first certificate is not for this key".to_owned());
    }
    Ok(CertifiedKey::new(chain, key).into())
}

#[derive(Debug)]
struct Verifier {
    verify: Verify,
    roots: RootCertStore,
    /// The certificates in `sslrootcert`. Only these get libpq's wider rules, which no public authority needs.
    listed: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.verify == Verify::Nothing {
            return Ok(ServerCertVerified::assertion());
        }

        let by_web_rules = ParsedCertificate::try_from(certificate).and_then(|parsed| {
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)?;
            if self.verify == Verify::ChainAndHost { verify_server_name(&parsed, host) } else { Ok(()) }
        });

        if let Err(error) = by_web_rules {
            if self.listed.is_empty() {
                return Err(error);
            }

            let certificate = Certificate::parse(certificate)?;
            certificate.verify_chain(intermediates, &self.listed, now, self.algorithms.all)?;
            if self.verify == Verify::ChainAndHost && !certificate.is_for(host) {
                let presented = certificate.names(host);
                return Err(CertificateError::NotValidForNameContext { expected: host.to_owned(), presented }.into());
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        // The library's function refuses a version 1 certificate.
        let certificate = Certificate::parse(certificate)?;
        let scheme = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signature.scheme);
        if scheme.is_some_and(|(_, algorithms)| certificate.has_signed(message, signature.signature(), algorithms)) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let certificate = Certificate::parse(certificate)?;
        verify_tls13_signature_with_raw_key(message, &certificate.public_key().into(), signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
