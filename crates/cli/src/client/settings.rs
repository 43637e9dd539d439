//! Loads client settings. Flags override the environment, which overrides the settings file.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use squall_daemon::certs::{self, DefaultTimeProvider, Material};
use squall_daemon::config::{HostPort, TlsFiles};
use squall_types::duration;
use squall_types::nearest;

use super::ids::now;
use crate::error::{CliError, SettingsError};
use crate::output::{Output, OutputFlag};

const KEYS: [&str; 8] = ["connect", "token", "ca", "ca_pem", "cert", "key", "timeout", "output"];

/// Flags accepted by every command.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Global options")]
pub struct SettingsFlags {
    /// Output format [default: table]
    #[arg(short, long, value_enum, global = true, value_name = "FORMAT")]
    pub output: Option<OutputFlag>,
    /// Comma-separated master addresses [default: 127.0.0.1:7400]
    #[arg(long, global = true, value_name = "HOST:PORT,…")]
    pub connect: Option<String>,
    /// Authenticate with this token (`sqt_…`); prefer SQUALL_TOKEN, which other users cannot see
    #[arg(long, global = true, value_name = "TOKEN")]
    pub token: Option<String>,
    /// Connect over TLS and trust this CA certificate (PEM)
    #[arg(long, global = true, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Authenticate with this client certificate (PEM)
    #[arg(long, global = true, value_name = "FILE", requires = "key")]
    pub cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM)
    #[arg(long, global = true, value_name = "FILE", requires = "cert")]
    pub key: Option<PathBuf>,
    /// Request timeout, including retries [default: 15s]
    #[arg(long, global = true, value_name = "DURATION")]
    pub timeout: Option<String>,
}

/// The certificate of the authority that the client trusts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ca {
    /// A file in PEM.
    File(PathBuf),
    /// The key `ca_pem` of a settings file.
    Embedded {
        /// The certificate.
        pem: String,
        /// The settings file.
        source: PathBuf,
    },
}

impl Ca {
    /// Returns the certificate's own file, if it has one.
    pub fn file(&self) -> Option<&Path> {
        match self {
            Self::File(path) => Some(path),
            Self::Embedded { .. } => None,
        }
    }
}

/// The resolved client settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The output format.
    pub output: Output,
    /// Masters to call, in this order.
    pub connect: Vec<HostPort>,
    /// Whether `connect` was set explicitly.
    pub named: bool,
    /// The authentication token.
    pub token: Option<String>,
    /// The authority's certificate.
    pub ca: Option<Ca>,
    /// A certificate and its key.
    pub pair: Option<(PathBuf, PathBuf)>,
    /// How long a call may take.
    pub timeout: Duration,
    /// Whether to ask for responses that quote no rows, as the `read` role gets them.
    pub hides_rows: bool,
}

impl Settings {
    /// The environment variable that sets [`hides_rows`](Self::hides_rows).
    pub const HIDE_ROWS: &str = "SQUALL_HIDE_ROWS";

    /// Merges the flags, the environment and the file. `lookup` reads a variable, and `read` a file, returning `None`
    /// if it is missing.
    ///
    /// # Errors
    /// Fails if a setting is invalid.
    pub fn load(
        flags: &SettingsFlags,
        lookup: impl Fn(&str) -> Option<String>,
        read: impl Fn(&PathBuf) -> std::io::Result<Option<String>>,
    ) -> Result<Self, SettingsError> {
        let file = match settings_file(&lookup) {
            Some(path) => values(&path, read(&path))?,
            None => toml::Table::new(),
        };
        let of = |key: &str| {
            let variable = lookup(&format!("SQUALL_{}", key.to_uppercase())).filter(|value| !value.is_empty());
            variable.or_else(|| file.get(key)?.as_str().map(str::to_owned))
        };
        // A path that cannot be expanded is reported when it is read.
        let expand =
            |path: PathBuf| squall_daemon::config::expand_home(&path, lookup("HOME").as_deref()).unwrap_or(path);
        let path = |flag: &Option<PathBuf>, key| flag.clone().or_else(|| of(key).map(PathBuf::from)).map(expand);
        let output = match (flags.output, of("output")) {
            (Some(output), _) => output.common().ok_or(SettingsError::Output)?,
            (None, Some(text)) => Output::from_str(&text, true).map_err(|_| SettingsError::Output)?,
            (None, None) => Output::default(),
        };
        let connect = flags.connect.clone().or_else(|| of("connect"));
        let named = connect.is_some();
        let connect = connect.unwrap_or_else(|| "127.0.0.1:7400".to_owned());
        let timeout = flags.timeout.clone().or_else(|| of("timeout")).unwrap_or_else(|| "15s".to_owned());

        // A file that was copied from a node names a path on that machine. A path that the user gives must exist.
        let mut ca = path(&flags.ca, "ca").map(Ca::File);
        let is_overridden = flags.ca.is_some() || lookup("SQUALL_CA").is_some_and(|value| !value.is_empty());
        if let Some(pem) = file.get("ca_pem").and_then(toml::Value::as_str)
            && let Some(source) = settings_file(&lookup)
            && !is_overridden
            && !matches!(&ca, Some(Ca::File(path)) if matches!(read(path), Ok(Some(_))))
        {
            ca = Some(Ca::Embedded { pem: pem.to_owned(), source });
        }

        let pair = match (path(&flags.cert, "cert"), path(&flags.key, "key")) {
            (Some(cert), Some(key)) if matches!(ca, Some(Ca::File(_))) => Some((cert, key)),
            (None, None) => None,
            _ => return Err(SettingsError::PartialFile),
        };
        let token = flags.token.clone().or_else(|| of("token"));
        if token.as_ref().is_some_and(|token| squall_master::tokens::Secret::parse(token).is_none()) {
            return Err(SettingsError::Token);
        }
        Ok(Self {
            output,
            connect: addresses(&connect)?,
            named,
            token,
            ca,
            pair,
            timeout: duration::parse(&timeout).map_err(SettingsError::Timeout)?,
            hides_rows: lookup(Self::HIDE_ROWS).is_some_and(|value| !value.is_empty()),
        })
    }

    /// Builds the TLS configuration for connections to masters.
    pub fn tls(&self) -> Result<certs::Client, CliError> {
        let time = Arc::new(DefaultTimeProvider);
        Ok(match (&self.ca, &self.pair) {
            (None, _) => certs::Client::plain(),
            (Some(Ca::Embedded { pem, source }), _) => certs::Client::with_authority_pem(pem, source, time)?,
            (Some(Ca::File(ca)), None) => certs::Client::with_authority(ca, time)?,
            (Some(Ca::File(ca)), Some((cert, key))) => {
                let files = TlsFiles { cert: cert.clone(), key: key.clone(), ca: ca.clone() };
                let material = Material::read(&files, now(), "user")?;
                warn_of_expiry(material.expiry().certificate);
                certs::Client::with_certificate(&material, time)
            }
        })
    }
}

/// Prints one warning if the client certificate expires within a week.
fn warn_of_expiry(end: squall_types::cluster::UnixMillis) {
    static ONCE: std::sync::Once = std::sync::Once::new();
    if end < now().plus(7 * certs::DAY) {
        let code = squall_types::codes::CERT_EXPIRING;
        ONCE.call_once(|| eprintln!("warning: {code}: the client certificate expires at {}", end.utc()));
    }
}

fn addresses(text: &str) -> Result<Vec<HostPort>, SettingsError> {
    let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
    let addresses = items.map(str::parse).collect::<Result<Vec<_>, _>>().map_err(SettingsError::Address)?;
    if addresses.is_empty() { Err(SettingsError::NoAddress) } else { Ok(addresses) }
}

pub fn settings_file(lookup: impl Fn(&str) -> Option<String>) -> Option<PathBuf> {
    let named = |name| lookup(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let home = || named("XDG_CONFIG_HOME").or_else(|| Some(named("HOME")?.join(".config")));
    named("SQUALL_CLIENT_CONFIG").or_else(|| Some(home()?.join("squall/client.toml")))
}

fn values(path: &Path, text: std::io::Result<Option<String>>) -> Result<toml::Table, SettingsError> {
    let text = text.map_err(|source| SettingsError::Unreadable { path: path.to_owned(), source })?;
    let table: toml::Table = toml::from_str(&text.unwrap_or_default())
        .map_err(|source| SettingsError::Syntax { path: path.to_owned(), source: Box::new(source) })?;
    for (key, value) in &table {
        if !KEYS.contains(&key.as_str()) {
            return Err(SettingsError::Unknown {
                path: path.to_owned(),
                key: key.clone(),
                nearest: nearest(key, KEYS),
                known: &KEYS,
            });
        }
        if !value.is_str() {
            return Err(SettingsError::NotText { path: path.to_owned(), key: key.clone() });
        }
    }
    Ok(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "sqt_0000000000000000000000000000000000000000000000000000000000000000";

    fn load(flags: &SettingsFlags, variables: &[(&str, &str)], file: Option<&str>) -> Result<Settings, String> {
        let lookup = |name: &str| {
            let home = (name == "HOME").then(|| "/h".to_owned());
            variables.iter().find(|(it, _)| *it == name).map(|(_, value)| (*value).to_owned()).or(home)
        };
        Settings::load(flags, lookup, |path| {
            assert_eq!(path.display().to_string(), "/h/.config/squall/client.toml");
            Ok(file.map(str::to_owned))
        })
        .map_err(|error| format!("{error}; {}", error.next_step()))
    }

    #[test]
    fn flags_win_over_the_environment_and_that_over_the_file() {
        let file = Some("connect = \"a:1\"\ntimeout = \"1s\"\noutput = \"wide\"\nca = \"/ca\"\n");
        let none = SettingsFlags::default();
        let settings = load(&none, &[("SQUALL_TIMEOUT", "2s"), ("SQUALL_TOKEN", TOKEN)], file).unwrap();
        assert_eq!((settings.connect[0].to_string().as_str(), settings.timeout), ("a:1", Duration::from_secs(2)));
        assert_eq!(
            (settings.output, settings.token.as_deref(), settings.ca),
            (Output::Wide, Some(TOKEN), Some(Ca::File("/ca".into())))
        );
        let flags = SettingsFlags { connect: Some("b:2, c:3".into()), output: Some(OutputFlag::Json), ..none };
        let settings = load(&flags, &[("SQUALL_CONNECT", "x:1")], file).unwrap();
        assert_eq!(settings.connect.iter().map(ToString::to_string).collect::<Vec<_>>(), ["b:2", "c:3"]);
        assert_eq!(settings.output, Output::Json);
    }

    #[test]
    fn the_embedded_ca_replaces_only_a_missing_file_that_the_settings_name() {
        let ca = |flag: Option<&str>, is_there: bool| {
            let flags = SettingsFlags { ca: flag.map(PathBuf::from), ..SettingsFlags::default() };
            let lookup = |name: &str| (name == "SQUALL_CLIENT_CONFIG").then(|| "/copy".to_owned());
            let read = |path: &PathBuf| {
                let exists = is_there || path.ends_with("copy");
                Ok(exists.then(|| "ca = '/node/ca.crt'\nca_pem = 'PEM'".to_owned()))
            };
            Settings::load(&flags, lookup, read).unwrap().ca.unwrap()
        };

        assert_eq!(ca(None, true), Ca::File("/node/ca.crt".into()));
        assert_eq!(ca(None, false), Ca::Embedded { pem: "PEM".to_owned(), source: "/copy".into() });
        assert_eq!(ca(Some("/typo"), false), Ca::File("/typo".into()));
    }

    #[test]
    fn all_settings_have_defaults() {
        let settings = load(&SettingsFlags::default(), &[], None).unwrap();
        assert_eq!(
            (settings.connect[0].to_string().as_str(), settings.timeout),
            ("127.0.0.1:7400", Duration::from_secs(15))
        );
        assert_eq!((settings.ca, settings.pair, settings.token), (None, None, None));
    }

    #[test]
    fn invalid_settings_are_reported_with_the_expected_form() {
        let none = SettingsFlags::default();
        for (variables, file, hint) in [
            (&[][..], "conect = \"a:1\"", "did you mean connect?"),
            (&[], "quux = 1", "valid settings are connect, token"),
            (&[], "timeout = 5", "must be a quoted string"),
            (&[], "timeout =", "invalid TOML"),
            (&[], "timeout = \"soon\"", "use the form --timeout 15s"),
            (&[], "output = \"xml\"", "table, wide, json"),
            (&[("SQUALL_CONNECT", "a")], "", "use the form --connect"),
            (&[("SQUALL_CONNECT", ",")], "", "lists no master"),
            (&[("SQUALL_CERT", "c")], "", "ca, cert and key together"),
            (&[("SQUALL_CERT", "c"), ("SQUALL_KEY", "k")], "", "ca, cert and key together"),
            (&[("SQUALL_TOKEN", "sqt_abc")], "", "copy the whole token"),
        ] {
            let error = load(&none, variables, Some(file)).unwrap_err();
            assert!(error.contains(hint), "{file} {variables:?}: {error}");
        }
    }
}
