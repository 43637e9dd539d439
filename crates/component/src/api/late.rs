//! Handles late rows: the stream that carries them, and their counter. If nothing reads that stream, they raise a health
//! issue and are kept like rejected records.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall_types::setting::Setting;
use squall_types::{Behind, Message, TaskId, Timestamp, Value, codes, duration};

use super::{BoltContext, Collector, Declarer, Result};
use crate::health::{HealthReporter, Severity};
use crate::live::Live;
use crate::metrics::{Counter, Gauge, UserMetrics, UserMetricsExt as _};
use crate::output::reject::{FIELDS, row_json};
use crate::output::{OnError, StreamHandle};
use crate::rejected::TaskKeeper;
use crate::task::TaskInfo;

/// The name of the stream that carries a component's late rows.
///
/// For a source, the stream has the same fields as its default stream. For a bolt, it has the fields of
/// [`rejected_columns`](crate::rejected_columns).
pub const LATE: &str = "late";
/// The setting that controls what a component does with late rows. `"report"` keeps and reports them even if the late
/// stream has a subscriber. `"drop"` reports those that nothing reads, but does not keep them. `"fail"` fails on the first.
pub const LATE_SETTING: &str = "squall.on_late";
const ON_LATE: Setting<Policy> = Setting::new(LATE_SETTING);

/// The share of late rows is computed over about this many recent rows.
const RECENT_ROWS: u64 = 10_000;
/// Health never turns red with fewer recent late rows than this.
const MIN_FOR_RED: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Policy {
    Report,
    Fail,
    Drop,
}

/// Counts the late rows of one task, and reports those that are lost.
#[derive(Debug)]
pub(crate) struct LateTally {
    policy: Option<Policy>,
    /// The stream's name as users know it: `q.late`, even if a stage such as `q.combine` drops the row.
    stream: String,
    task: TaskId,
    live: Arc<Live>,
    count: Counter,
    /// The greatest distance of a row behind the watermark, in milliseconds.
    lateness: Gauge,
    /// The greatest distance of a row behind the newest row of its split, in milliseconds.
    needed_delay: Gauge,
    health: HealthReporter,
    keeper: Option<TaskKeeper>,
    has_kept: bool,
    /// The number of recent rows.
    pub rows: u64,
    /// The number of recent rows that were behind their split's watermark.
    pub behind: u64,
    /// The number of recent rows that were dropped.
    dropped: u64,
    /// The severity of the drops since the last report.
    unreported: Option<Severity>,
}

impl LateTally {
    /// Creates the tally of one task.
    ///
    /// # Errors
    /// Fails if [`LATE_SETTING`] is invalid.
    pub fn new(info: &TaskInfo, metrics: &UserMetrics) -> Result<Self> {
        Ok(Self {
            policy: ON_LATE.read(&info.config)?,
            stream: format!("{}.{LATE}", info.component.as_str().split('.').next().unwrap_or_default()),
            task: info.task,
            live: metrics.live().clone(),
            count: metrics.counter("late"),
            lateness: Gauge::default(),
            needed_delay: Gauge::default(),
            health: metrics.health(info),
            keeper: info.task_keeper(),
            has_kept: false,
            rows: 0,
            behind: 0,
            dropped: 0,
            unreported: None,
        })
    }

    /// Records a row with event time `at` that is late relative to `watermark`. Returns `false` if late rows are a
    /// fatal error.
    pub fn record(&mut self, at: Timestamp, watermark: Timestamp, behind: Option<Behind>, has_reader: bool) -> bool {
        if has_reader && matches!(self.policy, None | Some(Policy::Drop)) {
            self.count.increment();
            return true;
        }
        let raise = |gauge: &Gauge, to: Timestamp| {
            let millis = to.micros().saturating_sub(at.micros()).saturating_add(999) / 1_000;
            gauge.set(gauge.get().max(if to == Timestamp::MAX { 0 } else { millis }));
        };
        raise(&self.lateness, watermark);
        behind.iter().for_each(|behind| raise(&self.needed_delay, behind.newest));
        if self.policy == Some(Policy::Fail) {
            let advice = self.advice();
            let text = format!("the row with event time {at} is late; {advice}");
            self.health.fatal_with(&Message::new(format!("a row is late; {advice}"), text));
            return false;
        }
        self.count.increment();
        if self.rows > 2 * RECENT_ROWS {
            let scale = self.rows / RECENT_ROWS;
            [self.rows, self.behind, self.dropped] = [self.rows, self.behind, self.dropped].map(|rows| rows / scale);
        }
        self.dropped += 1;
        let share_of = if behind.is_some_and(|behind| behind.is_common) { self.behind } else { self.rows };
        let is_most = self.dropped >= MIN_FOR_RED && self.dropped * 2 > share_of;
        self.unreported = Some(if is_most { Severity::Red } else { Severity::Amber });
        true
    }

    /// Offers a late row as a sample, and keeps it if nothing else does. `describe` returns its text, its position and
    /// the reason. `is_handled` means that the program reads such rows, or has asked to divert them.
    pub fn keep(&mut self, is_handled: bool, describe: impl Fn() -> [String; 3]) {
        self.live.samples.offer("late", self.task, &describe);

        let is_lost = self.policy.map_or(!is_handled, |policy| policy == Policy::Report);
        if let Some(keeper) = self.keeper.as_ref().filter(|_| is_lost) {
            keeper.add_late(describe());
            self.has_kept = true;
        }
    }

    fn advice(&self) -> String {
        let remedy = match self.needed_delay.get().unsigned_abs() {
            0 => "raise idle_after, set advance_when_idle = false or add files in time order".to_owned(),
            millis => format!("set max_delay = \"{}\"", duration::format(Duration::from_secs(millis.div_ceil(1_000)))),
        };
        let kept = if self.has_kept { "; these are kept as rejected records, and need a rebuild" } else { "" };
        format!("to count such rows, {remedy}; or read the stream `{}` with a sink{kept}", self.stream)
    }

    /// Raises the health issue if rows were dropped since the last call.
    pub fn report(&mut self) {
        let Some(severity) = self.unreported.take() else { return };
        let mut cause = format!("dropped {} late row(s)", self.count.get());
        if let millis @ 1.. = self.lateness.get().unsigned_abs() {
            let rounded = Duration::from_millis(if millis > 1_000 { millis.next_multiple_of(1_000) } else { millis });
            cause += &format!(", up to {} behind the watermark", duration::format(rounded));
        }
        if severity == Severity::Red {
            cause += "; most rows of a file or partition are late";
        }
        self.health.raise(severity, codes::LATE_ROWS_DROPPED, &cause, &self.advice());
    }
}

/// Handles the rows that a bolt cannot use because they are late.
///
/// Such a row is counted as `late` and goes to the stream [`LATE`], or to `rejected` if only that stream has a
/// subscriber. If neither has one, the bolt's health turns amber, or red once most rows of a split are late. A
/// topology that keeps its rejected records then also keeps the row, unless [`LATE_SETTING`] is `"drop"`.
///
/// If no source [forwards](crate::OnLate::Forward) late rows and `late` has no subscriber, the row is rejected instead,
/// so the bolt must also declare the `rejected` stream.
#[derive(Debug)]
pub struct LateRows {
    stream: StreamHandle,
    tally: LateTally,
}

impl LateRows {
    /// Declares the stream [`LATE`]. Call it after declaring the default stream.
    pub fn declare(streams: &mut Declarer) {
        streams.stream(LATE, FIELDS);
    }

    /// Creates the handler of one task.
    ///
    /// # Errors
    /// Fails if the bolt has not [declared](Self::declare) the stream.
    pub fn new(context: &BoltContext<'_>) -> Result<Self> {
        Ok(Self { stream: context.stream(LATE)?, tally: LateTally::new(context.info, context.metrics)? })
    }

    /// Counts the input tuple, and returns its [watermark](Collector::row_watermark).
    #[inline]
    pub fn admit(&mut self, out: &Collector<'_>) -> Timestamp {
        self.tally.rows += 1;
        self.tally.behind += u64::from(out.run.behind.is_some());
        out.row_watermark()
    }

    /// Counts rows that the input tuple carries, and that are on time.
    #[doc(hidden)]
    pub fn count_carried(&mut self, rows: usize) {
        self.tally.rows += rows as u64;
    }

    /// Drops a row with these fields and the event time `at`. The call's other output is kept.
    #[cold]
    pub fn drop_row(
        &mut self,
        out: &mut Collector<'_>,
        (fields, row): (&[impl AsRef<str>], &[Value]),
        at: Timestamp,
        reason: &str,
    ) {
        let reason = format!("the row is late: {reason}");
        if out.watermark_floor().is_none() && !out.is_behind() && !out.outputs.has_subscribers(self.stream) {
            let record = row_json(fields.iter().map(AsRef::as_ref), row);
            return out.reject_with(&record, "", &Message::new("the row is late", reason));
        }
        let rejects = out.outputs.rejects.first().filter(|(rejecter, _)| rejecter.on_error() == OnError::Reject);
        let streams = [self.stream].into_iter().chain(rejects.map(|(_, stream)| *stream));
        let read = { streams }.find(|stream| out.outputs.has_subscribers(*stream));
        if !self.tally.record(at, out.row_watermark(), out.run.behind, read.is_some()) {
            return out.fail();
        }
        let record = row_json(fields.iter().map(AsRef::as_ref), row);
        self.tally.keep(read.is_some(), || [record.clone(), String::new(), reason.clone()]);
        out.emit_on(read.unwrap_or(self.stream), (record, "", reason));
    }

    /// Updates the bolt's health. Call it in [`flush`](super::Bolt::flush).
    pub fn report(&mut self) {
        self.tally.report();
    }
}
