//! Declarations of a component's keyed state tables and their key and value types.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// A component's tables of keyed state, by name.
pub type Tables = BTreeMap<Arc<str>, Entry>;

/// The key and value types of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The keys.
    pub key: Form,
    /// The values.
    pub value: Form,
}

impl Entry {
    /// Returns `true` unless a known type differs from that of `other`.
    pub fn reads(&self, other: &Self) -> bool {
        self.key.reads(&other.key) && self.value.reads(&other.value)
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} → {}", self.key, self.value)
    }
}

/// A description of a type's serialized form, such as `{count: i64, last: timestamp}`, if it can be determined.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Form(Option<Arc<str>>);

impl Form {
    /// The form of a type that cannot be described.
    pub const UNKNOWN: Self = Self(None);

    /// Creates a form from its description.
    pub fn new(words: &str) -> Self {
        Self(Some(words.into()))
    }

    fn reads(&self, other: &Self) -> bool {
        self.0.is_none() || other.0.is_none() || self == other
    }
}

impl fmt::Display for Form {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.as_deref().unwrap_or("?"))
    }
}
