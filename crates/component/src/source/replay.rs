//! Reads a source's history up to the positions in a checkpoint of the old version.
//!
//! A replay has an instance of the source to itself, which confirms nothing to its server. It continues from the
//! positions of a shadow, if there is one.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall_types::{Mark, Timestamp};

use super::erased::{DynSource, Position};
use super::limits::Limits;
use super::shared::Shared;
use super::task::Task;
use super::window::Root;
use super::{OnLate, ReplayedSplit, SourceSettings};
use crate::api::{Next, Result, SpoutCollector, SpoutContext};
use crate::checkpoint::format::{History, ReplayEntry, SplitEntry, TaskEntry};
use crate::checkpoint::rebuild::{ceiling, since_of};
use crate::checkpoint::{Rewindable, SaveOutcome};

/// The replay of one task.
pub(super) struct Replay {
    index: usize,
    /// The old version's entries of all tasks. A split that is not replayed from its start has no history.
    pub old: Vec<TaskEntry>,
    /// The instance, until it has read everything.
    task: Option<Task>,
    /// The splits with records to read, of all tasks.
    unread: BTreeMap<String, SplitEntry>,
    /// Those that belong to this task, once it has finished them.
    finished: Vec<String>,
    /// The task's old watermark.
    watermark: Timestamp,
    /// The marks that raise the watermark to that once the task has finished, last first.
    last_marks: Vec<Mark>,
    /// The number of records that it has read before the last barrier, and the number of all.
    read: u64,
    total: u64,
}

impl Replay {
    /// `old` has the entries of the old version, and `earlier` those of the shadow.
    pub fn open(
        mut source: Box<dyn DynSource>,
        (settings, shared): (&SourceSettings, &Arc<Shared>),
        (old, earlier): (&[TaskEntry], &[TaskEntry]),
        context: &mut SpoutContext<'_>,
    ) -> Result<Self> {
        let index = context.task_index();
        let own = old.get(index).filter(|_| old.len() == context.tasks());
        let lowest = || old.iter().filter_map(|task| task.watermark).min();
        let mut replay = Self {
            index,
            old: old.to_vec(),
            task: None,
            unread: BTreeMap::new(),
            finished: Vec::new(),
            watermark: ceiling(own.map_or_else(lowest, |own| own.watermark)),
            last_marks: vec![Mark::Idle(None)],
            read: 0,
            total: 0,
        };

        let reached = BTreeMap::from_iter(earlier.iter().flat_map(|task| &task.splits));
        let splits = replay.plan(source.as_mut(), &reached, since_of(context.info))?;
        if earlier.get(index).is_some_and(|task| task.watermark.is_some()) {
            replay.follow_old_time(settings);
        }
        if splits.is_empty() {
            return Ok(replay);
        }

        // A shadow that keeps to the source's rate would never catch up.
        let mut settings = settings.clone();
        settings.rate = None;
        let mut task = Task::open(source, &settings, shared.clone(), context)?;
        task.limits = Some(Limits::new(&splits, replay.watermark, ceiling(replay.old_floor())));
        task.splits.replayed = Some(replay.unread.keys().cloned().collect());

        let with_watermark = |task: &TaskEntry| TaskEntry { watermark: task.watermark, ..TaskEntry::default() };
        let mut entries = Vec::from_iter(earlier.iter().map(with_watermark));
        entries.resize_with(entries.len().max(1), TaskEntry::default);
        entries[0].splits.clone_from(&replay.unread);
        task.restore(&entries)?;

        replay.task = Some(task);
        Ok(replay)
    }

    /// Finds the range of each split, and returns those that have records.
    fn plan(
        &mut self,
        source: &mut dyn DynSource,
        reached: &BTreeMap<&String, &SplitEntry>,
        since: Option<Timestamp>,
    ) -> Result<Vec<ReplayedSplit<Position>>> {
        let mut ends = BTreeMap::from_iter(self.old.iter_mut().flat_map(|task| &mut task.splits));

        let mut splits = Vec::new();
        let mut uncounted = Vec::new();
        let mut has_moved = false;
        for (id, end) in &mut ends {
            let at = reached.get(id).copied();
            let is_moved = at.is_none_or(|at| at.position != end.position || at.skip != end.skip);
            has_moved |= is_moved;
            // A source whose tasks share their history needs all splits.
            splits.push(range(source, id, at, end)?);
            if at.is_some_and(|at| at.history.is_none()) && end.history.take().is_some() && is_moved {
                uncounted.push(*id);
            }
        }
        if !has_moved {
            return Ok(Vec::new());
        }

        let mut splits = source.prepare_replay(splits, since)?;
        for split in &splits {
            if !split.stops_itself && uncounted.contains(&&split.id) {
                return Err(format!("{} has changed during the replay; repeat the edit", split.id).into());
            }
            let Some(end) = ends.get_mut(&split.id) else { continue };

            if split.records == 0 && split.is_resumed {
                continue;
            }

            let position = split.start.as_ref().ok_or("a split has no start")?.encode()?.to_string();
            let start = if let Some(at) = reached.get(&split.id) {
                SplitEntry { position, ..(*at).clone() }
            } else {
                // A replay from elsewhere gives a partial result, which a later rebuild must not take for a complete one.
                end.history.take_if(|history| history.start != position);
                let history = end.history.as_ref().map(|it| History { records: 0, ..it.clone() });
                SplitEntry { position, history, ..SplitEntry::default() }
            };
            if split.records > 0 {
                self.unread.insert(split.id.clone(), start);
            }
        }

        splits.retain(|split| split.records > 0);
        Ok(splits)
    }

    /// Makes the task end with the old version's watermark, instead of becoming idle.
    fn follow_old_time(&mut self, settings: &SourceSettings) {
        let Some(rules) = &settings.event_time else { return };

        self.last_marks = vec![Mark::Watermark(self.watermark)];
        if rules.on_late == OnLate::Forward {
            self.last_marks.push(Mark::Floor(ceiling(self.old_floor())));
        }
    }

    pub fn old_floor(&self) -> Option<i64> {
        self.old.iter().map(|task| task.floor).min().flatten()
    }

    /// Returns `true` once the task has sent all its rows and marks.
    pub fn is_finished(&self) -> bool {
        self.task.is_none() && self.last_marks.is_empty()
    }

    /// Returns the number of records that the task has read, and the number of all if that is known.
    pub fn progress(&self) -> (u64, u64) {
        let Some(task) = &self.task else { return (self.read, self.total) };
        let read = self.read + task.barrier.as_ref().map_or(0, |barrier| barrier.records);
        (read, task.limits.as_ref().map_or(0, |limits| limits.total(&task.splits.ids)))
    }

    pub fn next(&mut self, out: &mut SpoutCollector<'_, Root>) -> Next {
        let Some(task) = &mut self.task else {
            let Some(mark) = self.last_marks.pop() else { return Next::Wait };
            out.push_mark(mark);
            return Next::More;
        };

        let next = task.next(out);
        if next != Next::Done {
            return next;
        }

        (self.read, self.total) = self.progress();
        if let Some(mut task) = self.task.take() {
            task.source.close();
            self.finished = std::mem::take(&mut task.splits.ids);
            if !self.finished.is_empty() {
                self.follow_old_time(&task.settings);
            }
        }
        Next::More
    }

    /// Stops reading for a barrier of a shadow. Returns `false` while [`next`](Self::next) still has rows to emit.
    pub fn hold(&mut self) -> bool {
        self.task.as_mut().is_none_or(Rewindable::hold)
    }

    /// Records the task's positions in a checkpoint of a shadow.
    pub fn save(&mut self, entry: &mut TaskEntry) -> SaveOutcome {
        let (read, total) = self.progress();
        entry.replay =
            Some(ReplayEntry { is_behind: !self.is_finished(), read, left: total.saturating_sub(read), next_group: 0 });

        let mut finished = self.finished.clone();
        if let Some(task) = &mut self.task {
            self.read = read;
            if task.save(entry) == SaveOutcome::Halted {
                return SaveOutcome::Halted;
            }
            let is_finished = |id: &str, it: &SplitEntry| {
                task.limits.as_ref().is_some_and(|limits| limits.is_finished_at(id, &it.position))
            };
            finished.extend(entry.splits.iter().filter(|(id, it)| is_finished(id, it)).map(|(id, _)| id.clone()));
            entry.watermark = entry.watermark.min(Some(self.watermark.micros()));
        } else if !finished.is_empty() || self.old.iter().any(|task| task.watermark.is_some()) {
            entry.watermark = (self.watermark > Timestamp::MIN).then(|| self.watermark.micros());
        }

        for (id, end) in self.old.iter().flat_map(|task| &task.splits) {
            let is_own = if self.unread.contains_key(id) { finished.contains(id) } else { self.index == 0 };
            if is_own {
                entry.splits.insert(id.clone(), end.clone());
            }
        }

        // The coordinator carries over the positions of the splits that are not assigned yet.
        SaveOutcome::Partial
    }

    pub fn close(&mut self) {
        if let Some(task) = &mut self.task {
            task.source.close();
        }
    }
}

/// Describes the records of a split between the position `at` of a shadow, or else its start, and `end`.
fn range(
    source: &dyn DynSource,
    id: &str,
    at: Option<&SplitEntry>,
    end: &SplitEntry,
) -> Result<ReplayedSplit<Position>> {
    let decode = |text: &str| source.decode(&serde_json::from_str(text)?);
    let records = |entry: &SplitEntry| entry.history.as_ref().map_or(0, |history| history.records);

    // A split that has lost its history since, as through a rotation, has no start.
    let start = match at {
        Some(at) => (end.history.is_some() || at.history.is_none()).then_some(&at.position),
        None => end.history.as_ref().map(|history| &history.start),
    };
    Ok(ReplayedSplit {
        id: id.to_owned(),
        start: start.map(|position| decode(position)).transpose()?,
        end: decode(&end.position)?,
        beyond_end: end.skip,
        records: records(end).saturating_sub(at.map_or(0, records)) + at.map_or(0, |at| at.skip),
        stops_itself: false,
        is_resumed: at.is_some(),
    })
}
