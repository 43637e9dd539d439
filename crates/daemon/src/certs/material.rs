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

/// A certificate with its key, and the authority that peers must be signed by.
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
    /// A file can't be read.
    #[error("cannot read {}", path.display())]
    Unreadable {
        /// Which file.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// A file doesn't have what it should.
    #[error("{} contains no PEM {what}", path.display())]
    Malformed {
        /// Which file.
        path: PathBuf,
        /// What was looked for.
        what: &'static str,
    },
    /// The certificate doesn't say whose it is.
    #[error("certificate {} has no valid Squall identity", path.display())]
    Nobody {
        /// Which file.
        path: PathBuf,
        /// Why not.
        source: NotAnIdentity,
    },
    /// The key is another's.
    #[error("key {} does not match certificate {}", key.display(), cert.display())]
    KeyMismatch {
        /// The key's file.
        key: PathBuf,
        /// The certificate's file.
        cert: PathBuf,
    },
    /// It is too late, or too early.
    #[error("certificate {} is only valid from {from} to {to}", path.display())]
    Expired {
        /// Which file.
        path: PathBuf,
        /// Its first moment.
        from: String,
        /// Its last.
        to: String,
    },
    /// Others can't tell that it is one of theirs.
    #[error("{} is not signed by a CA in {}", cert.display(), ca.display())]
    Stranger {
        /// The certificate's file.
        cert: PathBuf,
        /// The authorities' file.
        ca: PathBuf,
    },
    /// Whoever calls finds another's certificate.
    #[error("certificate {} is not valid for the advertised host {host}", path.display())]
    WrongHost {
        /// Which file.
        path: PathBuf,
        /// Where it is called.
        host: String,
    },
    /// It is for somebody else.
    #[error("{} is a {found} certificate, but a {wanted} certificate is required", path.display())]
    WrongKind {
        /// Which file.
        path: PathBuf,
        /// Whose it is.
        found: &'static str,
        /// Whose it should be.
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
    /// The error's stable code.
    pub const fn code(&self) -> Code {
        match self {
            Self::Unreadable { .. } => codes::CERT_UNREADABLE,
            Self::Malformed { .. } | Self::Nobody { .. } | Self::Rejected { .. } => codes::CERT_MALFORMED,
            Self::KeyMismatch { .. } => codes::CERT_KEY_MISMATCH,
            Self::Expired { .. } => codes::CERT_EXPIRED,
            Self::Stranger { .. } => codes::CERT_UNKNOWN_CA,
            Self::WrongHost { .. } => codes::CERT_WRONG_HOST,
            Self::WrongKind { .. } | Self::MissingUsage { .. } | Self::OtherIdentity { .. } => codes::CERT_WRONG_KIND,
        }
    }

    /// What to do next.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::Unreadable { .. } => "check the file's path and permissions",
            Self::Malformed { .. } => "check that the cert, key and ca files are not swapped",
            Self::Nobody { .. } | Self::Rejected { .. } => "create a certificate with `squall certs issue`",
            Self::MissingUsage { .. } => "reissue the certificate with clientAuth, and for a daemon also serverAuth",
            Self::OtherIdentity { .. } => "install this daemon's own certificate, or restart it to change its identity",
            Self::KeyMismatch { .. } => "use the key that was issued with the certificate",
            Self::Expired { .. } => "renew the certificate with `squall certs issue`, or correct this machine's clock",
            Self::Stranger { .. } => "use the ca.crt that signed the certificate, or reissue it with this cluster's CA",
            Self::WrongHost { .. } => {
                "reissue the certificate with `squall certs issue … --host`, or set `advertise` to a host that it \
                 covers"
            }
            Self::WrongKind { .. } => {
                "issue the right kind of certificate: `squall certs issue master`, `worker` or `user`"
            }
        }
    }
}

impl Material {
    /// Reads certificate, key and authority; `now` is the wall time, by which the certificate must be good. `kinds` are those whose
    /// certificate it may be, as [`Identity::kind`] names them.
    ///
    /// # Errors
    /// If a file can't be read or isn't what it should be, if they don't belong together, or the certificate's time is over.
    pub fn read(files: &TlsFiles, now: UnixMillis, wanted: &'static str) -> Result<Self, MaterialError> {
        let chain = certificates(&files.cert)?;
        let key = PrivateKeyDer::from_pem_slice(&bytes(&files.key)?)
            .map_err(|_| MaterialError::Malformed { path: files.key.clone(), what: "unencrypted private key" })?;
        let identity =
            Identity::of(&chain[0]).map_err(|source| MaterialError::Nobody { path: files.cert.clone(), source })?;
        if identity.kind() != wanted {
            return Err(MaterialError::WrongKind { path: files.cert.clone(), found: identity.kind(), wanted });
        }
        matches(&chain[0], &key, files)?;
        timely(&chain[0], now, &files.cert)?;
        usages(&chain[0], &identity, &files.cert)?;
        let roots = roots(&files.ca)?;
        let authorities = certificates(&files.ca)?;
        verify(&chain, &authorities, now).map_err(|source| match source {
            rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer
                | CertificateError::BadSignature
                | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
            ) => MaterialError::Stranger { cert: files.cert.clone(), ca: files.ca.clone() },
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

    /// Whether those who call this host find that the certificate is its own. `path` is where it was read.
    ///
    /// # Errors
    /// It is for others.
    pub fn is_for(&self, host: &str, path: &Path) -> Result<(), MaterialError> {
        let (_, parsed) = X509Certificate::from_der(&self.chain[0])
            .map_err(|_| MaterialError::Malformed { path: path.to_owned(), what: "certificate" })?;
        let names = parsed.subject_alternative_name().ok().flatten();
        let ip: Option<IpAddr> = host.parse().ok();
        let is_it = |name: &GeneralName<'_>| match (name, ip) {
            (GeneralName::DNSName(name), None) => covers(name, host),
            (GeneralName::IPAddress(bytes), Some(IpAddr::V4(ip))) => **bytes == ip.octets(),
            (GeneralName::IPAddress(bytes), Some(IpAddr::V6(ip))) => **bytes == ip.octets(),
            _ => false,
        };
        if names.is_some_and(|names| names.value.general_names.iter().any(is_it)) {
            return Ok(());
        }
        Err(MaterialError::WrongHost { path: path.to_owned(), host: host.to_owned() })
    }

    /// The certificates of those who sign for this cluster, in DER.
    pub fn authorities(&self) -> Vec<Vec<u8>> {
        self.authorities.iter().map(|it| it.to_vec()).collect()
    }

    /// Who holds it.
    pub const fn identity(&self) -> &Identity {
        &self.identity
    }
}

/// The authority's certificate alone: all that a client with a token needs.
pub fn roots(path: &Path) -> Result<RootCertStore, MaterialError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots
            .add(certificate)
            .map_err(|_| MaterialError::Malformed { path: path.to_owned(), what: "CA certificate" })?;
    }
    Ok(roots)
}

fn bytes(path: &Path) -> Result<Vec<u8>, MaterialError> {
    std::fs::read(path).map_err(|source| MaterialError::Unreadable { path: path.to_owned(), source })
}

/// At least one.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, MaterialError> {
    let malformed = || MaterialError::Malformed { path: path.to_owned(), what: "certificate" };
    let all = CertificateDer::pem_slice_iter(&bytes(path)?).collect::<Result<Vec<_>, _>>().map_err(|_| malformed())?;
    if all.is_empty() { Err(malformed()) } else { Ok(all) }
}

fn matches(cert: &CertificateDer<'_>, key: &PrivateKeyDer<'_>, files: &TlsFiles) -> Result<(), MaterialError> {
    let what = "private key of a supported type (RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519)";
    let malformed = || MaterialError::Malformed { path: files.key.clone(), what };
    let signing = rustls::crypto::ring::sign::any_supported_type(key).map_err(|_| malformed())?;
    let certified = rustls::sign::CertifiedKey::new(vec![cert.clone().into_owned()], signing);
    certified.keys_match().map_err(|_| MaterialError::KeyMismatch { key: files.key.clone(), cert: files.cert.clone() })
}

/// Whether a name of a certificate is that of a host: `*` stands for its first label.
fn covers(name: &str, host: &str) -> bool {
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
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
    let verifier = verifier.map_err(|error| rustls::Error::General(error.to_string()))?;
    let now = UnixTime::since_unix_epoch(std::time::Duration::from_millis(now.get()));
    verifier.verify_client_cert(&chain[0], &chain[1..], now).map(drop)
}

/// Checks the extended key usage. Daemons both call and serve. A certificate without the extension may do either.
fn usages(cert: &CertificateDer<'_>, identity: &Identity, path: &Path) -> Result<(), MaterialError> {
    let malformed = || MaterialError::Malformed { path: path.to_owned(), what: "certificate" };
    let (_, parsed) = X509Certificate::from_der(cert).map_err(|_| malformed())?;
    let usage = match parsed.extended_key_usage().map_err(|_| malformed())? {
        Some(usage) if !usage.value.client_auth => "clientAuth",
        Some(usage) if !usage.value.server_auth && !matches!(identity, Identity::User { .. }) => "serverAuth",
        _ => return Ok(()),
    };
    Err(MaterialError::MissingUsage { path: path.to_owned(), usage })
}

fn timely(cert: &CertificateDer<'_>, now: UnixMillis, path: &Path) -> Result<(), MaterialError> {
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
