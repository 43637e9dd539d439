//! Collects the results that have changed, so that many updates of a group cause one change.

use squall::{KeyGroup, Result, Value};

use super::group::Outcome;
use crate::changes::row_bytes;
use crate::keys::Keys;

/// The changes are emitted early when they have this many keys or bytes. That bounds the pause at a barrier.
const MAX_KEYS: usize = 16_384;
const MAX_BYTES: usize = 8 << 20;

/// A group's result as its readers have it, and its current one.
#[derive(Default)]
pub(super) struct Change {
    pub old: Outcome,
    pub new: Outcome,
}

#[derive(Default)]
struct Entry {
    change: Change,
    /// The key's group, if it has had further rows since `change.new` was computed.
    outdated: Option<KeyGroup>,
}

/// The groups whose change has not been emitted.
///
/// Most keys either change once or very often. A key's first change therefore has both results, and after further ones
/// the new result is computed only once more.
#[derive(Default)]
pub(super) struct Changed {
    keys: Keys,
    /// The entry of each key, followed by empty ones whose buffers are reused.
    entries: Vec<Entry>,
    bytes: usize,
}

impl Changed {
    /// Records that a key changes. Returns `true` if that is its first change, which the caller must then
    /// [`record`](Self::record).
    #[inline]
    pub fn mark(&mut self, group: KeyGroup, key: &[Value]) -> bool {
        let count = self.keys.len();
        let number = self.keys.number(key.iter());
        if number == self.entries.len() {
            self.entries.push(Entry::default());
        }

        self.entries[number].outdated = (number < count).then_some(group);
        number == count
    }

    /// Takes the first change of the key that was added last, and leaves empty buffers in its place.
    #[inline]
    pub fn record(&mut self, change: &mut Change) {
        self.bytes += row_bytes(&change.old.row) + row_bytes(&change.new.row);
        std::mem::swap(&mut self.entries[self.keys.len() - 1].change, change);
    }

    /// One key may have a result of any size, or a large list would be built again for each batch.
    pub fn is_full(&self) -> bool {
        self.keys.len() >= MAX_KEYS || (self.keys.len() > 1 && self.keys.bytes() + self.bytes >= MAX_BYTES)
    }

    /// Removes the changes, in the order of the keys' first ones. `emit` gets each with its key, and with the key's group
    /// if the new result is outdated.
    pub fn drain(&mut self, mut emit: impl FnMut(&[Value], &mut Change, Option<KeyGroup>) -> Result) -> Result {
        let mut emitted = Ok(());
        if self.keys.is_empty() {
            return emitted;
        }

        // An error must neither keep other keys from being emitted, nor make them be emitted twice.
        for (number, entry) in self.entries[..self.keys.len()].iter_mut().enumerate() {
            emitted = emitted.and(emit(self.keys.get(number), &mut entry.change, entry.outdated));
            entry.change.old.clear();
            entry.change.new.clear();
        }
        self.keys.clear();
        self.bytes = 0;
        emitted
    }
}
