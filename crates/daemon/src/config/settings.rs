//! Defines the table that describes a daemon's settings.

use std::path::PathBuf;

use super::raw::Raw;
use super::rules::{Violation, Warning};
use super::value::{InvalidValue, SettingValue};

/// One setting of configuration `C`.
pub struct Setting<C: 'static> {
    /// The dotted key, such as `log.format`.
    pub key: &'static str,
    /// A description of the value's type.
    pub kind: &'static str,
    /// The help text.
    pub help: &'static str,
    /// An example value, for a setting without a default.
    pub example: Option<&'static str>,
    /// Parses a value and stores it in the configuration.
    pub set: fn(&mut C, &Raw) -> Result<(), InvalidValue>,
    /// Returns the value in TOML syntax, or `None` if it is unset.
    pub show: fn(&C) -> Option<String>,
}

/// The configuration of one kind of daemon.
pub trait Configured: Clone + Sized + 'static {
    /// The kind of daemon, which is also the name of its subcommand and configuration file.
    const ROLE: &'static str;

    /// Returns the default configuration with the given data directory.
    fn defaults(data_dir: PathBuf) -> Self;

    /// Returns all settings, in the order in which they are documented.
    fn settings() -> &'static [Setting<Self>];

    /// Returns all rule violations.
    fn broken(&self) -> Vec<Violation>;

    /// Returns the warnings to log at every startup.
    fn warnings(&self) -> Vec<Warning>;
}

impl<C: Configured> Setting<C> {
    /// Returns the setting with this key.
    pub fn find(key: &str) -> Option<&'static Self> {
        C::settings().iter().find(|setting| setting.key == key)
    }

    /// Returns the environment variable, such as `SQUALL_LOG_FORMAT`.
    pub fn variable(&self) -> String {
        super::variable(self.key)
    }

    /// Returns the flag without its leading hyphens, such as `log-format`.
    pub fn flag(&self) -> String {
        self.key.replace(['.', '_'], "-")
    }
}

/// Returns the description of a field's type, given its accessor.
pub fn type_description<C, T: SettingValue>(_: fn(&C) -> &T) -> &'static str {
    T::KIND
}

/// Defines a configuration's settings table: `settings!(Config; "key", field, example, "help"; …)`. Appends the log
/// settings that every daemon has.
#[macro_export]
macro_rules! settings {
    (@with_log $config:ty; $($key:literal, $($field:ident).+, $example:expr, $help:literal;)*) => {
        static SETTINGS: ::std::sync::LazyLock<Vec<$crate::config::Setting<$config>>> =
            ::std::sync::LazyLock::new(|| vec![$($crate::config::Setting {
                key: $key,
                kind: $crate::config::type_description(|config: &$config| &config.$($field).+),
                help: $help,
                example: $example,
                set: |config, raw| {
                    config.$($field).+ = $crate::config::SettingValue::take(raw)?;
                    Ok(())
                },
                show: |config| $crate::config::SettingValue::show(&config.$($field).+),
            },)*]);
    };
    ($config:ty; $($rows:tt)*) => {
        $crate::settings! { @with_log $config; $($rows)*
            "log.format", log.format, None,
                "Format of the log on stderr: human-readable text, or one JSON object per line.";
            "log.level", log.level, None,
                "Minimum severity of logged messages.";
        }
    };
}
