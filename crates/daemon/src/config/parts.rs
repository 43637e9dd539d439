//! The HTTP, TLS and log settings that all daemons share.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::host::HostPort;

/// Settings of the monitoring endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Http {
    /// The address that serves `/metrics`, `/healthz` and `/readyz`. `None` disables them.
    pub listen: Option<SocketAddr>,
}

/// TLS settings. Either all three files are set, or none is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// The certificate and any intermediates, in PEM.
    pub cert: Option<PathBuf>,
    /// The private key, in PEM.
    pub key: Option<PathBuf>,
    /// The cluster's CA certificate, in PEM.
    pub ca: Option<PathBuf>,
    /// Health turns amber this many days before a certificate expires.
    pub warn_days: u32,
}

impl Default for Tls {
    fn default() -> Self {
        Self { cert: None, key: None, ca: None, warn_days: 30 }
    }
}

/// A complete set of TLS files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate, in PEM.
    pub cert: PathBuf,
    /// The private key, in PEM.
    pub key: PathBuf,
    /// The CA certificate, in PEM.
    pub ca: PathBuf,
}

impl Tls {
    /// Returns the files, or `None` if TLS is not configured.
    pub fn files(&self) -> Option<TlsFiles> {
        let Self { cert, key, ca, .. } = self.clone();
        Some(TlsFiles { cert: cert?, key: key?, ca: ca? })
    }

    /// Returns `warn_days` as a duration.
    pub const fn warn_before(&self) -> Duration {
        crate::certs::DAY.saturating_mul(self.warn_days)
    }
}

/// Logging settings. Logs go to stderr.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// The format of log lines.
    pub format: LogFormat,
    /// The minimum severity to log.
    pub level: LogLevel,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The severity of a log message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    /// Disables logging.
    Off,
    /// Failures.
    Error,
    /// Problems that need attention.
    Warn,
    /// Normal events.
    Info,
    /// Details for debugging.
    Debug,
    /// All messages.
    Trace,
}

/// Derives a daemon's default name from its advertised address: the host, plus the port unless it is `usual`.
pub fn name_of(address: &HostPort, usual: u16) -> String {
    let host: String = address.host().chars().map(|char| if char == ':' { '-' } else { char }).collect();
    // A name must not start with a hyphen, as it would for `::1`.
    let host = if host.starts_with(['-', '.']) { format!("host{host}") } else { host };
    let host = &host[..host.len().min(120)];
    if address.port() == usual { host.to_owned() } else { format!("{host}-{}", address.port()) }
}

#[cfg(test)]
mod tests {
    use squall_types::cluster::MasterName;

    use super::*;

    #[test]
    fn the_default_name_derives_from_the_address() {
        for (address, name) in [
            ("a:7400", "a"),
            ("master-1.example.org:7400", "master-1.example.org"),
            ("127.0.0.1:7500", "127.0.0.1-7500"),
            ("[::1]:7400", "host--1"),
            ("[2001:db8::1]:9", "2001-db8--1-9"),
        ] {
            assert_eq!(name_of(&address.parse().unwrap(), 7400), name);
        }
        let long: HostPort = format!("{}:9", "x".repeat(253)).parse().unwrap();
        assert_eq!(name_of(&long, 7400).len(), 122);
        assert!(MasterName::new(&name_of(&long, 7400)).is_ok());
    }
}
