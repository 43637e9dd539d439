//! Certificate pinning. Slots trust the fingerprints that the leader distributes; no authority signs for a slot.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig,
    SignatureScheme,
};
use squall_types::cluster::{Fingerprint, SlotId};

use super::security::{Security, Tls};

/// A slot's certificate and key, and the authorities that sign for daemons.
pub struct Credential {
    /// The certificate, in DER.
    pub certificate: Vec<u8>,
    /// The private key, as PKCS #8 in DER.
    pub key: Vec<u8>,
    /// The certificates of the daemons' authorities, in DER.
    pub authorities: Vec<Vec<u8>>,
}

/// The current certificate fingerprints of a topology's slots. Clones share the same map.
#[derive(Clone, Default)]
pub struct Known(Arc<RwLock<BTreeMap<SlotId, Fingerprint>>>);

impl Known {
    /// Replaces all fingerprints.
    pub fn are(&self, slots: BTreeMap<SlotId, Fingerprint>) {
        *self.0.write() = slots;
    }

    fn find(&self, certificate: &CertificateDer<'_>, mut is: impl FnMut(&SlotId) -> bool) -> bool {
        let shown = fingerprint(certificate);
        let slots = self.0.read();
        slots.iter().any(|(slot, known)| *known == shown && is(slot))
    }
}

/// Returns a certificate's fingerprint.
pub fn fingerprint(certificate: &[u8]) -> Fingerprint {
    let hash = ring::digest::digest(&ring::digest::SHA256, certificate);
    Fingerprint::from_bytes(hash.as_ref().try_into().expect("a SHA-256 has 32 bytes"))
}

impl Security {
    /// Sets up TLS 1.3 with this certificate, and trusts the known slots. A caller signed by an authority is accepted
    /// too, but not as a slot.
    ///
    /// # Errors
    /// Fails if the certificate or key is invalid, or they do not match.
    pub fn pinned(credential: Credential, known: &Known) -> Result<Self, rustls::Error> {
        #[expect(deprecated, reason = "the other provider, aws-lc, is slow to build")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let chain = vec![CertificateDer::from(credential.certificate)];
        let key = || PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(credential.key.clone()));
        let daemons = daemons(credential.authorities, &provider)?;
        let verifier = Arc::new(Pinned { known: known.clone(), daemons, provider: provider.clone() });
        let versions = [&rustls::version::TLS13];
        let client = ClientConfig::builder_with_provider(provider.clone()).with_protocol_versions(&versions)?;
        let client = client.dangerous().with_custom_certificate_verifier(verifier.clone());
        let mut client = client.with_client_auth_cert(chain.clone(), key())?;
        // Turn off session resumption. Connections are long-lived, and a resumed session could use a certificate that
        // is no longer known.
        client.resumption = rustls::client::Resumption::disabled();
        let server = ServerConfig::builder_with_provider(provider).with_protocol_versions(&versions)?;
        let mut server = server.with_client_cert_verifier(verifier).with_single_cert(chain, key())?;
        server.send_tls13_tickets = 0;
        // Daemons negotiate ALPN; slots do not.
        server.alpn_protocols = vec![b"h2".to_vec()];
        let known = known.clone();
        Ok(Self::Tls(Tls {
            client: Arc::new(client),
            server: Arc::new(server),
            belongs: Arc::new(move |certificate, slot| known.find(certificate, |of| of == slot)),
        }))
    }
}

/// Returns the verifier for daemons, which may probe the slot. Returns `None` without authorities.
fn daemons(
    authorities: Vec<Vec<u8>>,
    provider: &Arc<CryptoProvider>,
) -> Result<Option<Arc<dyn ClientCertVerifier>>, rustls::Error> {
    if authorities.is_empty() {
        return Ok(None);
    }
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(CertificateDer::from(authority))?;
    }
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build();
    Ok(Some(verifier.map_err(|error| rustls::Error::General(error.to_string()))?))
}

/// A verifier that accepts known certificates. The handshake's signature proves possession of the key.
#[derive(Clone)]
struct Pinned {
    known: Known,
    daemons: Option<Arc<dyn ClientCertVerifier>>,
    provider: Arc<CryptoProvider>,
}

impl std::fmt::Debug for Pinned {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pinned").finish_non_exhaustive()
    }
}

impl Pinned {
    fn is_slot(&self, certificate: &CertificateDer<'_>) -> bool {
        self.known.find(certificate, |_| true)
    }

    fn tls12(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn tls13(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

const STRANGER: rustls::Error = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.is_slot(certificate) { Ok(ServerCertVerified::assertion()) } else { Err(STRANGER) }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

impl ClientCertVerifier for Pinned {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        if self.is_slot(certificate) {
            return Ok(ClientCertVerified::assertion());
        }
        match &self.daemons {
            Some(daemons) => daemons.verify_client_cert(certificate, intermediates, now),
            None => Err(STRANGER),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}
