//! The keyed state, timers and gauge that the stateful bolts have in common.

use serde::Serialize;
use serde::de::DeserializeOwned;
use squall::metrics::Gauge;
use squall::{
    BoltContext, BoltDeclarer, Collector, Declarer, KeyGroup, LEAD_SETTING, Result, Scope, StateStore, StoredError,
    StoredTimers, TimeDomain, Timer, Timestamp, Value, ValueState,
};

use crate::memory_tables;

/// The result of an operation on stored state.
pub(crate) type Stored<T = ()> = Result<T, StoredError>;

/// The name of the gauge that counts a bolt's open windows, once for each key. `HOP` counts panes.
pub const OPEN_WINDOWS: &str = "open_windows";

/// The name of the [`Counts`] of most bolts.
pub(crate) const COUNTS: &str = "counts";

/// A bolt's table with values `V`, and its timers.
pub(crate) struct Keyed<V> {
    values: ValueState<V>,
    timers: StoredTimers,
}

impl<V> Clone for Keyed<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for Keyed<V> {}

impl<V: Serialize + DeserializeOwned + Send + 'static> Keyed<V> {
    /// Declares the table and the timers, and their predecessors with values `Old`.
    pub fn declare<Old: Serialize + DeserializeOwned + Send + 'static>(streams: &mut Declarer, domain: TimeDomain) {
        streams.value_state::<V>("values").stored_timers("due", domain);
        memory_tables::declare::<Old>(streams, memory_tables::STATE);
        memory_tables::declare_timers(streams, memory_tables::TIMERS, domain);
    }

    pub fn open(context: &mut BoltContext<'_>) -> Result<Self> {
        Ok(Self { values: context.value_state("values")?.compact(), timers: context.stored_timers("due")? })
    }

    pub fn values(&self) -> ValueState<V> {
        self.values
    }

    pub fn timers(&self) -> StoredTimers {
        self.timers
    }

    pub fn set_timer(&self, out: &mut Collector<'_>, key: &[Value], micros: i64) -> Stored {
        self.timers().set(out, key, Timestamp::from_micros(micros))
    }

    /// Returns the key of a timer and its time in microseconds.
    pub fn fired<'a>(&self, timer: &'a Timer<'_>) -> Result<(&'a [Value], i64)> {
        Ok((self.timers().key(timer).ok_or("unknown timer")?, timer.at().micros()))
    }

    /// Converts a key group whose old values have the type `V`. Returns the sum of `count` over them.
    pub fn convert(&self, old: &mut StateStore, out: &mut impl Scope, count: impl Fn(&V) -> usize) -> Stored<usize> {
        memory_tables::move_timers(old, out, memory_tables::TIMERS, self.timers())?;
        memory_tables::move_values(old, out, (memory_tables::STATE, self.values()), count)
    }
}

/// A number for each key group. It moves with the group, so a task knows its total without reading all its state.
#[derive(Clone, Copy)]
pub(crate) struct Counts(ValueState<i64>);

impl Counts {
    pub fn declare(streams: &mut Declarer, name: &str) {
        streams.value_state::<i64>(name);
    }

    pub fn open(context: &mut BoltContext<'_>, name: &str) -> Result<Self> {
        Ok(Self(context.value_state(name)?))
    }

    /// Returns the number of the current key group.
    pub fn get(&self, out: &mut impl Scope) -> Stored<i64> {
        Ok(self.0.get(out, &[])?.copied().unwrap_or(0))
    }

    /// Returns the task's key groups whose number is not zero, with that number.
    pub fn all(&self, out: &mut impl Scope) -> Stored<Vec<(KeyGroup, i64)>> {
        let mut counts = Vec::new();
        self.0.for_each(out, |group, _, count| counts.push((group, *count))).map(|()| counts)
    }

    /// Changes the number of the current key group.
    pub fn add(&self, out: &mut impl Scope, change: i64) -> Stored {
        if change != 0 {
            let count = self.0.get_or_insert_with(out, &[], || 0)?;
            *count += change;
            if *count == 0 {
                self.0.remove(out, &[])?;
            }
        }
        Ok(())
    }
}

/// Returns the task's watermark in microseconds.
pub(crate) fn watermark(out: &Collector<'_>) -> i64 {
    out.current_watermark().unwrap_or(Timestamp::MIN).micros()
}

/// Returns `true` if the task may have emitted or expired something that rows at `time` belong to.
pub(crate) fn was_passed(out: &Collector<'_>, time: i64) -> bool {
    out.watermark_peak().is_some_and(|peak| time < peak.micros())
}

/// Asks the sources to stay close to a bolt whose state covers `reach` microseconds.
pub(crate) fn limit_lead(bolt: BoltDeclarer<'_>, reach: i64) -> BoltDeclarer<'_> {
    const SHORTEST_MS: i64 = 250;
    bolt.config(LEAD_SETTING, format!("{}ms", (reach / 4_000).max(SHORTEST_MS)))
}

/// One task's part of the [`OPEN_WINDOWS`] gauge.
pub(crate) struct OpenWindows {
    gauge: Gauge,
    /// A conversion of old state must add to these.
    pub counts: Counts,
    /// `None` until the state that the task started with has been counted.
    own: Option<i64>,
}

impl OpenWindows {
    pub fn declare(streams: &mut Declarer) {
        Counts::declare(streams, COUNTS);
    }

    pub fn open(context: &mut BoltContext<'_>) -> Result<Self> {
        Ok(Self { gauge: context.summed_gauge(OPEN_WINDOWS), counts: Counts::open(context, COUNTS)?, own: None })
    }

    /// Records that an entry of the current key group had `before` windows and now has `after`.
    pub fn change(&mut self, out: &mut Collector<'_>, before: usize, after: usize) -> Stored {
        let change = after as i64 - before as i64;
        if change == 0 {
            return Ok(());
        }

        self.own = self.own.map(|own| own + change);
        self.counts.add(out, change)?;

        // A slot can stop without another flush.
        self.publish(out)
    }

    pub fn publish(&mut self, out: &mut Collector<'_>) -> Stored {
        if self.own.is_none() {
            self.own = Some(self.counts.all(out)?.iter().map(|(_, count)| count).sum());
        }

        self.gauge.set(self.own.unwrap_or(0));
        Ok(())
    }
}
