//! The keys, certificates and join tokens of nodes whose certificates the masters issue.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{KeyPair, PublicKeyData as _};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use squall_types::cluster::{Fingerprint, UnixMillis};
use squall_types::strip_bom;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::authority::{CertError, DAY};
use super::expiry::not_after;
use super::identity::{Identity, is_from_node_authority};
use crate::digest::Sha256;

/// The validity of a node's certificate.
pub const NODE_VALIDITY: Duration = DAY.saturating_mul(365);
/// A certificate is renewed once less than this is left, long before the warning of its expiry.
const RENEW_BEFORE: Duration = DAY.saturating_mul(270);

const TOKEN_PREFIX: &str = "sqj1.";

/// A daemon's private key, which never leaves its machine.
pub struct NodeKey(KeyPair);

impl NodeKey {
    /// Generates a key.
    ///
    /// # Errors
    /// Fails if the system has no randomness.
    pub fn generate() -> Result<Self, CertError> {
        KeyPair::generate().map(Self).map_err(CertError::SigningFailed)
    }

    /// Parses a key in PEM.
    pub fn from_pem(text: &str) -> Option<Self> {
        KeyPair::from_pem(text).ok().map(Self)
    }

    /// Returns the private key in PEM.
    pub fn reveal(&self) -> String {
        self.0.serialize_pem()
    }

    /// Returns the public key as a DER `SubjectPublicKeyInfo`.
    pub fn public(&self) -> Vec<u8> {
        self.0.subject_public_key_info()
    }
}

/// A certificate that the nodes' authority has issued.
#[derive(Clone, Debug)]
pub struct NodeCertificate {
    /// The SHA-256 of the public key, by which masters know the daemon.
    pub key: Fingerprint,
    /// The daemon that the certificate names.
    pub identity: Identity,
    valid_from: UnixMillis,
    expires_at: UnixMillis,
}

impl NodeCertificate {
    /// Parses a certificate in DER. Returns `None` if another authority has issued it.
    pub(super) fn from_der(der: &CertificateDer<'_>) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok().filter(|(_, it)| is_from_node_authority(it))?;
        let key = Fingerprint::from_bytes(Sha256::of(certificate.public_key().raw));
        let seconds = u64::try_from(certificate.validity().not_before.timestamp()).unwrap_or(0);
        let valid_from = UnixMillis::new(seconds.saturating_mul(1_000));
        Some(Self { key, identity: Identity::of(der).ok()?, valid_from, expires_at: not_after(der)? })
    }

    /// Parses a certificate in PEM. Returns `None` if another authority has issued it.
    pub fn from_pem(text: &str) -> Option<Self> {
        Self::from_der(&CertificateDer::from_pem_slice(text.as_bytes()).ok()?)
    }

    /// Returns `true` if `now` is within the certificate's validity period.
    pub fn is_valid(&self, now: UnixMillis) -> bool {
        (self.valid_from..=self.expires_at).contains(&now)
    }

    /// Returns `true` if the certificate should be renewed. That includes one from a clock that was ahead.
    pub fn is_due(&self, now: UnixMillis) -> bool {
        !self.is_valid(now) || self.expires_at < now.plus(RENEW_BEFORE)
    }
}

/// Returns `true` if the text of a CA file has the certificate of a nodes' authority.
pub fn has_node_authority(text: &str) -> bool {
    // The authority has issued its own certificate.
    let mut certificates = CertificateDer::pem_slice_iter(text.as_bytes()).flatten();
    certificates.any(|der| X509Certificate::from_der(&der).is_ok_and(|(_, it)| is_from_node_authority(&it)))
}

/// A token with which a node recognises its cluster, and proves that it may join.
pub struct JoinSecret {
    authority: [u8; 32],
    secret: [u8; 32],
}

impl JoinSecret {
    /// Creates a token for the cluster whose CA file has the text `authority`.
    pub fn new(authority: &str, random: [u8; 32]) -> Self {
        Self { authority: Sha256::of(authority.as_bytes()), secret: random }
    }

    /// Parses a token. Ignores surrounding white space and a byte order mark.
    pub fn parse(text: &str) -> Option<Self> {
        let text = strip_bom(text).trim();
        let (authority, secret) = text.strip_prefix(TOKEN_PREFIX)?.split_once('.')?;
        let decode = |part| URL_SAFE_NO_PAD.decode(part).ok()?.try_into().ok();
        Some(Self { authority: decode(authority)?, secret: decode(secret)? })
    }

    /// Returns the token as text.
    pub fn reveal(&self) -> String {
        format!("{TOKEN_PREFIX}{}.{}", URL_SAFE_NO_PAD.encode(self.authority), URL_SAFE_NO_PAD.encode(self.secret))
    }

    /// Returns `true` if `authority` is the CA file that the token was made for. The whole text counts, so that nobody
    /// can append another CA.
    pub fn pins(&self, authority: &str) -> bool {
        self.authority == Sha256::of(authority.as_bytes())
    }

    /// Returns the hash under which masters store the token.
    pub fn hash(&self) -> [u8; 32] {
        Sha256::of(&self.secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certs::{Authority, NODE_AUTHORITY, NotAnIdentity, Request};

    const NOW: UnixMillis = UnixMillis::new(1_800_000_000_000);

    fn certify(authority: &str, identity: &str, key: &NodeKey) -> String {
        let authority = Authority::generate(authority, NOW, DAY * 1_000).unwrap();
        let authority = Authority::from_pem(&authority.cert, &authority.key).unwrap();
        let request =
            Request { identity: identity.parse().unwrap(), hosts: Vec::new(), now: NOW, valid_for: NODE_VALIDITY };
        authority.certify(&request, &key.public()).unwrap()
    }

    #[test]
    fn an_authority_from_a_clock_that_was_ahead_is_valid() {
        let issued = Authority::generate(NODE_AUTHORITY, NOW.plus(DAY * 100), DAY * 1_000).unwrap();
        let der = CertificateDer::from_pem_slice(issued.cert.as_bytes()).unwrap();
        let (_, certificate) = X509Certificate::from_der(&der).unwrap();
        assert!(certificate.validity().not_before.timestamp() < (NOW.get() / 1_000).cast_signed());
    }

    #[test]
    fn the_nodes_authority_cannot_vouch_for_a_user() {
        let key = NodeKey::generate().unwrap();
        let identity = |pem: String| Identity::of(&CertificateDer::from_pem_slice(pem.as_bytes()).unwrap());

        assert_eq!(identity(certify(NODE_AUTHORITY, "squall:user:admin:x", &key)), Err(NotAnIdentity::OnlyNodes));
        assert!(identity(certify(NODE_AUTHORITY, "squall:worker:x", &key)).is_ok());
        assert!(identity(certify("own", "squall:user:admin:x", &key)).is_ok());
    }

    #[test]
    fn only_certificates_of_the_nodes_authority_become_due() {
        let key = NodeKey::generate().unwrap();
        let certificate = NodeCertificate::from_pem(&certify(NODE_AUTHORITY, "squall:worker:x", &key)).unwrap();

        assert_eq!(certificate.key, Fingerprint::from_bytes(Sha256::of(&key.public())));
        assert!(!certificate.is_due(NOW.plus(DAY * 94)));
        assert!(certificate.is_due(NOW.plus(DAY * 96)));
        assert!(NodeCertificate::from_pem(&certify("own", "squall:worker:x", &key)).is_none());
    }

    #[test]
    fn a_certificate_that_is_not_yet_valid_is_due() {
        let key = NodeKey::generate().unwrap();
        let certificate = NodeCertificate::from_pem(&certify(NODE_AUTHORITY, "squall:worker:x", &key)).unwrap();
        let minutes_before = |minutes: u64| UnixMillis::new(NOW.get() - minutes * 60_000);

        assert!(!certificate.is_due(minutes_before(4)));
        assert!(certificate.is_due(minutes_before(6)));
    }

    #[test]
    fn an_operators_own_ca_is_not_a_nodes_authority() {
        let authority = |name| Authority::generate(name, NOW, DAY).unwrap().cert;

        assert!(has_node_authority(&(authority("own") + &authority(NODE_AUTHORITY))));
        assert!(!has_node_authority(&authority("own")));
    }

    #[test]
    fn a_token_pins_the_whole_ca_file() {
        let text = JoinSecret::new("one", [5; 32]).reveal();
        let token = JoinSecret::parse(&format!("\u{feff} {text}\r\n")).unwrap();

        assert!(token.pins("one"));
        assert!(!token.pins("one\nanother"));
        assert!((0..text.len()).all(|end| JoinSecret::parse(&text[..end]).is_none()));
    }
}
