//! Defines the worker's settings, defaults and validation rules.

use std::net::SocketAddr;
use std::path::PathBuf;

use squall_daemon::config::{
    Configured, Exposure, HostPort, Http, Log, LogFormat, LogLevel, SECRET_PREFIX, Setting, Size, Tls, TlsFiles,
    Violation, Warning, name_of, partial,
};
use squall_types::cluster::{SecretPolicy, WorkerName};

/// The port that workers listen on unless told otherwise.
pub const PORT: u16 = 7500;

/// A worker's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerConfig {
    /// What it is called; unset, it is called after where it is reached.
    pub name: Option<WorkerName>,
    /// Masters, to find the cluster by; any will do.
    pub masters: Vec<HostPort>,
    /// Where it listens; its slots listen on the same address of this machine, each on a port of its own.
    pub listen: SocketAddr,
    /// Where others reach it, port 0 for the one that it listens on; unset, where it listens.
    pub advertise: Option<HostPort>,
    /// Where it keeps what must survive it.
    pub data_dir: PathBuf,
    /// What fails together with it.
    pub zone: String,
    /// What components can ask for.
    pub tags: Vec<String>,
    /// Whether it may be reached from other machines in plain text.
    pub insecure: bool,
    /// Its slots.
    pub slots: Slots,
    /// The secrets that topologies may read.
    pub secrets: Secrets,
    /// What it has.
    pub capacity: Capacity,
    /// For monitoring.
    pub http: Http,
    /// Its certificate.
    pub tls: Tls,
    /// A file with a token, for masters that ask for one and speak plain text.
    pub token_file: Option<PathBuf>,
    /// What it says, and how.
    pub log: Log,
}

/// A worker's slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slots {
    /// How many.
    pub count: u32,
    /// Variables of the worker's environment that its slots get too.
    pub environment: Vec<String>,
    /// The user that they run as; unset, the worker's.
    pub run_as: Option<String>,
    /// The most CPU that one may use, in hundredths of a core.
    pub cpu_percent: Option<u32>,
    /// The most memory that one may use.
    pub memory: Option<Size>,
    /// How large a slot's files of stdout and stderr may become.
    pub log_size: Size,
    /// How many earlier ones are kept of each.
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
    /// Hundredths of a core.
    pub cpu_percent: Option<u32>,
    /// Memory.
    pub memory: Option<Size>,
}

impl WorkerConfig {
    /// The defaults, with this place for data.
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
            slots: Slots {
                count: 4,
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

    /// Where others reach it, given the address that it got when it bound [`WorkerConfig::listen`].
    pub fn advertised(&self, bound: SocketAddr) -> HostPort {
        let given = self.advertise.as_ref();
        given.map_or_else(|| bound.into(), |it| if it.port() == 0 { it.with_port(bound.port()) } else { it.clone() })
    }

    /// What it is called: unless it is given, the host where others reach it, with the port if that isn't the usual one.
    pub fn called(&self, bound: SocketAddr) -> WorkerName {
        self.name.clone().unwrap_or_else(|| {
            let name = name_of(&self.advertised(bound), PORT);
            WorkerName::new(&name).expect("a host's letters are a name's, and it is short enough")
        })
    }

    /// The certificate's files, if TLS is spoken.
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
        let exposure = Exposure { insecure: self.insecure, tls: &self.tls, tokenless: false };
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
        if self.slots.count > MOST_SLOTS {
            broken.push(Violation::TooManySlots { count: self.slots.count, most: MOST_SLOTS });
        }
        broken
    }

    fn warnings(&self) -> Vec<Warning> {
        let open = self.insecure && self.tls_files().is_none() && !self.listen.ip().is_loopback();
        if open { vec![Warning::PlainSlots(self.listen.ip())] } else { Vec::new() }
    }
}

/// What masters take.
const MOST_SLOTS: u32 = 1_024;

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
         ports can read and inject tuples. Logs a warning at every startup.";
    "token_file", token_file, Some("\"/etc/squall/worker.token\""),
        "File containing a token with the `read` role, for masters that require tokens without TLS. With TLS, the \
         worker authenticates with its certificate.";
    "slots.count", slots.count, None,
        "Maximum number of slots. Each slot is a process that belongs to one topology.";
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
        "Size at which a slot's stdout or stderr log file is rotated.";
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

    fn held(path: &str, text: &str) {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
        if std::env::var_os("SQUALL_WRITE_GOLDEN").is_some() {
            std::fs::write(&path, text).unwrap();
        }
        let written = std::fs::read_to_string(&path).unwrap_or_default();
        assert_eq!(written, text, "{} is not what the code says; write it with SQUALL_WRITE_GOLDEN=1", path.display());
    }

    #[test]
    fn the_commented_file_is_the_defaults() {
        let text = sample::<WorkerConfig>();
        held("config/worker.toml", &text);
        let layers = Layers { file: Some(("w.toml".into(), text)), ..Layers::default() };
        assert_eq!(load::<WorkerConfig>(&layers, Some("/data".into())).unwrap().config, WorkerConfig::new("/data"));
    }

    #[test]
    fn the_page_is_what_the_code_says() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/configuration.md");
        let page = std::fs::read_to_string(path).unwrap();
        let (before, _) = page.split_once("## Settings of a worker\n").unwrap();
        held("docs/configuration.md", &format!("{before}{}", section::<WorkerConfig>()));
    }

    #[test]
    fn a_secret_is_not_mistaken_for_a_misspelled_setting() {
        let layers = Layers { environment: vec![("SQUALL_SECRET_FOLDER".into(), "x".into())], ..Layers::default() };
        assert_eq!(load::<WorkerConfig>(&layers, Some("/data".into())).unwrap().config, WorkerConfig::new("/data"));
    }

    #[test]
    fn settings_that_do_not_go_together_are_refused() {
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
