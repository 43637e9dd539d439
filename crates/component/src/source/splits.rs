//! Discovers the splits of one task, loads their positions and assigns them to the source.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use squall_engine::event_time::SplitClock;
use squall_types::Timestamp;
use squall_types::topology::settings::PLAN;
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;
use xxhash_rust::xxh3::xxh3_64;

use super::erased::{DynSource, Position};
use super::limits::REPLAY_FAILED;
use super::positions::{Progress, Saved};
use super::shared::Shared;
use super::{Discovery, Split, SplitHandle};
use crate::api::{Failure, SpoutContext, SpoutWaker};
use crate::checkpoint::format::History;
use crate::health::HealthReporter;

/// The interval between discoveries while more splits may appear.
const OPEN_NS: u64 = 500_000_000;
/// The interval between discoveries while the source has no answer.
const PENDING_NS: u64 = 20_000_000;

/// The reason a task cannot make progress.
pub(super) enum Stop {
    /// The source returned an error. The step is repeated later.
    Retry(Failure),
    /// The task cannot continue.
    Fatal(String),
}

/// Positions that are being loaded.
struct Loading {
    result: oneshot::Receiver<VecDeque<(String, Saved)>>,
    _task: AbortOnDropHandle<()>,
}

/// The splits of one task.
pub(super) struct Splits {
    shared: Arc<Shared>,
    index: usize,
    tasks: usize,
    waker: SpoutWaker,
    health: HealthReporter,
    /// The IDs of the assigned splits, by handle.
    pub ids: Vec<String>,
    /// The acked progress of the assigned splits, by handle.
    pub progress: Vec<Saved>,
    /// For each split, the number of records to skip because the restored checkpoint already covers them.
    pub skips: Vec<u64>,
    /// The progress and skip count of the source's splits in the restored checkpoint.
    pub restored: BTreeMap<String, (Saved, u64)>,
    /// The restored event times of each split that later rows have yet to confirm.
    pub restored_jumps: BTreeMap<String, Vec<i64>>,
    /// The restored history of each split that has one.
    pub restored_histories: BTreeMap<String, History>,
    /// For each split, the records that a rebuild could read again.
    pub histories: Vec<Option<History>>,
    /// Whether the topology is a pipeline with checkpoints, which can be rebuilt.
    pub can_be_rebuilt: bool,
    /// In a replay, the splits to read. No others are assigned.
    pub replayed: Option<BTreeSet<String>>,
    /// Whether checkpoints save the progress. The store's cell then only records where splits start.
    has_checkpoints: bool,
    /// The IDs of all splits that this task has claimed. `None` before the first listing.
    known: Option<BTreeSet<String>>,
    /// Whether the source has received the saved positions, or does not need them.
    has_offered_positions: bool,
    loading: Option<Loading>,
    unassigned: VecDeque<(String, Saved)>,
    /// The time of the next discovery, or `None` once the list is complete.
    discover_ns: Option<u64>,
}

impl Splits {
    pub fn new(shared: Arc<Shared>, context: &SpoutContext<'_>) -> Self {
        shared.limiter().local_tasks.insert(context.task_index());
        Self {
            shared,
            index: context.task_index(),
            tasks: context.tasks(),
            waker: context.waker(),
            health: context.health(),
            ids: Vec::new(),
            progress: Vec::new(),
            skips: Vec::new(),
            restored: BTreeMap::new(),
            restored_jumps: BTreeMap::new(),
            restored_histories: BTreeMap::new(),
            histories: Vec::new(),
            can_be_rebuilt: context.has_checkpoints() && PLAN.is_set(context.config()),
            replayed: None,
            has_checkpoints: context.has_checkpoints(),
            known: None,
            has_offered_positions: false,
            loading: None,
            unassigned: VecDeque::new(),
            discover_ns: Some(0),
        }
    }

    /// Returns `true` if every split that is known to belong to this task is assigned.
    pub fn is_settled(&self) -> bool {
        self.known.is_some() && self.loading.is_none() && self.unassigned.is_empty()
    }

    /// Returns `true` if no further split will be assigned.
    pub fn is_complete(&self) -> bool {
        self.is_settled() && self.discover_ns.is_none()
    }

    /// Returns the time at which [`step`](Self::step) must be called, unless the task is woken first.
    pub fn due_ns(&self) -> Option<u64> {
        self.discover_ns.filter(|_| self.loading.is_none())
    }

    /// Records a split's acked position if it has changed, and raises the split's event time. Both are saved later.
    pub fn record(&mut self, split: usize, position: Option<serde_json::Value>, high: Timestamp) {
        let saved = &mut self.progress[split];
        saved.event_time = saved.event_time.max((high > Timestamp::MIN).then(|| high.micros()));
        if let Some(position) = position {
            saved.position = position;
        }
        if !self.has_checkpoints {
            self.shared.positions.record(&self.ids[split], saved.clone());
        }
    }

    /// Forgets a split's history if a replay could not repeat its move to `position`. Call this before `record`.
    pub fn check_history(&mut self, source: &dyn DynSource, split: usize, position: &Position) {
        let before = &self.progress[split].position;
        self.histories[split].take_if(|_| !source.extends_history(&self.ids[split], Some(before), position));
    }

    /// Continues discovery. Calls `assigned` with the saved event time of each split that it assigns.
    pub fn step(
        &mut self,
        source: &mut dyn DynSource,
        now_ns: u64,
        mut assigned: impl FnMut(SplitClock),
    ) -> Result<(), Stop> {
        if !self.has_offered_positions {
            self.has_offered_positions = self.offer_positions(source);
            if !self.has_offered_positions {
                return Ok(());
            }
        }
        if let Some(loaded) = self.loading.as_mut().and_then(|loading| loading.result.try_recv().ok()) {
            (self.unassigned, self.loading) = (loaded, None);
        }
        while let Some((id, saved)) = self.unassigned.front() {
            let (saved, skip) = self.restored.get(id).map_or((saved, 0), |(saved, skip)| (saved, *skip));
            let from = source.decode(&saved.position).map_err(|error| {
                Stop::Fatal(format!(
                    "the saved position of {id:?} does not fit this source ({error}); undo the change, or start the \
                     whole topology with empty state and targets"
                ))
            })?;
            source.assign(SplitHandle(self.ids.len()), id, &from).map_err(Stop::Retry)?;
            let jumps = self.restored_jumps.remove(id).unwrap_or_default().into_iter().map(Timestamp::from_micros);
            assigned(SplitClock::new(saved.event_time.map_or(Timestamp::MIN, Timestamp::from_micros), jumps));

            let is_new =
                self.can_be_rebuilt && !self.restored.contains_key(id) && source.extends_history(id, None, &from);
            let history = is_new.then(|| History { start: saved.position.to_string(), records: 0 });
            self.histories.push(history.or_else(|| self.restored_histories.remove(id)));

            self.progress.push(saved.clone());
            self.shared.mark_changed();
            self.skips.push(skip);
            self.ids.extend(self.unassigned.pop_front().map(|(id, _)| id));
        }
        let is_first = self.known.is_none();
        if self.due_ns().is_some_and(|due_ns| is_first || due_ns <= now_ns) {
            let Discovery { mut splits, complete, pending } = source.discover().map_err(Stop::Retry)?;
            if pending {
                self.discover_ns = Some(now_ns + PENDING_NS);
            } else if let Some(replayed) = &self.replayed {
                splits.retain(|split| replayed.contains(&split.id));
                if splits.len() < replayed.len() {
                    return Err(Stop::Fatal(format!("some of the input is gone; {REPLAY_FAILED}")));
                }

                self.claim(splits, true)?;
                self.discover_ns = None;
            } else {
                if is_first {
                    // Assign the restored splits that are no longer listed first, so that a loss is reported before
                    // other splits are read.
                    splits = self.unlisted(source, &splits).into_iter().chain(splits).collect();
                }
                self.claim(splits, source.needs_saved_positions())?;
                self.discover_ns = (!complete).then_some(now_ns + OPEN_NS);
            }
        }
        Ok(())
    }

    /// Hands the saved positions to a source that needs them. Returns `false` while they are being loaded.
    fn offer_positions(&mut self, source: &mut dyn DynSource) -> bool {
        if !source.needs_saved_positions() {
            return true;
        }
        if !self.restored.is_empty() {
            source.saved_positions(&mut self.restored.iter().map(|(id, (saved, _))| (id, &saved.position)), true);
            return true;
        }
        let Some(loading) = &mut self.loading else {
            self.load(Vec::new(), |progress| progress.into_iter().collect());
            return false;
        };
        let Ok(loaded) = loading.result.try_recv() else { return false };
        self.loading = None;
        source.saved_positions(&mut loaded.iter().map(|(id, saved)| (id, &saved.position)), self.shared.durable);
        true
    }

    /// Returns the restored splits that are not listed, but that the source needs.
    fn unlisted(&self, source: &dyn DynSource, listed: &[Split<Position>]) -> Vec<Split<Position>> {
        let listed: BTreeSet<&String> = listed.iter().map(|split| &split.id).collect();
        let needed = self.restored.iter().filter(|(id, _)| !listed.contains(id)).filter_map(|(id, (saved, _))| {
            // Skip a position that cannot be decoded, which comes from another type of source.
            let position = source.decode(&saved.position).ok()?;
            source
                .needs_unlisted(id, &position)
                .then(|| Split { ordinal: source.unlisted_ordinal(id), ..Split::new(id, position) })
        });
        needed.collect()
    }

    /// Starts loading the positions of this task's new splits. Set `has_fixed_starts` if their start positions are the
    /// same in every run.
    fn claim(&mut self, splits: Vec<Split<Position>>, has_fixed_starts: bool) -> Result<(), Stop> {
        // An empty first listing is saved too, so that the splits after it count as added later.
        let must_save = self.known.is_none() && splits.is_empty() && self.index == 0;
        let known = self.known.get_or_insert_default();
        let (mut counts, mut new) = (vec![0; self.tasks], Vec::new());
        for split in &splits {
            let owner = owner(split, self.tasks);
            counts[owner] += 1;
            if owner == self.index && !known.contains(&split.id) {
                known.insert(split.id.clone());
                new.push(split.id.clone());
            }
        }
        self.shared.limiter().splits = counts;
        if new.iter().all(|id| self.restored.contains_key(id)) && !must_save {
            self.unassigned.extend(new.into_iter().map(|id| (id.clone(), self.restored[&id].0.clone())));
            if !self.unassigned.is_empty() {
                self.waker.wake();
            }
            return Ok(());
        }
        // A savepoint does not include the positions cell. A split that is missing from the savepoint still counts as
        // added later.
        let is_later = !self.restored.is_empty();
        let encode_split = |Split { id, ordinal, start, beginning }: Split<Position>| {
            let start = beginning.as_ref().filter(|_| is_later).unwrap_or(&start).encode()?;
            Ok(Split { id, ordinal, start, beginning: beginning.map(|position| position.encode()).transpose()? })
        };
        let listed = splits.into_iter().map(encode_split).collect::<Result<Vec<_>, String>>().map_err(Stop::Fatal)?;
        if has_fixed_starts && self.has_checkpoints {
            // Nothing needs to be added to the cell, so its size does not limit the number of splits.
            let mut starts: BTreeMap<_, _> = listed.into_iter().map(|split| (split.id, split.start)).collect();
            self.load(Vec::new(), move |mut progress| {
                let mut start = |id: &str| starts.remove(id).map(|position| Saved { position, event_time: None });
                new.into_iter()
                    .filter_map(|id| progress.remove(&id).or_else(|| start(&id)).map(|it| (id, it)))
                    .collect()
            });
            return Ok(());
        }
        self.load(listed, move |mut progress| new.iter().filter_map(|id| progress.remove_entry(id)).collect());
        Ok(())
    }

    /// Starts saving the start positions of `listed`, and loading the positions that `select` picks.
    fn load(
        &mut self,
        listed: Vec<Split<serde_json::Value>>,
        select: impl FnOnce(Progress) -> VecDeque<(String, Saved)> + Send + 'static,
    ) {
        let (positions, health, waker) = (self.shared.positions.clone(), self.health.clone(), self.waker.clone());
        let (sender, result) = oneshot::channel();
        let task = tokio::spawn(async move {
            let progress = positions.load(&listed, &health).await;
            health.clear();
            // The receiver is gone only if the task has closed.
            let _ = sender.send(select(progress));
            waker.wake();
        });
        self.loading = Some(Loading { result, _task: AbortOnDropHandle::new(task) });
    }
}

/// Returns the index of the task that reads a split.
fn owner(split: &Split<Position>, tasks: usize) -> usize {
    (split.ordinal.map_or_else(|| xxh3_64(split.id.as_bytes()), u64::from) % tasks as u64) as usize
}
