//! Validation rules that span several settings, and startup warnings.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use squall_types::{Code, codes, duration};

use super::parts::Tls;
use super::size::Size;

/// A violation of a configuration rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// Reachable from other machines, and anyone could do anything.
    #[error("{key} = \"{address}\" can be reached from other machines, but TLS is not configured")]
    OffLoopbackPlain {
        /// The setting that leads off loopback.
        key: &'static str,
        /// What it says.
        address: SocketAddr,
    },
    /// Reachable from other machines, with TLS, but who calls isn't asked.
    #[error("{key} = \"{address}\" can be reached from other machines, but tokens.required = false")]
    OffLoopbackTokenless {
        /// The setting that leads off loopback.
        key: &'static str,
        /// What it says.
        address: SocketAddr,
    },
    /// A certificate in parts.
    #[error("TLS requires tls.cert, tls.key and tls.ca; {missing} is missing")]
    PartialTls {
        /// What isn't set.
        missing: &'static str,
    },
    /// It listens everywhere, which is nowhere in particular.
    #[error("listen = \"{listen}\" is a wildcard address and cannot be advertised")]
    NotAdvertised {
        /// Where it listens.
        listen: SocketAddr,
    },
    /// A worker would be dead before two heartbeats are missed.
    #[error("workers.dead_after ({}) is less than 3 × workers.heartbeat ({})", duration::format(*dead_after), duration::format(*heartbeat))]
    TooImpatient {
        /// How often they beat.
        heartbeat: Duration,
        /// When they count as dead.
        dead_after: Duration,
    },
    /// Heartbeats without a pause.
    #[error("workers.heartbeat ({}) is less than 10ms", duration::format(*heartbeat))]
    NoPause {
        /// How often they beat.
        heartbeat: Duration,
    },
    /// Chunks of 1 MiB wouldn't fit into a message.
    #[error("limits.message ({message}) is less than 2MiB; package chunks need slightly more than 1MiB")]
    MessageTooShort {
        /// The longest message that would be taken.
        message: Size,
    },
    /// A master twice.
    #[error("masters lists {address} twice")]
    RepeatedMaster {
        /// Where that master is.
        address: String,
    },
    /// Nobody could tell a worker what to run.
    #[error("masters is empty")]
    NoMasters,
    /// More slots than masters take.
    #[error("slots.count is {count}, but the maximum is {most}")]
    TooManySlots {
        /// How many were asked for.
        count: u32,
        /// How many there may be.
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
    /// It forms a cluster that it isn't in.
    #[error("masters does not include this master's own address, {own}")]
    NotListed {
        /// Where it is reached.
        own: String,
    },
}

impl Violation {
    /// The error's stable code.
    pub const fn code(&self) -> Code {
        match self {
            Self::OffLoopbackPlain { .. } | Self::OffLoopbackTokenless { .. } => codes::OFF_LOOPBACK,
            Self::PartialTls { .. }
            | Self::NotAdvertised { .. }
            | Self::TooImpatient { .. }
            | Self::NoPause { .. }
            | Self::MessageTooShort { .. }
            | Self::RepeatedMaster { .. }
            | Self::NoMasters
            | Self::TooManySlots { .. }
            | Self::SecretRule { .. }
            | Self::NotListed { .. } => codes::CONFIG_BROKEN,
        }
    }

    /// What to do next.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::OffLoopbackPlain { .. } => {
                "create certificates with `squall certs init` and `squall certs issue`, then set tls.cert, tls.key \
                 and tls.ca; or, on a trusted network, set insecure = true"
            }
            Self::OffLoopbackTokenless { .. } => "remove tokens.required or, on a trusted network, set insecure = true",
            Self::PartialTls { .. } => "set all three, or none",
            Self::NotAdvertised { .. } => "set advertise to the host and port that other machines connect to",
            Self::TooImpatient { .. } => "raise workers.dead_after, or lower workers.heartbeat",
            Self::NoPause { .. } => "raise workers.heartbeat; 500ms is the default",
            Self::MessageTooShort { .. } => "raise limits.message; 8MiB is the default",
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
    /// Whoever reaches the port may do anything.
    #[error("insecure = true: anyone who can reach {0} has full access to this cluster")]
    Insecure(SocketAddr),
    /// Whoever reaches a slot's port may give it tuples.
    #[error("insecure = true: anyone who can reach the slot ports on {0} can read and inject tuples")]
    PlainSlots(IpAddr),
}

/// The settings that determine whether a daemon may listen on a non-loopback address.
#[derive(Clone, Copy, Debug)]
pub struct Exposure<'a> {
    /// Whether it may be in plain text and unasked.
    pub insecure: bool,
    /// Its certificate.
    pub tls: &'a Tls,
    /// Whether it was said that callers needn't show who they are.
    pub tokenless: bool,
}

impl Exposure<'_> {
    /// The rule that it breaks to listen there.
    pub fn at(self, key: &'static str, address: SocketAddr) -> Option<Violation> {
        if address.ip().is_loopback() || self.insecure {
            return None;
        }
        if [&self.tls.cert, &self.tls.key, &self.tls.ca].iter().all(|file| file.is_none()) {
            return Some(Violation::OffLoopbackPlain { key, address });
        }
        self.tokenless.then_some(Violation::OffLoopbackTokenless { key, address })
    }
}

/// What is missing of a certificate that is there in parts.
pub fn partial(tls: &Tls) -> Option<Violation> {
    let parts = [("tls.cert", &tls.cert), ("tls.key", &tls.key), ("tls.ca", &tls.ca)];
    let missing = parts.iter().find(|(_, part)| part.is_none()).map(|(key, _)| *key);
    missing.filter(|_| parts.iter().any(|(_, part)| part.is_some())).map(|missing| Violation::PartialTls { missing })
}
