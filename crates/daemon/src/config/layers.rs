//! Merges defaults, file, environment and flags, and records each value's origin. Later layers take precedence.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use squall_types::nearest;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::error::{ConfigError, ConfigErrors};
use super::home::expand_home;
use super::raw::Raw;
use super::settings::{Configured, Setting};
use super::value::{InvalidValue, SettingValue as _};

const PREFIX: &str = "SQUALL_";

/// The prefix of variables that topologies may read as secrets by default. They are never settings.
pub const SECRET_PREFIX: &str = "SQUALL_SECRET_";

/// Variables for clients and slots, which daemons ignore.
const NON_DAEMON_VARIABLES: [&str; 8] = ["CONNECT", "TOKEN", "CA", "CERT", "KEY", "TIMEOUT", "OUTPUT", "SLOT"];

/// All sources of a daemon's configuration, lowest precedence first.
#[derive(Clone, Debug, Default)]
pub struct Layers {
    /// The file's path and contents.
    pub file: Option<(PathBuf, String)>,
    /// The environment variables. Settings come from those that start with `SQUALL_`.
    pub environment: Vec<(String, String)>,
    /// The keys and values given on the command line.
    pub flags: Vec<(String, String)>,
}

/// The source of a setting's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The built-in default.
    Default,
    /// A line of the file.
    File(PathBuf, usize),
    /// An environment variable.
    Variable(String),
    /// A command-line flag.
    Flag(String),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path, line) => write!(f, "{}:{line}", path.display()),
            Self::Variable(name) => f.write_str(name),
            Self::Flag(name) => write!(f, "--{name}"),
        }
    }
}

/// A validated configuration with the origin of each value.
#[derive(Clone, Debug)]
pub struct Effective<C> {
    /// The configuration.
    pub config: C,
    origins: BTreeMap<&'static str, Origin>,
}

/// A setting's effective value, for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shown {
    /// The setting's key.
    pub key: &'static str,
    /// The value in TOML syntax, or `None` if it is unset.
    pub value: Option<String>,
    /// The source of the value.
    pub origin: Origin,
}

impl<C: Configured> Effective<C> {
    /// Returns `true` if no file, variable or flag sets this key.
    pub fn is_default(&self, key: &str) -> bool {
        !self.origins.contains_key(key)
    }

    /// Iterates over the values of all settings, in table order.
    pub fn shown(&self) -> impl Iterator<Item = Shown> {
        C::settings().iter().map(|setting| Shown {
            key: setting.key,
            value: (setting.show)(&self.config),
            origin: self.origins.get(setting.key).cloned().unwrap_or(Origin::Default),
        })
    }
}

/// Returns the name of a setting's environment variable.
pub fn variable(key: &str) -> String {
    format!("{PREFIX}{}", key.replace('.', "_").to_uppercase())
}

/// Returns the default data directory for a kind of daemon. `root` is whether it runs as root, and `lookup` reads an
/// environment variable.
pub fn default_data_dir(kind: &str, root: bool, lookup: impl Fn(&str) -> Option<String>) -> Option<PathBuf> {
    let named = |name| lookup(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let base = match named("STATE_DIRECTORY") {
        Some(given) => return Some(given),
        None if root => PathBuf::from("/var/lib"),
        None => named("XDG_DATA_HOME").or_else(|| Some(named("HOME")?.join(".local/share")))?,
    };
    Some(base.join("squall").join(kind))
}

/// Applies the layers to the defaults, and validates the result. `data_dir` is the default data directory.
///
/// # Errors
/// Returns all unknown settings and malformed values, or else all rule violations.
pub fn load<C: Configured>(layers: &Layers, data_dir: Option<PathBuf>) -> Result<Effective<C>, ConfigErrors> {
    let lacks_default_dir = data_dir.is_none();
    let mut loading = Loading {
        effective: Effective { config: C::defaults(data_dir.unwrap_or_default()), origins: BTreeMap::new() },
        errors: Vec::new(),
        home: layers.environment.iter().find(|(name, _)| name == "HOME").map(|(_, home)| home.clone()),
    };
    if let Some((path, text)) = &layers.file {
        loading.file(path, text);
    }
    for (name, value) in &layers.environment {
        loading.variable(name, value);
    }
    for (key, value) in &layers.flags {
        loading.set(Origin::Flag(key.replace(['.', '_'], "-")), key, &Raw::Word(value.clone()));
    }
    // Check the rules only if every value was parsed, because a typo would also cause spurious violations.
    if loading.errors.is_empty() {
        if lacks_default_dir && !loading.effective.origins.contains_key("data_dir") {
            loading.errors.push(ConfigError::NoDataDir);
        }
        loading.errors.extend(loading.effective.config.broken().into_iter().map(ConfigError::Violation));
    }
    ConfigErrors::check(loading.errors)?;
    Ok(loading.effective)
}

/// Returns `true` for the variables that Kubernetes sets for each Service, such as
/// `SQUALL_DASHBOARD_PORT=tcp://10.0.0.1:7401` for one named `squall-dashboard`.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_address = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    let has_port_number = name.split("_PORT_").skip(1).any(|rest| rest.starts_with(|it: char| it.is_ascii_digit()));

    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || has_port_number
        || (name.ends_with("_PORT") && is_address)
}

struct Loading<C> {
    effective: Effective<C>,
    errors: Vec<ConfigError>,
    home: Option<String>,
}

impl<C: Configured> Loading<C> {
    fn set(&mut self, origin: Origin, key: &str, raw: &Raw) {
        let Some(setting) = Setting::<C>::find(key) else {
            let nearest = nearest(key, C::settings().iter().map(|setting| setting.key)).map(str::to_owned);
            self.errors.push(ConfigError::Unknown { origin, key: key.to_owned(), nearest });
            return;
        };
        match self.expand(setting, raw).and_then(|raw| (setting.set)(&mut self.effective.config, &raw)) {
            Ok(()) => {
                self.effective.origins.insert(setting.key, origin);
            }
            Err(source) => {
                self.errors.push(ConfigError::Malformed { origin, key: setting.key, value: raw.clone(), source });
            }
        }
    }

    fn expand(&self, setting: &Setting<C>, raw: &Raw) -> Result<Raw, InvalidValue> {
        let Some(path) = raw.text().filter(|_| setting.kind == PathBuf::KIND) else { return Ok(raw.clone()) };
        Ok(Raw::Text(expand_home(path.as_ref(), self.home.as_deref())?.to_string_lossy().into_owned()))
    }

    fn file(&mut self, path: &std::path::Path, text: &str) {
        let line = |at: usize| text.bytes().take(at).filter(|&byte| byte == b'\n').count() + 1;
        let origin = |at: usize| Origin::File(path.to_owned(), line(at));
        match DeTable::parse(text) {
            Ok(table) => self.table("", table.get_ref(), &origin),
            Err(error) => {
                let at = error.span().map_or(0, |span| span.start);
                self.errors.push(ConfigError::Syntax { origin: origin(at), message: error.message().to_owned() });
            }
        }
    }

    fn table(&mut self, before: &str, table: &DeTable<'_>, origin: &impl Fn(usize) -> Origin) {
        for (name, value) in table {
            let key =
                if before.is_empty() { name.get_ref().to_string() } else { format!("{before}.{}", name.get_ref()) };
            self.entry(&key, value, origin, name.span().start);
        }
    }

    fn entry(&mut self, key: &str, value: &Spanned<DeValue<'_>>, origin: &impl Fn(usize) -> Origin, at: usize) {
        let is_table =
            C::settings().iter().any(|it| it.key.strip_prefix(key).is_some_and(|rest| rest.starts_with('.')));
        match value.get_ref() {
            DeValue::Table(inner) if is_table => self.table(key, inner, origin),
            _ if is_table => {
                let nearest = C::settings().iter().find(|it| it.key.starts_with(key)).map(|it| it.key.to_owned());
                self.errors.push(ConfigError::Unknown { origin: origin(at), key: key.to_owned(), nearest });
            }
            value => self.set(origin(at), key, &Raw::of(value)),
        }
    }

    /// Applies an environment variable. An unknown name is an error only if it looks like a misspelled setting, because
    /// other programs also set variables with the prefix.
    fn variable(&mut self, name: &str, value: &str) {
        let Some(rest) = name.strip_prefix(PREFIX) else { return };
        let origin = Origin::Variable(name.to_owned());
        if let Some(setting) = C::settings().iter().find(|setting| setting.variable() == name) {
            self.set(origin, setting.key, &Raw::Word(value.to_owned()));
        } else if !NON_DAEMON_VARIABLES.contains(&rest)
            && !name.starts_with(SECRET_PREFIX)
            && !is_service_link(name, value)
        {
            let variables: Vec<_> = C::settings().iter().map(Setting::<C>::variable).collect();
            let known = variables.iter().filter_map(|variable| variable.strip_prefix(PREFIX));
            if let Some(nearest) = nearest(rest, known) {
                let nearest = Some(format!("{PREFIX}{nearest}"));
                self.errors.push(ConfigError::Unknown { origin, key: name.to_owned(), nearest });
            }
        }
    }
}
