//! All keyed state of one task: its in-memory tables and its store, with their timers.
//!
//! A key group moves between tasks as the snapshot of its in-memory tables. If it has stored entries, that is wrapped:
//!
//! ```text
//! magic "SQSS" | length of the snapshot, LEB128 | snapshot | entries | xxh3-64 of all before, little-endian
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use squall_engine::state::{FiredTimer, StateError, StateStore, TimeDomain, Timer, timer_table};
use squall_types::{KeyGroup, Timestamp, Value};
use xxhash_rust::xxh3::xxh3_64;

use crate::error::{Result, StoredError};
use crate::key::{read_slice, write_slice};
use crate::pool::Pool;
use crate::store::{Scope, Store, keyed};
use crate::timers::Queue;
use crate::tree::expiry::Kind;

const MAGIC: &[u8] = b"SQSS";

/// Moves a restored key group from in-memory tables to the store.
type Conversion = Box<dyn Fn(&mut StateStore, &mut (&mut Store, KeyGroup)) -> Result + Send>;

/// A handle to a set of keyed timers that can exceed memory.
///
/// Keys, key groups and errors are as for [`ValueState`](crate::ValueState).
#[derive(Clone, Copy, Debug)]
pub struct StoredTimers(usize);

impl StoredTimers {
    /// Opens the named timers of a store.
    #[doc(hidden)]
    pub fn open(store: &mut Store, name: &str, domain: TimeDomain) -> Result<Self> {
        let table = store.open(&timer_table(name, domain), Kind::Timers, None)?;
        let id = store.tables[table].id;
        Ok(Self(store.queues.iter().position(|queue| queue.table == id).unwrap_or_else(|| {
            store.queues.push(Queue::new(id, domain, store.seed));
            store.queues.len() - 1
        })))
    }

    /// Sets a timer. The bolt's `timer` is called once the timers' clock reaches `at`, or soon if it already has. A key
    /// can have many timers, but only one for each time.
    pub fn set(&self, out: &mut impl Scope, key: &[Value], at: Timestamp) -> Result {
        let (store, group) = keyed(out)?;
        store.queues[self.0].change(&mut store.tree, group, key, at.micros(), true)
    }

    /// Cancels the timer of `key` at time `at`, if there is one.
    pub fn cancel(&self, out: &mut impl Scope, key: &[Value], at: Timestamp) -> Result {
        let (store, group) = keyed(out)?;
        store.queues[self.0].change(&mut store.tree, group, key, at.micros(), false)
    }

    /// Returns the key of a timer that has fired, or `None` if the timer belongs to another handle.
    pub fn key<'a>(&self, timer: &Timer<'a>) -> Option<&'a [Value]> {
        timer.stored_key(self.0)
    }
}

/// All keyed state of one task.
pub struct TaskState {
    /// The in-memory tables.
    pub memory: StateStore,
    /// The tables that can exceed memory.
    pub stored: Store,
    groups: u16,
    conversion: Option<Conversion>,
    /// An error that no call has returned.
    unreported: Option<StoredError>,
}

impl TaskState {
    /// Creates empty state with `groups` key groups. `seed` seeds its hashers.
    pub fn new(pool: Arc<Pool>, groups: u16, seed: u64) -> Self {
        let (memory, stored) = (StateStore::new(groups, seed), Store::new(pool, seed));
        Self { memory, stored, groups, conversion: None, unreported: None }
    }

    /// Sets a function that is called with each restored key group, to convert the state of an earlier version.
    pub fn on_restore(
        &mut self,
        convert: impl Fn(&mut StateStore, &mut (&mut Store, KeyGroup)) -> Result + Send + 'static,
    ) {
        self.conversion = Some(Box::new(convert));
    }

    /// Returns the key groups that may have entries.
    pub fn held_groups(&self) -> BTreeSet<KeyGroup> {
        let mut groups = self.memory.held_groups();
        groups.extend(self.stored.held_groups(self.groups).into_iter().map(KeyGroup::new));
        groups
    }

    /// Serializes one key group of all tables.
    ///
    /// # Errors
    /// Fails if an entry cannot be serialized, or a file cannot be read.
    pub fn snapshot(&mut self, group: KeyGroup) -> Result<Vec<u8>> {
        let (snapshot, entries) = (self.memory.snapshot(group)?, self.stored.export(group.get())?);
        if entries.is_empty() {
            return Ok(snapshot);
        }
        let mut bytes = MAGIC.to_vec();
        write_slice(&mut bytes, &snapshot);
        bytes.extend(entries);
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        Ok(bytes)
    }

    /// Checks that a snapshot of `group` could be taken and restored.
    ///
    /// # Errors
    /// Returns the error that [`snapshot`](Self::snapshot) or [`restore`](Self::restore) would return.
    pub fn verify(&mut self, group: KeyGroup) -> Result {
        self.memory.verify(group)?;
        self.stored.export(group.get()).map(drop)
    }

    /// Replaces one key group of all tables from a snapshot.
    ///
    /// # Errors
    /// Fails if the snapshot is invalid or has other types, or a file cannot be written.
    pub fn restore(&mut self, group: KeyGroup, bytes: &[u8]) -> Result {
        let (snapshot, entries) =
            if bytes.starts_with(MAGIC) { unwrap(bytes).ok_or(StateError::Damaged)? } else { (bytes, &[][..]) };
        self.stored.import(group.get(), entries)?;
        self.memory.restore(group, snapshot)?;
        self.conversion.as_ref().map_or(Ok(()), |convert| convert(&mut self.memory, &mut (&mut self.stored, group)))
    }

    /// Removes all state, because the task has moved away.
    pub fn clear(&mut self) {
        *self = Self::new(self.stored.pool().clone(), self.groups, self.stored.seed);
    }

    /// Returns `true` if any timers have been opened.
    #[inline]
    pub fn has_timers(&self) -> bool {
        self.memory.has_timers() || !self.stored.queues.is_empty()
    }

    /// Returns the time of the earliest timer in a domain. Call [`take_error`](Self::take_error) afterwards.
    pub fn next_timer(&mut self, domain: TimeDomain) -> Option<Timestamp> {
        self.next_stored(domain).map(|(at, _)| at).into_iter().chain(self.memory.next_timer(domain)).min()
    }

    /// Removes and returns the earliest timer in a domain, if its time is at most `until`.
    pub fn pop_timer(&mut self, domain: TimeDomain, until: Timestamp) -> Option<FiredTimer> {
        let Some((at, queue)) = self.next_stored(domain).filter(|(at, _)| *at <= until) else {
            return self.memory.pop_timer(domain, until);
        };
        self.memory.pop_timer(domain, at).or_else(|| {
            let popped = self.stored.queues[queue].pop(&mut self.stored.tree);
            let (group, key) = self.or_fail(popped)??;
            Some(FiredTimer::stored(queue, key, at, KeyGroup::new(group)))
        })
    }

    /// Returns the error that has stopped the stored timers, once.
    #[inline]
    pub fn take_error(&mut self) -> Option<StoredError> {
        self.unreported.take()
    }

    fn next_stored(&mut self, domain: TimeDomain) -> Option<(Timestamp, usize)> {
        let mut earliest = None;
        for number in 0..self.stored.queues.len() {
            if self.stored.queues[number].domain == domain && self.stored.failure.is_none() {
                let next = self.stored.queues[number].peek(&self.stored.tree);
                earliest = self.or_fail(next)?.map(|at| (at, number)).into_iter().chain(earliest).min();
            }
        }
        earliest.map(|(at, number)| (Timestamp::from_micros(at), number))
    }

    fn or_fail<T>(&mut self, result: Result<T>) -> Option<T> {
        result.map_err(|error| (self.stored.failure, self.unreported) = (Some(error.clone()), Some(error))).ok()
    }
}

/// Verifies a wrapped snapshot, and returns the snapshot and the stored entries.
fn unwrap(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (content, checksum) = bytes.split_last_chunk()?;
    let mut rest = content.strip_prefix(MAGIC).filter(|_| xxh3_64(content) == u64::from_le_bytes(*checksum))?;
    Some((read_slice(&mut rest)?, rest))
}
