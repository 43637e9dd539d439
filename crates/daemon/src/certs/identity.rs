//! Encodes and parses the identity in a certificate: a master, a worker or a user.

use std::fmt;
use std::str::FromStr;

use squall_types::cluster::{MasterName, Role, UserName, WorkerName};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The start of the name of a CA whose key the masters hold. Such a CA is accepted only for nodes.
pub const NODE_AUTHORITY: &str = "Squall node authority";

/// Returns `true` if the nodes' authority is the issuer. The name can be trusted, because a certificate is valid only
/// if it names its CA, and that CA allows no intermediate one.
pub(super) fn is_from_node_authority(certificate: &X509Certificate<'_>) -> bool {
    certificate.issuer().iter_common_name().any(|name| name.as_str().is_ok_and(|it| it.starts_with(NODE_AUTHORITY)))
}

/// A certificate's holder, encoded as a URI: `squall:master:NAME`, `squall:worker:NAME` or `squall:user:ROLE:NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// A master.
    Master(MasterName),
    /// A worker.
    Worker(WorkerName),
    /// A person or a tool.
    User {
        /// The user's name.
        name: UserName,
        /// The role that determines the user's permissions.
        role: Role,
    },
}

/// The identity that a peer presented: `None` without a certificate, or an error if the CA signed the certificate but
/// it contains no valid identity.
pub type PeerIdentity = Result<Option<Identity>, NotAnIdentity>;

impl Identity {
    /// Reads the identity from a certificate. The caller must already have verified its signature.
    ///
    /// # Errors
    /// Fails if the certificate is invalid, or does not contain exactly one valid Squall identity.
    pub fn of(der: &[u8]) -> Result<Self, NotAnIdentity> {
        let (_, certificate) = X509Certificate::from_der(der).map_err(|_| NotAnIdentity::Unreadable)?;
        let names = certificate.subject_alternative_name().map_err(|_| NotAnIdentity::Unreadable)?;
        let names = names.map_or(&[][..], |names| &names.value.general_names);
        let ours = names.iter().filter_map(|name| match name {
            GeneralName::URI(uri) if uri.starts_with("squall:") => Some(*uri),
            _ => None,
        });
        match ours.collect::<Vec<_>>().as_slice() {
            [one] => match one.parse()? {
                Self::User { .. } if is_from_node_authority(&certificate) => Err(NotAnIdentity::OnlyNodes),
                identity => Ok(identity),
            },
            [] => Err(NotAnIdentity::MissingUri),
            _ => Err(NotAnIdentity::Ambiguous),
        }
    }

    /// Returns `master`, `worker` or `user`.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Master(_) => "master",
            Self::Worker(_) => "worker",
            Self::User { .. } => "user",
        }
    }

    /// Returns the holder's name.
    pub fn name(&self) -> &str {
        match self {
            Self::Master(name) => name.as_str(),
            Self::Worker(name) => name.as_str(),
            Self::User { name, .. } => name.as_str(),
        }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Master(name) => write!(f, "squall:master:{name}"),
            Self::Worker(name) => write!(f, "squall:worker:{name}"),
            Self::User { name, role } => write!(f, "squall:user:{role}:{name}"),
        }
    }
}

/// An error reading the identity from a certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAnIdentity {
    /// The data is not an X.509 certificate.
    #[error("invalid X.509 certificate")]
    Unreadable,
    /// The certificate has no `squall:` URI.
    #[error("the certificate has no squall: URI among its subject alternative names")]
    MissingUri,
    /// The certificate has several `squall:` URIs.
    #[error("the certificate has more than one squall: URI among its subject alternative names")]
    Ambiguous,
    /// The URI is not a valid identity.
    #[error("invalid identity {0:?}; expected squall:master:NAME, squall:worker:NAME or squall:user:ROLE:NAME")]
    Malformed(String),
    /// The nodes' authority has signed a user's certificate.
    #[error("the certificate names a user, but its CA is accepted only for nodes")]
    OnlyNodes,
}

impl FromStr for Identity {
    type Err = NotAnIdentity;

    fn from_str(text: &str) -> Result<Self, NotAnIdentity> {
        let malformed = || NotAnIdentity::Malformed(text.to_owned());
        let parts: Vec<_> = text.split(':').collect();
        match parts.as_slice() {
            ["squall", "master", name] => name.parse().map(Self::Master).map_err(|_| malformed()),
            ["squall", "worker", name] => name.parse().map(Self::Worker).map_err(|_| malformed()),
            ["squall", "user", role, name] => {
                let (role, name) = (role.parse().map_err(|_| malformed())?, name.parse().map_err(|_| malformed())?);
                Ok(Self::User { name, role })
            }
            _ => Err(malformed()),
        }
    }
}
