//! Parses and formats each type of configuration value.

use std::net::{AddrParseError, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use squall_types::cluster::{IllegalName, MasterName, WorkerName};
use squall_types::duration::{self, NotADuration};

use super::home::NoHome;
use super::host::{HostPort, NotAHostPort};
use super::parts::{LogFormat, LogLevel};
use super::raw::Raw;
use super::size::{InvalidSize, Size};

/// An error parsing a setting's value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidValue {
    /// The value has the wrong type.
    #[error("expected {0}")]
    Type(&'static str),
    /// The value is not one of the allowed choices.
    #[error("expected one of {0}")]
    Choice(&'static str),
    /// The value is not a duration.
    #[error(transparent)]
    Duration(#[from] NotADuration),
    /// The value is not a size.
    #[error(transparent)]
    Size(#[from] InvalidSize),
    /// The value is not a valid name.
    #[error(transparent)]
    Name(#[from] IllegalName),
    /// The value is not a host and a port.
    #[error(transparent)]
    Host(#[from] NotAHostPort),
    /// The value is not an IP address and a port.
    #[error("expected an IP address and a port, such as 127.0.0.1:7400")]
    Address(#[from] AddrParseError),
    /// A path starts with a `~` that cannot be expanded.
    #[error(transparent)]
    Home(#[from] NoHome),
}

/// A type that a setting can have.
pub trait SettingValue: Sized {
    /// A description of the type, for documentation and error messages.
    const KIND: &'static str;

    /// Parses a value.
    ///
    /// # Errors
    /// Fails if the value is not valid for this type.
    fn take(raw: &Raw) -> Result<Self, InvalidValue>;

    /// Returns the value in TOML syntax, or `None` if it is unset.
    fn show(&self) -> Option<String>;
}

fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

fn word<T: SettingValue>(raw: &Raw) -> Result<&str, InvalidValue> {
    raw.text().ok_or(InvalidValue::Type(T::KIND))
}

impl SettingValue for bool {
    const KIND: &'static str = "true or false";

    fn take(raw: &Raw) -> Result<Self, InvalidValue> {
        match raw {
            Raw::Bool(flag) => Ok(*flag),
            Raw::Word(word) => word.to_ascii_lowercase().parse().map_err(|_| InvalidValue::Type(Self::KIND)),
            Raw::Text(_) | Raw::Number(_) | Raw::List(_) | Raw::Other(_) => Err(InvalidValue::Type(Self::KIND)),
        }
    }

    fn show(&self) -> Option<String> {
        Some(self.to_string())
    }
}

/// Rejects zero, which is not a useful value for any setting of this type.
impl SettingValue for u32 {
    const KIND: &'static str = "an integer from 1 to 4294967295";

    fn take(raw: &Raw) -> Result<Self, InvalidValue> {
        let number = match raw {
            Raw::Number(number) => Self::try_from(*number).ok(),
            Raw::Word(word) => word.parse().ok(),
            Raw::Text(_) | Raw::Bool(_) | Raw::List(_) | Raw::Other(_) => None,
        };
        number.filter(|&number| number > 0).ok_or(InvalidValue::Type(Self::KIND))
    }

    fn show(&self) -> Option<String> {
        Some(self.to_string())
    }
}

impl SettingValue for Duration {
    const KIND: &'static str = "a duration such as \"500ms\"";

    fn take(raw: &Raw) -> Result<Self, InvalidValue> {
        Ok(duration::parse(word::<Self>(raw)?)?)
    }

    fn show(&self) -> Option<String> {
        Some(quoted(&duration::format(*self)))
    }
}

impl SettingValue for PathBuf {
    const KIND: &'static str = "a path";

    fn take(raw: &Raw) -> Result<Self, InvalidValue> {
        Some(word::<Self>(raw)?).filter(|path| !path.is_empty()).map(Self::from).ok_or(InvalidValue::Type(Self::KIND))
    }

    fn show(&self) -> Option<String> {
        Some(quoted(&self.to_string_lossy()))
    }
}

/// `localhost` stands for `127.0.0.1`. Other names are refused, so that the rules for exposed addresses need no DNS.
impl SettingValue for SocketAddr {
    const KIND: &'static str = "an IP address and a port";

    fn take(raw: &Raw) -> Result<Self, InvalidValue> {
        let text = word::<Self>(raw)?;
        match text.split_once(':') {
            Some((host, port)) if host.eq_ignore_ascii_case("localhost") => Ok(format!("127.0.0.1:{port}").parse()?),
            _ => Ok(text.parse()?),
        }
    }

    fn show(&self) -> Option<String> {
        Some(quoted(&self.to_string()))
    }
}

macro_rules! take_parsed {
    ($($type:ty, $kind:literal;)*) => {$(
        impl SettingValue for $type {
            const KIND: &'static str = $kind;

            fn take(raw: &Raw) -> Result<Self, InvalidValue> {
                Ok(word::<Self>(raw)?.parse::<Self>()?)
            }

            fn show(&self) -> Option<String> {
                Some(quoted(&self.to_string()))
            }
        }
    )*};
}

take_parsed! {
    Size, "a size such as \"64MiB\"";
    HostPort, "a host and a port";
    MasterName, "a name";
    WorkerName, "a name";
}

macro_rules! take_choice {
    ($type:ty, $kind:literal, $($word:literal => $value:path),*) => {
        impl SettingValue for $type {
            const KIND: &'static str = $kind;

            fn take(raw: &Raw) -> Result<Self, InvalidValue> {
                match word::<Self>(raw)?.to_ascii_lowercase().as_str() {
                    $($word => Ok($value),)*
                    _ => Err(InvalidValue::Choice($kind)),
                }
            }

            fn show(&self) -> Option<String> {
                Some(match self {
                    $($value => quoted($word),)*
                })
            }
        }
    };
}

take_choice!(LogFormat, "`text`, `json`", "text" => Self::Text, "json" => Self::Json);
take_choice!(
    LogLevel, "`off`, `error`, `warn`, `info`, `debug`, `trace`",
    "off" => Self::Off, "error" => Self::Error, "warn" => Self::Warn, "info" => Self::Info, "debug" => Self::Debug,
    "trace" => Self::Trace
);

/// An empty string unsets the value.
impl<T: SettingValue> SettingValue for Option<T> {
    const KIND: &'static str = T::KIND;

    fn take(raw: &Raw) -> Result<Self, InvalidValue> {
        if raw.text() == Some("") { Ok(None) } else { T::take(raw).map(Some) }
    }

    fn show(&self) -> Option<String> {
        self.as_ref().and_then(T::show)
    }
}

/// In a variable or flag, items are separated by commas.
impl SettingValue for Vec<HostPort> {
    const KIND: &'static str = "a list of HOST:PORT addresses";

    fn take(raw: &Raw) -> Result<Self, InvalidValue> {
        match raw {
            Raw::List(items) => items.iter().map(HostPort::take).collect(),
            Raw::Word(word) => {
                word.split(',').map(str::trim).filter(|item| !item.is_empty()).map(|item| Ok(item.parse()?)).collect()
            }
            Raw::Text(_) | Raw::Number(_) | Raw::Bool(_) | Raw::Other(_) => Err(InvalidValue::Type(Self::KIND)),
        }
    }

    fn show(&self) -> Option<String> {
        let items: Vec<_> = self.iter().filter_map(SettingValue::show).collect();
        Some(format!("[{}]", items.join(", ")))
    }
}

/// In a variable or flag, items are separated by commas.
impl SettingValue for Vec<String> {
    const KIND: &'static str = "a list of strings";

    fn take(raw: &Raw) -> Result<Self, InvalidValue> {
        match raw {
            Raw::List(items) => {
                items.iter().map(|item| item.text().map(str::to_owned).ok_or(InvalidValue::Type(Self::KIND))).collect()
            }
            Raw::Word(word) => {
                Ok(word.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect())
            }
            Raw::Text(_) | Raw::Number(_) | Raw::Bool(_) | Raw::Other(_) => Err(InvalidValue::Type(Self::KIND)),
        }
    }

    fn show(&self) -> Option<String> {
        let items: Vec<_> = self.iter().map(|item| quoted(item)).collect();
        Some(format!("[{}]", items.join(", ")))
    }
}

/// The string may be empty.
impl SettingValue for String {
    const KIND: &'static str = "a string";

    fn take(raw: &Raw) -> Result<Self, InvalidValue> {
        Ok(word::<Self>(raw)?.to_owned())
    }

    fn show(&self) -> Option<String> {
        Some(quoted(self))
    }
}
