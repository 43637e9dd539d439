//! Assigns names, ports and settings to the processes of a multi-process `squall up`.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};

use squall_daemon::config::{Configured as _, Effective, Origin};
use squall_master::config::{MasterConfig, RESULTS_OFFSET};
use squall_worker::config::Secrets;
use tokio::net::TcpSocket;

use crate::error::CliError;

/// The offset of the workers' first port from the masters' first port. Clusters with different `--listen` ports
/// therefore get different worker ports.
const WORKERS: u16 = squall_worker::config::PORT - squall_master::config::PORT;
/// Settings that a multi-process cluster refuses, because each master would need its own value or the workers could not
/// use them.
const REFUSED_SETTINGS: [&str; 11] = [
    "name",
    "masters",
    "advertise",
    "insecure",
    "http.listen",
    "dashboard.hosts",
    "results.listen",
    "tls.cert",
    "tls.key",
    "tls.ca",
    "tokens.required",
];
/// Settings that are assigned here for each process.
const ASSIGNED_SETTINGS: [&str; 2] = ["listen", "data_dir"];

/// The settings with which one daemon is started.
#[derive(Debug)]
pub(super) struct Start {
    pub role: &'static str,
    pub name: String,
    pub data_dir: PathBuf,
    pub arguments: Vec<String>,
}

/// The settings shared by all masters, and by all workers.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Shared {
    /// The masters' first port. With 0, the system chooses all ports.
    from: u16,
    masters: Vec<(String, String)>,
    workers: Vec<(String, String)>,
}

impl Shared {
    /// Extracts the shared settings from a master's configuration.
    ///
    /// # Errors
    /// Fails if it has a setting that several processes cannot share.
    pub(super) fn of(config: &Effective<MasterConfig>) -> Result<Self, CliError> {
        let listen = config.config.listen;
        let (mut masters, mut workers) = (Vec::new(), Vec::new());
        for (shown, setting) in config.shown().zip(MasterConfig::settings()) {
            let is_elsewhere = shown.key == "listen" && listen.ip() != Ipv4Addr::LOCALHOST;
            match (&shown.origin, shown.value) {
                (Origin::Default, _) | (_, None) => {}
                (origin, _) if is_elsewhere || REFUSED_SETTINGS.contains(&shown.key) => {
                    return Err(CliError::PerDaemonSetting { setting: shown.key, origin: origin.to_string() });
                }
                (_, Some(_)) if ASSIGNED_SETTINGS.contains(&shown.key) => {}
                (_, Some(value)) => {
                    let argument = (format!("--{}", setting.flag()), value.trim_matches('"').to_owned());
                    if shown.key.starts_with("log.") {
                        workers.push(argument.clone());
                    }
                    masters.push(argument);
                }
            }
        }
        Ok(Self { from: listen.port(), masters, workers })
    }
}

/// Plans the masters and workers. They reuse the ports that they last had in this data directory.
pub(super) fn plan((masters, workers): (u16, u16), data_dir: &Path, shared: &Shared) -> io::Result<(Vec<Start>, Held)> {
    std::fs::create_dir_all(data_dir)?;
    let data_dir = data_dir.canonicalize()?;
    let file = data_dir.join("ports.json");
    let mut ports = Ports::read(&file);
    let named = |role: &str, count: u16| (1..=count).map(|it| format!("{role}-{it}")).collect::<Vec<_>>();
    let mut addresses = Vec::new();
    for name in named("master", masters) {
        addresses.push(format!("127.0.0.1:{}", ports.of(&name, shared.from)?));
    }
    let list = addresses.join(",");
    let mut plan = Vec::new();
    let of_workers = if shared.from == 0 { 0 } else { shared.from.checked_add(WORKERS).unwrap_or(0) };
    // The cluster listens only on loopback, so its topologies may read the same secrets as a local run.
    let Secrets { environment, folders } = Secrets::unrestricted();
    let mut worker_flags = shared.workers.clone();
    worker_flags.push(("--secrets-environment".to_owned(), environment.join(",")));
    worker_flags.push(("--secrets-folders".to_owned(), folders.join(",")));
    for (role, count, from, argument) in
        [("master", masters, shared.from, &shared.masters), ("worker", workers, of_workers, &worker_flags)]
    {
        for name in named(role, count) {
            let folder = data_dir.join(&name);
            let mut own = vec![
                ("--name", name.clone()),
                ("--listen", format!("127.0.0.1:{}", ports.of(&name, from)?)),
                ("--masters", list.clone()),
                ("--http-listen", format!("127.0.0.1:{}", ports.of(&format!("{name}-http"), from)?)),
                ("--data-dir", folder.display().to_string()),
            ];
            if role == "master" {
                let first = if from == 0 { 0 } else { from.checked_add(RESULTS_OFFSET).unwrap_or(0) };
                own.push(("--results-listen", format!("127.0.0.1:{}", ports.of(&format!("{name}-results"), first)?)));
            }
            let own = own.into_iter().map(|(flag, value)| (flag.to_owned(), value));
            let arguments = own.chain(argument.iter().cloned()).flat_map(|(flag, value)| [flag, value]).collect();
            plan.push(Start { role, name, data_dir: folder, arguments });
        }
    }
    ports.write(&file)?;
    Ok((plan, ports.held))
}

/// Sockets that reserve ports. Otherwise the system could give a port to another program while its daemon starts or
/// restarts.
pub(super) type Held = Vec<TcpSocket>;

/// Reserves a port, or any free one for 0. The daemon can still bind it, because both sockets allow address reuse.
fn hold(port: u16) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    Ok(socket)
}

/// The processes' ports, stored for the next run.
#[derive(Debug, Default)]
struct Ports {
    by_name: BTreeMap<String, u16>,
    held: Held,
}

impl Ports {
    fn read(path: &Path) -> Self {
        // If the file is unreadable, new ports are chosen.
        let by_name = std::fs::read(path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { by_name: by_name.unwrap_or_default(), held: Held::new() }
    }

    /// Returns the stored port of `name`, or else the first free one from `from`. With 0, the system chooses.
    fn of(&mut self, name: &str, from: u16) -> io::Result<u16> {
        if let Some(port) = self.by_name.get(name) {
            // Keep the port even if another program has it. The daemon then reports the conflict.
            self.held.extend(hold(*port));
            return Ok(*port);
        }
        let is_new = |port: &u16| !self.by_name.values().any(|taken| taken == port);
        let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
        let socket = if from == 0 {
            hold(0)?
        } else {
            let port = (from..=u16::MAX).filter(is_new).find(is_free).ok_or(io::ErrorKind::AddrInUse)?;
            hold(port)?
        };
        let port = socket.local_addr()?.port();
        self.held.push(socket);
        self.by_name.insert(name.to_owned(), port);
        Ok(port)
    }

    fn write(&self, path: &Path) -> io::Result<()> {
        std::fs::write(path, serde_json::to_vec(&self.by_name)?)
    }
}

#[cfg(test)]
mod tests {
    use squall_daemon::config::{self, Layers};

    use super::*;

    fn shared(flags: &[(&str, &str)]) -> Result<Shared, CliError> {
        let flags = flags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let layers = Layers { flags, ..Layers::default() };
        Shared::of(&config::load::<MasterConfig>(&layers, Some("/d".into())).unwrap())
    }

    #[test]
    fn ports_are_stable_and_distinct() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ports.json");
        let mut ports = Ports::read(&file);
        let chosen: Vec<_> = (0..20).map(|it| ports.of(&it.to_string(), 0).unwrap()).collect();
        assert_eq!(chosen.iter().collect::<std::collections::BTreeSet<_>>().len(), 20);
        ports.write(&file).unwrap();
        let mut again = Ports::read(&file);
        assert_eq!((0..20).map(|it| again.of(&it.to_string(), 7400).unwrap()).collect::<Vec<_>>(), chosen);
    }

    #[test]
    fn a_port_is_reserved_for_its_daemon() {
        let mut ports = Ports::default();
        let port = ports.of("one", 0).unwrap();
        let listens = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        assert!(std::net::TcpStream::connect(listens.local_addr().unwrap()).is_ok());
        let others: Vec<_> = (0..200).map(|_| hold(0).unwrap().local_addr().unwrap().port()).collect();
        assert!(!others.contains(&port));
    }

    #[test]
    fn ports_are_consecutive_and_skip_those_in_use() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let from = taken.local_addr().unwrap().port();
        let mut ports = Ports::default();
        let [one, two] = ["one", "two"].map(|name| ports.of(name, from).unwrap());
        assert!(from < one && one < two, "{from} {one} {two}");
    }

    #[test]
    fn settings_reach_the_processes_or_are_refused() {
        let flags = [("workers.dead_after", "9s"), ("log.level", "warn"), ("listen", "127.0.0.1:0")];
        let shared = shared(&flags).unwrap_or_else(|error| panic!("{error}"));
        let argument = |flag: &str, value: &str| (flag.to_owned(), value.to_owned());
        assert_eq!((shared.from, &shared.workers[..]), (0, &[argument("--log-level", "warn")][..]));
        assert_eq!(shared.masters, [argument("--workers-dead-after", "9s"), argument("--log-level", "warn")]);
        let dir = tempfile::tempdir().unwrap();
        let (plan, _held) = plan((2, 1), dir.path(), &shared).unwrap();
        let dead_after = |it: &Start| it.arguments.windows(2).any(|it| it == ["--workers-dead-after", "9s"]);
        assert_eq!(plan.iter().map(dead_after).collect::<Vec<_>>(), [true, true, false]);
        for (key, value) in [("tokens.required", "true"), ("http.listen", "127.0.0.1:1"), ("name", "x")] {
            let refused = self::shared(&[(key, value)]).unwrap_err().to_string();
            assert!(refused.contains(&format!("--{}", key.replace('.', "-"))), "{refused}");
        }
    }
}
