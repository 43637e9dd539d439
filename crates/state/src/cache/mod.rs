//! The write-back cache of a table's values.
//!
//! [`Records`] holds encoded values for as long as the budget allows, which takes a fraction of the memory of decoded
//! ones. A limited number of *slots* hold decoded values, so that frequent keys are not decoded for each row.

mod records;
mod shard;

use std::any::Any;
use std::collections::VecDeque;

use squall_engine::state::{StateValue, decode_value, encode_described};

use self::records::Lookup;
pub(crate) use self::records::Records;
use self::shard::Place;
use crate::error::{Result, StoredError};
use crate::key::group_of;
use crate::tree::Tree;
use crate::tree::expiry::{TIME_BYTES, written_ms};

/// The maximum number of decoded values in one cache. It bounds the pause in which a checkpoint encodes them.
const MAX_SLOTS: usize = if cfg!(test) { 20 } else { 56 << 10 };
/// A decoded value and its record are assumed to take this many times its encoded size.
const EXPANSION: usize = 6;
/// The assumed memory of a decoded value's record and shard, apart from its key and value.
const RECORD_BYTES: usize = 128;
/// Once the slots are full, one in this many misses replaces an old value. The others replace a recent miss, which
/// is still in the CPU's cache. A frequent key thus soon has a slot, and rare keys cost no further cache misses.
const ADMIT_EVERY: u32 = 32;
/// The number of recent misses that stay decoded. Many streams use a key a few times in quick succession.
const PASSING_SLOTS: usize = 512;
/// A recent miss that is used again outweighs this many that are not. While few are, a miss replaces the previous one,
/// whose record is still in the CPU's first cache.
const REUSE_WEIGHT: u32 = 8;
/// The credit for reuse starts at this number, does not exceed it, and is renewed after `RETRY_EVERY` misses.
const REUSE_CREDIT: u32 = 2 << 10;
const RETRY_EVERY: u32 = 64 << 10;
/// The values of the first few new keys are weighed, and then one in this many. The others are assumed to be like them.
const WEIGH_EVERY: usize = 8;
/// The most room that the record of a new key reserves for its value.
const MAX_EXPECTED_BYTES: usize = 256;

/// Replaces `out` with a stored value: its write time, the number of its encoding, and its content.
pub(crate) fn encode<V: StateValue>(out: &mut Vec<u8>, table: &str, value: &V, at_ms: u64, compact: bool) -> Result {
    out.clear();
    out.extend_from_slice(&at_ms.to_le_bytes()[..TIME_BYTES]);
    if compact {
        out.push(0);
        postcard::to_extend(value, out).map_err(|error| StoredError::encode(table, error.into()))
    } else {
        encode_described(value).map(|bytes| out.extend(bytes)).map_err(|error| StoredError::encode(table, error))
    }
}

pub(crate) fn decode<V: StateValue>(table: &str, stored: &[u8]) -> Result<V> {
    decode_value(stored.get(TIME_BYTES..).unwrap_or_default()).map_err(|error| StoredError::decode(table, error))
}

/// The decoded value of a key, if it has one.
pub(crate) struct Slot<V> {
    pub value: Option<V>,
    pub written_ms: u64,
    /// The length of the key, and the size of the value when it was last encoded.
    key_bytes: u32,
    encoded: u32,
    updates: u32,
    /// Whether the value differs from its record.
    is_changed: bool,
    /// Set by a hit, and cleared by the eviction hand.
    is_used: bool,
    /// Whether the slot holds a miss that was not admitted.
    is_passing: bool,
}

impl<V> Slot<V> {
    fn weight(&self) -> usize {
        size_of::<Self>() + RECORD_BYTES + self.key_bytes as usize + EXPANSION * self.encoded as usize
    }
}

pub(crate) struct Cache<V> {
    records: Records,
    slots: Vec<Option<Slot<V>>>,
    /// The positions in `slots` that are `None`.
    free: Vec<usize>,
    /// The slots that the next misses replace, unless those are admitted. Some may have been released since.
    passing: VecDeque<usize>,
    misses: u32,
    reuse_credit: u32,
    /// The number of keys that were loaded without a value, and the slot of one that has yet to be weighed.
    new_keys: usize,
    sample: Option<usize>,
    hand: usize,
    name: String,
    pub compact: bool,
    /// The sum of the slots' weights.
    bytes: usize,
    has_changes: bool,
    /// The most recently encoded value. Its size is the guess for a new one.
    scratch: Vec<u8>,
}

const OCCUPIED: &str = "the slot has just been found";

impl<V: StateValue> Cache<V> {
    pub fn new(name: &str, records: Records) -> Self {
        let (slots, free, passing, misses, hand, compact, bytes, has_changes, scratch) = Default::default();
        let (name, new_keys, sample) = (name.to_owned(), 0, None);
        Self {
            records,
            slots,
            free,
            passing,
            misses,
            reuse_credit: REUSE_CREDIT,
            new_keys,
            sample,
            hand,
            name,
            compact,
            bytes,
            has_changes,
            scratch,
        }
    }

    /// Loads the records and the slots of the expected keys into the CPU's cache.
    pub fn warm(&mut self) {
        // The result has no meaning. It only makes the CPU read the fields that a lookup needs.
        let read = |slot: &Slot<V>| slot.value.is_some() & (slot.written_ms > 0);
        self.records.warm_with(|slot| self.slots[slot].as_ref().is_some_and(read));
    }

    /// Returns the slot of a stored key, which is valid until the next call, and the memory that loading it has added.
    /// `has_room` is `false` if a new slot must replace another.
    #[inline]
    pub fn find(&mut self, tree: &Tree, key: &[u8], has_room: bool) -> Result<(usize, usize)> {
        match self.records.find(key) {
            Lookup::Decoded(slot) => {
                tree.reads.update(|reads| reads + 1);
                self.slot(slot).is_used = true;
                Ok((slot, 0))
            }
            lookup => self.load(tree, key, &lookup, has_room),
        }
    }

    #[inline(never)]
    fn load(&mut self, tree: &Tree, key: &[u8], lookup: &Lookup, has_room: bool) -> Result<(usize, usize)> {
        if let Some(slot) = self.sample.take().and_then(|sample| self.slots[sample].as_mut()) {
            // Releasing the slot reports any error.
            let _ = weigh(slot, (&self.name, self.compact), &mut self.scratch, &mut self.bytes);
        }
        let expected = self.scratch.len();
        let offset = if let Lookup::Encoded(offset) = lookup {
            tree.reads.update(|reads| reads + 1);
            *offset
        } else {
            self.records.load(tree, key, expected.min(MAX_EXPECTED_BYTES))?
        };
        let place = Place { group: group_of(key), offset };
        let stored = self.records.value(place);
        let slot = Slot {
            value: stored.map(|stored| decode(&self.name, stored)).transpose()?,
            written_ms: stored.map_or(0, written_ms),
            key_bytes: key.len() as u32,
            encoded: stored.map_or(expected, <[u8]>::len) as u32,
            updates: 0,
            is_changed: false,
            is_used: false,
            is_passing: false,
        };
        let (number, weight) = (self.free.pop().unwrap_or(self.slots.len()), slot.weight());
        if number == self.slots.len() {
            self.slots.push(None);
        }
        if slot.value.is_none() {
            self.new_keys += 1;
            self.sample = (self.new_keys < WEIGH_EVERY || self.new_keys.is_multiple_of(WEIGH_EVERY)).then_some(number);
        }
        self.slots[number] = Some(slot);
        self.bytes += weight;
        // Releasing another slot can move the record, so it is bound first.
        self.records.bind(number, place);
        if !has_room || self.slots.len() - self.free.len() > MAX_SLOTS {
            self.replace_other(number).or_else(|error| self.release(number).and(Err(error)))?;
        }
        Ok((number, weight))
    }

    /// Releases a slot in favor of a new one.
    fn replace_other(&mut self, new: usize) -> Result {
        self.misses = self.misses.wrapping_add(1);
        if self.misses.is_multiple_of(RETRY_EVERY) {
            self.reuse_credit = REUSE_CREDIT;
        }
        let is_admitted = self.misses.is_multiple_of(ADMIT_EVERY);
        let passed = if is_admitted { None } else { self.next_passed() };
        if let Some(old) = passed.or_else(|| self.victim(Some(new))) {
            self.release(old)?;
        }
        if !is_admitted {
            self.slot(new).is_passing = true;
            self.passing.push_back(new);
        }
        Ok(())
    }

    /// Returns a passing slot that has not been used again, once there are enough.
    fn next_passed(&mut self) -> Option<usize> {
        while self.passing.len() >= PASSING_SLOTS.min((self.slots.len() - self.free.len()) / 2) {
            let number = if self.reuse_credit > 0 { self.passing.pop_front() } else { self.passing.pop_back() }?;
            let Some(slot) = self.slots[number].as_mut().filter(|slot| slot.is_passing) else { continue };
            if !std::mem::take(&mut slot.is_used) {
                self.reuse_credit = self.reuse_credit.saturating_sub(1);
                return Some(number);
            }
            self.reuse_credit = REUSE_CREDIT.min(self.reuse_credit + REUSE_WEIGHT);
            self.passing.push_back(number);
        }
        None
    }

    /// Returns a slot that has not been used recently.
    fn victim(&mut self, except: Option<usize>) -> Option<usize> {
        (0..2 * self.slots.len()).find_map(|_| {
            self.hand = (self.hand + 1) % self.slots.len();
            let slot = self.slots[self.hand].as_mut().filter(|_| Some(self.hand) != except)?;
            (!std::mem::take(&mut slot.is_used)).then_some(self.hand)
        })
    }

    #[inline]
    pub fn slot(&mut self, number: usize) -> &mut Slot<V> {
        self.slots[number].as_mut().expect(OCCUPIED)
    }

    /// Returns a slot's value for a change at the time `now_ms`. Only [`replace`](Self::replace) may add or remove it.
    #[inline]
    pub fn change(&mut self, number: usize, now_ms: u64) -> &mut Option<V> {
        let slot = self.slots[number].as_mut().expect(OCCUPIED);
        (self.has_changes, slot.is_changed, slot.written_ms) = (true, true, now_ms);
        slot.updates = slot.updates.wrapping_add(1);
        if slot.updates >= 16 && slot.updates.is_power_of_two() {
            // A value can grow in place, so it is weighed at growing intervals. Releasing it reports any error.
            let _ = weigh(slot, (&self.name, self.compact), &mut self.scratch, &mut self.bytes);
        }
        &mut slot.value
    }

    /// Sets or removes a slot's value, and returns the previous one.
    pub fn replace(&mut self, number: usize, now_ms: u64, value: Option<V>) -> Option<V> {
        let added = i64::from(value.is_some()) - i64::from(self.slot(number).value.is_some());
        self.records.added_keys += added;
        self.records.values = self.records.values.map(|values| values + added);
        std::mem::replace(self.change(number, now_ms), value)
    }

    /// Removes a slot's value, frees the slot and returns the value.
    pub fn remove(&mut self, number: usize, now_ms: u64) -> Result<Option<V>> {
        let value = self.replace(number, now_ms, None);
        self.release(number).map(|()| value)
    }

    /// Returns `true` if the tree may lack some changes.
    pub fn is_dirty(&self) -> bool {
        self.has_changes || self.records.dirty_bytes > 0
    }

    /// Writes a changed value to its record.
    fn store(&mut self, number: usize) -> Result {
        if let Some(slot) = self.slots[number].as_mut().filter(|slot| slot.is_changed) {
            weigh(slot, (&self.name, self.compact), &mut self.scratch, &mut self.bytes)?;
            self.records.write(number, slot.value.is_some().then_some(&self.scratch));
            slot.is_changed = false;
        }
        Ok(())
    }

    /// Frees a slot. Its record stays, unless neither the slot nor the tree has a value.
    fn release(&mut self, number: usize) -> Result {
        let keeps_record = self.slot(number).value.is_some() || self.records.is_stored(number);
        if keeps_record {
            self.store(number)?;
        }
        self.records.release(number, keeps_record);
        self.bytes -= self.slots[number].take().map_or(0, |slot| slot.weight());
        self.free.push(number);
        Ok(())
    }
}

/// Encodes a slot's value into `out`, and updates the slot's weight and the total.
#[inline(never)]
fn weigh<V: StateValue>(slot: &mut Slot<V>, table: (&str, bool), out: &mut Vec<u8>, total: &mut usize) -> Result {
    if let Some(value) = &slot.value {
        encode(out, table.0, value, slot.written_ms, table.1)?;
        *total -= slot.weight();
        slot.encoded = out.len() as u32;
        *total += slot.weight();
    }
    Ok(())
}

/// A [`Cache`] of any type.
pub(crate) trait AnyCache: Any + Send {
    fn records(&self) -> &Records;
    fn records_mut(&mut self) -> &mut Records;
    /// Returns an estimate of the memory of the decoded values.
    fn decoded_bytes(&self) -> usize;
    /// Returns the key groups of the cached values.
    fn groups(&self) -> Vec<u16>;
    /// Writes all changed values to their records. They stay decoded.
    fn encode_changes(&mut self) -> Result;
    /// Frees one slot that has not been used recently, if any is in use.
    fn release_one(&mut self) -> Result;
    /// Removes the values of a key group, including their changes.
    fn clear(&mut self, group: u16) -> Result;
}

impl<V: StateValue> AnyCache for Cache<V> {
    fn records(&self) -> &Records {
        &self.records
    }

    fn records_mut(&mut self) -> &mut Records {
        &mut self.records
    }

    fn decoded_bytes(&self) -> usize {
        self.bytes
    }

    fn groups(&self) -> Vec<u16> {
        let has_value = |number: &usize| self.slots[*number].as_ref().is_some_and(|slot| slot.value.is_some());
        let decoded = (0..self.slots.len()).filter(has_value).map(|number| self.records.place(number).group);
        decoded.chain(self.records.groups()).collect()
    }

    fn encode_changes(&mut self) -> Result {
        if self.has_changes {
            (0..self.slots.len()).try_for_each(|number| self.store(number))?;
            self.has_changes = false;
        }
        Ok(())
    }

    fn release_one(&mut self) -> Result {
        self.victim(None).map_or(Ok(()), |number| self.release(number))
    }

    fn clear(&mut self, group: u16) -> Result {
        if self.records.has_group(group) {
            for number in 0..self.slots.len() {
                if self.slots[number].is_some() && self.records.place(number).group == group {
                    self.release(number)?;
                }
            }
            self.records.clear(group);
        }
        Ok(())
    }
}
