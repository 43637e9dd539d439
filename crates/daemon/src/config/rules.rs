//! Validation rules that span several settings, and startup warnings.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use squall_types::{Code, codes, duration};

use super::parts::Tls;
use super::size::Size;

/// A violation of a configuration rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// A non-loopback address is used without TLS.
    #[error("{key} = \"{address}\" can be reached from other machines, but TLS is not configured")]
    OffLoopbackPlain {
        /// The setting that holds the address.
        key: &'static str,
        /// The address.
        address: SocketAddr,
    },
    /// A non-loopback address is used with TLS, but without authentication.
    #[error("{key} = \"{address}\" can be reached from other machines, but tokens.required = false")]
    OffLoopbackTokenless {
        /// The setting that holds the address.
        key: &'static str,
        /// The address.
        address: SocketAddr,
    },
    /// Only some of the TLS files are set.
    #[error("TLS requires tls.cert, tls.key and tls.ca; {missing} is missing")]
    PartialTls {
        /// The first missing setting.
        missing: &'static str,
    },
    /// The daemon listens on a wildcard address and has no advertised address.
    #[error("listen = \"{listen}\" is a wildcard address and cannot be advertised")]
    NotAdvertised {
        /// The listen address.
        listen: SocketAddr,
    },
    /// A worker would be declared dead in less than three heartbeat intervals.
    #[error("workers.dead_after ({}) is less than 3 × workers.heartbeat ({})", duration::format(*dead_after), duration::format(*heartbeat))]
    TimeoutTooShort {
        /// The heartbeat interval.
        heartbeat: Duration,
        /// The silence after which a worker is declared dead.
        dead_after: Duration,
    },
    /// The heartbeat interval is too short.
    #[error("workers.heartbeat ({}) is less than 10ms", duration::format(*heartbeat))]
    NoPause {
        /// The heartbeat interval.
        heartbeat: Duration,
    },
    /// The message size limit is too small for 1 MiB package chunks.
    #[error("limits.message ({message}) is less than 2MiB; package chunks need slightly more than 1MiB")]
    MessageTooShort {
        /// The configured limit.
        message: Size,
    },
    /// The write limit is too low for a checkpoint to end in time.
    #[error("limits.checkpoint_writes ({writes}) is less than 1MiB")]
    WritesTooSlow {
        /// The configured limit.
        writes: Size,
    },
    /// A limit is too low for any work.
    #[error("{key} is less than {least}")]
    TooLow {
        /// The setting.
        key: &'static str,
        /// Its lowest value.
        least: &'static str,
    },
    /// A master is listed twice.
    #[error("masters lists {address} twice")]
    RepeatedMaster {
        /// The repeated address.
        address: String,
    },
    /// A worker has no master to connect to.
    #[error("masters is empty")]
    NoMasters,
    /// A worker has more slots than masters accept.
    #[error("slots.count is {count}, but the maximum is {most}")]
    TooManySlots {
        /// The configured count.
        count: u32,
        /// The maximum.
        most: u32,
    },
    /// An entry of a worker's secret allow-lists is malformed.
    #[error("{key} lists {entry:?}; expected {expected}")]
    SecretRule {
        /// The setting.
        key: &'static str,
        /// The malformed entry.
        entry: String,
        /// The form that entries must have.
        expected: &'static str,
    },
    /// A master is missing from its own list of masters.
    #[error("masters does not include this master's own address, {own}")]
    NotListed {
        /// The master's advertised address.
        own: String,
    },
}

impl Violation {
    /// Returns the stable error code.
    pub const fn code(&self) -> Code {
        match self {
            Self::OffLoopbackPlain { .. } | Self::OffLoopbackTokenless { .. } => codes::OFF_LOOPBACK,
            Self::PartialTls { .. }
            | Self::NotAdvertised { .. }
            | Self::TimeoutTooShort { .. }
            | Self::NoPause { .. }
            | Self::MessageTooShort { .. }
            | Self::WritesTooSlow { .. }
            | Self::TooLow { .. }
            | Self::RepeatedMaster { .. }
            | Self::NoMasters
            | Self::TooManySlots { .. }
            | Self::SecretRule { .. }
            | Self::NotListed { .. } => codes::CONFIG_BROKEN,
        }
    }

    /// Returns advice for the operator.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::OffLoopbackPlain { .. } => {
                "create certificates with `squall certs init` and `squall certs issue`, then set tls.cert, tls.key \
                 and tls.ca; or, on a trusted network, set insecure = true"
            }
            Self::OffLoopbackTokenless { .. } => "remove tokens.required or, on a trusted network, set insecure = true",
            Self::PartialTls { .. } => "set all three, or none",
            Self::NotAdvertised { .. } => "set advertise to the host and port that other machines connect to",
            Self::TimeoutTooShort { .. } => "raise workers.dead_after, or lower workers.heartbeat",
            Self::NoPause { .. } => "raise workers.heartbeat; 500ms is the default",
            Self::MessageTooShort { .. } => "raise limits.message; 8MiB is the default",
            Self::WritesTooSlow { .. } => "raise limits.checkpoint_writes; 128MiB is the default",
            Self::TooLow { .. } => "raise it, or remove it for the default",
            Self::RepeatedMaster { .. } => "list each master once",
            Self::NoMasters => "list at least one master, such as masters = [\"127.0.0.1:7400\"]",
            Self::TooManySlots { .. } => "lower slots.count; one slot can run many executors",
            Self::SecretRule { .. } => "correct or remove the entry",
            Self::NotListed { .. } => {
                "add the address to masters on every master, or set advertise to an address in the list"
            }
        }
    }
}

/// A configuration warning, logged at every startup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Warning {
    /// Anyone who can reach the port has full access.
    #[error("insecure = true: anyone who can reach {0} has full access to this cluster")]
    Insecure(SocketAddr),
    /// Anyone who can reach a slot's port can inject rows.
    #[error("insecure = true: anyone who can reach the slot ports on {0} can read and inject rows")]
    PlainSlots(IpAddr),
}

/// The settings that determine whether a daemon may listen on a non-loopback address.
#[derive(Clone, Copy, Debug)]
pub struct Exposure<'a> {
    /// Whether plain text and unauthenticated access are allowed.
    pub insecure: bool,
    /// The TLS settings.
    pub tls: &'a Tls,
    /// Whether authentication was explicitly disabled.
    pub tokens_disabled: bool,
}

impl Exposure<'_> {
    /// Returns the rule that listening on `address` would violate, if any.
    pub fn at(self, key: &'static str, address: SocketAddr) -> Option<Violation> {
        if address.ip().is_loopback() || self.insecure {
            return None;
        }
        if [&self.tls.cert, &self.tls.key, &self.tls.ca].iter().all(|file| file.is_none()) {
            return Some(Violation::OffLoopbackPlain { key, address });
        }
        self.tokens_disabled.then_some(Violation::OffLoopbackTokenless { key, address })
    }
}

/// Returns a violation if only some of the TLS files are set.
pub fn partial(tls: &Tls) -> Option<Violation> {
    let parts = [("tls.cert", &tls.cert), ("tls.key", &tls.key), ("tls.ca", &tls.ca)];
    let missing = parts.iter().find(|(_, part)| part.is_none()).map(|(key, _)| *key);
    missing.filter(|_| parts.iter().any(|(_, part)| part.is_some())).map(|missing| Violation::PartialTls { missing })
}
