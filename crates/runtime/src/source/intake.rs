//! Sorts the records of a batch into the streams `default`, `late` and `rejected`.

use std::sync::Arc;
use std::time::Duration;

use squall_types::{ComponentId, Timestamp, Value};

use super::batch::Gap;
use super::window::Run;
use super::{LATE, RecordBatch, SourceSettings};
use crate::api::reject::{FIELDS, Rejecter, escape_record, row_json};
use crate::api::{OnError, REJECTED, Result, SpoutContext, StreamHandle};
use crate::metrics::Counter;

/// The number of late rows that each source logs in one slot.
const LOGGED: u64 = 5;

/// A batch and the number of its records that have been sorted.
pub(super) struct Cursor {
    batch: Arc<RecordBatch>,
    gaps: Vec<Gap>,
    row: usize,
    gap: usize,
    rejected: usize,
}

impl Cursor {
    pub fn new(mut batch: RecordBatch) -> Self {
        Self { gaps: batch.compact(), batch: Arc::new(batch), row: 0, gap: 0, rejected: 0 }
    }

    /// Returns the memory that the batch needs until it is acked.
    pub fn bytes(&self) -> usize {
        self.batch.bytes()
    }

    pub fn remaining(&self) -> usize {
        self.batch.len() + self.gaps.len() - self.row - self.gap
    }

    /// Returns the number of records that have been sorted or skipped.
    pub fn consumed(&self) -> usize {
        self.row + self.gap
    }

    /// Passes over at most `records` records, and returns their number.
    pub fn skip(&mut self, records: u64) -> u64 {
        let skipped = records.min(self.remaining() as u64);
        for _ in 0..skipped {
            match self.gaps.get(self.gap).filter(|gap| gap.row as usize == self.row) {
                Some(gap) => (self.gap, self.rejected) = (self.gap + 1, self.rejected + usize::from(gap.rejected)),
                None => self.row += 1,
            }
        }
        skipped
    }

    /// Returns a run without rows.
    pub fn empty_run(&self) -> Run {
        Run { stream: StreamHandle::DEFAULT, batch: self.batch.clone(), rows: 0..0 }
    }
}

/// The event time of the split that is being read.
pub(super) struct Times {
    /// The highest event time so far.
    pub high: Timestamp,
    /// The task's watermark. It exceeds the split's own only if the split is new or was idle.
    pub watermark: Timestamp,
    pub now: Timestamp,
}

/// The result of sorting records.
pub(super) struct Sorted {
    pub runs: Vec<Run>,
    /// The memory of the rows that were copied.
    pub copied_bytes: usize,
    /// A bad record stopped the sorting, because the policy is [`OnError::Fail`].
    pub failed: bool,
}

/// The rows that leave the default stream.
struct Diverted {
    /// Their indices in the batch.
    rows: Vec<usize>,
    late: RecordBatch,
    rejected: RecordBatch,
}

/// Applies the event-time rules and the error policy of one task.
pub(super) struct Intake {
    component: ComponentId,
    fields: Vec<String>,
    /// The index of the event time field, `max_delay` and `max_future`.
    event_time: Option<(usize, Duration, Duration)>,
    late_stream: StreamHandle,
    rejected_stream: StreamHandle,
    rejecter: Rejecter,
    records: Counter,
    late: Counter,
}

impl Intake {
    /// # Errors
    /// Fails if the event time field does not exist.
    pub fn new(fields: Vec<String>, settings: &SourceSettings, context: &SpoutContext<'_>) -> Result<Self> {
        let event_time = settings.event_time.as_ref().map(|time| {
            let index = fields.iter().position(|field| *field == time.field);
            index.map(|index| (index, time.max_delay, time.max_future)).ok_or_else(|| {
                format!("the event time field {:?} does not exist; the source has {}", time.field, fields.join(", "))
            })
        });
        Ok(Self {
            component: context.component().clone(),
            event_time: event_time.transpose()?,
            fields,
            late_stream: context.stream(LATE)?,
            rejected_stream: context.stream(REJECTED)?,
            rejecter: Rejecter::new(context.info, context.metrics, settings.on_error),
            records: context.counter("records"),
            late: context.counter("late"),
        })
    }

    pub fn width(&self) -> usize {
        self.fields.len()
    }

    /// Sorts the next records of a batch from `split`, at most `max_records` of them.
    pub fn sort(&self, split: &str, cursor: &mut Cursor, max_records: usize, times: &mut Times) -> Sorted {
        let batch = cursor.batch.clone();
        let (first, remaining) = (cursor.row, cursor.remaining());
        let (late, rejected) = (RecordBatch::new(self.width()), RecordBatch::new(FIELDS.len()));
        let mut diverted = Diverted { rows: Vec::new(), late, rejected };
        let latest = self.event_time.map_or(Timestamp::MIN, |(.., max_future)| times.now + max_future);
        // A row from a wrong clock must not make the rows after it late. Without a limit, the source checks its times.
        let is_trusted = self.event_time.is_some_and(|(.., max_future)| max_future == Duration::MAX);
        let ceiling = if is_trusted { Timestamp::MAX } else { times.now };
        let (mut left, mut ok) = (remaining.min(max_records), true);
        while left > 0 && ok {
            let gap = cursor.gaps.get(cursor.gap).copied();
            if let Some(gap) = gap.filter(|gap| gap.row as usize == cursor.row) {
                if gap.rejected {
                    let bad = &batch.rejected()[cursor.rejected];
                    cursor.rejected += 1;
                    ok = self.reject(|| escape_record(&bad.record), &bad.position, &bad.reason, &mut diverted);
                } else if gap.time <= latest {
                    times.high = times.high.max(gap.time.min(ceiling));
                }
                cursor.gap += 1;
                left -= 1;
                continue;
            }
            let end = gap.map_or(batch.len(), |gap| gap.row as usize).min(cursor.row + left);
            left -= end - cursor.row;
            let Some((field, max_delay, _)) = self.event_time else {
                cursor.row = end;
                continue;
            };
            while cursor.row < end && ok {
                let row = batch.row(cursor.row);
                match row[field] {
                    Value::Timestamp(at) if at <= latest && at >= times.watermark.max(times.high - max_delay) => {
                        times.high = times.high.max(at.min(ceiling));
                    }
                    _ => {
                        diverted.rows.push(cursor.row);
                        ok = self.divert(split, row, field, latest, &mut diverted);
                    }
                }
                cursor.row += 1;
            }
        }
        self.records.add((remaining - cursor.remaining()) as u64);
        let run = Run { stream: StreamHandle::DEFAULT, batch, rows: first..cursor.row };
        self.runs(run, diverted, !ok)
    }

    /// Handles a row whose event time is missing, late or too far ahead. Returns `false` if the task must stop.
    #[cold]
    fn divert(&self, split: &str, row: &[Value], field: usize, latest: Timestamp, diverted: &mut Diverted) -> bool {
        let name = &self.fields[field];
        let reason = match &row[field] {
            Value::Timestamp(at) if *at > latest => {
                format!("event time {at} is further ahead of the clock than max_future allows")
            }
            Value::Timestamp(at) => {
                self.late.increment();
                if self.late.get() <= LOGGED {
                    let message = "a row is later than max_delay allows and goes to the stream `late`";
                    tracing::warn!(component = %self.component, split, event_time = %at, "{message}");
                }
                diverted.late.push(row.iter().cloned());
                return true;
            }
            Value::Null => format!("the event time field {name:?} is missing or null"),
            other => format!("the event time field {name:?} is of type {}, not timestamp", other.type_name()),
        };
        self.reject(|| row_json(self.fields.iter().map(String::as_str), row), split, &reason, diverted)
    }

    /// Applies the error policy. Returns `false` if the task must stop.
    #[cold]
    fn reject(&self, record: impl FnOnce() -> String, position: &str, reason: &str, diverted: &mut Diverted) -> bool {
        let policy = self.rejecter.record(position, reason);
        if policy == OnError::Reject {
            diverted.rejected.push([record().into(), position.into(), reason.into()]);
        }
        policy != OnError::Fail
    }

    /// Removes the diverted rows from `run`, and returns the runs of all streams that have rows.
    fn runs(&self, run: Run, diverted: Diverted, failed: bool) -> Sorted {
        let mut sorted = Sorted { runs: Vec::new(), copied_bytes: 0, failed };
        let mut kept = RecordBatch::new(self.width());
        if !diverted.rows.is_empty() {
            let rows = run.rows.filter(|row| diverted.rows.binary_search(row).is_err());
            rows.for_each(|row| kept.push(run.batch.row(row).iter().cloned()));
        } else if !run.rows.is_empty() {
            sorted.runs.push(run);
        }
        let streams = [StreamHandle::DEFAULT, self.late_stream, self.rejected_stream];
        for (stream, batch) in streams.into_iter().zip([kept, diverted.late, diverted.rejected]) {
            if !batch.is_empty() {
                sorted.copied_bytes += batch.bytes();
                sorted.runs.push(Run { stream, rows: 0..batch.len(), batch: Arc::new(batch) });
            }
        }
        sorted
    }
}
