//! Authentication and authorisation with tokens, certificates and roles.
//!
//! A token is a secret of 256 random bits, shown once. The cluster stores and looks up only its SHA-256. The lookup
//! need not run in constant time, because timing can leak only bits of the hash.
//!
//! Invariants: a secret is never printed, logged or stored; if a caller presents a token, only the token determines its
//! access.

#[cfg(test)]
mod tests;
pub mod wanted;

use std::fmt::{self, Write as _};

use squall_control::{SecretHash, Token};
use squall_daemon::Sha256;
use squall_types::cluster::{BlobId, MasterName, Role, UnixMillis, UserName, WorkerName};
use squall_types::{Code, codes};

use crate::certs::{Identity, NotAnIdentity, PeerIdentity};

const PREFIX: &str = "sqt_";
const DIGITS: usize = 64;

/// A token's secret: `sqt_` and 64 hexadecimal digits.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Creates a secret from random bytes.
    pub fn new(random: [u8; 32]) -> Self {
        let mut text = PREFIX.to_owned();
        for byte in random {
            write!(text, "{byte:02x}").expect("writing to a string cannot fail");
        }
        Self(text)
    }

    /// Parses a secret.
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix(PREFIX)?;
        let legal = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        (digits.len() == DIGITS && digits.bytes().all(legal)).then(|| Self(text.to_owned()))
    }

    /// Parses the value of an `authorization` header.
    pub fn from_header(header: &str) -> Option<Self> {
        bearer(header).and_then(Self::parse)
    }

    /// Returns the hash that the cluster stores.
    pub fn hash(&self) -> SecretHash {
        SecretHash::from_bytes(Sha256::of(self.0.as_bytes()))
    }

    /// Returns the secret, for the one response that shows it and for request headers.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

/// Hides the secret.
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(sqt_…)")
    }
}

/// The reason why a call is denied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The caller presented no credentials.
    #[error("authentication required: no token or certificate was provided")]
    NoCredentials,
    /// The caller presented no credentials, and is neither the master's user nor root.
    #[error("authentication required: only the user who runs this master, and root, can connect without a token")]
    OtherUser,
    /// The token is unknown, revoked or expired.
    #[error("invalid token: it is mistyped, expired or revoked")]
    Unknown,
    /// The caller's certificate has expired since it connected.
    #[error("the client certificate has expired")]
    CertificateExpired,
    /// The caller's key belongs to a node that was removed.
    #[error("this node was removed from the cluster, and its certificate is revoked")]
    NodeRemoved,
    /// The certificate is from the cluster's authority, but has no Squall identity.
    #[error("the certificate is signed by this cluster's CA but has no valid Squall identity")]
    Nameless(#[source] NotAnIdentity),
    /// The caller's role is insufficient.
    #[error("permission denied: {who} has the role {has}, but {needs} is required")]
    TooWeak {
        /// The caller.
        who: String,
        /// The caller's role.
        has: Role,
        /// The required role.
        needs: Role,
    },
    /// The caller's token is limited to results.
    #[error("permission denied: the token of {who} can only read results")]
    OnlyResults {
        /// The caller.
        who: String,
    },
    /// A worker requested a package that its slots do not run.
    #[error("permission denied: {who} has no assignment that uses package {package}")]
    NotItsPackage {
        /// The caller.
        who: String,
        /// The package.
        package: BlobId,
    },
    /// The method requires another kind of caller.
    #[error("permission denied: {who} is not authenticated as {needs}")]
    NotA {
        /// The caller.
        who: String,
        /// The required kind.
        needs: String,
    },
}

impl Denied {
    /// Returns the error's code.
    pub const fn code(&self) -> Code {
        match self {
            Self::NoCredentials | Self::OtherUser => codes::NO_CREDENTIALS,
            Self::Unknown => codes::TOKEN_REFUSED,
            Self::CertificateExpired => codes::CERT_EXPIRED,
            Self::NodeRemoved => Code::new(6222),
            Self::Nameless(_) => codes::CERT_NAMELESS,
            Self::TooWeak { .. } | Self::NotA { .. } | Self::NotItsPackage { .. } | Self::OnlyResults { .. } => {
                codes::ROLE_TOO_WEAK
            }
        }
    }

    /// Returns the advice for the caller.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::NoCredentials => "pass --token (or set SQUALL_TOKEN), or pass --cert and --key",
            Self::OtherUser => {
                "ask that user to run `squall tokens create USER --role operate`; set SQUALL_TOKEN, or a worker's token_file"
            }
            Self::Unknown => "ask an admin for a new token: `squall tokens create USER --role ROLE`",
            Self::NodeRemoved => "stop the node; to add it again, run `squall nodes add`, and join with an empty --dir",
            Self::CertificateExpired => "renew the certificate with `squall certs issue user`",
            Self::Nameless(_) => {
                "create a certificate with `squall certs issue`, which adds the identity, or use a token"
            }
            Self::TooWeak { .. } => "ask an admin to run the operation, or for a token with that role",
            Self::OnlyResults { .. } => "use a token with a role: `squall tokens create USER --role ROLE`",
            Self::NotItsPackage { .. } => "use a user's token or certificate",
            Self::NotA { .. } => "issue a certificate of that kind: `squall certs issue`",
        }
    }

    /// Returns `true` for gRPC's `UNAUTHENTICATED`, and `false` for `PERMISSION_DENIED`.
    pub const fn is_unknown_caller(&self) -> bool {
        matches!(
            self,
            Self::NoCredentials
                | Self::OtherUser
                | Self::Unknown
                | Self::CertificateExpired
                | Self::NodeRemoved
                | Self::Nameless(_)
        )
    }
}

/// An authenticated caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// An anonymous caller that needs no credentials: the master's own user or root, or anyone if the settings say so.
    Anyone,
    /// A person or a tool.
    User {
        /// The user's name.
        name: UserName,
        /// The user's role.
        role: Role,
    },
    /// An application whose token can only read some results. It has no role.
    ResultReader {
        /// The user's name.
        name: UserName,
        /// The results.
        results: Vec<String>,
    },
    /// A master, identified by its certificate.
    Master(MasterName),
    /// A worker, identified by its certificate.
    Worker(WorkerName),
}

impl Caller {
    /// Identifies a caller by the token in its `authorization` header, or else by its connection's certificate.
    ///
    /// # Errors
    /// Fails if the token is not valid at `now`, if the certificate has no identity, or if credentials are `required`
    /// and missing.
    pub fn identify(
        authorization: Option<&str>,
        certificate: &PeerIdentity,
        lookup: impl FnOnce(&SecretHash) -> Option<Token>,
        now: UnixMillis,
        required: bool,
    ) -> Result<Self, Denied> {
        if let Some(header) = authorization {
            let secret = Secret::from_header(header).ok_or(Denied::Unknown)?;
            let token = lookup(&secret.hash()).filter(|token| token.is_valid_at(now)).ok_or(Denied::Unknown)?;
            if !token.results.is_empty() {
                return Ok(Self::ResultReader { name: token.user, results: token.results });
            }
            return Ok(Self::User { name: token.user, role: token.role });
        }
        match certificate {
            Ok(Some(Identity::Master(name))) => Ok(Self::Master(name.clone())),
            Ok(Some(Identity::Worker(name))) => Ok(Self::Worker(name.clone())),
            Ok(Some(Identity::User { name, role })) => Ok(Self::User { name: name.clone(), role: *role }),
            // This applies even if authentication is optional, because a caller with a certificate does not mean to be
            // anonymous.
            Err(nobody) => Err(Denied::Nameless(nobody.clone())),
            Ok(None) if required => Err(Denied::NoCredentials),
            Ok(None) => Ok(Self::Anyone),
        }
    }

    /// Checks that the caller has at least this role.
    ///
    /// # Errors
    /// Fails if its role is lower, or if it is a worker.
    pub fn require_role(&self, needs: Role) -> Result<(), Denied> {
        let has = match self {
            Self::Anyone | Self::Master(_) => Role::Admin,
            Self::User { role, .. } => *role,
            Self::ResultReader { .. } => return Err(Denied::OnlyResults { who: self.to_string() }),
            // Workers have no role. They may only open their stream and fetch their packages.
            Self::Worker(_) => return Err(Denied::NotA { who: self.to_string(), needs: "user".to_owned() }),
        };
        if has >= needs { Ok(()) } else { Err(Denied::TooWeak { who: self.to_string(), has, needs }) }
    }

    /// Returns the results that the caller may read. An empty list stands for all.
    ///
    /// # Errors
    /// Fails if it is a worker.
    pub fn results(&self) -> Result<&[String], Denied> {
        match self {
            Self::ResultReader { results, .. } => Ok(results),
            _ => self.require_role(Role::Read).map(|()| &[][..]),
        }
    }

    /// Checks that the caller may act as this worker.
    ///
    /// # Errors
    /// Fails if it is a user or another worker.
    pub fn may_be_worker(&self, worker: &WorkerName) -> Result<(), Denied> {
        match self {
            // Masters forward workers' streams to the leader.
            Self::Anyone | Self::Master(_) => Ok(()),
            Self::Worker(name) if name == worker => Ok(()),
            Self::Worker(_) | Self::User { .. } | Self::ResultReader { .. } => {
                Err(Denied::NotA { who: self.to_string(), needs: format!("worker {worker}") })
            }
        }
    }

    /// Checks that the caller may act as a master.
    ///
    /// # Errors
    /// Fails if it is a user or a worker.
    pub fn may_be_master(&self) -> Result<(), Denied> {
        match self {
            Self::Anyone | Self::Master(_) => Ok(()),
            Self::Worker(_) | Self::User { .. } | Self::ResultReader { .. } => {
                Err(Denied::NotA { who: self.to_string(), needs: "master".to_owned() })
            }
        }
    }

    /// Returns the name to record in events, or `None` for an anonymous caller.
    pub fn actor(&self) -> Option<UserName> {
        match self {
            Self::User { name, .. } | Self::ResultReader { name, .. } => Some(name.clone()),
            Self::Anyone | Self::Master(_) | Self::Worker(_) => None,
        }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anyone => f.write_str("anyone"),
            Self::User { name, .. } | Self::ResultReader { name, .. } => write!(f, "user {name}"),
            Self::Master(name) => write!(f, "master {name}"),
            Self::Worker(name) => write!(f, "worker {name}"),
        }
    }
}

/// Returns the text after `Bearer`, which is case-insensitive (RFC 6750).
fn bearer(header: &str) -> Option<&str> {
    let (scheme, rest) = header.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| rest.trim())
}
