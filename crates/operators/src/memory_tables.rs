//! Reads the state of release 0.2.0, which kept it in memory tables, and moves it to the state store.
//!
//! The old tables stay declared, so that an update sees that their types fit. Nothing opens or writes them. A bolt that
//! passes its current type as the old one must first copy that type here if it changes it.

use std::collections::VecDeque;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use squall::{Declarer, Scope, StateStore, StoredError, StoredTimers, TimeDomain, Timestamp, Value, ValueState};

type Key = Box<[Value]>;
type Result<T = ()> = std::result::Result<T, StoredError>;

/// The main table and the timers of most bolts.
pub(crate) const STATE: &str = "state";
pub(crate) const TIMERS: &str = "timers";

/// A row of an interval join.
#[derive(Serialize, Deserialize)]
pub(crate) struct Kept {
    pub time: i64,
    pub matched: bool,
    pub row: Box<[Value]>,
}

/// The rows of one key of an interval join, each side in time order.
#[derive(Serialize, Deserialize)]
pub(crate) struct Sides {
    pub left: VecDeque<Kept>,
    pub right: VecDeque<Kept>,
    /// The time of the earliest timer.
    pub timer: Option<i64>,
}

/// Declares an old table.
pub(crate) fn declare<V: Serialize + DeserializeOwned + Send + 'static>(streams: &mut Declarer, table: &str) {
    streams.keyed_state::<Key, V>(table);
}

/// Declares old timers.
pub(crate) fn declare_timers(streams: &mut Declarer, name: &str, domain: TimeDomain) {
    streams.timers::<Key>(name, domain);
}

/// Removes and returns the current key group's entries of an old table.
pub(crate) fn take<V: Serialize + DeserializeOwned + Send + 'static>(
    old: &mut StateStore,
    out: &mut impl Scope,
    table: &str,
) -> Result<Vec<(Key, V)>> {
    Ok(old.take_unregistered(table, out.scope().1)?)
}

/// Removes and returns the current key group's value of an old table that has one for each group.
pub(crate) fn take_single<V: Serialize + DeserializeOwned + Send + 'static>(
    old: &mut StateStore,
    out: &mut impl Scope,
    table: &str,
) -> Result<Option<V>> {
    Ok(old.take_unregistered::<u8, V>(table, out.scope().1)?.pop().map(|(_, value)| value))
}

/// Moves the current key group of an old table whose values have kept their type. Returns the sum of `count` over them.
pub(crate) fn move_values<V: Serialize + DeserializeOwned + Send + 'static>(
    old: &mut StateStore,
    out: &mut impl Scope,
    (table, to): (&str, ValueState<V>),
    count: impl Fn(&V) -> usize,
) -> Result<usize> {
    take(old, out, table)?.into_iter().try_fold(0, |sum, (key, value)| {
        let sum = sum + count(&value);
        to.insert(out, &key, value).map(|()| sum)
    })
}

/// Removes and returns the current key group's old timers of either domain.
fn take_timers(old: &mut StateStore, out: &mut impl Scope, name: &str) -> Result<Vec<(Key, Vec<i64>)>> {
    let mut timers = take(old, out, &format!("{name}.event_timers"))?;
    timers.extend(take(old, out, &format!("{name}.processing_timers"))?);
    Ok(timers)
}

/// Moves the current key group's old timers.
pub(crate) fn move_timers(old: &mut StateStore, out: &mut impl Scope, name: &str, to: StoredTimers) -> Result {
    for (key, times) in take_timers(old, out, name)? {
        times.into_iter().try_for_each(|at| to.set(out, &key, Timestamp::from_micros(at)))?;
    }
    Ok(())
}
