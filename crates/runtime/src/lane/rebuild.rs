//! A lane's part in a rebuild.
//!
//! A rebuilt bolt gets the watermark that it had in the old version, so that exactly one version emits each window. The
//! sources cannot do that alone. An idle source does not hold a bolt back, and a source saves its watermark before it has
//! sent it.

use std::ops::Range;

use squall_component::checkpoint::format::{Manifest, ReplayEntry, load_followed_runs};
use squall_component::checkpoint::rebuild::ceiling;
use squall_component::program::StartError;
use squall_state::{Followed, Store};
use squall_types::TaskId;
use squall_types::topology::Keying;
use squall_types::topology::key_groups_of_task;
use squall_types::{Mark, Timestamp};

use super::checkpoint::LaneCheckpoints;
use super::driver::{Head, Lane};

/// The limit on a lane's watermark until the first barrier.
pub(super) struct Ceiling {
    watermark: Timestamp,
    /// The latest watermark of the senders, which they do not repeat.
    received: Option<Mark>,
}

impl Ceiling {
    /// Returns `None` unless the lane's head is a keyed bolt that is rebuilt, and that the old version had too.
    pub fn of(checkpoints: &LaneCheckpoints) -> Option<Self> {
        let (component, _) = checkpoints.locate(checkpoints.status.head.1);
        let generation = checkpoints.participant.generation();
        let part = generation.rebuild_part(&checkpoints.topology, component)?;

        let is_keyed = !matches!(checkpoints.topology.keying(component), Keying::No(_));
        let existed = !generation.tasks_before(&part).is_empty();
        (is_keyed && existed && checkpoints.status.inbox.is_some())
            .then(|| Self { watermark: ceiling(part.watermark), received: None })
    }

    /// Returns the mark that the lane gets instead of `mark`.
    pub fn lower(&mut self, mark: Mark) -> Mark {
        self.received = match mark {
            Mark::Watermark(Timestamp::MAX) => None,
            _ if mark.is_event_time() => Some(mark),
            Mark::Rewind(to) => self.received.map(|received| received.rewound(to)),
            _ => self.received,
        };

        // Only constant rows end during a rebuild.
        mark.map_watermark(|at| if at == Timestamp::MAX { at } else { at.min(self.watermark) })
    }
}

impl<H: Head> Lane<H> {
    /// Keeps the replayed history from the components that take no part in the rebuild.
    pub(super) fn bypass_replay(&mut self, checkpoints: &LaneCheckpoints) {
        let LaneCheckpoints { participant, topology, .. } = checkpoints;

        for node in 0..self.chain.nodes.len() {
            let (component, _) = checkpoints.locate(self.chain.nodes[node].outputs.task_ids[0]);
            for input in 0..topology.component(component).inputs.len() {
                if participant.generation().is_bypassed(topology, component, input) {
                    self.chain.bypass(node, input);
                }
            }
        }
    }

    /// Gives a node's bolts the state of the old version, if they emit its changes.
    pub(super) async fn follow_old_state(
        &mut self,
        checkpoints: &LaneCheckpoints,
        node: usize,
    ) -> Result<(), StartError> {
        for cell in &mut self.chain.nodes[node].tasks {
            checkpoints.follow_old_state(cell.info.task, &mut cell.state.stored).await?;
        }
        Ok(())
    }

    /// Passes a barrier. If it ends a rebuild, the windows that the old version had closed are closed before it.
    pub(super) async fn reach_barrier(&mut self, checkpoints: &LaneCheckpoints, number: u64) {
        // A shadow's watermark may be behind at any barrier, because the next generation catches up.
        if checkpoints.participant.generation().is_shadow {
            return self.pass_barrier(checkpoints, number).await;
        }

        let ceiling = self.ceiling.take();
        let current = self.chain.run.times[0].watermark().unwrap_or(Timestamp::MIN);
        if let Some(ceiling) = ceiling.as_ref().filter(|ceiling| ceiling.watermark > current) {
            self.pass_watermark(Mark::Watermark(ceiling.watermark)).await;
        }

        self.pass_barrier(checkpoints, number).await;

        // No row may follow a generation's last barrier.
        if let Some(mark) = ceiling.and_then(|it| it.received).filter(|_| !checkpoints.participant.progress().last) {
            self.pass_watermark(mark).await;
        }
    }
}

impl LaneCheckpoints {
    pub(super) fn key_groups(&self, task: TaskId) -> Range<u16> {
        let (component, index) = self.locate(task);
        key_groups_of_task(self.topology.topology().key_groups, self.topology.tasks_of(component).count(), index)
    }

    /// Lets a task read the changes of the old version's state that it has not seen yet, if it needs them.
    pub(super) async fn follow_old_state(&self, task: TaskId, store: &mut Store) -> Result<(), StartError> {
        let generation = self.participant.generation();
        let (component, _) = self.locate(task);
        if generation.is_trial() || !generation.follows_old_state(&self.topology, component) {
            return Ok(());
        }

        let name = self.topology.component(component).stored_name();
        let groups = self.key_groups(task);
        let pool = store.pool().clone();
        let downloads = pool.allows_downloads().then(|| self.participant.downloads());
        let mut loaded = [Vec::new(), Vec::new()];

        let reached = generation.head_start.as_ref().and_then(|it| it.reached.as_ref());
        for (runs, manifest) in loaded.iter_mut().zip([reached, generation.manifest.as_ref()]) {
            let Some(manifest) = manifest else { continue };
            let saved = manifest.tasks_of(name).iter().map(|task| &task.runs).collect();
            let result = load_followed_runs(self.participant.store(), &pool, saved, groups.clone(), downloads).await;
            *runs = result.map_err(|error| self.restore_error(task, error.code(), &error))?;
        }

        let [before, after] = loaded;
        store.follow(Some(Followed::new(before, after, self.first_followed_group(task)..groups.end)));
        Ok(())
    }

    /// Returns the key group of the old version's state at which a task continues in this generation.
    fn first_followed_group(&self, task: TaskId) -> u16 {
        let (component, index) = self.locate(task);
        let name = self.topology.component(component).stored_name();

        let unfinished = self.participant.generation().shadow_manifest().filter(|it| Manifest::is_behind(it));
        let progress = unfinished.and_then(|it| it.tasks_of(name).get(usize::from(index))?.replay);
        progress.map_or(self.key_groups(task).start, |it| it.next_group)
    }

    /// Returns a task's progress through the old version's state at a barrier of a shadow. Any other barrier ends the
    /// rebuild.
    pub(super) fn pass_followed(&self, task: TaskId, store: &mut Store) -> Option<ReplayEntry> {
        let left = store.followed()?.groups.clone();
        let generation = self.participant.generation();
        if !generation.is_shadow {
            store.follow(None);
            return None;
        }

        // Only the first round reads all keys.
        let is_first = generation.is_first_round();
        let name = self.topology.component(self.locate(task).0).stored_name();
        let sources = generation.tasks_of(name).iter().filter(|it| is_first && it.outbox.is_none());
        let keys = sources.map(|it| it.runs.keys()).sum::<u64>();
        let share = |groups: usize| keys * groups as u64 / u64::from(self.topology.topology().key_groups);

        Some(ReplayEntry {
            is_behind: !left.is_empty(),
            next_group: left.start,
            read: share((self.first_followed_group(task)..left.start).len()),
            left: share(left.len()),
        })
    }
}

/// Lets running topologies have the CPU before the calling thread.
pub(super) fn lower_priority() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::setpriority_process(Some(rustix::thread::gettid()), 10) {
        tracing::debug!(%error, "cannot lower the priority of a thread");
    }
}
