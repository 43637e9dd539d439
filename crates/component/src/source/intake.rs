//! Sorts the records of a batch into the streams `default`, `late` and `rejected`.

use std::sync::Arc;
use std::time::Duration;

use squall_engine::event_time::SplitClock;
use squall_types::rejected::{Content, Undecoded};
use squall_types::topology::Fields;
use squall_types::{Behind, ComponentId, Message, Timestamp, Value};

use super::batch::Gap;
use super::settings::Computed;
use super::window::Run;
use super::{EventTime, OnLate, RecordBatch, RejectedRecord, SourceSettings};
use crate::api::late::LateTally;
use crate::api::{LATE, Result, SpoutContext};
use crate::live::escape_record;
use crate::metrics::Counter;
use crate::output::reject::{Rejecter, row_json};
use crate::output::{OnError, REJECTED, StreamHandle};

/// The number of late rows that each task logs.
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

    /// Turns a batch of columns into rows, and returns the memory that this adds.
    fn unfold(&mut self) -> usize {
        let before = self.bytes();
        if self.batch.folded().is_some() {
            Arc::make_mut(&mut self.batch).unfold();
        }
        self.bytes().saturating_sub(before)
    }

    /// Returns a run that has no rows.
    pub fn empty_run(&self) -> Run {
        Run::new(StreamHandle::DEFAULT, Arc::default(), 0..0)
    }
}

/// The event time of the split that is being read.
#[derive(Clone, Copy)]
pub(super) struct Times {
    pub clock: SplitClock,
    /// The task's watermark. It is ahead of the split's watermark only if the split is new or was idle.
    pub watermark: Timestamp,
    pub now: Timestamp,
    /// Whether most of the split's recent rows were behind.
    pub is_mostly_behind: bool,
    /// The number of rows that were found to be behind.
    pub behind: usize,
}

impl Times {
    /// Advances the split's event time with a record's time. If the record is behind the split's watermark, returns the
    /// split's state instead.
    #[inline]
    fn observe(
        &mut self,
        at: Timestamp,
        rules: &EventTime,
        arrival: impl FnOnce() -> Option<Timestamp>,
    ) -> Option<Behind> {
        let newest = self.clock.high();
        let watermark = newest - rules.max_delay;
        if at < watermark {
            return Some(Behind { watermark, newest, is_common: self.is_mostly_behind });
        }
        // Cap the time at the row's arrival, so that a wrong clock cannot make later rows late. If `max_future` is
        // unlimited, the source checks its own times.
        let is_capped = at > newest && rules.max_future != Duration::MAX;
        let at = if is_capped { at.min(arrival().unwrap_or(self.now)).min(self.now) } else { at };
        match rules.on_late {
            OnLate::Forward => self.clock.observe(at, rules.max_delay),
            OnLate::Divert => self.clock.raise(at),
        }
        None
    }

    /// Returns the event time after a whole batch, whose rows have these times. Returns `None` if one is not on time.
    fn after_all(mut self, cursor: &Cursor, row_times: &[Timestamp], rules: &EventTime) -> Option<Self> {
        let latest = self.now + rules.max_future;
        let earliest = if rules.on_late == OnLate::Divert { self.watermark } else { Timestamp::MIN };
        let mut gaps = cursor.gaps.iter().peekable();
        let mut rows = row_times.iter().enumerate().peekable();

        for record in 0..row_times.len() + cursor.gaps.len() {
            let arrival = || cursor.batch.arrival(record);
            if let Some(gap) = gaps.next_if(|gap| rows.peek().is_none_or(|(row, _)| gap.row as usize == *row)) {
                if Timestamp::MIN < gap.time && gap.time <= latest {
                    self.observe(gap.time, rules, arrival);
                }
                continue;
            }

            let (_, &at) = rows.next()?;
            if !(earliest..=latest).contains(&at) || self.observe(at, rules, arrival).is_some() {
                return None;
            }
        }
        Some(self)
    }
}

/// The result of sorting records.
pub(super) struct Sorted {
    pub runs: Vec<Run>,
    /// The memory of the rows that were copied.
    pub copied_bytes: usize,
    /// A bad record stopped the sorting, because the policy is [`OnError::Fail`].
    pub failed: bool,
}

/// The rows that need special handling, instead of just being emitted on the default stream.
struct Exceptions {
    /// The indices in the batch of the rows that leave the default stream.
    diverted: Vec<usize>,
    late: RecordBatch,
    rejected: RecordBatch,
    /// The rows that are kept although they are behind the watermark.
    behind: Vec<(usize, Behind)>,
}

/// Applies the event-time rules and the error policy of one task.
pub(super) struct Intake {
    component: ComponentId,
    fields: Vec<String>,
    /// The event-time rules, and the index of the field that holds the event time. There is no index if the time is
    /// computed.
    event_time: Option<(EventTime, usize)>,
    pub late_stream: StreamHandle,
    pub has_late_reader: bool,
    rejected_stream: StreamHandle,
    rejected_width: usize,
    /// The number of fields that the source itself produces.
    own_width: usize,
    rejecter: Rejecter,
    records: Counter,
    pub late: LateTally,
    logged: u64,
}

impl Intake {
    /// Creates the intake of one task.
    ///
    /// # Errors
    /// Fails if the event time field does not exist.
    pub fn new(fields: Vec<String>, settings: &SourceSettings, context: &SpoutContext<'_>) -> Result<Self> {
        let event_time = settings.event_time.as_ref().map(|time| {
            let index = fields.iter().position(|field| *field == time.field).or(time.computed.as_ref().map(|_| 0));
            index.map(|index| (time.clone(), index)).ok_or_else(|| {
                format!("the event time field {:?} does not exist; the source has {}", time.field, fields.join(", "))
            })
        });
        Ok(Self {
            component: context.component().clone(),
            event_time: event_time.transpose()?,
            own_width: fields.len() - usize::from(settings.arrival_field.is_some()),
            fields,
            late_stream: context.stream(LATE)?,
            has_late_reader: false,
            rejected_stream: context.stream(REJECTED)?,
            rejected_width: settings.rejected_columns().len(),
            rejecter: Rejecter::new(context.info, context.metrics, settings.on_error),
            records: context.counter("records"),
            late: LateTally::new(context.info, context.metrics)?,
            logged: 0,
        })
    }

    pub fn width(&self) -> usize {
        self.fields.len()
    }

    /// Returns the fields that the source itself produces.
    pub fn own_fields(&self) -> &[String] {
        &self.fields[..self.own_width]
    }

    /// Returns the index of the event time field, if the source reads its event time from a field.
    pub fn time_field(&self) -> Option<usize> {
        self.event_time.as_ref().filter(|(rules, _)| rules.computed.is_none()).map(|(_, field)| *field)
    }

    /// Takes all records of a batch at once, if its [reduction](super::Reduction) has at most `max_rows` rows, and no
    /// record needs more than to advance the event time.
    pub fn take_reduced(&mut self, cursor: &mut Cursor, max_rows: usize, times: &mut Times) -> Option<Sorted> {
        let folded = cursor.batch.folded().filter(|it| cursor.consumed() == 0 && it.reduced.len() <= max_rows)?;
        if let Some((rules, field)) = &self.event_time {
            let column =
                folded.block.columns().get(*field).filter(|it| rules.computed.is_none() && it.nulls().is_none())?;
            *times = times.after_all(cursor, &column.timestamps()?, rules)?;
        }

        let mut run = Run::new(StreamHandle::DEFAULT, Arc::clone(&folded.reduced), 0..folded.reduced.len());
        run.carried = folded.carried;

        let records = cursor.remaining() as u64;
        self.late.rows += records;
        self.records.add(records);
        cursor.row = cursor.batch.len();
        cursor.gap = cursor.gaps.len();
        Some(Sorted { runs: vec![run], copied_bytes: 0, failed: false })
    }

    /// Sorts the next records of a batch from `split`, at most `max_records` of them.
    pub fn sort(&mut self, split: &str, cursor: &mut Cursor, max_records: usize, times: &mut Times) -> Sorted {
        let unfolded_bytes = cursor.unfold();
        let (batch, event_time) = (cursor.batch.clone(), self.event_time.take());
        let (first, remaining) = (cursor.row, cursor.remaining());
        let late = RecordBatch::new(self.width());
        let rejected = RecordBatch::new(self.rejected_width);
        let mut found = Exceptions { diverted: Vec::new(), late, rejected, behind: Vec::new() };
        let latest = event_time.as_ref().map_or(Timestamp::MIN, |(rules, _)| times.now + rules.max_future);
        let (mut left, mut ok) = (remaining.min(max_records), true);
        self.late.rows += left as u64;
        while left > 0 && ok {
            let gap = cursor.gaps.get(cursor.gap).copied();
            if let Some(gap) = gap.filter(|gap| gap.row as usize == cursor.row) {
                if gap.rejected {
                    let bad = &batch.rejected()[cursor.rejected];
                    cursor.rejected += 1;
                    ok = self.reject_undecoded(bad, &mut found);
                } else if let Some((rules, _)) = &event_time
                    && (Timestamp::MIN < gap.time && gap.time <= latest)
                {
                    times.observe(gap.time, rules, || batch.arrival(cursor.consumed()));
                }
                cursor.gap += 1;
                left -= 1;
                continue;
            }
            let end = gap.map_or(batch.len(), |gap| gap.row as usize).min(cursor.row + left);
            left -= end - cursor.row;
            let Some((rules, field)) = &event_time else {
                cursor.row = end;
                continue;
            };
            while cursor.row < end && ok {
                let (index, row) = (cursor.row, batch.row(cursor.row));
                let arrival = || batch.arrival(cursor.consumed());
                match (&rules.computed, &row[*field]) {
                    (Some(Computed(times_of)), _) => {
                        // The times within one record have no order. Sort them, so that none makes another time of the
                        // same record late.
                        let mut all = Vec::new();
                        times_of(row, &mut |at| all.push(at));
                        all.sort_unstable();
                        let behind = all.into_iter().filter_map(|at| times.observe(at, rules, arrival));
                        found.behind.extend(behind.reduce(|first, _| first).map(|behind| (index, behind)));
                    }
                    (None, &Value::Timestamp(at)) if at <= latest => {
                        let is_passed = rules.on_late == OnLate::Divert && at < times.watermark;
                        match times.observe(at, rules, arrival) {
                            None if !is_passed => {}
                            Some(behind) if rules.on_late == OnLate::Forward => found.behind.push((index, behind)),
                            behind => {
                                found.diverted.push(index);
                                ok = self.divert(split, (row, at), (times.watermark, behind), &mut found);
                            }
                        }
                    }
                    (None, _) => {
                        found.diverted.push(index);
                        ok = self.reject_time(split, row, *field, &mut found);
                    }
                }
                cursor.row += 1;
            }
        }
        self.event_time = event_time;
        self.records.add((remaining - cursor.remaining()) as u64);
        times.behind = found.behind.len() + found.late.len();

        let mut sorted = self.runs(Run::new(StreamHandle::DEFAULT, batch, first..cursor.row), found, !ok);
        sorted.copied_bytes += unfolded_bytes;
        sorted
    }

    /// Sends a late row to its stream. Returns `false` if the task must stop.
    #[cold]
    fn divert(
        &mut self,
        split: &str,
        (row, at): (&[Value], Timestamp),
        (watermark, behind): (Timestamp, Option<Behind>),
        found: &mut Exceptions,
    ) -> bool {
        self.logged += 1;
        if self.logged <= LOGGED {
            let message = "a row is later than max_delay allows and goes to the stream `late`";
            tracing::warn!(component = %self.component, split, event_time = %at, "{message}");
        }
        self.late.keep(true, || {
            let reason = format!("the row is late: its event time {at} is further behind than max_delay allows");
            [row_json(self.fields.iter().map(String::as_str), row), split.to_owned(), reason]
        });
        found.late.push(row.iter().cloned());
        self.late.behind += 1;
        self.late.record(at, behind.map_or(watermark, |it| it.watermark), behind, self.has_late_reader)
    }

    /// Rejects a row whose event time is missing or too far ahead. Returns `false` if the task must stop.
    #[cold]
    fn reject_time(&self, split: &str, row: &[Value], field: usize, found: &mut Exceptions) -> bool {
        let name = &self.fields[field];
        let reason = match &row[field] {
            Value::Timestamp(at) => Message::new(
                "the event time is further ahead of the clock than max_future allows",
                format!("event time {at} is further ahead of the clock than max_future allows"),
            ),
            Value::Null => Message::public(format!("the event time field {name:?} is missing or null")),
            other => Message::public(format!(
                "the event time field {name:?} is of type {}, not timestamp",
                other.type_name()
            )),
        };
        self.reject(|| row_json(self.fields.iter().map(String::as_str), row), split, &reason, None, found)
    }

    /// Rejects a record that the source could not decode. Returns `false` if the task must stop.
    #[cold]
    fn reject_undecoded(&self, bad: &RejectedRecord, found: &mut Exceptions) -> bool {
        let reason = Message::new(bad.summary.as_deref().unwrap_or("the record cannot be decoded"), &bad.reason);
        self.reject(|| escape_record(&bad.record), &bad.position, &reason, Some(bad), found)
    }

    /// Applies the error policy. Returns `false` if the task must stop.
    #[cold]
    fn reject(
        &self,
        record: impl Fn() -> String,
        position: &str,
        reason: &Message,
        undecoded: Option<&RejectedRecord>,
        found: &mut Exceptions,
    ) -> bool {
        let policy = self.rejecter.record(&record, position, reason.clone());
        if policy == OnError::Reject {
            let bytes = undecoded.filter(|it| !it.is_truncated).map(|it| it.record.as_slice());
            let key = undecoded.and_then(|it| it.key.as_deref());
            let exact = [bytes, key].into_iter().map(|it| it.map_or(Value::Null, |it| Value::Bytes(it.into())));

            let record = record();
            let content = |_: &_| undecoded.map_or(Content::Derived, |bad| self.content(bad));
            self.rejecter.keep([&record, position, reason.text()], content);

            let texts: [Value; 3] = [record.into(), position.into(), reason.text().into()];
            found.rejected.push(texts.into_iter().chain(exact).take(self.rejected_width));
        }
        policy != OnError::Fail
    }

    /// Returns the data from which a record can be decoded again.
    fn content(&self, bad: &RejectedRecord) -> Content {
        let data_fields = self.own_fields().iter().take_while(|name| *name != Fields::PRECOMPUTED).count();
        let first_extra = data_fields.checked_sub(bad.extras.len()).filter(|_| !bad.is_truncated);
        let Some((first_extra, origin)) = first_extra.zip(bad.origin.clone()) else { return Content::Derived };

        Content::Undecoded(Undecoded {
            bytes: bad.record.clone(),
            key: bad.key.clone(),
            extras: self.own_fields()[first_extra..].iter().cloned().zip(bad.extras.iter().cloned()).collect(),
            origin,
        })
    }

    /// Removes the diverted rows from `run`, and returns the runs of all streams that have rows.
    fn runs(&self, mut run: Run, found: Exceptions, failed: bool) -> Sorted {
        let Exceptions { diverted, late, rejected, mut behind } = found;
        let mut sorted = Sorted { runs: Vec::new(), copied_bytes: 0, failed };
        if !diverted.is_empty() {
            let mut kept = RecordBatch::new(self.width());
            let rows = run.rows.clone().filter(|row| diverted.binary_search(row).is_err());
            rows.for_each(|row| kept.push(run.batch.row(row).iter().cloned()));
            behind.iter_mut().for_each(|(row, _)| *row -= run.rows.start + diverted.partition_point(|it| *it < *row));
            sorted.copied_bytes += kept.bytes();
            (run.rows, run.batch) = (0..kept.len(), Arc::new(kept));
        }
        if !behind.is_empty() {
            run.behind = behind.into();
        }
        sorted.runs.extend((!run.rows.is_empty()).then_some(run));
        for (stream, batch) in [(self.late_stream, late), (self.rejected_stream, rejected)] {
            if !batch.is_empty() {
                sorted.copied_bytes += batch.bytes();
                let rows = 0..batch.len();
                sorted.runs.push(Run::new(stream, Arc::new(batch), rows));
            }
        }
        sorted
    }
}
