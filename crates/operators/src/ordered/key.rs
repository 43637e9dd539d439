//! The key of an entry.

use std::borrow::Borrow;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use squall::Value;

/// The values of a key's columns. It compares, hashes and serializes as a slice.
///
/// A single value is stored inline, which saves a cache miss in each comparison.
#[derive(Clone)]
pub(super) enum Key {
    One(Value),
    Other(Box<[Value]>),
}

impl Deref for Key {
    type Target = [Value];

    #[inline]
    fn deref(&self) -> &[Value] {
        match self {
            Self::One(value) => std::slice::from_ref(value),
            Self::Other(values) => values,
        }
    }
}

impl Borrow<[Value]> for Key {
    #[inline]
    fn borrow(&self) -> &[Value] {
        self
    }
}

impl From<Vec<Value>> for Key {
    fn from(values: Vec<Value>) -> Self {
        <[Value; 1]>::try_from(values).map_or_else(|values| Self::Other(values.into()), |[value]| Self::One(value))
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Key {}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl Serialize for Key {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (**self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::<Value>::deserialize(deserializer).map(Self::from)
    }
}
