//! Keeps the splits of a task from running ahead of the windows and joins that they feed.
//!
//! The batches of a split that is ahead are parked in memory. The source is asked to pause the split only when many
//! batches are parked, because resuming can be expensive.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use squall_engine::event_time::{Lead, Pace};
use squall_types::Timestamp;
use squall_types::setting::Setting;

use super::SourceEvent;
use super::erased::Position;

/// The setting with which a bolt asks its sources to stay within this distance of its watermark, such as `"15s"`.
pub const LEAD_SETTING: &str = "squall.max_lead";
pub(super) const MAX_LEAD: Setting<Duration> = Setting::duration(LEAD_SETTING);

/// The source is asked to pause a split that has this many parked bytes.
const PAUSE_BYTES: usize = 2 << 20;
/// Once this many bytes are parked, batches are read even if they are ahead.
const MAX_PARKED_BYTES: usize = 16 << 20;
/// A split whose event time is within this distance of the clock is not reading a backlog, and never waits.
const LIVE: Duration = Duration::from_secs(60);
/// The lowest result of [`Aligner::mark_records`].
const MIN_MARK_RECORDS: usize = 1_024;

/// The progress of the bolts that a source feeds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Consumers {
    /// The lowest watermark.
    pub watermark: Timestamp,
    /// The shortest lead that any of these bolts allows.
    pub lead: Duration,
}

#[derive(Default)]
struct Parked {
    events: VecDeque<SourceEvent<Position>>,
    bytes: usize,
}

#[derive(Default)]
struct SplitLead {
    lead: Lead,
    is_live: bool,
    is_paused: bool,
}

/// The alignment of one task's splits.
#[derive(Default)]
pub(super) struct Aligner {
    /// The bolts to wait for. `None` while there are none, or they are not catching up.
    consumers: Option<Consumers>,
    pace: Pace,
    splits: Vec<SplitLead>,
    parked: BTreeMap<usize, Parked>,
    parked_bytes: usize,
    /// The records read since the task last computed its watermark.
    pub unmarked: usize,
}

fn bytes(event: &SourceEvent<Position>) -> usize {
    if let SourceEvent::Batch(_, batch) = event { batch.bytes() + size_of_val(event) } else { 0 }
}

impl Aligner {
    /// Adds the next split.
    pub fn add(&mut self) {
        self.splits.push(SplitLead::default());
    }

    /// Records the bolts' progress. `None` releases all splits.
    pub fn follow(&mut self, consumers: Option<Consumers>, now_ns: u64) {
        self.consumers = consumers.filter(|consumers| self.pace.is_catching_up(consumers.watermark, now_ns));
    }

    /// Records that a split has read `(records, bytes)` and has reached `watermark`. `sent` is the last watermark that
    /// the task has sent. Returns `true` if the task should send a new one now.
    pub fn read(&mut self, split: usize, size: (usize, usize), [watermark, sent, now]: [Timestamp; 3]) -> bool {
        let split = &mut self.splits[split];
        split.lead.read(watermark, size.0, size.1);
        split.is_live = watermark >= now - LIVE;
        self.unmarked += size.0;
        self.unmarked >= self.mark_records() && self.consumers.is_some_and(|it| watermark > sent + it.lead / 2)
    }

    /// Returns the number of records after which the task sends its watermark, if that lets other splits continue. Each
    /// watermark flushes combiners and fires timers, but several must fit into a split's free records.
    pub fn mark_records(&self) -> usize {
        (Lead::free_records(self.splits.len()) / 4).max(MIN_MARK_RECORDS)
    }

    fn is_ahead(&self, split: usize) -> bool {
        let SplitLead { lead, is_live, .. } = &self.splits[split];
        !is_live
            && self.consumers.is_some_and(|it| lead.is_ahead(it.watermark, it.watermark + it.lead, self.splits.len()))
    }

    /// Returns the splits that have parked batches.
    pub fn waiting(&self) -> impl ExactSizeIterator<Item = usize> {
        self.parked.keys().copied()
    }

    /// Returns a split's next report, unless it must wait. Calls `pause` if the source should pause the split.
    pub fn admit(
        &mut self,
        split: usize,
        event: SourceEvent<Position>,
        pause: impl FnOnce(),
    ) -> Option<SourceEvent<Position>> {
        let is_batch = matches!(event, SourceEvent::Batch(..));
        if !(self.parked.contains_key(&split) || is_batch && self.is_ahead(split)) {
            return Some(event);
        }
        let parked = self.parked.entry(split).or_default();
        // Drop a repeated state report, because a source may send one in every poll.
        if is_batch || parked.events.back().map(std::mem::discriminant) != Some(std::mem::discriminant(&event)) {
            parked.bytes += bytes(&event);
            self.parked_bytes += bytes(&event);
            parked.events.push_back(event);
        }
        if parked.bytes >= PAUSE_BYTES && !std::mem::replace(&mut self.splits[split].is_paused, true) {
            pause();
        }
        None
    }

    /// Returns a split whose first parked report may be read. `unfinished` is the number of the task's open splits.
    pub fn ready(&self, unfinished: usize) -> Option<usize> {
        let is_ready = |(split, parked): &(&usize, &Parked)| {
            !matches!(parked.events.front(), Some(SourceEvent::Batch(..))) || !self.is_ahead(**split)
        };
        // At the memory limit, read a split that is ahead anyway. The source may not deliver a slower split's records
        // until these are consumed.
        let must_yield = self.parked_bytes >= MAX_PARKED_BYTES && self.parked.len() < unfinished;
        let largest = || self.parked.iter().max_by_key(|(_, parked)| parked.bytes);
        self.parked.iter().find(is_ready).or_else(|| must_yield.then(largest).flatten()).map(|(split, _)| *split)
    }

    /// Takes the first parked report of a split. Calls `resume` if the source should resume the split.
    pub fn take(&mut self, split: usize, resume: impl FnOnce()) -> Option<SourceEvent<Position>> {
        let parked = self.parked.get_mut(&split)?;
        let event = parked.events.pop_front()?;
        parked.bytes -= bytes(&event);
        self.parked_bytes -= bytes(&event);
        if parked.bytes < PAUSE_BYTES / 2 && std::mem::take(&mut self.splits[split].is_paused) {
            resume();
        }
        if parked.events.is_empty() {
            self.parked.remove(&split);
        }
        Some(event)
    }
}
