//! The keyed state, timers and gauge that the stateful bolts have in common.

use serde::Serialize;
use serde::de::DeserializeOwned;
use squall::metrics::Gauge;
use squall::{
    BoltContext, BoltDeclarer, Collector, Declarer, GroupMap, LEAD_SETTING, Result, StateHandle, TimeDomain, Timer,
    TimerHandle, Timestamp, Value,
};

/// The name of the gauge that counts a bolt's open windows, once for each key. `HOP` counts panes.
pub const OPEN_WINDOWS: &str = "open_windows";

/// A key of keyed state. Lookups borrow it as a slice of the row.
type Key = Box<[Value]>;

/// A bolt's state table with values `V`, and its timers.
pub(crate) struct Keyed<V>(Option<(StateHandle<Key, V>, TimerHandle<Key>)>);

impl<V> Default for Keyed<V> {
    fn default() -> Self {
        Self(None)
    }
}

impl<V: Serialize + DeserializeOwned + Send + 'static> Keyed<V> {
    pub fn declare(&self, streams: &mut Declarer, domain: TimeDomain) {
        streams.keyed_state::<Key, V>("state").timers::<Key>("timers", domain);
    }

    pub fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.0 = Some((context.keyed_state("state")?, context.timers("timers")?));
        Ok(())
    }

    fn handles(&self) -> &(StateHandle<Key, V>, TimerHandle<Key>) {
        self.0.as_ref().expect("the bolt is prepared")
    }

    /// Returns the entries of the current key group.
    pub fn state<'a>(&self, out: &'a mut Collector<'_>) -> &'a mut GroupMap<Key, V> {
        out.state(&self.handles().0)
    }

    pub fn set_timer(&self, out: &mut Collector<'_>, key: &[Value], micros: i64) {
        out.set_timer(&self.handles().1, key, Timestamp::from_micros(micros));
    }

    /// Returns the key of a timer and its time in microseconds.
    pub fn fired<'a>(&self, timer: &'a Timer<'_>) -> Result<(&'a [Value], i64)> {
        Ok((timer.key(&self.handles().1).ok_or("unknown timer")?, timer.at().micros()))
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
#[derive(Default)]
pub(crate) struct OpenWindows {
    gauge: Gauge,
    /// Whether the state that the task started with has been counted.
    counted: bool,
    own: i64,
}

impl OpenWindows {
    pub fn prepare(&mut self, context: &BoltContext<'_>) {
        self.gauge = context.summed_gauge(OPEN_WINDOWS);
    }

    /// Counts the state that a task inherits from a migration or restart. Only the first call does anything.
    pub fn count_once<V>(&mut self, keyed: &Keyed<V>, out: &mut Collector<'_>, windows: impl Fn(&V) -> usize)
    where
        V: Serialize + DeserializeOwned + Send + 'static,
    {
        if !std::mem::replace(&mut self.counted, true) {
            let groups = out.state_groups(&keyed.handles().0);
            self.own = groups.map(|group| group.iter().map(|(_, value)| windows(value) as i64).sum::<i64>()).sum();
        }
    }

    /// Records that an entry had `before` windows and now has `after`.
    pub fn change(&mut self, before: usize, after: usize) {
        self.own += after as i64 - before as i64;
    }

    pub fn publish(&self) {
        self.gauge.set(self.own);
    }
}
