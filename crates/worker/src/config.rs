//! Defines the worker's settings, defaults and validation rules.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use squall_daemon::config::{
    Configured, Exposure, HostPort, Http, Log, LogFormat, LogLevel, SECRET_PREFIX, Setting, Size, Tls, TlsFiles,
    Violation, Warning, name_of, partial,
};
use squall_types::cluster::{SecretPolicy, WorkerName};

/// The default port of a worker.
pub const PORT: u16 = 7500;

/// A worker's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerConfig {
    /// The worker's name. Defaults to one derived from the advertised address.
    pub name: Option<WorkerName>,
    /// The masters through which the worker joins the cluster. One is enough.
    pub masters: Vec<HostPort>,
    /// The address to listen on. Slots listen on the same IP address, each on its own port.
    pub listen: SocketAddr,
    /// The address that peers connect to. Port 0 means the bound port. Defaults to the bound address.
    pub advertise: Option<HostPort>,
    /// The directory for data that must survive a restart.
    pub data_dir: PathBuf,
    /// The worker's failure domain.
    pub zone: String,
    /// Tags that components can require for placement.
    pub tags: Vec<String>,
    /// Whether to allow plain-text connections from other machines.
    pub insecure: bool,
    /// The longest wait for executors to migrate after SIGTERM.
    pub drain_timeout: Duration,
    /// The slot settings.
    pub slots: Slots,
    /// The secrets that topologies may read.
    pub secrets: Secrets,
    /// The resources offered for scheduling.
    pub capacity: Capacity,
    /// The monitoring endpoints.
    pub http: Http,
    /// The TLS settings.
    pub tls: Tls,
    /// A file with a token, for masters without TLS that run as another user.
    pub token_file: Option<PathBuf>,
    /// The log format and level.
    pub log: Log,
}

/// The settings of a worker's slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slots {
    /// The maximum number of slots. By default it follows the worker's memory.
    pub count: Option<u32>,
    /// The environment variables that slots inherit from the worker.
    pub environment: Vec<String>,
    /// The user to run slots as. Defaults to the worker's user.
    pub run_as: Option<String>,
    /// The CPU limit per slot, in percent of one core.
    pub cpu_percent: Option<u32>,
    /// The memory limit per slot.
    pub memory: Option<Size>,
    /// The size at which each log of a slot is rotated.
    pub log_size: Size,
    /// The number of rotated files to keep for each log.
    pub log_files: u32,
}

/// The environment variables and folders that topologies may read as secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Secrets {
    /// Names of variables, or prefixes followed by `*`.
    pub environment: Vec<String>,
    /// Absolute paths of folders.
    pub folders: Vec<String>,
}

impl Secrets {
    /// Allows everything that the worker can read, for a cluster on a developer's own machine.
    pub fn unrestricted() -> Self {
        Self { environment: vec!["*".to_owned()], folders: vec!["/".to_owned()] }
    }

    /// Returns the policy that slots enforce.
    pub(crate) fn policy(&self) -> SecretPolicy {
        SecretPolicy { environment: self.environment.clone(), folders: self.folders.iter().map(Into::into).collect() }
    }

    fn violations(&self) -> impl Iterator<Item = Violation> {
        let rule = |key, expected| move |entry: &String| Violation::SecretRule { key, entry: entry.clone(), expected };
        let is_malformed = |name: &&String| name.is_empty() || name.strip_suffix('*').unwrap_or(name).contains('*');
        let names = self.environment.iter().filter(is_malformed);
        let folders = self.folders.iter().filter(|folder| !folder.starts_with('/'));
        let names = names.map(rule("secrets.environment", "a name, or a prefix followed by *"));
        names.chain(folders.map(rule("secrets.folders", "an absolute path")))
    }
}

/// The resources that a worker offers. Unset values default to the machine's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Capacity {
    /// Total CPU, in percent of one core.
    pub cpu_percent: Option<u32>,
    /// Total memory.
    pub memory: Option<Size>,
}

impl WorkerConfig {
    /// Creates the default configuration with the given data directory.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        let master = SocketAddr::from(([127, 0, 0, 1], 7400));
        Self {
            name: None,
            masters: vec![master.into()],
            listen: SocketAddr::from(([127, 0, 0, 1], PORT)),
            advertise: None,
            data_dir: data_dir.into(),
            zone: String::new(),
            tags: Vec::new(),
            insecure: false,
            drain_timeout: Duration::from_secs(120),
            slots: Slots {
                count: None,
                environment: Vec::new(),
                run_as: None,
                cpu_percent: None,
                memory: None,
                log_size: Size::mib(16),
                log_files: 4,
            },
            secrets: Secrets { environment: vec![format!("{SECRET_PREFIX}*")], folders: Vec::new() },
            capacity: Capacity::default(),
            http: Http { listen: Some(SocketAddr::from(([127, 0, 0, 1], 7501))) },
            tls: Tls::default(),
            token_file: None,
            log: Log { format: LogFormat::Text, level: LogLevel::Info },
        }
    }

    /// Returns the address that peers connect to. `bound` is the result of binding [`WorkerConfig::listen`].
    pub fn advertised(&self, bound: SocketAddr) -> HostPort {
        let given = self.advertise.as_ref();
        given.map_or_else(|| bound.into(), |it| if it.port() == 0 { it.with_port(bound.port()) } else { it.clone() })
    }

    /// Returns the configured name, or else the advertised host, plus the port if it is not the default.
    pub fn name_at(&self, bound: SocketAddr) -> WorkerName {
        self.name.clone().unwrap_or_else(|| {
            let name = name_of(&self.advertised(bound), PORT);
            WorkerName::new(&name).expect("a host's letters are a name's, and it is short enough")
        })
    }

    /// Returns the certificate files, or `None` if TLS is off.
    pub fn tls_files(&self) -> Option<TlsFiles> {
        self.tls.files()
    }
}

impl Configured for WorkerConfig {
    const ROLE: &'static str = "worker";

    fn defaults(data_dir: PathBuf) -> Self {
        Self::new(data_dir)
    }

    fn settings() -> &'static [Setting<Self>] {
        &SETTINGS
    }

    fn broken(&self) -> Vec<Violation> {
        let exposure = Exposure { insecure: self.insecure, tls: &self.tls, tokens_disabled: false };
        let http = self.http.listen.and_then(|address| exposure.at("http.listen", address));
        let mut broken: Vec<_> = exposure.at("listen", self.listen).into_iter().chain(http).collect();
        broken.extend(partial(&self.tls));
        broken.extend(self.secrets.violations());
        if self.listen.ip().is_unspecified() && self.advertise.is_none() {
            broken.push(Violation::NotAdvertised { listen: self.listen });
        }
        if self.masters.is_empty() {
            broken.push(Violation::NoMasters);
        }
        if let Some(count) = self.slots.count.filter(|count| *count > MAX_SLOTS) {
            broken.push(Violation::TooManySlots { count, most: MAX_SLOTS });
        }
        broken
    }

    fn warnings(&self) -> Vec<Warning> {
        let open = self.insecure && self.tls_files().is_none() && !self.listen.ip().is_loopback();
        if open { vec![Warning::PlainSlots(self.listen.ip())] } else { Vec::new() }
    }
}

impl Slots {
    /// Returns the number of slots of a worker with this much memory.
    pub fn count_for(&self, memory_mib: u64) -> u32 {
        self.count.unwrap_or((memory_mib / 64).clamp(4, 256) as u32)
    }
}

/// The largest slot count that masters accept.
const MAX_SLOTS: u32 = 1_024;

squall_daemon::settings! {
    WorkerConfig;
    "name", name, Some("\"worker-1\""),
        "Name of this worker. Defaults to the advertised host, plus the port if it is not 7500.";
    "masters", masters, None,
        "Master addresses used to join the cluster. One is enough: the worker discovers the others.";
    "listen", listen, None,
        "Local address to listen on for liveness probes. Port 0 picks a free port. Slots listen on the same IP \
         address, each on a system-assigned port that it keeps across restarts.";
    "advertise", advertise, Some("\"worker-1.example.org:7500\""),
        "Address that masters and other workers connect to. Port 0 means the listening port. Defaults to `listen`.";
    "data_dir", data_dir, Some("\"/var/lib/squall/worker\""),
        "Directory for the worker's persisted state, packages and slot directories. Defaults to a directory under the \
         service's state directory, under `/var/lib/squall` for root, or under the user's data directory.";
    "zone", zone, None,
        "Failure domain of this worker, such as a rack or data centre. A topology's executors are spread across \
         zones.";
    "tags", tags, None,
        "Tags that components can require for placement, such as `gpu`.";
    "insecure", insecure, None,
        "Allow plain-text connections from other machines to the worker and its slots. Anyone who can reach their \
         ports can read and inject rows. Logs a warning at every startup.";
    "token_file", token_file, Some("\"/etc/squall/worker.token\""),
        "File containing a token with the `operate` role, for masters without TLS that run as another user. With TLS, the \
         worker authenticates with its certificate.";
    "drain_timeout", drain_timeout, None,
        "Longest wait after SIGTERM for keyed state without checkpoints to migrate. Other work gets at most 15 s. \
         The service manager should allow 30 s more before it kills the worker.";
    "slots.count", slots.count, Some("16"),
        "Maximum number of slots. Each slot is a process that belongs to one topology. Defaults to one for each \
         64 MiB of `capacity.memory`, from 4 to 256.";
    "slots.environment", slots.environment, None,
        "Environment variables that slots inherit from the worker, such as `[\"PATH\", \"TZ\"]`. No others are \
         inherited.";
    "slots.run_as", slots.run_as, Some("\"squall-slots\""),
        "User to run slots as: a name or `UID:GID`. Requires the worker to run as root. Defaults to the worker's \
         user.";
    "slots.cpu_percent", slots.cpu_percent, Some("200"),
        "CPU limit per slot, in percent of one core, enforced with cgroup v2. The worker warns if it cannot enforce \
         the limit. Unlimited by default.";
    "slots.memory", slots.memory, Some("\"2GiB\""),
        "Memory limit per slot, enforced with cgroup v2. A slot that exceeds it is killed and restarted. Unlimited by \
         default.";
    "slots.log_size", slots.log_size, None,
        "Size at which each log file of a slot is rotated.";
    "slots.log_files", slots.log_files, None,
        "Number of rotated files to keep for each log.";
    "secrets.environment", secrets.environment, None,
        "Environment variables of the worker that topologies may read as secrets. An entry that ends in `*` matches \
         a prefix. Changes apply to slots that start afterwards.";
    "secrets.folders", secrets.folders, None,
        "Absolute paths of folders whose files topologies may read as secrets, such as `[\"/run/secrets\"]`. \
         Subfolders are included; links that lead outside are not.";
    "capacity.cpu_percent", capacity.cpu_percent, Some("400"),
        "Total CPU available for scheduling, in percent of one core. Defaults to all cores.";
    "capacity.memory", capacity.memory, Some("\"8GiB\""),
        "Total memory available for scheduling. Defaults to the machine's memory or the worker's cgroup limit, \
         whichever is lower.";
    "http.listen", http.listen, None,
        "Address that serves `/metrics`, `/healthz` and `/readyz`. HTTPS only if `tls.cert` is set. An empty string \
         disables the endpoints.";
    "tls.cert", tls.cert, Some("\"/etc/squall/worker.crt\""),
        "PEM certificate of this worker, from `squall certs issue worker`. The worker can register only under the \
         name in the certificate. Also enables TLS between slots.";
    "tls.key", tls.key, Some("\"/etc/squall/worker.key\""),
        "PEM private key for `tls.cert`.";
    "tls.ca", tls.ca, Some("\"/etc/squall/ca.crt\""),
        "PEM certificate of the cluster's certificate authority.";
    "tls.warn_days", tls.warn_days, None,
        "Days before the certificate or its CA expires from which health is amber.";
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use squall_daemon::config::{Layers, load, sample, section};

    use super::*;

    fn assert_golden(path: &str, text: &str) {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
        if std::env::var_os("SQUALL_WRITE_GOLDEN").is_some() {
            std::fs::write(&path, text).unwrap();
        }
        let written = std::fs::read_to_string(&path).unwrap_or_default();
        assert_eq!(written, text, "{} is out of date; regenerate it with SQUALL_WRITE_GOLDEN=1", path.display());
    }

    #[test]
    fn sample_file_matches_the_defaults() {
        let text = sample::<WorkerConfig>();
        assert_golden("config/worker.toml", &text);
        let layers = Layers { file: Some(("w.toml".into(), text)), ..Layers::default() };
        assert_eq!(load::<WorkerConfig>(&layers, Some("/data".into())).unwrap().config, WorkerConfig::new("/data"));
    }

    #[test]
    fn reference_page_matches_the_settings() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/configuration.md");
        let page = std::fs::read_to_string(path).unwrap();
        let (before, _) = page.split_once("## Settings of a worker\n").unwrap();
        assert_golden("docs/configuration.md", &format!("{before}{}", section::<WorkerConfig>()));
    }

    #[test]
    fn a_secret_is_not_mistaken_for_a_misspelled_setting() {
        let layers = Layers { environment: vec![("SQUALL_SECRET_FOLDER".into(), "x".into())], ..Layers::default() };
        assert_eq!(load::<WorkerConfig>(&layers, Some("/data".into())).unwrap().config, WorkerConfig::new("/data"));
    }

    #[test]
    fn conflicting_settings_are_rejected() {
        for (file, hint) in [
            ("masters = []\n", "masters is empty"),
            ("listen = \"0.0.0.0:1\"\n", "TLS is not configured"),
            ("listen = \"0.0.0.0:1\"\ninsecure = true\n", "wildcard address"),
            ("[slots]\ncount = 5000\n", "slots.count is 5000"),
            ("[secrets]\nfolders = [\"run\"]\n", "expected an absolute path"),
            ("[secrets]\nenvironment = [\"*_KEY\"]\n", "a prefix followed by *"),
            ("[tls]\ncert = \"c\"\n", "is missing"),
        ] {
            let layers = Layers { file: Some(("w.toml".into(), file.to_owned())), ..Layers::default() };
            let errors = load::<WorkerConfig>(&layers, Some("/data".into())).unwrap_err();
            assert!(errors.iter().any(|error| error.to_string().contains(hint)), "{file}: {errors:?}");
        }
        let open = "listen = \"0.0.0.0:1\"\nadvertise = \"a:1\"\ninsecure = true\n".to_owned();
        let layers = Layers { file: Some(("w.toml".into(), open)), ..Layers::default() };
        assert_eq!(load::<WorkerConfig>(&layers, Some("/d".into())).unwrap().config.warnings().len(), 1);
    }
}
