//! Parses connection URLs, including the libpq parameters that `tokio-postgres` does not know.

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use tokio_postgres::Config;
use tokio_postgres::config::{Host, LoadBalanceHosts, SslMode};

use super::tls::{TlsSettings, Verify};
use crate::outage::Fault;

const EXAMPLE: &str = "postgres://USER:PASSWORD@HOST:5432/DATABASE";

/// These defaults detect a host that vanished without closing the connection. The URL may override them.
const DEFAULTS: &str = "application_name=squall&keepalives_idle=10&keepalives_interval=5&keepalives_retries=4";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(60);

/// The kind of server that `target_session_attrs` asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Primary,
    Standby,
}

/// A parsed connection URL.
pub(super) struct Url {
    pub config: Config,
    pub tls: TlsSettings,
    /// The roles to look for, in order. `None` accepts any server.
    roles: &'static [Option<Role>],
    /// The settings without hosts and ports.
    common: Config,
}

impl Url {
    /// Parses a URL. The error never quotes it, because it may hold a password.
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        let url = url.trim();
        if !url.starts_with("postgres://") && !url.starts_with("postgresql://") {
            return Err(format!("the URL must have the form {EXAMPLE}"));
        }
        let (base, query) = url.split_once('?').unwrap_or((url, ""));
        let after_scheme = base.split_once("://").map_or("", |(_, rest)| rest);
        let (authority, path) = after_scheme.split_once('/').unwrap_or((after_scheme, ""));
        // Part of the password would be taken for the host, and appear in messages.
        if authority.matches('@').count() > 1 || path.contains('@') || query.contains('@') {
            return Err("the URL has a misplaced `@`; percent-encode `@`, `/` and `?` in the user name, the \
                        password and the parameters, or use the option `password`"
                .to_owned());
        }

        let (mut mode, mut tls, mut rest) = (None, TlsSettings::default(), DEFAULTS.to_owned());
        let (mut roles, mut hosts): (&[_], _) = (&[None], String::new());
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (key, value) = parameter.split_once('=').ok_or("a parameter of the URL has no value")?;
            let value = percent_decode_str(value).decode_utf8_lossy().into_owned();
            match key {
                "sslmode" => mode = Some(value),
                "sslrootcert" => tls.roots = Some(PathBuf::from(value)),
                "sslcert" => tls.cert = Some(PathBuf::from(value)),
                "sslkey" => tls.key = Some(PathBuf::from(value)),
                "target_session_attrs" if value == "primary" => roles = &[Some(Role::Primary)],
                "target_session_attrs" if value == "standby" => roles = &[Some(Role::Standby)],
                "target_session_attrs" if value == "prefer-standby" => roles = &[Some(Role::Standby), None],
                "host" | "hostaddr" | "port" => hosts.extend(["&", parameter]),
                _ => rest.extend(["&", parameter]),
            }
        }
        let parse = |url: String| url.parse::<Config>().map_err(|error| super::connection::describe(&error));
        let mut config = parse(format!("{base}?{rest}{hosts}"))?;
        let login = authority.find('@').map_or("", |at| &authority[..=at]);
        let mut common = parse(format!("postgres://{login}/{path}?{rest}"))?;
        if config.get_hosts().is_empty() && config.get_hostaddrs().is_empty() {
            return Err(format!("the URL has no host; it must have the form {EXAMPLE}"));
        }
        if tls.cert.is_some() != tls.key.is_some() {
            return Err("the URL must set both `sslcert` and `sslkey`, or neither".to_owned());
        }
        let ssl_mode = apply_mode(mode.as_deref(), &mut tls)?;
        for config in [&mut config, &mut common] {
            config.ssl_mode(ssl_mode);
            if config.get_connect_timeout().is_none() {
                config.connect_timeout(CONNECT_TIMEOUT);
            }
            if config.get_tcp_user_timeout().is_none() {
                config.tcp_user_timeout(UNACKNOWLEDGED_TIMEOUT);
            }
        }
        Ok(Self { config, tls, roles, common })
    }

    /// Returns the connections to try in order, each with the role that its server must have.
    ///
    /// The library tries all hosts itself, but cannot check their roles.
    pub(super) fn attempts(&self) -> Vec<(Config, Option<Role>)> {
        let hosts = self.hosts();
        let for_role = |role: &Option<Role>| match role {
            Some(_) => hosts.iter().map(|host| (host.clone(), *role)).collect(),
            None => vec![(self.config.clone(), None)],
        };
        self.roles.iter().flat_map(for_role).collect()
    }

    /// Returns the settings for each host, in the order in which to try them.
    pub(super) fn hosts(&self) -> Vec<Config> {
        let (hosts, addresses, ports) = (self.config.get_hosts(), self.config.get_hostaddrs(), self.config.get_ports());
        let single = |index: usize| {
            let mut config = self.common.clone();
            match hosts.get(index) {
                Some(Host::Tcp(name)) => _ = config.host(name),
                Some(Host::Unix(path)) => _ = config.host_path(path),
                None => {}
            }
            addresses.get(index).into_iter().for_each(|address| _ = config.hostaddr(*address));
            config.port(ports.get(index).or(ports.first()).copied().unwrap_or(5432));
            config
        };
        let mut order: Vec<_> = (0..hosts.len().max(addresses.len())).collect();
        if self.config.get_load_balance_hosts() == LoadBalanceHosts::Random {
            let random = RandomState::new();
            order.sort_by_key(|index| random.hash_one(index));
        }
        order.into_iter().map(single).collect()
    }

    /// Combines the faults of all attempts to connect.
    pub(super) fn unreachable(&self, faults: Vec<Fault>) -> Fault {
        // A failover may still make one of the other servers usable.
        let is_setup = faults.iter().all(|fault| fault.is_setup);
        let mut causes: Vec<_> = faults.into_iter().map(|fault| fault.message).collect();
        causes.dedup();
        Fault {
            message: format!("cannot connect to PostgreSQL at {}: {}", self.address(), causes.join("; ")),
            is_setup,
        }
    }

    /// Returns the hosts and ports, for messages.
    pub(super) fn address(&self) -> String {
        let name = |host: &Host| match host {
            Host::Tcp(name) => name.clone(),
            Host::Unix(path) => path.display().to_string(),
        };
        let mut hosts: Vec<_> = self.config.get_hosts().iter().map(name).collect();
        if hosts.is_empty() {
            hosts.extend(self.config.get_hostaddrs().iter().map(ToString::to_string));
        }
        let ports = self.config.get_ports().iter().chain(self.config.get_ports().is_empty().then_some(&5432)).cycle();
        hosts.iter().zip(ports).map(|(host, port)| format!("{host}:{port}")).collect::<Vec<_>>().join(",")
    }
}

/// Sets the verification that libpq uses for an `sslmode`, and returns whether TLS is used.
fn apply_mode(mode: Option<&str>, tls: &mut TlsSettings) -> Result<SslMode, String> {
    let system_roots = tls.roots.take_if(|path| path.as_os_str() == "system").is_some();
    let mode = mode.unwrap_or(if system_roots { "verify-full" } else { "prefer" });
    if system_roots && mode != "verify-full" {
        return Err("`sslrootcert=system` needs `sslmode=verify-full`".to_owned());
    }
    let if_roots = if tls.roots.is_some() { Verify::Chain } else { Verify::Nothing };
    let (ssl_mode, verify) = match mode {
        "disable" => (SslMode::Disable, Verify::Nothing),
        "allow" | "prefer" => (SslMode::Prefer, if_roots),
        "require" => (SslMode::Require, if_roots),
        "verify-ca" if tls.roots.is_none() => return Err("`sslmode=verify-ca` needs `sslrootcert`".to_owned()),
        "verify-ca" => (SslMode::Require, Verify::Chain),
        "verify-full" => (SslMode::Require, Verify::ChainAndHost),
        _ => return Err("`sslmode` must be disable, allow, prefer, require, verify-ca or verify-full".to_owned()),
    };
    tls.verify = verify;
    Ok(ssl_mode)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn sslmode_follows_libpq() {
        for (query, mode, verify) in [
            ("", SslMode::Prefer, Verify::Nothing),
            ("sslmode=disable", SslMode::Disable, Verify::Nothing),
            ("sslmode=require", SslMode::Require, Verify::Nothing),
            ("sslmode=require&sslrootcert=/ca", SslMode::Require, Verify::Chain),
            ("sslrootcert=/ca&sslmode=verify-ca", SslMode::Require, Verify::Chain),
            ("sslmode=verify-full", SslMode::Require, Verify::ChainAndHost),
            ("sslrootcert=system", SslMode::Require, Verify::ChainAndHost),
        ] {
            let url = Url::parse(&format!("postgres://u@db/d?{query}")).unwrap();
            assert_eq!((url.config.get_ssl_mode(), url.tls.verify), (mode, verify), "{query}");
        }
    }

    #[test]
    fn parameters_override_the_defaults() {
        let url = Url::parse("postgresql://u:p%40@a:1,b/d?application_name=x&sslrootcert=%2Fmy%20ca").unwrap();
        assert_eq!(url.config.get_application_name(), Some("x"));
        assert_eq!(url.config.get_password(), Some(&b"p@"[..]));
        assert_eq!(url.address(), "a:1,b:5432");
        assert_eq!(url.tls.roots, Some("/my ca".into()));
    }

    #[test]
    fn errors_name_the_cause_and_not_the_password() {
        for (url, cause) in [
            ("host=db password=hunter2", "must have the form"),
            ("postgres://u:x@hunter2@db/d", "percent-encode"),
            ("postgres://u:x/hunter2@db/d", "percent-encode"),
            ("postgres://u:x?hunter2=1@db/d", "percent-encode"),
            ("postgres://u:hunter2@/d", "no host"),
            ("postgres://u:hunter2@db:port/d", "port"),
            ("postgres://u:hunter2@db/d?sslmod=require", "sslmod"),
            ("postgres://u:hunter2@db/d?sslmode=on", "verify-full"),
            ("postgres://u:hunter2@db/d?sslmode=verify-ca", "needs `sslrootcert`"),
            ("postgres://u:hunter2@db/d?sslmode=require&sslrootcert=system", "needs `sslmode=verify-full`"),
            ("postgres://u:hunter2@db/d?sslcert=/c", "sslkey"),
        ] {
            let error = Url::parse(url).err().unwrap();
            assert!(error.contains(cause) && !error.contains("hunter2"), "{url}: {error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn no_password_reaches_a_message(before in "[a-z@/?:&=%#]{0,4}", after in "[a-z@/?:&=%#]{0,4}") {
            let shown = Url::parse(&format!("postgres://u:{before}SECRET{after}@db/d")).map(|url| url.address());
            let (Ok(shown) | Err(shown)) = shown;
            prop_assert!(!shown.contains("SECRET"), "{shown}");
        }
    }
}
