//! The types of records, maps and their lists.
//!
//! [`DataType`] is `Copy`, so each distinct shape is interned for the life of the process.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{Hash, Hasher};

use parking_lot::Mutex;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Column, DataType};

const MAX_TEXT_BYTES: usize = 64 << 10;
/// The memory that all interned shapes may take.
const MAX_INTERNED_BYTES: usize = 256 << 20;

static INTERNED: Mutex<Interned> = Mutex::new(Interned { by_text: BTreeMap::new(), bytes: 0 });

struct Interned {
    by_text: BTreeMap<&'static str, NestedType>,
    bytes: usize,
}

struct Entry {
    shape: Shape,
    text: String,
    depth: usize,
}

/// The reason why a type is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TypeError(pub(super) String);

impl TypeError {
    pub(super) fn too_deep() -> Self {
        Self(format!("the type is nested more than {} levels deep; declare a part as json", NestedType::MAX_DEPTH))
    }
}

/// The structure of a nested value. Its parts have the form that [`DataType::encode_member`] gives them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape {
    /// An object with these members.
    Record(Vec<Column>),
    /// An array with items of this type.
    List(DataType),
    /// An object with any keys, and values of this type.
    Map(DataType),
}

impl Shape {
    fn depth(&self) -> usize {
        let of = |data_type: DataType| match data_type {
            DataType::Nested(nested) => nested.0.depth,
            other => usize::from(other.item().is_some()),
        };

        1 + match self {
            Self::Record(members) => members.iter().map(|member| of(member.data_type)).max().unwrap_or(0),
            Self::List(part) | Self::Map(part) => of(*part),
        }
    }

    fn text(&self) -> String {
        let member = |Column { name, data_type }: &Column| {
            let is_word = !name.is_empty() && name.chars().all(|it| it.is_alphanumeric() || it == '_');
            let name = if is_word { name.clone() } else { format!("\"{}\"", name.replace('"', "\"\"")) };
            format!("{name} {}", data_type.declaration())
        };

        match self {
            Self::Record(members) => format!("record({})", Vec::from_iter(members.iter().map(member)).join(", ")),
            Self::List(item @ DataType::Nested(_)) => format!("{item}[]"),
            Self::List(item) => format!("list({item})"),
            Self::Map(value) => format!("map({})", value.declaration()),
        }
    }
}

/// The parameter of [`DataType::Nested`]. [`DataType::shape`] returns its structure.
#[derive(Clone, Copy)]
pub struct NestedType(&'static Entry);

impl NestedType {
    /// The most levels of records, maps and lists.
    pub const MAX_DEPTH: usize = 32;

    fn intern(shape: Shape) -> Result<Self, TypeError> {
        let entry = Entry { text: shape.text(), depth: shape.depth(), shape };
        if entry.depth > Self::MAX_DEPTH {
            return Err(TypeError::too_deep());
        }
        if entry.text.len() > MAX_TEXT_BYTES {
            let limit = MAX_TEXT_BYTES >> 10;
            return Err(TypeError(format!("the type is longer than {limit} KiB; declare a part as json")));
        }

        let mut interned = INTERNED.lock();
        if let Some(known) = interned.by_text.get(entry.text.as_str()) {
            return Ok(*known);
        }
        if interned.bytes > MAX_INTERNED_BYTES {
            let limit = MAX_INTERNED_BYTES >> 20;
            return Err(TypeError(format!("this process has seen {limit} MiB of distinct nested types; restart it")));
        }

        let members = if let Shape::Record(members) = &entry.shape { members.capacity() } else { 0 };
        interned.bytes += 2 * (size_of::<Entry>() + entry.text.len()) + members * size_of::<Column>();

        let nested = Self(Box::leak(Box::new(entry)));
        interned.by_text.insert(&nested.0.text, nested);
        Ok(nested)
    }
}

impl DataType {
    /// Returns the type of the values that have this shape.
    ///
    /// # Errors
    /// Fails if a record is empty or repeats a name, or if the type is too deep or too large.
    pub fn nested(mut shape: Shape) -> Result<Self, TypeError> {
        match &mut shape {
            Shape::Record(members) if members.is_empty() => {
                return Err(TypeError("a record needs a member; declare it as json".to_owned()));
            }
            Shape::Record(members) => {
                let mut names = BTreeSet::new();
                if let Some(repeated) = members.iter().find(|member| !names.insert(&member.name)) {
                    return Err(TypeError(format!("the member {:?} appears twice; remove one", repeated.name)));
                }
            }
            // An inner list is nested too, so that expanding the outer one converts nothing.
            Shape::List(item) => *item = item.item().map_or(Ok(*item), |inner| Self::nested(Shape::List(inner)))?,
            Shape::Map(_) => {}
        }

        NestedType::intern(shape).map(Self::Nested)
    }

    /// Like [`list_of`](Self::list_of), for items of any type.
    ///
    /// # Errors
    /// Fails if the type is too deep or too large.
    pub fn any_list_of(item: Self) -> Result<Self, TypeError> {
        Self::list_of(item).map_or_else(|| Self::nested(Shape::List(item)), Ok)
    }

    /// Like [`item`](Self::item), but also for a nested list.
    pub fn any_item(self) -> Option<Self> {
        if let Some(Shape::List(item)) = self.shape() { Some(*item) } else { self.item() }
    }

    /// Returns the structure of a nested type.
    #[inline]
    pub fn shape(self) -> Option<&'static Shape> {
        if let Self::Nested(nested) = self { Some(&nested.0.shape) } else { None }
    }

    /// Returns the members of a record.
    pub fn members(self) -> Option<&'static [Column]> {
        if let Some(Shape::Record(members)) = self.shape() { Some(members) } else { None }
    }

    /// Returns the text that parses as this type.
    pub fn declaration(self) -> String {
        if self == Self::TextList { "text[]".to_owned() } else { self.to_string() }
    }
}

impl PartialEq for NestedType {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.0, other.0)
    }
}

impl Eq for NestedType {}

impl Hash for NestedType {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.text.hash(state);
    }
}

impl fmt::Display for NestedType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.text)
    }
}

impl fmt::Debug for NestedType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.text)
    }
}

/// Checkpoints store a type as its text.
impl Serialize for NestedType {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0.text)
    }
}

impl<'de> Deserialize<'de> for NestedType {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)? {
            DataType::Nested(nested) => Ok(nested),
            other => Err(serde::de::Error::custom(format_args!("{other} is not a nested type"))),
        }
    }
}
