//! A reference-counted byte string for tuple values.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::{Deref, Range};
use std::sync::Arc;

/// A reference-counted byte string. Cloning normally shares the data.
///
/// Bytes received from another slot point into the receive buffer, and cloning them makes a copy. A bolt can therefore
/// read them without copying, and keep a clone without retaining the whole buffer.
pub struct Bytes {
    of: Arc<bytes::Bytes>,
    /// The offset of the view in the buffer, or [`ALL`](Self::ALL) for the whole buffer.
    start: u32,
    length: u32,
}

impl Bytes {
    const ALL: u32 = u32::MAX;

    /// Creates a view of `range` in a buffer. The whole buffer stays allocated until the view is dropped.
    ///
    /// # Panics
    /// Panics if `range` is out of bounds.
    #[inline]
    pub fn part(of: &Arc<bytes::Bytes>, range: Range<usize>) -> Self {
        assert!(range.start <= range.end && range.end <= of.len(), "a part lies within the whole");
        match (u32::try_from(range.start), u32::try_from(range.len())) {
            (Ok(start), Ok(length)) if length != Self::ALL => Self { of: of.clone(), start, length },
            _ => Self::from(&of[range]),
        }
    }

    /// Returns the bytes as a slice.
    #[inline]
    pub fn as_slice(&self) -> &[u8] {
        if self.length == Self::ALL { &self.of } else { &self.of[self.start as usize..][..self.length as usize] }
    }
}

impl Clone for Bytes {
    #[inline]
    fn clone(&self) -> Self {
        if self.length == Self::ALL {
            Self { of: self.of.clone(), start: 0, length: Self::ALL }
        } else {
            Self::from(self.as_slice())
        }
    }
}

impl From<bytes::Bytes> for Bytes {
    #[inline]
    fn from(all: bytes::Bytes) -> Self {
        Self { of: Arc::new(all), start: 0, length: Self::ALL }
    }
}

/// Reuses the vector's allocation.
impl From<Vec<u8>> for Bytes {
    #[inline]
    fn from(bytes: Vec<u8>) -> Self {
        bytes::Bytes::from(bytes).into()
    }
}

impl From<&[u8]> for Bytes {
    #[inline]
    fn from(bytes: &[u8]) -> Self {
        bytes::Bytes::copy_from_slice(bytes).into()
    }
}

impl<const N: usize> From<[u8; N]> for Bytes {
    #[inline]
    fn from(bytes: [u8; N]) -> Self {
        bytes.as_slice().into()
    }
}

impl Default for Bytes {
    fn default() -> Self {
        bytes::Bytes::new().into()
    }
}

impl Deref for Bytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.as_slice()
    }
}

impl AsRef<[u8]> for Bytes {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

/// Equality, order and hash are those of the slice.
impl Borrow<[u8]> for Bytes {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl PartialEq for Bytes {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl Eq for Bytes {}

impl PartialOrd for Bytes {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Bytes {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_slice().cmp(other.as_slice())
    }
}

impl Hash for Bytes {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_slice().hash(state);
    }
}

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_slice(), f)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn equality_ignores_how_bytes_are_stored(
            content in prop::collection::vec(0_u8..4, 0..12),
            others in prop::collection::vec(prop::collection::vec(0_u8..4, 0..12), 0..8),
            ends: [prop::sample::Index; 2],
        ) {
            let [one, other] = ends.map(|end| end.index(content.len() + 1));
            let range = one.min(other)..one.max(other);
            let slice = &content[range.clone()];
            let part = Bytes::part(&Arc::new(bytes::Bytes::from(content.clone())), range);
            let own = Bytes::from(slice);
            prop_assert_eq!(&part, &own);
            prop_assert_eq!(format!("{part:?}"), format!("{slice:?}"));
            for bytes in [part, own] {
                let sorted: BTreeSet<_> = others.iter().map(|other| Bytes::from(other.clone())).chain([bytes.clone()]).collect();
                let slices: BTreeSet<_> = others.iter().map(Vec::as_slice).chain([slice]).collect();
                prop_assert!(sorted.iter().map(Bytes::as_slice).eq(slices));
                prop_assert!(sorted.contains(slice));
                let hasher = BuildHasherDefault::<DefaultHasher>::default();
                prop_assert_eq!(hasher.hash_one(bytes), hasher.hash_one(slice), "a slice finds them by their hash");
            }
        }
    }

    #[test]
    fn a_view_does_not_copy_and_its_clone_releases_the_buffer() {
        let whole = Arc::new(bytes::Bytes::from_static(b"one two three"));
        let part = Bytes::part(&whole, 4..7);
        assert_eq!((&*part, part.as_ptr()), (&b"two"[..], whole[4..].as_ptr()));
        assert_eq!(Arc::strong_count(&whole), 2);
        let kept = part.clone();
        drop(part);
        assert_eq!((&*kept, Arc::strong_count(&whole)), (&b"two"[..], 1));
    }

    #[test]
    fn owned_bytes_are_shared_by_clones() {
        let bytes = Bytes::from(vec![1, 2, 3]);
        assert_eq!(bytes.clone().as_ptr(), bytes.as_ptr());
    }

    #[test]
    fn conversion_from_owned_bytes_does_not_copy() {
        let vector = vec![7; 100];
        let at = vector.as_ptr();
        assert_eq!(Bytes::from(vector).as_ptr(), at);
        let buffer = bytes::Bytes::from(vec![7; 100]);
        assert_eq!(Bytes::from(buffer.clone()).as_ptr(), buffer.as_ptr());
    }

    #[test]
    #[should_panic(expected = "within the whole")]
    fn a_view_must_lie_within_its_buffer() {
        Bytes::part(&Arc::new(bytes::Bytes::from_static(b"one")), 2..4);
    }
}
