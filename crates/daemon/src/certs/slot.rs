//! Creates and verifies the self-signed certificates of slots.
//!
//! A worker creates each slot's certificate and reports its fingerprint. The leader sends the fingerprint to the
//! topology's other slots, which pin it. The certificate therefore grants no other access, no machine needs a signing
//! key, and a slot can reconnect while the masters are unavailable.

use std::sync::Arc;

use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, SignatureScheme};
use squall_types::cluster::{Fingerprint, SlotId, TopologyName};

use super::authority::CertError;
use crate::Sha256;

/// A slot's certificate and its key.
#[derive(Clone, PartialEq, Eq)]
pub struct SlotCredential {
    /// The certificate, in DER.
    pub certificate: Vec<u8>,
    /// The private key, in PKCS #8 DER.
    pub key: Vec<u8>,
}

impl std::fmt::Debug for SlotCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "credential {:?}", self.fingerprint())
    }
}

impl SlotCredential {
    /// Generates a credential for a slot that runs `topology`.
    ///
    /// # Errors
    /// Fails if the system provides no randomness.
    pub fn generate(slot: &SlotId, topology: &TopologyName) -> Result<Self, CertError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, topology.as_str());
        // The name is informational. Peers verify only the fingerprint.
        let name = format!("squall:slot:{topology}:{}:{}", slot.worker, slot.number);
        params.subject_alt_names.push(SanType::URI(name.try_into().map_err(CertError::SigningFailed)?));
        let key = KeyPair::generate().map_err(CertError::SigningFailed)?;
        let certificate = params.self_signed(&key).map_err(CertError::SigningFailed)?;
        Ok(Self { certificate: certificate.der().to_vec(), key: key.serialize_der() })
    }

    /// Returns the fingerprint that peers pin.
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::from_bytes(Sha256::of(&self.certificate))
    }
}

/// The peer presented a certificate other than the pinned one.
#[derive(Debug, thiserror::Error)]
#[error("the certificate does not match the slot's fingerprint")]
struct FingerprintMismatch;

/// A verifier that accepts only the pinned certificate.
#[derive(Debug)]
pub(super) struct SlotVerifier {
    /// `None` accepts any certificate.
    pub pinned: Option<Fingerprint>,
    pub provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for SlotVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.pinned.is_none_or(|pinned| pinned == Fingerprint::from_bytes(Sha256::of(end_entity))) {
            return Ok(ServerCertVerified::assertion());
        }
        Err(CertificateError::Other(rustls::OtherError(Arc::new(FingerprintMismatch))).into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::super::Identity;
    use super::*;

    #[test]
    fn credentials_are_unique_and_have_no_daemon_identity() {
        let slot = SlotId { worker: "w".parse().unwrap(), number: 3 };
        let made = [(); 2].map(|()| SlotCredential::generate(&slot, &"words".parse().unwrap()).unwrap());
        assert_ne!(made[0].fingerprint(), made[1].fingerprint());
        assert!(Identity::of(&made[0].certificate).is_err());
    }
}
