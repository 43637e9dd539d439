//! Holds groups in memory, in a run that has no checkpoints and needs its results only at the end.
//!
//! A key is either here or in the state store, which gets the new keys once the memory budget is used up.

use std::iter::once;
use std::mem;
use std::ops::Range;

use squall::{Collector, Result, Value};
use squall_sql::physical::Aggregate;

use super::group::{Call, Group, Shape};
use crate::allowance::{Added, Allowance};
use crate::keys::Keys;

/// One timer emits this many groups. The task can wait for its readers between two timers.
const GROUPS_PER_TIMER: usize = 1_024;
/// An upper bound on the heap memory of an exact sum.
const SUM_BYTES: usize = 128;

#[derive(Default)]
pub(super) struct FinalGroups {
    keys: Keys,
    groups: Vec<Group>,
    bytes: usize,
    allowance: Allowance,
}

impl FinalGroups {
    /// Returns `true` if each group has a constant size, and needs no other table.
    pub fn can_hold(shape: &Shape) -> bool {
        !shape.has_removals && !shape.is_global && !shape.aggregates.iter().any(Aggregate::is_collection)
    }

    #[inline]
    pub fn add(
        &mut self,
        shape: &Shape,
        key: &[Value],
        change: (&[Value], i64),
        out: &mut Collector<'_>,
    ) -> Result<Added> {
        let has_room = self.allowance.covers(self.bytes + self.keys.bytes(), out);
        let number = if has_room { Some(self.keys.number(key.iter())) } else { self.keys.find(key) };
        let Some(number) = number else { return Ok(Added::NoRoom) };

        let is_new = number == self.groups.len();
        if is_new {
            self.groups.push(Group::new(shape));
            self.bytes += size_of::<Group>() + shape.aggregates.len() * (size_of::<Call>() + SUM_BYTES);
            self.bytes += change.0.iter().map(Value::payload_bytes).sum::<usize>();
        }

        self.groups[number].apply(shape, once(change))?;
        Ok(if is_new && number.is_multiple_of(GROUPS_PER_TIMER) { Added::NeedsTimer } else { Added::Held })
    }

    /// Returns the numbers of the groups that a key's timer emits, unless the store has that key.
    pub fn due(&self, key: &[Value]) -> Option<Range<usize>> {
        let first = self.keys.find(key)?;
        Some(first..self.groups.len().min(first + GROUPS_PER_TIMER))
    }

    /// Removes a group, and returns it with its key.
    pub fn take(&mut self, number: usize) -> (&[Value], Group) {
        (self.keys.get(number), mem::take(&mut self.groups[number]))
    }
}
