//! Loads and validates certificate, key and CA files.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, RootCertStore};
use squall_types::cluster::UnixMillis;
use squall_types::{Code, codes};
use x509_parser::prelude::{ASN1Time, FromDer, GeneralName, X509Certificate};

use super::expiry::{Expiry, not_after};
use super::identity::{Identity, NotAnIdentity};
use crate::config::TlsFiles;

/// A validated certificate and key, with the CAs that must have signed peers' certificates.
#[derive(Debug)]
pub struct Material {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    pub(super) roots: RootCertStore,
    authorities: Vec<CertificateDer<'static>>,
    identity: Identity,
    expiry: Expiry,
}

/// An error loading or validating TLS files.
#[derive(Debug, thiserror::Error)]
pub enum MaterialError {
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// A file lacks the expected PEM item.
    #[error("{} contains no PEM {what}", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The expected item.
        what: &'static str,
    },
    /// The certificate contains no valid identity.
    #[error("certificate {} has no valid Squall identity", path.display())]
    NoIdentity {
        /// The certificate's file.
        path: PathBuf,
        /// The parse error.
        source: NotAnIdentity,
    },
    /// The key does not match the certificate.
    #[error("key {} does not match certificate {}", key.display(), cert.display())]
    KeyMismatch {
        /// The key's file.
        key: PathBuf,
        /// The certificate's file.
        cert: PathBuf,
    },
    /// The certificate is expired or not yet valid.
    #[error("certificate {} is only valid from {from} to {to}", path.display())]
    Expired {
        /// The certificate's file.
        path: PathBuf,
        /// The start of the validity period.
        from: String,
        /// The end of the validity period.
        to: String,
    },
    /// The certificate is not signed by a trusted CA.
    #[error("{} is not signed by a CA in {}", cert.display(), ca.display())]
    Untrusted {
        /// The certificate's file.
        cert: PathBuf,
        /// The CA file.
        ca: PathBuf,
    },
    /// The certificate does not cover the advertised host.
    #[error("certificate {} is not valid for the advertised host {host}", path.display())]
    WrongHost {
        /// The certificate's file.
        path: PathBuf,
        /// The advertised host.
        host: String,
    },
    /// The certificate is for another kind of identity.
    #[error("{} is a {found} certificate, but a {wanted} certificate is required", path.display())]
    WrongKind {
        /// The certificate's file.
        path: PathBuf,
        /// The kind in the certificate.
        found: &'static str,
        /// The required kind.
        wanted: &'static str,
    },
    /// The certificate's extended key usage excludes a purpose that its holder needs.
    #[error("certificate {} lacks the extended key usage {usage}", path.display())]
    MissingUsage {
        /// The certificate's file.
        path: PathBuf,
        /// `clientAuth` or `serverAuth`.
        usage: &'static str,
    },
    /// Every peer would reject the certificate for another reason.
    #[error("peers would reject certificate {}", path.display())]
    Rejected {
        /// The certificate's file.
        path: PathBuf,
        /// The verifier's error.
        source: rustls::Error,
    },
    /// A renewed certificate names another daemon.
    #[error("certificate {} identifies {found}, but this daemon runs as {wanted}", path.display())]
    OtherIdentity {
        /// The certificate's file.
        path: PathBuf,
        /// The new identity.
        found: String,
        /// The identity that the daemon started with.
        wanted: String,
    },
}

impl MaterialError {
    /// Returns the stable error code.
    pub const fn code(&self) -> Code {
        match self {
            Self::Unreadable { .. } => codes::CERT_UNREADABLE,
            Self::Malformed { .. } | Self::NoIdentity { .. } | Self::Rejected { .. } => codes::CERT_MALFORMED,
            Self::KeyMismatch { .. } => codes::CERT_KEY_MISMATCH,
            Self::Expired { .. } => codes::CERT_EXPIRED,
            Self::Untrusted { .. } => codes::CERT_UNKNOWN_CA,
            Self::WrongHost { .. } => codes::CERT_WRONG_HOST,
            Self::WrongKind { .. } | Self::MissingUsage { .. } | Self::OtherIdentity { .. } => codes::CERT_WRONG_KIND,
        }
    }

    /// Returns advice for the operator.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::Unreadable { .. } => "check the file's path and permissions",
            Self::Malformed { .. } => "check that the cert, key and ca files are not swapped",
            Self::NoIdentity { .. } | Self::Rejected { .. } => "create a certificate with `squall certs issue`",
            Self::MissingUsage { .. } => "reissue the certificate with clientAuth, and for a daemon also serverAuth",
            Self::OtherIdentity { .. } => "install this daemon's own certificate, or restart it to change its identity",
            Self::KeyMismatch { .. } => "use the key that was issued with the certificate",
            Self::Expired { .. } => {
                "correct this machine's clock, or renew the certificate with `squall certs issue`; a node of \
                 `squall init` or `squall join` renews its own when it starts, which without a master needs the others"
            }
            Self::Untrusted { .. } => {
                "use the ca.crt that signed the certificate, or reissue it with this cluster's CA"
            }
            Self::WrongHost { .. } => {
                "reissue the certificate with `squall certs issue` and another --host, or set `advertise` to a host that it \
                 covers"
            }
            Self::WrongKind { .. } => {
                "issue the right kind of certificate: `squall certs issue master`, `worker` or `user`"
            }
        }
    }
}

impl Material {
    /// Loads and validates the certificate, key and CA files. `wanted` is the required [`Identity::kind`].
    ///
    /// # Errors
    /// Fails if a file is unreadable or malformed, the files do not match, or the certificate is not valid at `now`.
    pub fn read(files: &TlsFiles, now: UnixMillis, wanted: &'static str) -> Result<Self, MaterialError> {
        let chain = certificates(&files.cert)?;
        let key = PrivateKeyDer::from_pem_slice(&bytes(&files.key)?)
            .map_err(|_| MaterialError::Malformed { path: files.key.clone(), what: "unencrypted private key" })?;
        let identity =
            Identity::of(&chain[0]).map_err(|source| MaterialError::NoIdentity { path: files.cert.clone(), source })?;
        if identity.kind() != wanted {
            return Err(MaterialError::WrongKind { path: files.cert.clone(), found: identity.kind(), wanted });
        }
        check_key(&chain[0], &key, files)?;
        check_validity(&chain[0], now, &files.cert)?;
        check_usages(&chain[0], &identity, &files.cert)?;
        let roots = roots(&files.ca)?;
        let authorities = certificates(&files.ca)?;
        verify(&chain, &authorities, now).map_err(|source| match source {
            rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer
                | CertificateError::BadSignature
                | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
            ) => MaterialError::Untrusted { cert: files.cert.clone(), ca: files.ca.clone() },
            source => MaterialError::Rejected { path: files.cert.clone(), source },
        })?;
        // During a rotation, the file also holds a CA that this certificate does not depend on.
        let signers = authorities.iter().filter(|ca| verify(&chain, std::slice::from_ref(*ca), now).is_ok());
        let expiry = Expiry {
            certificate: chain.iter().filter_map(|it| not_after(it)).min().unwrap_or(UnixMillis::ZERO),
            ca: signers.filter_map(|it| not_after(it)).max().unwrap_or(UnixMillis::ZERO),
        };
        Ok(Self { chain, key, roots, authorities, identity, expiry })
    }

    /// Returns the times at which the certificate and its CA expire.
    pub const fn expiry(&self) -> Expiry {
        self.expiry
    }

    /// Checks that the certificate covers `host`. `path` is used only in the error.
    ///
    /// # Errors
    /// Fails if no subject alternative name matches.
    pub fn is_for(&self, host: &str, path: &Path) -> Result<(), MaterialError> {
        let (_, parsed) = X509Certificate::from_der(&self.chain[0])
            .map_err(|_| MaterialError::Malformed { path: path.to_owned(), what: "certificate" })?;
        let names = parsed.subject_alternative_name().ok().flatten();
        let ip: Option<IpAddr> = host.parse().ok();
        let is_match = |name: &GeneralName<'_>| match (name, ip) {
            (GeneralName::DNSName(name), None) => matches_host(name, host),
            (GeneralName::IPAddress(bytes), Some(IpAddr::V4(ip))) => **bytes == ip.octets(),
            (GeneralName::IPAddress(bytes), Some(IpAddr::V6(ip))) => **bytes == ip.octets(),
            _ => false,
        };
        if names.is_some_and(|names| names.value.general_names.iter().any(is_match)) {
            return Ok(());
        }
        Err(MaterialError::WrongHost { path: path.to_owned(), host: host.to_owned() })
    }

    /// Returns the trusted CA certificates, in DER.
    pub fn authorities(&self) -> Vec<Vec<u8>> {
        self.authorities.iter().map(|it| it.to_vec()).collect()
    }

    /// Returns the certificate's holder.
    pub const fn identity(&self) -> &Identity {
        &self.identity
    }
}

/// Loads only the CA file, which is all that a client with a token needs.
pub fn roots(path: &Path) -> Result<RootCertStore, MaterialError> {
    roots_in(&bytes(path)?, path)
}

/// Reads the CAs in `pem`, which comes from the file at `path`.
pub(super) fn roots_in(pem: &[u8], path: &Path) -> Result<RootCertStore, MaterialError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates_in(pem, path)? {
        roots
            .add(certificate)
            .map_err(|_| MaterialError::Malformed { path: path.to_owned(), what: "CA certificate" })?;
    }
    Ok(roots)
}

fn bytes(path: &Path) -> Result<Vec<u8>, MaterialError> {
    std::fs::read(path).map_err(|source| MaterialError::Unreadable { path: path.to_owned(), source })
}

/// Reads the certificates in a PEM file. Fails if there are none.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, MaterialError> {
    certificates_in(&bytes(path)?, path)
}

fn certificates_in(pem: &[u8], path: &Path) -> Result<Vec<CertificateDer<'static>>, MaterialError> {
    let malformed = || MaterialError::Malformed { path: path.to_owned(), what: "certificate" };
    let all = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>().map_err(|_| malformed())?;
    if all.is_empty() { Err(malformed()) } else { Ok(all) }
}

fn check_key(cert: &CertificateDer<'_>, key: &PrivateKeyDer<'_>, files: &TlsFiles) -> Result<(), MaterialError> {
    let what = "private key of a supported type (RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519)";
    let malformed = || MaterialError::Malformed { path: files.key.clone(), what };
    let signing = rustls::crypto::ring::sign::any_supported_type(key).map_err(|_| malformed())?;
    let certified = rustls::sign::CertifiedKey::new(vec![cert.clone().into_owned()], signing);
    certified.keys_match().map_err(|_| MaterialError::KeyMismatch { key: files.key.clone(), cert: files.cert.clone() })
}

/// Returns `true` if a DNS name in a certificate matches `host`. A leading `*` matches one label.
fn matches_host(name: &str, host: &str) -> bool {
    let rest = |text: &str| text.split_once('.').map(|(_, rest)| rest.to_ascii_lowercase());
    name.eq_ignore_ascii_case(host) || name.starts_with("*.") && rest(name) == rest(host)
}

/// Verifies a chain as a peer that trusts `authorities` does in a handshake.
fn verify(
    chain: &[CertificateDer<'_>],
    authorities: &[CertificateDer<'_>],
    now: UnixMillis,
) -> Result<(), rustls::Error> {
    let mut roots = RootCertStore::empty();
    authorities.iter().try_for_each(|authority| roots.add(authority.clone()))?;
    #[expect(deprecated, reason = "the other provider, aws-lc, is slow to build")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
    let verifier = verifier.map_err(|error| rustls::Error::General(error.to_string()))?;
    let now = UnixTime::since_unix_epoch(std::time::Duration::from_millis(now.get()));
    verifier.verify_client_cert(&chain[0], &chain[1..], now).map(drop)
}

/// Checks the extended key usage. A daemon needs both client and server authentication. A certificate without the
/// extension is valid for both.
fn check_usages(cert: &CertificateDer<'_>, identity: &Identity, path: &Path) -> Result<(), MaterialError> {
    let malformed = || MaterialError::Malformed { path: path.to_owned(), what: "certificate" };
    let (_, parsed) = X509Certificate::from_der(cert).map_err(|_| malformed())?;
    let usage = match parsed.extended_key_usage().map_err(|_| malformed())? {
        Some(usage) if !usage.value.client_auth => "clientAuth",
        Some(usage) if !usage.value.server_auth && !matches!(identity, Identity::User { .. }) => "serverAuth",
        _ => return Ok(()),
    };
    Err(MaterialError::MissingUsage { path: path.to_owned(), usage })
}

fn check_validity(cert: &CertificateDer<'_>, now: UnixMillis, path: &Path) -> Result<(), MaterialError> {
    let malformed = || MaterialError::Malformed { path: path.to_owned(), what: "certificate" };
    let (_, parsed) = X509Certificate::from_der(cert).map_err(|_| malformed())?;
    let seconds = i64::try_from(now.get() / 1_000).unwrap_or(i64::MAX);
    let validity = parsed.validity();
    if ASN1Time::from_timestamp(seconds).is_ok_and(|now| validity.is_valid_at(now)) {
        return Ok(());
    }
    let (from, to) = (validity.not_before.to_string(), validity.not_after.to_string());
    Err(MaterialError::Expired { path: path.to_owned(), from, to })
}
