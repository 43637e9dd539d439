//! The cluster's certificate authority (CA), which signs certificates for masters, workers and users.

use std::net::IpAddr;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
    PublicKeyData, SanType, SubjectPublicKeyInfo,
};
use rustls::pki_types::pem;
use squall_types::cluster::UnixMillis;
use squall_types::{Code, codes};
use time::OffsetDateTime;

use super::expiry::not_after;
use super::identity::Identity;
use super::signer::Signer;

/// 24 hours.
pub const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Certificates are backdated by this much, to tolerate clock skew.
const CLOCK_SKEW: Duration = Duration::from_secs(5 * 60);

/// A certificate and its key, both in PEM.
#[derive(Clone)]
pub struct Issued {
    /// The certificate.
    pub cert: String,
    /// The private key.
    pub key: String,
}

/// The parameters of a certificate to issue.
#[derive(Clone, Debug)]
pub struct Request {
    /// The certificate's holder.
    pub identity: Identity,
    /// The host names and IP addresses of the holder. Empty for a user.
    pub hosts: Vec<String>,
    /// The current wall-clock time.
    pub now: UnixMillis,
    /// The validity period.
    pub valid_for: Duration,
}

/// An error issuing a certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertError {
    /// The CA's certificate cannot be parsed.
    #[error("ca.crt contains no valid PEM certificate")]
    NoCertificate(#[source] Option<pem::Error>),
    /// The CA's key cannot be parsed.
    #[error("ca.key contains no PEM private key")]
    NoKey(#[source] pem::Error),
    /// The CA's key needs a passphrase.
    #[error("ca.key is encrypted")]
    EncryptedKey,
    /// The CA's key has an unsupported algorithm or size.
    #[error("the type of ca.key is not supported")]
    UnsupportedKey,
    /// The key belongs to another certificate.
    #[error("ca.key does not match any certificate in ca.crt")]
    KeyMismatch,
    /// The certificate may not sign others.
    #[error("ca.crt is not a CA certificate: its basic constraints lack CA:TRUE")]
    NotACa,
    /// The CA's validity period has ended.
    #[error("the CA expired at {}", .0.utc())]
    CaExpired(UnixMillis),
    /// Signing failed.
    #[error("cannot sign the certificate")]
    SigningFailed(#[source] rcgen::Error),
    /// A host is neither a valid DNS name nor an IP address.
    #[error("{0:?} is not a host name or an IP address")]
    InvalidHost(String),
    /// The validity period extends beyond the year 9999.
    #[error("the certificate's validity period is too long")]
    TooLong,
}

impl CertError {
    /// Returns the stable error code.
    pub const fn code(&self) -> Code {
        codes::CERT_NOT_MADE
    }

    /// Returns advice for the operator.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::NoCertificate(_) | Self::NoKey(_) | Self::KeyMismatch | Self::NotACa => {
                "use a directory with a CA's ca.crt and ca.key, such as one created by `squall certs init`"
            }
            Self::EncryptedKey => "decrypt a copy of the key: openssl pkey -in ENCRYPTED.key -out ca.key",
            Self::UnsupportedKey => "use a CA with an RSA key of 2048 to 4096 bits, or a P-256, P-384 or Ed25519 key",
            Self::CaExpired(_) => {
                "check this machine's clock, or create a new CA and rotate to it, as `squall explain SQ6112` describes"
            }
            Self::SigningFailed(_) => "this CA's key cannot sign; create a new CA with `squall certs init`",
            Self::InvalidHost(_) => "write --host as master-1.example.org or 10.0.0.1, without a port",
            Self::TooLong => "pass a smaller --days",
        }
    }
}

/// A cluster's CA. Its key grants full access to the cluster, so keep the key off the daemons' machines.
pub struct Authority {
    signer: Signer,
}

impl Authority {
    /// Generates a self-signed CA that expires `valid_for` after `now`.
    ///
    /// # Errors
    /// Fails if the period is too long, or the system provides no randomness.
    pub fn generate(name: &str, now: UnixMillis, valid_for: Duration) -> Result<Issued, CertError> {
        let mut params = params_with_validity(now, valid_for)?;
        // A CA cannot be renewed as its certificates are, so a clock that is ahead must not postpone its start.
        params.not_before = OffsetDateTime::UNIX_EPOCH;
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(CertError::SigningFailed)?;
        let cert = params.self_signed(&key).map_err(CertError::SigningFailed)?;
        Ok(Issued { cert: cert.pem(), key: key.serialize_pem() })
    }

    /// Loads a CA from PEM. The key may be in PKCS #8, PKCS #1 or SEC 1 form.
    ///
    /// # Errors
    /// Fails unless `cert` contains a CA certificate for `key`.
    pub fn from_pem(cert: &str, key: &str) -> Result<Self, CertError> {
        Ok(Self { signer: Signer::from_pem(cert, key)? })
    }

    /// Returns the end of the CA's validity period.
    pub fn expires_at(&self) -> UnixMillis {
        not_after(&self.signer.certificate).unwrap_or(UnixMillis::ZERO)
    }

    /// Issues a certificate with a new key.
    ///
    /// # Errors
    /// Fails if the CA has expired, a host is invalid, or the validity period is too long.
    pub fn issue(&self, request: &Request) -> Result<Issued, CertError> {
        let key = KeyPair::generate().map_err(CertError::SigningFailed)?;
        Ok(Issued { cert: self.sign(request, &key)?, key: key.serialize_pem() })
    }

    /// Issues a certificate in PEM for a public key, given as a DER `SubjectPublicKeyInfo`.
    ///
    /// # Errors
    /// Fails like [`issue`](Self::issue), or if the key is invalid.
    pub fn certify(&self, request: &Request, public_key: &[u8]) -> Result<String, CertError> {
        self.sign(request, &SubjectPublicKeyInfo::from_der(public_key).map_err(CertError::SigningFailed)?)
    }

    fn sign(&self, request: &Request, key: &impl PublicKeyData) -> Result<String, CertError> {
        if self.expires_at() < request.now {
            return Err(CertError::CaExpired(self.expires_at()));
        }
        let mut params = params_with_validity(request.now, request.valid_for)?;
        params.distinguished_name.push(DnType::CommonName, request.identity.name());
        params.distinguished_name.push(DnType::OrganizationalUnitName, request.identity.kind());
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !matches!(request.identity, Identity::User { .. }) {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let uri = request.identity.to_string().try_into().map_err(CertError::SigningFailed)?;
        params.subject_alt_names.push(SanType::URI(uri));
        for host in &request.hosts {
            params.subject_alt_names.push(san(host)?);
        }
        self.signer.issue(params, key).map_err(CertError::SigningFailed)
    }
}

fn params_with_validity(now: UnixMillis, valid_for: Duration) -> Result<CertificateParams, CertError> {
    let at = |millis: UnixMillis| {
        let seconds = i64::try_from(millis.get() / 1_000).ok();
        seconds.and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok()).ok_or(CertError::TooLong)
    };
    let begin = UnixMillis::new(now.get().saturating_sub(u64::try_from(CLOCK_SKEW.as_millis()).unwrap_or(0)));
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.not_before = at(begin)?;
    params.not_after = at(now.plus(valid_for))?;
    Ok(params)
}

fn san(host: &str) -> Result<SanType, CertError> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(ip));
    }
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let name = Some(host).filter(|host| !host.is_empty() && host.bytes().all(legal));
    let name = name.and_then(|host| host.try_into().ok()).ok_or_else(|| CertError::InvalidHost(host.to_owned()))?;
    Ok(SanType::DnsName(name))
}
