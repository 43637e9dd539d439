//! Interprets connection parameters, including those of libpq that `tokio-postgres` does not know.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustls::SupportedProtocolVersion;
use rustls::version::{TLS12, TLS13};
use squall::ProblemKind;
use tokio_postgres::Config;
use tokio_postgres::config::{Host, LoadBalanceHosts, SslMode};

use super::conninfo::{self, Parameters};
use super::tls::{TlsSettings, Verify};
use crate::outage::Fault;

/// Parameters without an effect. Text is always UTF-8, the protocol is 3.0, keys are unencrypted, and there is no GSSAPI
/// or compression.
const IGNORED: [&str; 7] = [
    "client_encoding",
    "gssdelegation",
    "gsslib",
    "krbsrvname",
    "max_protocol_version",
    "sslcompression",
    "sslpassword",
];

/// Parameters that select a server or add a check, and so cannot be ignored. Each has its harmless values and a next step.
const UNSUPPORTED: [(&str, &[&str], &str); 10] = [
    ("gssencmode", &["disable", "prefer"], "use `sslmode`"),
    ("min_protocol_version", &["3.0"], "remove it"),
    ("passfile", &[], "use the option `password`"),
    ("replication", &["0", "false", "no", "off", "database"], "remove it"),
    ("require_auth", &[], "use `channel_binding=require` or `sslmode=verify-full`"),
    ("requirepeer", &[], "remove it"),
    ("service", &[], "put the service's parameters in the URL"),
    ("sslcertmode", &["allow", "disable"], "remove it"),
    ("sslcrl", &[], "remove it"),
    ("sslcrldir", &[], "remove it"),
];

/// The folder in which Linux distributions put the server's socket. Other builds use `/tmp`.
const SOCKET_FOLDER: &str = "/var/run/postgresql";

/// These defaults detect a host that vanished without closing the connection. The URL may override them.
const DEFAULTS: &str = "application_name=squall keepalives_idle=10 keepalives_interval=5 keepalives_retries=4 ";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(60);

/// The kind of server that `target_session_attrs` asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Primary,
    Standby,
}

/// The parts of a URL that decide which tables a connection sees, and with which privileges.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Login {
    pub database: Option<String>,
    user: Option<String>,
    options: Option<String>,
    address: String,
    ip_addresses: Vec<IpAddr>,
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
        let mut parameters = conninfo::parse(url)?;
        let password = parameters.remove("password");
        let servers = take_servers(&mut parameters);
        let (ssl_mode, tls) = take_tls(&mut parameters)?;
        translate(&mut parameters)?;

        let mut settings = DEFAULTS.to_owned();
        let mut roles: &[_] = &[None];
        for (name, value) in &parameters {
            match (name.as_str(), &*String::from_utf8_lossy(value)) {
                ("target_session_attrs", "primary") => roles = &[Some(Role::Primary)],
                ("target_session_attrs", "standby") => roles = &[Some(Role::Standby)],
                ("target_session_attrs", "prefer-standby") => roles = &[Some(Role::Standby), None],
                (name, value) => settings += &conninfo::pair(name, value),
            }
        }

        let parse = |pairs: &str| pairs.parse::<Config>().map_err(|error| super::connection::describe(&error));
        let mut common = parse(&settings)?;
        let mut config = parse(&(settings + &servers))?;

        // The server offers no TLS on a socket, and libpq does not ask for it.
        let is_local =
            config.get_hostaddrs().is_empty() && config.get_hosts().iter().all(|it| matches!(it, Host::Unix(_)));
        for config in [&mut config, &mut common] {
            config.ssl_mode(if is_local { SslMode::Disable } else { ssl_mode });
            if let Some(password) = &password {
                config.password(password);
            }
            if config.get_connect_timeout().is_none() {
                config.connect_timeout(CONNECT_TIMEOUT);
            }
            if config.get_tcp_user_timeout().is_none() {
                config.tcp_user_timeout(UNACKNOWLEDGED_TIMEOUT);
            }
        }
        Ok(Self { config, tls, roles, common })
    }

    pub(super) fn login(&self) -> Login {
        let user = self.config.get_user();
        Login {
            database: self.config.get_dbname().or(user).map(str::to_owned),
            user: user.map(str::to_owned),
            options: self.config.get_options().map(str::to_owned),
            address: self.address(),
            ip_addresses: self.config.get_hostaddrs().to_vec(),
        }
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

        // A standby's refusal says less than a primary that cannot be reached, and that less than a wrong password.
        let weight = |fault: &&Fault| (fault.is_setup, fault.kind != ProblemKind::Refused);
        let kind = faults.iter().max_by_key(weight).map_or_default(|fault| fault.kind.clone());

        let mut causes: Vec<_> = faults.into_iter().map(|fault| fault.message).collect();
        causes.dedup();
        let message = format!("cannot connect to PostgreSQL at {}: {}", self.address(), causes.join("; "));
        Fault { is_setup, ..Fault::new(kind, message) }
    }

    /// Returns the hosts and ports, for messages.
    pub(super) fn address(&self) -> String {
        let name = |host: &Host| match host {
            Host::Tcp(name) => name.clone(),
            Host::Unix(path) => path.display().to_string(),
        };
        let hosts: Vec<_> = self.config.get_hosts().iter().map(name).collect();
        let ports = self.config.get_ports().iter().chain(self.config.get_ports().is_empty().then_some(&5432)).cycle();
        hosts.iter().zip(ports).map(|(host, port)| format!("{host}:{port}")).collect::<Vec<_>>().join(",")
    }
}

fn take(parameters: &mut Parameters, name: &str) -> Option<String> {
    parameters.remove(name).map(|value| String::from_utf8_lossy(&value).into_owned())
}

/// Removes the parameters that the library does not know, or gives them its names.
fn translate(parameters: &mut Parameters) -> Result<(), String> {
    for (name, harmless, help) in UNSUPPORTED {
        if take(parameters, name).is_some_and(|value| !harmless.contains(&value.as_str())) {
            return Err(format!("the URL's setting of `{name}` is not supported; {help}"));
        }
    }
    parameters.retain(|name, _| !IGNORED.contains(&name.as_str()));

    for (name, known) in [("fallback_application_name", "application_name"), ("keepalives_count", "keepalives_retries")]
    {
        // The kernel refuses a count of 0, with which libpq selects the default.
        if let Some(value) = parameters.remove(name).filter(|value| value != b"0") {
            parameters.entry(known.to_owned()).or_insert(value);
        }
    }
    Ok(())
}

/// Takes the hosts, addresses and ports, and returns them as pairs. A missing host is its address, or else the local socket.
fn take_servers(parameters: &mut Parameters) -> String {
    let addresses = take(parameters, "hostaddr");
    let hosts = take(parameters, "host").or_else(|| addresses.clone()).unwrap_or_default();
    let local = || if Path::new(SOCKET_FOLDER).is_dir() { SOCKET_FOLDER } else { "/tmp" };
    let hosts: Vec<_> = hosts.split(',').map(|host| if host.is_empty() { local() } else { host }).collect();

    let pairs = [("host", Some(hosts.join(","))), ("hostaddr", addresses), ("port", take(parameters, "port"))];
    pairs.into_iter().filter_map(|(name, value)| Some(conninfo::pair(name, &value?))).collect()
}

fn take_tls(parameters: &mut Parameters) -> Result<(SslMode, TlsSettings), String> {
    let sends_certificate = parameters.get("sslcertmode").is_none_or(|mode| mode != b"disable");
    let mut tls = TlsSettings {
        verify: Verify::Nothing,
        roots: take(parameters, "sslrootcert").map(PathBuf::from),
        cert: take(parameters, "sslcert").filter(|_| sends_certificate).map(PathBuf::from),
        key: take(parameters, "sslkey").filter(|_| sends_certificate).map(PathBuf::from),
        versions: take_versions(parameters)?,
        has_sni: take(parameters, "sslsni").is_none_or(|value| value == "1"),
    };
    if tls.cert.is_some() != tls.key.is_some() {
        return Err("the URL must set both `sslcert` and `sslkey`, or neither".to_owned());
    }

    let mut mode = take(parameters, "sslmode");
    for (name, on, off) in [("ssl", "true", "false"), ("requiressl", "1", "0")] {
        match take(parameters, name) {
            Some(value) if value == on => _ = mode.get_or_insert_with(|| "require".to_owned()),
            Some(value) if value != off => return Err(format!("`{name}` must be {on} or {off}")),
            _ => {}
        }
    }
    Ok((apply_mode(mode.as_deref(), &mut tls)?, tls))
}

fn take_versions(parameters: &mut Parameters) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let mut minor_version = |name: &str, default: usize| {
        let Some(value) = take(parameters, name) else { return Ok(default) };
        let minor = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"].iter().position(|it| it.eq_ignore_ascii_case(&value));
        minor.ok_or_else(|| format!("`{name}` must be a version such as TLSv1.2"))
    };
    let allowed = minor_version("ssl_min_protocol_version", 2)?..=minor_version("ssl_max_protocol_version", 3)?;

    let versions = [(3, &TLS13), (2, &TLS12)].into_iter().filter(|(minor, _)| allowed.contains(minor));
    let versions: Vec<_> = versions.map(|(_, version)| version).collect();
    if versions.is_empty() { Err("the URL must allow TLSv1.2 or TLSv1.3".to_owned()) } else { Ok(versions) }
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
    fn servers_are_named_as_in_libpq() {
        for (url, address) in [
            ("postgres://a/d?port=6", "a:6"),
            ("postgres://a:1/d?host=b,c", "b:1,c:1"),
            ("postgres://[::1]:2,[::2]", "::1:2,::2:5432"),
            ("postgres://%2Fsockets/d", "/sockets:5432"),
            ("postgres:///d?host=a&host=b&port=1&port=2", "a:1,b:2"),
        ] {
            assert_eq!(Url::parse(url).unwrap().address(), address, "{url}");
        }

        let local = Url::parse("postgres:///d?sslmode=require").unwrap().config;
        assert!(matches!((local.get_hosts(), local.get_ssl_mode()), ([Host::Unix(_)], SslMode::Disable)));
    }

    #[test]
    fn errors_name_the_cause_and_not_the_password() {
        for (url, cause) in [
            ("host=db password='hunter2", "must have the form"),
            ("host=db password=my hunter2", "must have the form"),
            ("mysql://u:hunter2@db/d?a=b", "must have the form"),
            ("", "must have the form"),
            ("postgres://u:x@hunter2@db/d", "percent-encode"),
            ("postgres://u:x/hunter2@db/d", "percent-encode"),
            ("postgres://u:1/?hunter2=1@db/d", "percent-encode"),
            ("postgres://u:hunter2@db/d?sslcrl=/crl", "`sslcrl` is not supported"),
            ("postgres://u:hunter2@db/d?gssencmode=require", "use `sslmode`"),
            ("postgres://u:hunter2@db/d?ssl_max_protocol_version=TLSv1.1", "must allow TLSv1.2"),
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
        fn both_forms_carry_any_value(value in "[a-zé '\\\\@/?:&=%#]{1,8}") {
            let encoded = percent_encoding::utf8_percent_encode(&value, percent_encoding::NON_ALPHANUMERIC);
            let pairs = ["user", "password", "dbname"].map(|name| conninfo::pair(name, &value)).concat();

            for text in [format!("postgres://{encoded}:{encoded}@db/{encoded}"), pairs] {
                let config = Url::parse(&text).unwrap().config;
                prop_assert_eq!([config.get_user(), config.get_dbname()], [Some(value.as_str()); 2]);
                prop_assert_eq!(config.get_password(), Some(value.as_bytes()));
            }
        }

        #[test]
        fn no_password_reaches_a_message(before in "[a-z@/?:&=%#]{0,4}", after in "[a-z@/?:&=%#]{0,4}") {
            let shown = Url::parse(&format!("postgres://u:{before}SECRET{after}@db/d")).map(|url| url.address());
            let (Ok(shown) | Err(shown)) = shown;
            prop_assert!(!shown.contains("SECRET"), "{shown}");
        }
    }
}
