//! References to passwords and keys, resolved by the process that uses them.

mod resolve;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::PathBuf;

use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use squall_types::cluster::{SecretName, SecretPolicy};

pub use resolve::SecretError;

/// A password or key, or a reference to one.
///
/// In configuration, a secret is a string, `{ secret = "NAME" }`, `{ env = "NAME" }` or `{ file = "PATH" }`. A string
/// is stored in the topology's description, so use a reference on a cluster. `Debug` never shows the value.
///
/// ```
/// # use squall_component as squall;
/// let secret: squall::Secret = serde_json::from_str(r#"{ "env": "SQUALL_SECRET_DB" }"#)?;
/// assert_eq!(secret, squall::Secret::env("SQUALL_SECRET_DB"));
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Source);

#[derive(Clone, PartialEq, Eq)]
enum Source {
    Literal(String),
    Env(String),
    File(PathBuf),
    Stored(String),
}

impl Secret {
    /// Creates a secret from its value.
    pub fn literal(value: impl Into<String>) -> Self {
        Self(Source::Literal(value.into()))
    }

    /// Creates a reference to an environment variable. On a cluster, it is read from the worker's environment.
    pub fn env(name: impl Into<String>) -> Self {
        Self(Source::Env(name.into()))
    }

    /// Creates a reference to a UTF-8 file of at most 1 MiB. One final line ending is not part of the value.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self(Source::File(path.into()))
    }

    /// Creates a reference to a secret that `squall secrets set` has stored in the cluster. A local run reads the
    /// variable `SQUALL_SECRET_NAME` instead, with the name in capitals and `_` for `-` and `.`.
    pub fn stored(name: impl Into<String>) -> Self {
        Self(Source::Stored(name.into()))
    }

    /// Returns `true` if the secret holds its value rather than a reference.
    pub fn is_literal(&self) -> bool {
        matches!(self.0, Source::Literal(_))
    }

    /// Returns the value. Each call reads a file again, so call this on every connection attempt to pick up a rotated
    /// password.
    ///
    /// # Errors
    /// Fails if the variable or file cannot be read. In a slot, also fails unless the worker's `secrets.environment` or
    /// `secrets.folders` setting allows the reference.
    pub fn resolve(&self) -> Result<String, SecretError> {
        let lookup = |name: &str| std::env::var_os(name);
        resolve::resolve(&self.0, crate::environment::slot_folder().is_some(), &lookup)
    }

    /// Returns the last value that worked, if a cluster has started this process to try a new one. A component can then
    /// refuse a value that works, but names another database.
    pub fn previous(&self) -> Option<String> {
        let Source::Stored(name) = &self.0 else { return None };
        std::env::var(SecretPolicy::stored_variable(&SecretPolicy::previous_name(name))).ok()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Source::Literal(_) => f.write_str("Secret(<hidden>)"),
            Source::Env(name) => write!(f, "Secret(env {name:?})"),
            Source::Stored(name) => write!(f, "Secret(stored {name:?})"),
            Source::File(path) => write!(f, "Secret(file {path:?})"),
        }
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        fn entry<S: Serializer>(serializer: S, key: &str, value: &impl Serialize) -> Result<S::Ok, S::Error> {
            let mut map = serializer.serialize_map(Some(1))?;
            map.serialize_entry(key, value)?;
            map.end()
        }
        match &self.0 {
            Source::Literal(value) => serializer.serialize_str(value),
            Source::Env(name) => entry(serializer, "env", name),
            Source::Stored(name) => entry(serializer, "secret", name),
            Source::File(path) => entry(serializer, "file", path),
        }
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Serde's own errors quote the unexpected value, which may be a password.
        let secret = match Value::deserialize(deserializer) {
            Ok(Value::String(value)) => Some(Self::literal(value)),
            Ok(Value::Object(map)) if map.len() == 1 => {
                let text = |key| map.get(key).and_then(Value::as_str).filter(|text| !text.is_empty());
                let stored = text("secret").filter(|name| SecretName::new(name).is_ok()).map(Self::stored);
                stored.or_else(|| text("env").map(Self::env)).or_else(|| text("file").map(Self::file))
            }
            Ok(_) | Err(_) => None,
        };
        secret.ok_or_else(|| {
            serde::de::Error::custom(r#"expected a string, { secret = "NAME" }, { env = "NAME" } or { file = "PATH" }"#)
        })
    }
}

#[cfg(feature = "schemars")]
impl schemars::JsonSchema for Secret {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Secret".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let reference = |key: &str, description: &str| {
            serde_json::json!({
                "type": "object",
                "properties": { key: { "type": "string", "minLength": 1, "description": description } },
                "required": [key],
                "additionalProperties": false,
            })
        };
        let env = reference("env", "Name of the environment variable that holds the value.");
        let file = reference("file", "Path of the file that holds the value.");
        let stored = reference("secret", "Name of a secret that the cluster stores.");
        schemars::json_schema!({
            "description": "A string, or a reference to a stored secret, an environment variable or a file.",
            "anyOf": [{ "type": "string" }, env, file, stored],
        })
    }
}
