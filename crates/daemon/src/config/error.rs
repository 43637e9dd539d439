//! Configuration errors, with their codes and suggested fixes.

use std::fmt;
use std::path::PathBuf;

use squall_types::{Code, codes};

use super::layers::Origin;
use super::raw::Raw;
use super::rules::Violation;
use super::value::InvalidValue;

/// A single configuration error.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read configuration file {}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The file is not valid TOML.
    #[error("{origin}: invalid TOML: {message}")]
    Syntax {
        /// The location of the error.
        origin: Origin,
        /// The parser's message.
        message: String,
    },
    /// There is no such setting.
    #[error("{origin}: unknown setting {key}")]
    Unknown {
        /// The source of the setting.
        origin: Origin,
        /// The key as written.
        key: String,
        /// The most similar known key.
        nearest: Option<String>,
    },
    /// The value is invalid for the setting.
    #[error("{origin}: invalid value for {key}: {value}")]
    Malformed {
        /// The source of the value.
        origin: Origin,
        /// The setting's key.
        key: &'static str,
        /// The value as written.
        value: Raw,
        /// The parse error.
        source: InvalidValue,
    },
    /// The settings violate a validation rule.
    #[error(transparent)]
    Violation(#[from] Violation),
    /// No data directory is set, and there is no default.
    #[error("no data directory: neither data_dir nor HOME is set")]
    NoDataDir,
}

impl ConfigError {
    /// Returns the stable error code.
    pub const fn code(&self) -> Code {
        match self {
            Self::Unreadable { .. } => codes::CONFIG_UNREADABLE,
            Self::Syntax { .. } => codes::CONFIG_SYNTAX,
            Self::Unknown { .. } => codes::CONFIG_UNKNOWN,
            Self::Malformed { .. } => codes::CONFIG_MALFORMED,
            Self::Violation(broken) => broken.code(),
            Self::NoDataDir => codes::CONFIG_HOMELESS,
        }
    }

    /// Returns advice for the operator.
    pub fn next_step(&self) -> String {
        match self {
            Self::Unreadable { .. } => "check the file's path and permissions".to_owned(),
            Self::Syntax { .. } => "fix that line, then run `squall config check FILE`".to_owned(),
            Self::Unknown { nearest: Some(nearest), .. } => format!("did you mean {nearest}?"),
            Self::Unknown { nearest: None, .. } => "`squall config show` lists all settings".to_owned(),
            Self::Malformed { key, .. } => {
                format!("correct the value of {key}; `squall config show` prints the default")
            }
            Self::Violation(broken) => broken.next_step().to_owned(),
            Self::NoDataDir => "set data_dir, or --data-dir".to_owned(),
        }
    }
}

/// A non-empty list of configuration errors.
#[derive(Debug)]
pub struct ConfigErrors(Vec<ConfigError>);

impl ConfigErrors {
    /// Fails if `errors` is not empty.
    pub(super) fn check(errors: Vec<ConfigError>) -> Result<(), Self> {
        if errors.is_empty() { Ok(()) } else { Err(Self(errors)) }
    }

    /// Iterates over the errors in the order in which they were found.
    pub fn iter(&self) -> impl Iterator<Item = &ConfigError> {
        self.0.iter()
    }
}

impl From<ConfigError> for ConfigErrors {
    fn from(error: ConfigError) -> Self {
        Self(vec![error])
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_slice() {
            [one] => one.fmt(f),
            more => write!(f, "the configuration has {} errors; the first is: {}", more.len(), more[0]),
        }
    }
}

impl std::error::Error for ConfigErrors {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.0.first().and_then(std::error::Error::source)
    }
}
