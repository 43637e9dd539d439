//! The partitions of a Top N or an `OVER` that idleness has closed.
//!
//! If the query retracts its results, the rows of such a partition are stored, so that it can be ranked again.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall::{BoltContext, Collector, Declarer, Result, StoredTimers, TimeDomain, Timer, Timestamp, Value, ValueState};

use crate::history::{Found, History, KEEP_CLOSED, Span};
use crate::keyed::{was_passed, watermark};
use crate::setup::Setup;

/// The shortest time between two checks of whether a stored partition is still needed.
const CHECK_AFTER: Duration = Duration::from_secs(60);
/// A partition with more rows is kept only while it is among the newest. A split that stays idle would otherwise make the
/// bolt store all its input for `keep_closed`.
const MANY_ROWS: usize = 1_000;
/// A large partition is kept until another has closed this much later, plus twice the bolt's reach.
const RECENT: i64 = 60_000_000;

#[derive(Serialize, Deserialize)]
struct Partition {
    end: i64,
    rows: Vec<Vec<Value>>,
    /// Whether new rows have been accepted, which rely on these.
    is_reopened: bool,
}

pub(crate) struct ClosedPartitions {
    /// Tells a partition that was emitted from one that had no rows.
    history: History<()>,
    partitions: ValueState<Partition>,
    /// These use the clock, because a pending event-time timer would keep the task from being idle.
    checks: StoredTimers,
    retracts: bool,
    keep_for: Duration,
    recent: i64,
    /// The end of the newest partition that this task has stored.
    newest: i64,
}

impl ClosedPartitions {
    pub fn declare(streams: &mut Declarer) {
        History::<()>::declare(streams);
        streams.value_state::<Partition>("closed").stored_timers("closed_checks", TimeDomain::Processing);
    }

    /// Opens the record of a bolt whose windows cover `reach` microseconds.
    pub fn open(context: &mut BoltContext<'_>, setup: &Setup, reach: i64) -> Result<Self> {
        Ok(Self {
            partitions: context.value_state("closed")?.compact(),
            checks: context.stored_timers("closed_checks")?,
            history: History::open(context, setup.keep_closed, 0)?,
            retracts: setup.node.output.is_retract(),
            keep_for: setup.keep_closed.unwrap_or(KEEP_CLOSED),
            recent: RECENT + 2 * reach.max(0),
            newest: i64::MIN,
        })
    }

    /// Returns `true` if the partition that ends at `end` can take a row that is on time.
    pub fn admit(&self, key: &[Value], end: i64, out: &mut Collector<'_>) -> Result<bool> {
        if !was_passed(out, end - 1) {
            return Ok(true);
        }
        if self.retracts
            && let Some(partition) = self.partitions.get_mut(out, key)?
        {
            partition.is_reopened = true;
            return Ok(true);
        }
        Ok(matches!(self.history.find(out, key, (end - 1, end), |()| true)?, Found::Nothing))
    }

    /// Removes and returns the rows from which a partition's current results were computed.
    pub fn take(&self, key: &[Value], out: &mut Collector<'_>) -> Result<Vec<Vec<Value>>> {
        let partition = if self.retracts { self.partitions.remove(out, key)? } else { None };
        Ok(partition.map_or_else(Vec::new, |partition| partition.rows))
    }

    /// Returns `true` if a partition that closes now must be stored.
    pub fn needs_rows(&self, end: i64, out: &Collector<'_>) -> bool {
        self.retracts && out.watermark_floor().is_some_and(|floor| floor.micros() < end)
    }

    /// Records that a partition has been emitted. `rows` is called only if they are [needed](Self::needs_rows).
    pub fn record(
        &mut self,
        key: &[Value],
        end: i64,
        rows: impl FnOnce() -> Vec<Vec<Value>>,
        out: &mut Collector<'_>,
    ) -> Result {
        self.history.record(out, key, Span { start: end - 1, end, value: () }, |()| true)?;
        if self.needs_rows(end, out) {
            let check_at = out.now() + CHECK_AFTER;
            self.partitions.insert(out, key, Partition { end, rows: rows(), is_reopened: false })?;
            self.checks.set(out, key, check_at)?;
            self.newest = self.newest.max(end);
        }
        Ok(())
    }

    /// Drops a stored partition that is no longer needed. Returns `false` if the timer is one of the bolt's own.
    pub fn check(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result<bool> {
        let Self { partitions, checks, .. } = *self;
        let Some(key) = checks.key(timer) else { return Ok(false) };
        let Some(partition) = partitions.get(out, key)? else { return Ok(true) };
        let (end, is_large, is_reopened) = (partition.end, partition.rows.len() > MANY_ROWS, partition.is_reopened);
        self.newest = self.newest.max(end);
        let age = Duration::from_micros(watermark(out).saturating_sub(end).max(0).unsigned_abs());
        let is_dropped = age >= self.keep_for || (is_large && self.newest - end > self.recent);
        if (self.retracts && is_reopened) || (self.needs_rows(end, out) && !is_dropped) {
            // The checks become rarer as the partition ages.
            let check_at: Timestamp = out.now() + age.min(self.keep_for.saturating_sub(age)).max(CHECK_AFTER);
            checks.set(out, key, check_at)?;
        } else {
            partitions.remove(out, key)?;
        }
        Ok(true)
    }

    /// Call this for each watermark.
    pub fn sweep(&mut self, out: &mut Collector<'_>) -> Result {
        Ok(self.history.sweep(out)?)
    }
}
