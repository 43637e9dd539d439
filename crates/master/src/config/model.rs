//! The typed master configuration and its defaults.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use squall_control::Supported;
use squall_types::cluster::{FeatureLevel, MasterName, Role};

use super::{HostPort, Http, Log, LogFormat, LogLevel, Size, Tls, TlsFiles, name_of};

/// The port that masters listen on unless told otherwise.
pub const PORT: u16 = 7400;

/// All that a master is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MasterConfig {
    /// What it is called; unset, it is called after where it is reached.
    pub name: Option<MasterName>,
    /// Where it listens for gRPC.
    pub listen: SocketAddr,
    /// Where others reach it; unset, where it listens.
    pub advertise: Option<HostPort>,
    /// The masters that form the cluster, itself too; empty, it is a cluster of one.
    pub masters: Vec<HostPort>,
    /// Where it keeps what must survive it.
    pub data_dir: PathBuf,
    /// Whether it may be reached from other machines in plain text and without tokens.
    pub insecure: bool,
    /// The highest feature level that it takes part in; unset, the newest that it knows.
    pub hold_level: Option<u32>,
    /// For monitoring.
    pub http: Http,
    /// The dashboard, which is served on the HTTP port.
    pub dashboard: Dashboard,
    /// Its certificate.
    pub tls: Tls,
    /// Who may call it.
    pub tokens: Tokens,
    /// How it watches over workers.
    pub workers: Workers,
    /// What a client may ask for at most.
    pub limits: Limits,
    /// What it says, and how.
    pub log: Log,
}

/// The dashboard's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dashboard {
    /// Additional host names under which browsers may open it.
    pub hosts: Vec<String>,
}

/// Whether callers must show who they are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tokens {
    /// Unset: off loopback they must, unless `insecure` is set.
    pub required: Option<bool>,
    /// Whether the `read` role may see the values of settings and download attachments.
    pub read_settings: bool,
}

impl Tokens {
    /// Returns the lowest role that may see the values of settings and download attachments.
    pub const fn settings_role(&self) -> Role {
        if self.read_settings { Role::Read } else { Role::Operate }
    }
}

/// How workers are watched over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workers {
    /// How often a worker beats, and is answered.
    pub heartbeat: Duration,
    /// How long a worker may be silent before it counts as dead.
    pub dead_after: Duration,
}

/// What one client may ask for, so that it harms only itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The longest message.
    pub message: Size,
    /// The largest package.
    pub package: Size,
    /// The disk space for one topology's checkpoints.
    pub checkpoints: Size,
    /// The most calls open at once on one connection.
    pub streams: u32,
    /// The most requests under way at once, of all clients.
    pub in_flight: u32,
}

impl MasterConfig {
    /// The defaults, with this place for data.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            name: None,
            listen: SocketAddr::from(([127, 0, 0, 1], PORT)),
            advertise: None,
            masters: Vec::new(),
            data_dir: data_dir.into(),
            insecure: false,
            hold_level: None,
            http: Http { listen: Some(SocketAddr::from(([127, 0, 0, 1], 7401))) },
            dashboard: Dashboard::default(),
            tls: Tls::default(),
            tokens: Tokens::default(),
            workers: Workers { heartbeat: Duration::from_millis(500), dead_after: Duration::from_secs(3) },
            limits: Limits {
                message: Size::mib(8),
                package: Size::mib(1_024),
                checkpoints: Size::mib(32 << 10),
                streams: 256,
                in_flight: 1_024,
            },
            log: Log { format: LogFormat::Text, level: LogLevel::Info },
        }
    }

    /// Where others reach it, given the address that it got when it bound [`MasterConfig::listen`].
    pub fn advertised(&self, bound: SocketAddr) -> HostPort {
        // `listen = "localhost:7400"` is read as an IP address, but `masters` keeps the name.
        let is_own =
            |it: &&HostPort| it.host() == "localhost" && bound == SocketAddr::from(([127, 0, 0, 1], it.port()));
        let by_name = self.masters.iter().find(is_own).filter(|_| !self.masters.contains(&bound.into()));
        self.advertise.as_ref().or(by_name).cloned().unwrap_or_else(|| bound.into())
    }

    /// What it is called: unless it is given, the host where others reach it, with the port if that isn't the usual one.
    pub fn called(&self, bound: SocketAddr) -> MasterName {
        self.name.clone().unwrap_or_else(|| {
            let name = name_of(&self.advertised(bound), PORT);
            MasterName::new(&name).expect("a sanitised, truncated host is a valid name")
        })
    }

    /// Returns `true` if `name` can be the default name from an address that this master has left. If the address is
    /// still listed, the data directory is a copy of that master's.
    pub(crate) fn was_named(&self, name: &MasterName) -> bool {
        let is_listed = self.masters.iter().any(|listed| name_of(listed, PORT) == name.as_str());
        self.name.is_none() && !self.masters.is_empty() && !is_listed
    }

    /// The feature level that it takes part in.
    pub fn supported(&self) -> Supported {
        self.hold_level.map_or_else(Supported::newest, |level| Supported::level(FeatureLevel::new(level.into())))
    }

    /// Whether callers must show a token or a certificate.
    pub fn wants_tokens(&self) -> bool {
        self.tokens.required.unwrap_or(!self.insecure && !self.is_loopback())
    }

    /// The certificate's files, if TLS is spoken.
    pub fn tls_files(&self) -> Option<TlsFiles> {
        self.tls.files()
    }

    /// Whether only this machine can reach it.
    pub fn is_loopback(&self) -> bool {
        self.listen.ip().is_loopback() && self.http.listen.is_none_or(|http| http.ip().is_loopback())
    }
}

/// Where the data is, for what is kept there.
impl MasterConfig {
    /// The Raft log and the replicated state.
    pub fn log_file(&self) -> PathBuf {
        self.data_dir.join("raft.redb")
    }

    /// The packages.
    pub fn blobs_dir(&self) -> PathBuf {
        self.data_dir.join("blobs")
    }

    /// The folder itself.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_from_the_kernel_is_advertised_as_it_turned_out() {
        let mut config = MasterConfig::new("x");
        let bound = SocketAddr::from(([127, 0, 0, 1], 40_001));
        assert_eq!(config.advertised(bound).to_string(), "127.0.0.1:40001");
        assert_eq!(config.called(bound).as_str(), "127.0.0.1-40001");
        config.advertise = Some("a:7400".parse().unwrap());
        config.name = Some("first".parse().unwrap());
        assert_eq!(config.advertised(bound).to_string(), "a:7400");
        assert_eq!(config.called(bound).as_str(), "first");
    }

    #[test]
    fn a_level_is_held_down_and_never_up() {
        let held = |hold_level| MasterConfig { hold_level, ..MasterConfig::new("x") }.supported();
        assert_eq!(held(None), Supported::newest());
        assert_eq!(held(Some(2)).get(), FeatureLevel::new(2));
        assert_eq!(held(Some(9_999)), Supported::newest());
    }

    #[test]
    fn tokens_are_wanted_off_loopback_unless_it_is_said_otherwise() {
        let mut config = MasterConfig::new("x");
        assert!(!config.wants_tokens());
        config.listen = "0.0.0.0:7400".parse().unwrap();
        assert!(config.wants_tokens());
        config.insecure = true;
        assert!(!config.wants_tokens());
        config.tokens.required = Some(true);
        assert!(config.wants_tokens());
    }
}
