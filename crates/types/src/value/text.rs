//! An immutable string for tuple values that is stored inline or shared.

use std::borrow::{Borrow, Cow};
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use compact_str::CompactString;
use serde::de::{Deserialize, Deserializer, Error, Visitor};
use serde::ser::{Serialize, Serializer};

use super::Value;
use super::appending::append_with;
use super::packed::{MAX_PACKED, Packed};

/// An immutable string that is cheap to clone. Up to 24 bytes are stored inline; longer strings are shared.
pub struct Str(Repr);

/// The storage of a string. Text of up to `INLINE` bytes is always inline.
enum Repr {
    Inline(CompactString),
    Shared(Arc<str>),
    /// A `String` that was adopted without copying, at the cost of one more indirection.
    Taken(Arc<String>),
    Packed(Packed),
}

/// The longest text that is held inline, in bytes.
const INLINE: usize = size_of::<CompactString>();

impl Str {
    /// Creates a string by copying `text`.
    #[inline]
    pub fn new(text: &str) -> Self {
        if text.len() <= INLINE {
            Self(Repr::Inline(CompactString::new(text)))
        } else {
            Self(Repr::Shared(shared(text)))
        }
    }

    /// Like [`new`](Self::new), for a value of a row that passes through a pipeline. Such strings share allocations.
    ///
    /// A clone gets its own allocation, so that a bolt that keeps one string does not keep its neighbours.
    /// [`RowWriter::copy`](crate::RowWriter::copy) passes the string on without one.
    #[doc(hidden)]
    #[inline]
    pub fn packed(text: &str) -> Self {
        match text.len() {
            ..=INLINE => Self(Repr::Inline(CompactString::new(text))),
            length if length <= MAX_PACKED => Self(Repr::Packed(Packed::new(text))),
            _ => Self(Repr::Shared(shared(text))),
        }
    }

    /// Appends a clone that stays packed. Each case builds its value in place, which a common one would do on the stack.
    #[inline(always)]
    pub(crate) fn share_with(&self, values: &mut Vec<Value>) {
        match &self.0 {
            Repr::Inline(text) => append_with(values, || Value::Str(Self(Repr::Inline(text.clone())))),
            Repr::Packed(text) => append_with(values, || Value::Str(Self(Repr::Packed(text.clone())))),
            Repr::Shared(_) | Repr::Taken(_) => values.push(Value::Str(self.clone())),
        }
    }

    /// Returns a copy. Unlike a clone, it keeps the block of a packed string.
    #[inline]
    pub(super) fn share(&self) -> Self {
        match &self.0 {
            Repr::Packed(text) => Self(Repr::Packed(text.clone())),
            _ => self.clone(),
        }
    }

    #[inline]
    pub(super) fn as_packed(&self) -> Option<&Packed> {
        if let Repr::Packed(text) = &self.0 { Some(text) } else { None }
    }

    /// Returns the string slice.
    #[inline]
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Repr::Inline(text) => text,
            Repr::Shared(text) => text,
            Repr::Taken(text) => text,
            Repr::Packed(text) => text.as_str(),
        }
    }

    /// Returns the heap bytes that [`Str::new`] allocates for `text`.
    #[inline]
    pub(crate) fn bytes_outside(text: &str) -> usize {
        if text.len() <= INLINE { 0 } else { text.len() }
    }

    /// Returns the size of the string's heap payload in bytes.
    #[inline]
    pub fn heap_bytes(&self) -> usize {
        match &self.0 {
            Repr::Inline(_) => 0,
            Repr::Shared(text) => text.len(),
            Repr::Packed(text) => text.len(),
            Repr::Taken(text) => size_of::<String>() + text.capacity(),
        }
    }
}

/// Allocates the shared copy of a long string. A separate function keeps the allocation out of the inlined code for
/// short strings.
///
/// It returns an `Arc` because a `Str` would be returned through memory, which would stop short strings from being
/// built in registers.
#[inline(never)]
fn shared(text: &str) -> Arc<str> {
    Arc::from(text)
}

impl Clone for Str {
    #[inline]
    fn clone(&self) -> Self {
        Self(match &self.0 {
            Repr::Inline(text) => Repr::Inline(text.clone()),
            Repr::Shared(text) => Repr::Shared(text.clone()),
            Repr::Taken(text) => Repr::Taken(text.clone()),
            Repr::Packed(text) => Repr::Shared(shared(text.as_str())),
        })
    }
}

impl Default for Str {
    fn default() -> Self {
        Self(Repr::Inline(CompactString::const_new("")))
    }
}

impl Deref for Str {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl AsRef<str> for Str {
    fn as_ref(&self) -> &str {
        self
    }
}

impl AsRef<[u8]> for Str {
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

/// Compares and hashes like `str`, so a map keyed by `Str` can be queried with a `&str`.
impl Borrow<str> for Str {
    #[inline]
    fn borrow(&self) -> &str {
        self
    }
}

impl From<&str> for Str {
    #[inline]
    fn from(text: &str) -> Self {
        Self::new(text)
    }
}

impl From<&String> for Str {
    #[inline]
    fn from(text: &String) -> Self {
        Self::new(text)
    }
}

/// Reuses the allocation of a long string.
impl From<String> for Str {
    #[inline]
    fn from(text: String) -> Self {
        if text.len() <= INLINE { Self::new(&text) } else { Self(Repr::Taken(Arc::new(text))) }
    }
}

/// Shares a long string with its other owners instead of copying it.
impl From<Arc<str>> for Str {
    #[inline]
    fn from(text: Arc<str>) -> Self {
        if text.len() <= INLINE { Self::new(&text) } else { Self(Repr::Shared(text)) }
    }
}

impl From<Cow<'_, str>> for Str {
    fn from(text: Cow<'_, str>) -> Self {
        match text {
            Cow::Borrowed(text) => Self::new(text),
            Cow::Owned(text) => Self::from(text),
        }
    }
}

impl From<Str> for String {
    fn from(text: Str) -> Self {
        match text.0 {
            Repr::Taken(text) => Arc::unwrap_or_clone(text),
            Repr::Inline(text) => text.into_string(),
            Repr::Shared(text) => Self::from(&*text),
            Repr::Packed(text) => Self::from(text.as_str()),
        }
    }
}

impl PartialEq for Str {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Str {}

impl PartialEq<str> for Str {
    fn eq(&self, other: &str) -> bool {
        self.as_str() == other
    }
}

impl PartialEq<&str> for Str {
    fn eq(&self, other: &&str) -> bool {
        self.as_str() == *other
    }
}

impl PartialOrd for Str {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Str {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl Hash for Str {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl fmt::Debug for Str {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl fmt::Display for Str {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.as_str(), f)
    }
}

impl Serialize for Str {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

impl<'de> Deserialize<'de> for Str {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(TextVisitor)
    }
}

struct TextVisitor;

impl Visitor<'_> for TextVisitor {
    type Value = Str;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Str, E> {
        Ok(Str::new(text))
    }

    fn visit_string<E: Error>(self, text: String) -> Result<Str, E> {
        Ok(Str::from(text))
    }
}
