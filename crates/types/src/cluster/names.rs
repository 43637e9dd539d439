//! Validated names that need no escaping in URLs, file names, labels or command lines.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const LONGEST: usize = 128;

/// An invalid name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid {what} {text:?}: a name has 1 to 128 ASCII letters, digits, '_', '-' or '.', and starts with a letter, \
     a digit or '_'"
)]
pub struct IllegalName {
    /// The kind of name, such as `topology name`.
    what: &'static str,
    /// The rejected text.
    text: String,
}

fn is_legal(text: &str) -> bool {
    let starts = text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_');
    starts && text.len() <= LONGEST && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Validates `text` and creates a name from it.
            ///
            /// # Errors
            /// Fails if the text is not a legal name.
            pub fn new(text: &str) -> Result<Self, IllegalName> {
                if is_legal(text) {
                    Ok(Self(text.into()))
                } else {
                    Err(IllegalName { what: $what, text: text.to_owned() })
                }
            }

            /// Returns the name as a string.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = IllegalName;

            fn from_str(text: &str) -> Result<Self, IllegalName> {
                Self::new(text)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&*self.0, f)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.0)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Self::new(&String::deserialize(deserializer)?).map_err(D::Error::custom)
            }
        }
    };
}

name! {
    /// Names a topology within the cluster.
    TopologyName, "topology name"
}
name! {
    /// Names a worker: the daemon on a node.
    WorkerName, "worker name"
}
name! {
    /// Names a master.
    MasterName, "master name"
}
name! {
    /// Names the holder of a token: a person or a tool.
    UserName, "user name"
}
name! {
    /// Names a secret that the cluster stores.
    SecretName, "secret name"
}

impl TopologyName {
    /// Returns the internal name under which plans place a topology's second version during an upgrade. It is not a
    /// valid topology name, and is never shown to users.
    #[must_use]
    pub fn beside(&self) -> Self {
        Self(format!("{self}@beside").into())
    }

    /// Returns `true` if this is the internal name of a second version.
    pub fn is_beside(&self) -> bool {
        self.0.ends_with("@beside")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn valid_names_are_accepted_unchanged() {
        for text in ["a", "_x", "7up", "word-count.v2", &"x".repeat(128)] {
            assert_eq!(TopologyName::new(text).unwrap().as_str(), text);
        }
    }

    #[test]
    fn an_error_quotes_the_invalid_name() {
        for text in ["", "-a", ".a", "a b", "ä", "a/b", "a\n", &"x".repeat(129)] {
            let error = WorkerName::new(text).unwrap_err().to_string();
            assert!(error.starts_with(&format!("invalid worker name {text:?}")), "{error}");
        }
    }

    #[test]
    fn deserializing_validates_the_name() {
        assert!(serde_json::from_str::<UserName>("\"ann\"").is_ok());
        assert!(serde_json::from_str::<UserName>("\"ann lee\"").is_err());
    }

    proptest! {
        #[test]
        fn names_round_trip_through_text(text in "[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}") {
            let name: MasterName = text.parse().unwrap();
            prop_assert_eq!(name.to_string(), text);
        }
    }
}
