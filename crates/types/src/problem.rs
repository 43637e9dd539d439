//! The kinds of problems that keep a task from working. A cluster's decisions read these, and never a message.

use core::net::IpAddr;
use std::fmt;

/// The kind of a task's problem, which decides how a cluster responds to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProblemKind {
    /// The task does not know. A cluster may move it to another worker as an experiment.
    #[default]
    Unknown,
    /// No TCP connection to this address could be opened, or its name does not resolve.
    ///
    /// The cluster then connects from several workers, to tell a server that is down from a worker that is cut off.
    /// Use [`Silent`](Self::Silent) for a server behind a proxy.
    Unreachable(ServerAddress),
    /// The server does not answer, or has dropped the connection.
    Silent,
    /// The server has answered with an error, such as a wrong password, a missing table or an overload. Another worker
    /// would get the same answer, so the task stays.
    Refused,
    /// The server has refused this machine in particular, so another worker may succeed.
    HostRefused,
    /// The cause is on the task's own machine, such as a file that it cannot read.
    Local,
}

/// The host and TCP port of a server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerAddress {
    host: String,
    port: u16,
}

impl ServerAddress {
    /// The longest name that DNS allows.
    const MAX_HOST_BYTES: usize = 253;

    /// Creates an address. Returns `None` if the port is 0, or `host` is neither a host name nor an IP address.
    pub fn new(host: &str, port: u16) -> Option<Self> {
        let host = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
        let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'));
        let is_host = (1..=Self::MAX_HOST_BYTES).contains(&host.len()) && (is_name || host.parse::<IpAddr>().is_ok());

        (is_host && port > 0).then(|| Self { host: host.to_ascii_lowercase(), port })
    }

    /// Returns the host. An IPv6 address has no brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns `true` if the address means another server on each machine, as a loopback or link-local one does.
    pub fn is_machine_local(&self) -> bool {
        match self.host.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
            Ok(IpAddr::V4(ip)) => ip.is_loopback() || ip.is_unspecified() || ip.is_link_local(),
            Ok(IpAddr::V6(ip)) => ip.is_loopback() || ip.is_unspecified() || ip.is_unicast_link_local(),
            Err(_) => self.host.trim_end_matches('.').rsplit('.').next() == Some("localhost"),
        }
    }
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_host_and_a_port_and_nothing_else() {
        let shown = |host, port| ServerAddress::new(host, port).map(|address| address.to_string());

        assert_eq!(shown("DB-1.example", 5432).as_deref(), Some("db-1.example:5432"));
        assert_eq!(shown("[fd00::1]", 80).as_deref(), Some("[fd00::1]:80"));
        for (host, port) in [("", 80), ("db", 0), ("db:1", 80), ("db/path", 80), ("a b", 80), ("user@db", 80)] {
            assert_eq!(shown(host, port), None, "{host}");
        }
    }

    #[test]
    fn loopback_and_link_local_addresses_belong_to_one_machine() {
        let is_local = |host| ServerAddress::new(host, 1).unwrap().is_machine_local();

        for host in ["localhost", "app.localhost.", "127.0.0.9", "::1", "::ffff:127.0.0.1", "0.0.0.0", "fe80::1"] {
            assert!(is_local(host), "{host}");
        }
        for host in ["db", "localhost.example", "192.0.2.1", "fd00::1"] {
            assert!(!is_local(host), "{host}");
        }
    }
}
