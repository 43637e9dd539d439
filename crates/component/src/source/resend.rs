//! A source task's part in keeping rejected records: it waits for their store, and decodes them again on request.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use squall_engine::event_time::SplitClock;
use squall_types::rejected::{Content, Entry, EntryId};
use squall_types::{Message, TaskId, Timestamp, Value};
use tokio::task::JoinHandle;

use super::intake::{Cursor, Times};
use super::task::{BatchEnd, Task};
use super::{RecordBatch, Rewind};
use crate::api::SpoutContext;
use crate::checkpoint::Rewindable as _;
use crate::health::HealthReporter;
use crate::rejected::{Keeper, Offers, Ticket};

/// The number of records that are decoded at once.
const RECORDS_AT_ONCE: usize = 1_024;

const NO_DECODER: &str = "this type of source cannot decode a kept record; rebuild";
const HAS_ENDED: &str = "the source has reached the end of its input; rebuild";
const IS_LATE: &str = "the windows of its time have closed; rebuild";
const IS_FULL: &str = "the store of rejected records is full; list them with `squall rejected NAME --state FOLDER`, \
    and then add --resend or --discard";

type Decode = dyn Fn(&Entry, &[String]) -> Result<RecordBatch, String> + Send + Sync;

/// Decodes a kept record under a source's current options.
#[derive(Clone)]
pub struct Redecoder(Arc<Decode>);

impl Redecoder {
    /// Wraps a function that gets an entry and the source's fields. It returns the record's row or its rejection, or
    /// else the reason why it cannot try. It may block.
    pub fn new(decode: impl Fn(&Entry, &[String]) -> Result<RecordBatch, String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(decode))
    }
}

impl std::fmt::Debug for Redecoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Redecoder")
    }
}

impl PartialEq for Redecoder {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

type Decoded = VecDeque<(Entry, Result<RecordBatch, String>)>;

/// The state of one task.
pub(super) struct Kept {
    offers: Offers,
    task: TaskId,
    waker: Waker,
    health: HealthReporter,
    /// The acked batches whose positions wait until the records that were rejected meanwhile are stored.
    held: VecDeque<(Ticket, BatchEnd)>,
    /// The latest removal of resent entries.
    removed: Ticket,
    /// The records that are being decoded.
    decoding: Option<(Vec<EntryId>, JoinHandle<Decoded>)>,
    decoded: Decoded,
    /// The entries whose rows are in the window.
    in_flight: Vec<EntryId>,
}

impl Kept {
    /// Returns `None` if the topology keeps no records.
    pub fn open(context: &SpoutContext<'_>) -> Option<Self> {
        let keeper = context.info.task_keeper()?;
        let waker = Waker::from(Arc::new(context.waker()));
        keeper.keeper().add_source(context.task(), waker.clone());

        Some(Self {
            offers: Offers::new(keeper),
            task: context.task(),
            waker,
            health: context.health(),
            held: VecDeque::new(),
            removed: Ticket::default(),
            decoding: None,
            decoded: VecDeque::new(),
            in_flight: Vec::new(),
        })
    }

    fn keeper(&self) -> &Keeper {
        self.offers.task().keeper()
    }

    /// Holds back the position of an acked batch.
    pub fn hold(&mut self, end: BatchEnd) {
        self.held.push_back((self.keeper().ticket(), end));
    }

    /// Returns the next batch whose position may be committed.
    pub fn release(&mut self) -> Option<BatchEnd> {
        let keeper = self.offers.task().keeper();
        self.held.pop_front_if(|(ticket, _)| keeper.is_saved(*ticket)).map(|(_, end)| end)
    }

    /// Removes the entries whose rows were in the window, which is now empty. Returns `true` if there were any.
    pub fn settle(&mut self) -> bool {
        if self.in_flight.is_empty() {
            return false;
        }

        for id in self.in_flight.drain(..) {
            self.offers.task().remove(id);
        }
        if !self.keeper().has_checkpoints() {
            self.removed = self.keeper().ticket();
        }
        self.waker.wake_by_ref();
        true
    }

    /// Returns `true` while resent rows are unacked. The task then reads nothing else, so that its window empties.
    pub fn has_rows_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Returns `true` if the task may stop without repeating a record in its next run.
    pub fn is_stored(&self) -> bool {
        self.held.is_empty() && self.in_flight.is_empty() && self.keeper().is_saved(self.removed)
    }

    /// Returns `true` if the end of the input may follow, because the slot has nothing more to resend.
    pub fn is_finished(&self) -> bool {
        self.is_stored() && !self.is_decoding() && self.keeper().has_resent_all()
    }

    fn is_decoding(&self) -> bool {
        self.decoding.is_some() || !self.decoded.is_empty()
    }

    /// Starts to decode the next records, or collects the results.
    fn decode(&mut self, redecoder: &Redecoder, fields: &[String]) {
        if !self.is_decoding() && self.offers.has_entries() {
            let entries = self.offers.take(RECORDS_AT_ONCE);
            let ids = entries.iter().map(|entry| entry.id).collect();
            let redecoder = redecoder.clone();
            let fields = fields.to_vec();

            // A decoder may have to fetch a schema.
            let job = tokio::task::spawn_blocking(move || {
                let decode = |entry: Entry| {
                    let batch = (redecoder.0)(&entry, &fields);
                    (Entry { content: Content::Derived, ..entry }, batch)
                };
                entries.into_iter().map(decode).collect()
            });
            self.decoding = Some((ids, job));
        }

        let Some((ids, job)) = &mut self.decoding else { return };
        match Pin::new(job).poll(&mut Context::from_waker(&self.waker)) {
            Poll::Pending => return,
            Poll::Ready(Ok(decoded)) => self.decoded = decoded,
            Poll::Ready(Err(error)) => {
                for id in ids {
                    self.offers.refuse(*id, &format!("the decoder has failed: {error}"));
                }
            }
        }
        self.decoding = None;
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.keeper().remove_source(self.task);
    }
}

impl Task {
    /// Returns `true` if the task must read nothing, because it could not keep the records that it would reject.
    pub(super) fn waits_for_keeper(&self) -> bool {
        let Some(kept) = self.kept.as_ref().filter(|_| self.settings.rewind == Rewind::Replayable) else {
            return false;
        };

        // Only a checkpoint makes room, and none can pass a replay, a first load or an open transaction.
        let delays_barrier = self.limits.is_some() || self.open_transaction().is_some();
        kept.keeper().is_memory_full() || kept.keeper().is_store_full() && !delays_barrier
    }

    /// Reports a store that fails, and ends a local run whose store is full.
    pub(super) fn inspect_keeper(&mut self) {
        let Some(kept) = &self.kept else { return };

        match kept.keeper().error() {
            Some(error) if error.is_permanent() => return self.halt(&format!("cannot keep rejected records: {error}")),
            Some(error) if !kept.held.is_empty() => {
                let cause = format!("no position is committed until the rejected records are stored: {error}");
                kept.health.problem_with(&Message::public(cause));
            }
            _ => kept.health.clear(),
        }

        let keeper = kept.keeper();
        if keeper.is_local() && keeper.is_store_full() && self.waits_for_keeper() && kept.is_finished() {
            if keeper.has_committed_all() {
                self.halt(IS_FULL);
            } else {
                self.shared.mark_changed();
            }
        }
    }

    /// Adds resent records to the window. Returns `true` if it has added any.
    pub(super) fn resend(&mut self, now_ns: u64) -> bool {
        let is_due = |kept: &Kept| kept.offers.has_entries() || kept.is_decoding();
        if !self.kept.as_ref().is_some_and(is_due) || self.is_held() || self.draining || self.limits.is_some() {
            return false;
        }
        let Some(mut kept) = self.kept.take() else { return false };

        match &self.settings.redecoder {
            _ if self.tracker.has_ended() => kept.offers.refuse_all(HAS_ENDED),
            None => kept.offers.refuse_all(NO_DECODER),
            Some(redecoder) => kept.decode(redecoder, self.intake.own_fields()),
        }

        let mut has_added = false;
        while kept.in_flight.len() < RECORDS_AT_ONCE
            && !self.halted
            && let Some((entry, batch)) = kept.decoded.pop_front()
        {
            let has_windows = kept.offers.task().resend().has_windows;
            match batch.and_then(|batch| self.add_resent(&entry, batch, has_windows, now_ns)) {
                Ok(()) if self.halted => {}
                Ok(()) => {
                    kept.in_flight.push(entry.id);
                    has_added = true;
                }
                Err(obstacle) => kept.offers.refuse(entry.id, &obstacle),
            }
        }

        self.kept = Some(kept);
        has_added
    }

    /// Adds the row of one resent record to the window, or rejects the record again.
    fn add_resent(
        &mut self,
        entry: &Entry,
        mut batch: RecordBatch,
        has_windows: bool,
        now_ns: u64,
    ) -> Result<(), String> {
        if self.settings.arrival_field.is_some() {
            batch.append_arrival_times(Timestamp::from_micros(entry.id.at));
        }

        let watermark = self.tracker.watermark;
        if let Some(field) = self.intake.time_field().filter(|_| has_windows)
            && batch.rows().any(|row| matches!(row[field], Value::Timestamp(at) if at < watermark))
        {
            return Err(IS_LATE.to_owned());
        }

        // The record belongs to no split, so it neither moves a watermark nor is behind one.
        let now = self.clock.timestamp(now_ns);
        let clock = SplitClock::new(Timestamp::MIN, []);
        let mut times = Times { clock, watermark: Timestamp::MIN, now, is_mostly_behind: false, behind: 0 };
        let sorted = self.intake.sort(&entry.position, &mut Cursor::new(batch), usize::MAX, &mut times);

        self.halted |= sorted.failed;
        for run in sorted.runs {
            self.window.push(run, watermark, None);
        }
        Ok(())
    }

    /// Refuses all later requests, because the task has finished and is not called again.
    pub(super) fn end_resends(&self) {
        if let Some(kept) = &self.kept {
            kept.offers.refuse_all(HAS_ENDED);
        }
    }
}
