//! Keyed timers.
//!
//! Timers are stored in an ordinary table that maps each key to its times, so they are saved and moved with their key
//! group. A heap orders them across groups. It is never saved, and is rebuilt after a group is restored or dropped.

use std::any::Any;
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BinaryHeap, VecDeque};
use std::marker::PhantomData;

use squall_types::topology::Entry;
use squall_types::{KeyGroup, Timestamp, Value};

use super::table::{Registered, Table};
use super::{Key, StateError, StateKey, StateStore};

/// A key's timers, in ascending microseconds.
type Times = VecDeque<i64>;

/// Cancelled timers stay in the heap until they outnumber the live ones by this many.
const STALE_SLACK: usize = 4_096;

/// The clock that fires a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TimeDomain {
    /// The timer fires when the watermark reaches its time.
    Event,
    /// The timer fires when the wall clock reaches its time.
    Processing,
}

/// Returns the name of the state table that stores the timers `name`.
pub fn timer_table(name: &str, domain: TimeDomain) -> String {
    match domain {
        TimeDomain::Event => format!("{name}.event_timers"),
        TimeDomain::Processing => format!("{name}.processing_timers"),
    }
}

/// Returns the declaration of a timer table with keys of type `K`.
pub fn timer_entry<K: StateKey>() -> Entry {
    super::entry::<K, Times>()
}

/// A handle to a set of keyed timers. Valid only for the task that opened it.
pub struct TimerHandle<K> {
    queue: usize,
    key: PhantomData<fn() -> K>,
}

impl<K> Clone for TimerHandle<K> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K> Copy for TimerHandle<K> {}

/// A timer that has fired.
#[derive(Clone, Copy)]
pub struct Timer<'a>(&'a FiredTimer);

impl<'a> Timer<'a> {
    /// Returns the timer's key, or `None` if the timer belongs to another handle.
    pub fn key<K: StateKey>(&self, timers: &TimerHandle<K>) -> Option<&'a K> {
        match &self.0.key {
            FiredKey::Typed(key) if self.0.queue == timers.queue => key.downcast_ref(),
            _ => None,
        }
    }

    /// Returns the key of a timer from this queue of the state store.
    #[doc(hidden)]
    pub fn stored_key(&self, queue: usize) -> Option<&'a [Value]> {
        match &self.0.key {
            FiredKey::Stored(key) if self.0.queue == queue => Some(key),
            _ => None,
        }
    }

    /// Returns the time for which the timer was set.
    pub fn at(&self) -> Timestamp {
        self.0.at
    }
}

/// A timer that was removed from its table because it is due.
pub struct FiredTimer {
    queue: usize,
    key: FiredKey,
    at: Timestamp,
    group: KeyGroup,
}

enum FiredKey {
    Typed(Box<dyn Any + Send>),
    Stored(Vec<Value>),
}

impl FiredTimer {
    /// Creates a timer that a queue of the state store has fired.
    pub fn stored(queue: usize, key: Vec<Value>, at: Timestamp, group: KeyGroup) -> Self {
        Self { queue, key: FiredKey::Stored(key), at, group }
    }

    /// Returns the key group of the timer's key.
    pub fn group(&self) -> KeyGroup {
        self.group
    }

    /// Returns the view that a bolt receives.
    pub fn view(&self) -> Timer<'_> {
        Timer(self)
    }
}

/// A heap entry. The greatest entry is the earliest, and ties keep the order of insertion.
struct Pending<K> {
    at: i64,
    sequence: u64,
    group: KeyGroup,
    key: K,
}

impl<K> Ord for Pending<K> {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.sequence).cmp(&(self.at, self.sequence))
    }
}

impl<K> PartialOrd for Pending<K> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<K> PartialEq for Pending<K> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<K> Eq for Pending<K> {}

/// The index of one timer table. It holds every live timer, and possibly cancelled ones.
struct Heap<K> {
    pending: BinaryHeap<Pending<K>>,
    sequence: u64,
    /// The number of cancelled timers in `pending`.
    stale: usize,
}

impl<K: StateKey> Heap<K> {
    fn push(&mut self, group: KeyGroup, key: K, at: i64) {
        self.sequence += 1;
        self.pending.push(Pending { at, sequence: self.sequence, group, key });
    }
}

/// A [`Heap`] of any key type. Each method takes the table that the heap indexes.
trait Index: Any + Send {
    fn rebuild(&mut self, table: &mut Registered);
    /// Drops cancelled timers from the top, and returns the time of the earliest live one.
    fn peek(&mut self, table: &mut Registered) -> Option<i64>;
    /// Removes the timer that `peek` found.
    fn pop(&mut self, table: &mut Registered, queue: usize) -> Option<FiredTimer>;
}

impl<K: StateKey> Index for Heap<K> {
    fn rebuild(&mut self, table: &mut Registered) {
        self.pending.clear();
        self.stale = 0;
        for (group, keys) in typed::<K>(table).groups_mut() {
            for (key, times) in keys.iter() {
                times.iter().for_each(|at| self.push(group, key.clone(), *at));
            }
        }
    }

    fn peek(&mut self, table: &mut Registered) -> Option<i64> {
        loop {
            let Pending { at, group, key, .. } = self.pending.peek()?;
            let is_live = |times: &Times| times.binary_search(at).is_ok();
            if self.stale == 0 || typed::<K>(table).group(*group).get(key).is_some_and(is_live) {
                return Some(*at);
            }
            self.pending.pop();
            self.stale -= 1;
        }
    }

    fn pop(&mut self, table: &mut Registered, queue: usize) -> Option<FiredTimer> {
        let Pending { at, group, key, .. } = self.pending.pop()?;
        remove::<K, K>(typed(table), group, &key, at);
        Some(FiredTimer { queue, key: FiredKey::Typed(Box::new(key)), at: Timestamp::from_micros(at), group })
    }
}

fn typed<K: StateKey>(table: &mut Registered) -> &mut Table<K, Times> {
    table.typed().expect("a timer handle is used with the store that created it")
}

/// Removes a timer from its table. Returns `false` if it was not set.
fn remove<K, Q>(table: &mut Table<K, Times>, group: KeyGroup, key: &Q, at: i64) -> bool
where
    K: StateKey + Borrow<Q>,
    Q: Key<K> + ?Sized,
{
    let keys = table.group(group);
    let Some(times) = keys.get_mut(key) else { return false };
    let Ok(position) = times.binary_search(&at) else { return false };
    times.remove(position);
    if times.is_empty() {
        keys.remove(key);
    }
    true
}

/// A timer table and its index.
pub(super) struct TimerQueue {
    table: usize,
    domain: TimeDomain,
    index: Box<dyn Index>,
    /// The index must be rebuilt before it is read.
    pub(super) outdated: bool,
}

impl TimerQueue {
    fn heap<K: StateKey>(&mut self) -> &mut Heap<K> {
        let index: &mut dyn Any = &mut *self.index;
        index.downcast_mut().expect("a timer handle is used with the store that created it")
    }
}

impl StateStore {
    /// Opens the named timers, creating their table if needed. Existing and restored timers are preserved.
    ///
    /// # Errors
    /// Fails like [`register`](Self::register).
    pub fn register_timers<K: StateKey>(
        &mut self,
        name: &str,
        domain: TimeDomain,
    ) -> Result<TimerHandle<K>, StateError> {
        let table = self.register::<K, Times>(&timer_table(name, domain))?.table;
        let queue = self.timers.iter().position(|queue| queue.table == table).unwrap_or_else(|| {
            let index = Box::new(Heap::<K> { pending: BinaryHeap::new(), sequence: 0, stale: 0 });
            self.timers.push(TimerQueue { table, domain, index, outdated: true });
            self.timers.len() - 1
        });
        Ok(TimerHandle { queue, key: PhantomData })
    }

    /// Returns `true` if any timers have been opened.
    #[inline]
    pub fn has_timers(&self) -> bool {
        !self.timers.is_empty()
    }

    /// Sets a timer for a key of `group`. Does nothing if the key already has a timer at this time.
    pub fn set_timer<K, Q>(&mut self, timers: &TimerHandle<K>, group: KeyGroup, key: &Q, at: Timestamp)
    where
        K: StateKey + Borrow<Q>,
        Q: Key<K> + ?Sized,
    {
        let queue = &mut self.timers[timers.queue];
        let times = typed::<K>(&mut self.tables[queue.table]).group(group).get_or_default(key);
        if let Err(position) = times.binary_search(&at.micros()) {
            times.insert(position, at.micros());
            queue.heap::<K>().push(group, key.to_key(), at.micros());
        }
    }

    /// Cancels a timer. Does nothing if it is not set.
    pub fn cancel_timer<K, Q>(&mut self, timers: &TimerHandle<K>, group: KeyGroup, key: &Q, at: Timestamp)
    where
        K: StateKey + Borrow<Q>,
        Q: Key<K> + ?Sized,
    {
        let queue = &mut self.timers[timers.queue];
        let table = &mut self.tables[queue.table];
        if remove::<K, Q>(typed(table), group, key, at.micros()) {
            let heap = queue.heap::<K>();
            heap.stale += 1;
            if 2 * heap.stale > heap.pending.len() + STALE_SLACK {
                heap.rebuild(table);
            }
        }
    }

    /// Returns the time of the earliest timer in a domain.
    pub fn next_timer(&mut self, domain: TimeDomain) -> Option<Timestamp> {
        self.earliest(domain).map(|(at, _)| Timestamp::from_micros(at))
    }

    /// Removes and returns the earliest timer in a domain, if its time is at most `until`.
    pub fn pop_timer(&mut self, domain: TimeDomain, until: Timestamp) -> Option<FiredTimer> {
        let (_, number) = self.earliest(domain).filter(|(at, _)| *at <= until.micros())?;
        let queue = &mut self.timers[number];
        queue.index.pop(&mut self.tables[queue.table], number)
    }

    /// Returns the time and the queue of the earliest timer.
    fn earliest(&mut self, domain: TimeDomain) -> Option<(i64, usize)> {
        let queues = self.timers.iter_mut().enumerate().filter(|(_, queue)| queue.domain == domain);
        let firsts = queues.filter_map(|(number, queue)| {
            let table = &mut self.tables[queue.table];
            if std::mem::take(&mut queue.outdated) {
                queue.index.rebuild(table);
            }
            Some((queue.index.peek(table)?, number))
        });
        firsts.min()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    const EVENT: TimeDomain = TimeDomain::Event;

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros)
    }

    fn store() -> (StateStore, TimerHandle<u16>) {
        let mut store = StateStore::new(4, 1);
        let timers = store.register_timers("t", EVENT).unwrap();
        (store, timers)
    }

    #[test]
    fn domains_and_handles_are_separate() {
        let (mut store, event) = store();
        let other = store.register_timers::<u16>("other", EVENT).unwrap();
        let clock = store.register_timers::<String>("t", TimeDomain::Processing).unwrap();
        let group = KeyGroup::new(1);
        store.set_timer(&event, group, &7, at(20));
        store.set_timer(&other, group, &8, at(10));
        store.set_timer(&clock, group, "a", at(5));
        let first = store.pop_timer(EVENT, at(20)).unwrap();
        assert_eq!((first.view().key(&event), first.view().key(&other)), (None, Some(&8)));
        assert_eq!(store.next_timer(EVENT), Some(at(20)));
        assert!(store.pop_timer(TimeDomain::Processing, at(4)).is_none());
        assert_eq!(store.next_timer(TimeDomain::Processing), Some(at(5)));
    }

    #[test]
    fn resetting_a_timer_does_not_grow_the_index() {
        let (mut store, timers) = store();
        for time in 0..50_000 {
            store.cancel_timer(&timers, KeyGroup::new(0), &0, at(time - 1));
            store.set_timer(&timers, KeyGroup::new(0), &0, at(time));
        }
        assert!(store.timers[0].heap::<u16>().pending.len() <= STALE_SLACK + 2);
        assert_eq!(store.next_timer(EVENT), Some(at(49_999)));
    }

    proptest! {
        #[test]
        fn timers_fire_once_and_in_order_across_moves(
            steps in prop::collection::vec((0..8u8, 0..8u16, 0..12i64), 0..150),
        ) {
            let (mut store, mut timers) = store();
            let mut model = BTreeSet::new();
            for (action, key, time) in steps {
                let group = KeyGroup::new(key % 4);
                match action {
                    0..3 => {
                        store.set_timer(&timers, group, &key, at(time));
                        model.insert((time, key));
                    }
                    3 | 4 => {
                        store.cancel_timer(&timers, group, &key, at(time));
                        model.remove(&(time, key));
                    }
                    5 => {
                        while let Some(fired) = store.pop_timer(EVENT, at(time)) {
                            let (key, micros) = (*fired.view().key(&timers).unwrap(), fired.view().at().micros());
                            prop_assert_eq!(Some(micros), model.first().map(|(at, _)| *at));
                            prop_assert!(model.remove(&(micros, key)) && fired.group() == KeyGroup::new(key % 4));
                        }
                        prop_assert!(model.first().is_none_or(|(at, _)| *at > time));
                    }
                    6 => {
                        // Simulate a move that restores some groups before the timers are opened, and some after.
                        let mut moved = StateStore::new(4, 2);
                        for number in 0..4 {
                            let bytes = store.snapshot(KeyGroup::new(number)).unwrap();
                            moved.restore(KeyGroup::new(number), &bytes).unwrap();
                            if number == key % 4 {
                                timers = moved.register_timers("t", EVENT).unwrap();
                                moved.next_timer(EVENT);
                            }
                        }
                        store = moved;
                    }
                    _ => {
                        store.drop_group(group);
                        model.retain(|(_, other)| other % 4 != key % 4);
                    }
                }
                prop_assert_eq!(store.next_timer(EVENT), model.first().map(|(micros, _)| at(*micros)));
            }
        }
    }
}
