//! Checkpoints inside a lane: restoring its tasks, passing a barrier and saving their state.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use squall_component::api::{Collector, CollectorExt as _, Failure, FailureExt as _, Row};
use squall_component::checkpoint::format::{Section, SectionKind, SectionWriter, TaskEntry, load_runs};
use squall_component::checkpoint::{LaneReport, LaneStatus, Participant, Progress, STATE_FAILED, SealedTask, retry};
use squall_component::clock::nanos;
use squall_component::metrics::{UserMetrics, UserMetricsExt as _};
use squall_component::output::FlushPolicy;
use squall_component::panics;
use squall_component::program::StartError;
use squall_component::store::StoreError;
use squall_engine::event_time::BoltClock;
use squall_engine::state::{StateStore, TimeDomain};
use squall_state::{Sealed, StoredError, TaskState};
use squall_types::topology::{Checked, Keying};
use squall_types::{Code, Mark, TaskId, Timestamp};
use tracing::Instrument as _;

use super::chain::Chain;
use super::driver::{Head, Lane};
use super::node::Node;
use super::rebuild::Ceiling;

/// The rate at which each task uploads large merged runs before they are in use, in bytes per second of the checkpoint
/// interval.
const MERGED_BYTES_PER_SECOND: f64 = (16 << 20) as f64;

/// A lane's connection to the checkpoints of its slot.
#[derive(Clone)]
pub struct LaneCheckpoints {
    pub participant: Participant,
    pub status: Arc<LaneStatus>,
    pub topology: Arc<Checked>,
    /// Whether the lane's thread belongs to the slot, so that it may lower its priority.
    pub owns_thread: bool,
}

impl LaneCheckpoints {
    /// Returns `true` if failures and tokens behave as they do without checkpoints.
    pub(super) fn keeps_acks(&self) -> bool {
        self.topology.topology().keeps_acks()
    }

    /// Returns the index of a task's component, and the task's index within it.
    pub(super) fn locate(&self, task: TaskId) -> (usize, u16) {
        let component = self.topology.component_of(task).expect("a lane runs tasks of its topology");
        (component, self.topology.tasks_of(component).position(task).expect("the component has the task"))
    }

    /// Returns an entry that identifies a task and holds no data.
    pub(super) fn entry(&self, task: TaskId) -> TaskEntry {
        let (component, index) = self.locate(task);
        TaskEntry {
            component: self.topology.component(component).stored_name().to_owned(),
            index,
            ..TaskEntry::default()
        }
    }

    /// Hands the runs of a task to the participant.
    pub(super) fn upload_runs(&self, number: u64, task: TaskId, sealed: Sealed, metrics: &UserMetrics) {
        let interval = self.topology.topology().checkpoints.as_ref().map_or_default(|it| it.interval);
        self.participant.report(LaneReport::Runs(Box::new(SealedTask {
            id: self.participant.generation().id(number),
            task,
            entry: self.entry(task),
            sealed,
            allowance: (interval.as_secs_f64() * MERGED_BYTES_PER_SECOND) as usize,
            uploaded: metrics.counter("state_uploaded_bytes"),
        })));
    }

    /// Returns the error for a task that cannot be restored.
    pub(super) fn restore_error(&self, task: TaskId, code: Code, cause: &dyn std::fmt::Display) -> StartError {
        let component = self.topology.component(self.locate(task).0).id.clone();
        StartError::Prepare {
            component,
            task,
            what: format!("cannot restore the checkpoint: {cause}"),
            code: Some(code),
        }
    }
}

/// The checkpoint entries of a head that runs its own tasks, such as a source or a sink.
pub struct HeadEntries {
    pub entries: Vec<TaskEntry>,
    /// Whether every source task has been assigned all its listed splits.
    pub all_assigned: bool,
}

impl<H: Head> Lane<H> {
    /// Makes the lane take part in checkpoints.
    #[must_use]
    pub fn with_checkpoints(mut self, checkpoints: Option<LaneCheckpoints>) -> Self {
        if let Some(checkpoints @ LaneCheckpoints { participant, .. }) = &checkpoints {
            if !checkpoints.keeps_acks() {
                self.chain.run.open_tokens = Some(0);
                self.chain.nodes.iter_mut().for_each(|node| node.rolls_back = true);
            }
            let requester = participant.clone();
            self.chain.run.request_checkpoint = Some(Box::new(move |delay| requester.request_after(delay)));
            let reporter = participant.clone();
            self.chain.run.report_output = Some(Box::new(move || reporter.report(LaneReport::Output)));
            self.chain.run.next_checkpoint = participant.generation().first_checkpoint;
            self.bypass_replay(checkpoints);
            self.chain.nodes.iter_mut().for_each(|node| node.participant = Some(participant.clone()));
        }
        Self { ceiling: checkpoints.as_ref().and_then(Ceiling::of), checkpoints, ..self }
    }

    /// Returns the slot's state after the coordinator's commands so far, or `None` without checkpoints.
    #[inline]
    pub(super) fn progress(&self) -> Option<Progress> {
        self.checkpoints.as_ref().map(|checkpoints| checkpoints.participant.progress())
    }

    /// Returns `true` if ticks and timers must wait. With acks, they continue until a last barrier has passed this lane,
    /// because they may finish the trees for which it waits.
    pub(super) fn is_frozen(&self) -> bool {
        let awaits_barrier = |it: &LaneCheckpoints| {
            it.keeps_acks() && it.status.saved.load(Ordering::Relaxed) < it.participant.progress().barrier
        };
        self.control.is_frozen() && !self.checkpoints.as_ref().is_some_and(awaits_barrier)
    }

    /// Restores the watermarks, state and positions of the prepared tasks. Returns early if the slot stops.
    pub async fn restore(&mut self) -> Result<(), StartError> {
        let Some(checkpoints) = self.checkpoints.clone() else { return Ok(()) };
        let control = self.control.clone();
        let restored = async {
            for node in 0..self.chain.nodes.len() {
                self.restore_node(&checkpoints, node).await?;
                self.rekey_node(&checkpoints, node).await?;
                self.follow_old_state(&checkpoints, node).await?;
            }
            H::restore(self, &checkpoints).await.inspect(|()| tracing::debug!("restored a lane"))
        };
        let (component, task) = &checkpoints.status.head;
        let checkpoint = checkpoints.participant.generation().manifest.as_ref().map(|manifest| manifest.id.number);
        let restored = restored.instrument(tracing::debug_span!("restore", checkpoint, %component, task = task.get()));
        tokio::select! {
            biased;
            () = control.stopping() => Err(StartError::LaneEnded),
            restored = restored => restored,
        }
    }

    async fn restore_node(&mut self, checkpoints: &LaneCheckpoints, node: usize) -> Result<(), StartError> {
        let LaneCheckpoints { participant, topology, .. } = checkpoints;
        let (component, _) = checkpoints.locate(self.chain.nodes[node].outputs.task_ids[0]);
        let Some(manifest) = participant.generation().manifest_of(topology, component) else { return Ok(()) };
        if node > 0 || checkpoints.status.inbox.is_some() {
            // The number of tasks may have changed, so combine the saved times of all tasks. Keyed tasks take the
            // highest, because a key's closed windows must not reopen.
            let tasks = manifest.tasks_of(topology.component(component).stored_name());
            let is_keyed = !matches!(topology.keying(component), Keying::No(_));
            let saved = |time: fn(&TaskEntry) -> Option<i64>, highest: bool| {
                let times = tasks.iter().map(time);
                if highest { times.max() } else { times.min() }.flatten().map(Timestamp::from_micros)
            };
            let (watermark, floor) = (saved(|it| it.watermark, is_keyed), saved(|it| it.floor, is_keyed));
            // Take the peak only from this lane's predecessors. An idle task saves the maximum, which would make every
            // window here look closed.
            let own = self.chain.nodes[node].outputs.task_ids.iter().map(|task| checkpoints.locate(*task).1);
            let inherited = own.flat_map(|index| manifest.predecessors(topology, component, index));
            let peak = inherited.filter_map(|task| task.peak).max().map(Timestamp::from_micros);
            self.chain.run.times[node] = BoltClock::restored(watermark, floor, peak);
            self.chain.nodes[node].emitted_until = saved(|it| it.emitted_until, true);
        }

        // All tasks continue from one time, because a later rescale mixes their entries.
        let saved_tasks = manifest.tasks_of(topology.component(component).stored_name());
        let clock_ms = saved_tasks.iter().filter_map(|task| task.runs.clock_ms).max().unwrap_or(manifest.taken_at_ms);

        for cell in &mut self.chain.nodes[node].tasks {
            cell.state.stored.restore_clock(clock_ms);
            let task = cell.info.task;
            let mut reader =
                manifest.read_state(participant.store().clone(), topology, component, checkpoints.locate(task).1);
            let unreadable = |error: StoreError| checkpoints.restore_error(task, error.code(), &error);
            while let Some((group, bytes)) = retry!(reader.next()).map_err(unreadable)? {
                guarded(&mut cell.state, |state| state.restore(group, &bytes))
                    .map_err(|error| checkpoints.restore_error(task, STATE_FAILED, &error))?;
            }
            // A trial restore skips the runs. They are decoded only when they are read, so loading them would detect no
            // errors.
            if !participant.generation().is_trial() {
                let index = checkpoints.locate(task).1;
                let saved = manifest.predecessors(topology, component, index).map(|task| &task.runs).collect();
                let groups = manifest.inherited_groups(topology, component, index);
                let pool = cell.state.stored.pool().clone();
                let downloads = pool.allows_downloads().then(|| participant.downloads());
                let (runs, horizons) =
                    load_runs(participant.store(), &pool, saved, groups, downloads).await.map_err(unreadable)?;
                cell.state.stored.adopt(runs, horizons);
            }
        }
        Ok(())
    }

    /// Passes the restored in-memory tables of all of a component's tasks to each task in the node that
    /// [rekeys](squall_component::api::Hints::rekey).
    async fn rekey_node(&mut self, checkpoints: &LaneCheckpoints, node: usize) -> Result<(), StartError> {
        let LaneCheckpoints { participant, topology, .. } = checkpoints;
        let (component, _) = checkpoints.locate(self.chain.nodes[node].outputs.task_ids[0]);
        let Some(manifest) = participant.generation().manifest_of(topology, component) else { return Ok(()) };
        let Chain { nodes, run, .. } = &mut self.chain;
        let Node { tasks, outputs, hints, .. } = &mut nodes[node];
        let key_groups = topology.topology().key_groups;

        for (number, (cell, hints)) in (0..).zip(tasks.iter_mut().zip(hints)) {
            let Some(rekey) = &mut hints.rekey else { continue };
            let task = cell.info.task;
            let unreadable = |error: StoreError| checkpoints.restore_error(task, error.code(), &error);
            let failed = |cause: &dyn std::fmt::Display| checkpoints.restore_error(task, STATE_FAILED, cause);
            for index in 0..topology.tasks_of(component).count() {
                let mut reader = manifest.read_state(participant.store().clone(), topology, component, index);
                while let Some((group, bytes)) = retry!(reader.next()).map_err(unreadable)? {
                    let mut old = StateStore::new(key_groups, 0);
                    old.restore(group, &bytes).map_err(|error| failed(&error))?;
                    let mut out = Collector::new(outputs, &mut cell.state, run, Row::none(number));
                    rekey(group, old, &mut out).map_err(|error| failed(&error.describe()))?;
                }
            }
        }
        Ok(())
    }

    /// Waits for the coordinator's first command, so that no tick, timer or sink runs before all slots are ready.
    pub(super) async fn await_start(&mut self) {
        while self.progress().is_some_and(|progress| !progress.running) && !self.is_stopping() {
            self.transfer.mailbox.notified().await;
        }

        // Later rounds only keep up with the input, and would never catch up on a busy machine.
        if self.checkpoints.as_ref().is_some_and(|it| it.owns_thread && it.participant.generation().is_first_round()) {
            super::rebuild::lower_priority();
        }
    }

    /// Finishes the work that precedes a barrier, forwards the barrier and saves all tasks. Takes no rows meanwhile.
    ///
    /// If the slot stops or a task fails first, the lane does not report, so the checkpoint never commits.
    pub(super) async fn pass_barrier(&mut self, checkpoints: &LaneCheckpoints, number: u64) {
        checkpoints.status.saving.store(true, Ordering::Relaxed);
        checkpoints.participant.reset_changed();
        tracing::trace!("reached the barrier");
        self.chain.refresh_routes();
        let Some(HeadEntries { mut entries, all_assigned }) = H::save(self, checkpoints, number).await else { return };
        if !self.settle(checkpoints).await {
            return;
        }
        self.chain.run.next_checkpoint = number + 1;
        if !checkpoints.participant.generation().is_shadow {
            self.chain.end_bypass();
        }
        for outputs in self.chain.nodes.iter().map(|node| &node.outputs) {
            outputs.tap.iter().for_each(|tap| outputs.task_ids.iter().for_each(|task| tap.barrier(*task, number)));
        }
        // Forward the barrier first, so that the receivers save their state while this lane saves its own.
        self.forward_mark(Mark::Barrier(number)).await;
        let began_ns = self.chain.wake();
        for node in 0..self.chain.nodes.len() {
            let times = self.chain.run.times[node];
            let [watermark, floor, peak] =
                [times.watermark(), times.floor(), times.floor().and(times.peak())].map(|at| at.map(Timestamp::micros));
            if node == 0 && checkpoints.status.inbox.is_some() {
                entries.iter_mut().for_each(|entry| (entry.watermark, entry.floor) = (watermark, floor));
            }

            let has_rejected = self.chain.nodes[node].user_metrics.has_rejected();
            let emitted_until = self.chain.nodes[node].emitted_until.map(Timestamp::micros);
            let emitted_until = emitted_until.filter(|_| floor.is_some() && emitted_until > floor);
            if node == 0 {
                entries.iter_mut().for_each(|entry| entry.has_rejected = has_rejected);
            }

            for index in 0..self.chain.nodes[node].tasks.len() {
                let Some(state) = self.save_state(checkpoints, number, (node, index)).await else { return };
                let cell = &mut self.chain.nodes[node].tasks[index];
                let task = cell.info.task;
                let replay = checkpoints.pass_followed(task, &mut cell.state.stored);
                entries.push(TaskEntry {
                    state,
                    watermark,
                    floor,
                    peak,
                    has_rejected,
                    emitted_until,
                    replay,
                    ..checkpoints.entry(task)
                });
            }
        }
        let is_stored = self.chain.nodes[0].tasks.iter().any(|cell| cell.state.stored.is_used());
        let has_state = is_stored || entries.iter().any(TaskEntry::has_state);
        let pause_ns = if has_state { self.chain.wake() - began_ns } else { 0 };
        if !self.is_stopping() {
            tracing::debug!(pause_us = pause_ns / 1_000, "saved a lane");
            checkpoints.status.saved.store(number, Ordering::Release);
            checkpoints.status.saving.store(false, Ordering::Relaxed);
            checkpoints.participant.report(LaneReport::Saved { entries, pause_ns, all_assigned });
        }
    }

    /// Fires due event-time timers, flushes the bolts and waits for their tokens. Ticks and timers continue during the
    /// wait, because bolts often ack there. Returns `false` if the slot stops or a task fails.
    async fn settle(&mut self, checkpoints: &LaneCheckpoints) -> bool {
        let timeout = checkpoints.topology.topology().message_timeout;
        // Count only the wait for tokens towards the timeout. While a slow receiver blocks a flush, no tick can run to
        // ack them.
        let mut left_ns = nanos(timeout);
        loop {
            while let Some(until) = self.chain.due_timers(TimeDomain::Event) {
                if checkpoints.participant.has_failed() || !self.fire_timers(TimeDomain::Event, until).await {
                    return false;
                }
            }
            self.chain.run.is_at_barrier = true;
            self.flush_bolts().await;
            self.chain.run.is_at_barrier = false;
            self.chain.take_returns();
            if self.is_stopping() || checkpoints.participant.has_failed() {
                return false;
            }
            if std::mem::take(&mut self.chain.run.must_flush_again) {
                self.chain.wake();
                self.yield_if_due().await;
                continue;
            }
            if self.chain.run.open_tokens.is_none_or(|open| open == 0) {
                return true;
            }
            if left_ns == 0 {
                let node = &self.chain.nodes[self.chain.run.keeping_node()];
                let cause = format!("a token was not acked within {timeout:?} of a checkpoint barrier");
                checkpoints.participant.fail_task(&node.component, node.outputs.task_ids[0], &cause);
                return false;
            }
            self.send(FlushPolicy::All).await;
            let until_ns = self.chain.wake().saturating_add(left_ns);
            self.await_callbacks(until_ns).await;
            left_ns = until_ns.saturating_sub(self.chain.wake());
        }
    }

    /// Hands a task's stored state to the participant, which uploads its changes in the background.
    fn seal(
        &mut self,
        checkpoints: &LaneCheckpoints,
        number: u64,
        (node, index): (usize, usize),
    ) -> Result<(), String> {
        let (now, node) = (self.chain.run.clock.now(), &mut self.chain.nodes[node]);
        let (task, state) = (node.tasks[index].info.task, &mut node.tasks[index].state);
        if state.stored.is_blank() {
            return Ok(());
        }
        state.stored.set_now(now);
        let sealed = guarded(state, |state| state.stored.seal())?;
        node.publish_state(index);
        checkpoints.upload_runs(number, task, sealed, &node.user_metrics);
        Ok(())
    }

    /// Fails a task whose state cannot be saved, and with it the checkpoint.
    fn fail_save(&self, (node, index): (usize, usize), error: &str) {
        let failure = Failure::from(format!("{STATE_FAILED}: cannot save its state: {error}"));
        self.chain.nodes[node].end_generation(index, &failure.describe());
        self.chain.nodes[node].record_error(index, &failure, false);
    }

    /// Seals a task's stored state, and encodes its in-memory tables one key group at a time. Returns `None` if the slot
    /// stops or the encoding fails.
    async fn save_state(
        &mut self,
        checkpoints: &LaneCheckpoints,
        number: u64,
        (node, index): (usize, usize),
    ) -> Option<Section> {
        self.seal(checkpoints, number, (node, index)).inspect_err(|error| self.fail_save((node, index), error)).ok()?;
        let participant = &checkpoints.participant;
        let cell = &self.chain.nodes[node].tasks[index];
        let (task, groups) = (cell.info.task, cell.state.memory.held_groups());
        let mut writer = SectionWriter::new(participant.generation().id(number), task, SectionKind::State);
        for group in groups {
            let snapshot =
                guarded(&mut self.chain.nodes[node].tasks[index].state, |it| Ok(it.memory.snapshot(group)?));
            writer.push(group, &snapshot.inspect_err(|error| self.fail_save((node, index), error)).ok()?);
            participant.upload(writer.take_parts());
            self.chain.wake();
            self.yield_if_due().await;
            if self.is_stopping() {
                return None;
            }
        }
        let (section, parts) = writer.finish();
        participant.upload(parts);
        Some(section)
    }
}

/// Runs `action` on a task's state. A panic in the user's serde code becomes an error.
pub(super) fn guarded<T>(
    state: &mut TaskState,
    action: impl FnOnce(&mut TaskState) -> Result<T, StoredError>,
) -> Result<T, String> {
    match catch_unwind(AssertUnwindSafe(|| action(state))) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(format!("{}: {error}", error.code())),
        Err(panic) => Err(format!("the state type's serde code {}", panics::take(&*panic))),
    }
}
