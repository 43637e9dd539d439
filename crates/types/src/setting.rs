//! Typed access to the `squall.*` settings.
//!
//! These settings travel as JSON in the configuration of a topology or a component, which masters of every release
//! store and forward. A [`Setting`] converts between that form and the value's type.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::duration;

type Config = BTreeMap<String, Value>;

/// The key of a setting, and the conversions of its value.
pub struct Setting<T> {
    key: &'static str,
    parse: fn(&Value) -> Result<T, String>,
    format: fn(T) -> Value,
}

/// A setting's value does not have the setting's type.
#[derive(Debug, thiserror::Error)]
#[error("setting {key:?} {problem}")]
pub struct InvalidSetting {
    key: &'static str,
    problem: String,
}

impl<T> Setting<T> {
    /// Declares a setting with its own conversions. An error of `parse` continues the sentence "setting KEY".
    pub const fn custom(key: &'static str, parse: fn(&Value) -> Result<T, String>, format: fn(T) -> Value) -> Self {
        Self { key, parse, format }
    }

    /// Returns the key under which the value is stored.
    pub const fn key(&self) -> &'static str {
        self.key
    }

    /// Returns `true` if `config` has any value for the setting.
    pub fn is_set(&self, config: &Config) -> bool {
        config.contains_key(self.key)
    }

    /// Returns the value in `config`, or `None` if it is not set or is invalid.
    pub fn get(&self, config: &Config) -> Option<T> {
        self.read(config).ok().flatten()
    }

    /// Returns the value in `config`, or `None` if it is not set.
    ///
    /// # Errors
    /// Fails if the value does not have the setting's type.
    pub fn read(&self, config: &Config) -> Result<Option<T>, InvalidSetting> {
        config.get(self.key).map(self.parse).transpose().map_err(|problem| InvalidSetting { key: self.key, problem })
    }

    /// Sets the value in `config`.
    pub fn write(&self, config: &mut Config, value: T) {
        config.insert(self.key.to_owned(), (self.format)(value));
    }
}

impl<T: Serialize + DeserializeOwned> Setting<T> {
    /// Declares a setting whose value is the JSON form of `T`.
    pub const fn new(key: &'static str) -> Self {
        Self::custom(
            key,
            |value| T::deserialize(value).map_err(|error| format!("is invalid: {error}")),
            |value| serde_json::json!(value),
        )
    }
}

impl Setting<Duration> {
    /// Declares a setting whose value is a text such as `"90s"`.
    pub const fn duration(key: &'static str) -> Self {
        Self::custom(
            key,
            |value| {
                duration::deserialize(value).map_err(|error| format!("must be a duration such as \"90s\": {error}"))
            },
            |value| duration::format(value).into(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT: Setting<Duration> = Setting::duration("wait");
    const COUNT: Setting<u64> = Setting::new("count");

    #[test]
    fn values_are_stored_as_plain_json() {
        let mut config = Config::new();
        assert_eq!(COUNT.read(&config).unwrap(), None);

        WAIT.write(&mut config, Duration::from_secs(90));
        COUNT.write(&mut config, 7);
        assert_eq!(serde_json::json!(config), serde_json::json!({ "wait": "90s", "count": 7 }));
        assert_eq!(WAIT.read(&config).unwrap(), Some(Duration::from_secs(90)));
        assert_eq!(COUNT.read(&config).unwrap(), Some(7));
    }

    #[test]
    fn an_error_names_the_key() {
        let config = Config::from(["wait", "count"].map(|key| (key.to_owned(), true.into())));
        assert!(WAIT.read(&config).unwrap_err().to_string().starts_with("setting \"wait\" must be a duration"));
        assert!(COUNT.read(&config).unwrap_err().to_string().starts_with("setting \"count\" is invalid"));
    }
}
