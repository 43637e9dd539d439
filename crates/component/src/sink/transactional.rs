//! The part of a sink's writer that stages at barriers and commits after checkpoints.
//!
//! [`Machine`] makes the decisions. This module waits for its events and does the I/O.

use std::sync::Arc;

use futures_util::future::OptionFuture;
use squall_types::topology::rebuild::{Difference, Mode, Part};
use squall_types::topology::settings::{EARLY_COMMIT, STAGE_AT_DESTINATION};
use squall_types::{KeyGroup, Schema};
use tokio::time::{Instant, sleep_until};
use tracing::Instrument as _;

use super::commit::{Output, commit_span};
use super::machine::{Committed, Machine, Release};
use super::parts::{self, PartWriter};
use super::staging::Stager;
use super::writer::{Driver, Message, Open, Stopped, retry_call};
use super::{Chunk, CommitId, CompleteResult, Sink, SinkError};
use crate::checkpoint::format::{OwedOutput, Section, SectionKind, SectionWriter, TaskEntry};
use crate::checkpoint::{LaneReport, Owing, Participant};
use crate::task::TaskInfo;

/// A sink task's connection to the checkpoints of its slot.
#[derive(Clone)]
pub struct SinkCheckpoints {
    /// The slot's part in checkpoints.
    pub participant: Participant,
    /// The task's description.
    pub info: TaskInfo,
    /// The schema of the rows that a commit rejects.
    pub schema: Arc<Schema>,
}

impl SinkCheckpoints {
    /// Returns the output of the restored checkpoint that the task must finish, oldest first. A task also takes over the
    /// output of tasks that no longer exist.
    pub fn restored_output(&self) -> Vec<OwedOutput> {
        let mut output = self.restored_output_of_sink();
        output.retain(|it| self.finishes(it));
        output
    }

    /// Returns `true` if checkpoints could go on while another task has yet to commit older rows of this task's keys.
    pub fn may_overtake_others(&self) -> bool {
        let is_ahead_of = |it: &OwedOutput| it.holds_others() && !self.finishes(it);
        self.can_start_late() && self.restored_output_of_sink().iter().any(is_ahead_of)
    }

    fn finishes(&self, output: &OwedOutput) -> bool {
        usize::from(output.index) % self.info.tasks == self.info.index
    }

    fn restored_output_of_sink(&self) -> Vec<OwedOutput> {
        let generation = self.participant.generation();
        let name = self.info.stored_name();
        // A savepoint's output belongs to another topology.
        let own = generation.manifest.as_ref().filter(|manifest| manifest.id.lineage == generation.lineage);
        let Some(manifest) = own else { return Vec::new() };

        let mut output = Vec::new();
        let mut add = |checkpoint: u64, entry: &TaskEntry, is_committed: bool| {
            output.extend_from_slice(&entry.owed);
            let staged = entry.staged.clone();
            output.push(OwedOutput { checkpoint, index: entry.index, staged, is_committed, is_rescaled: false });
        };
        for (checkpoint, entry) in generation.resumed.iter().filter(|(_, entry)| entry.component == name) {
            add(*checkpoint, entry, false);
        }
        for entry in manifest.tasks_of(name) {
            add(manifest.id.number, entry, !generation.repeats_commits);
        }

        output.retain(|it| !it.staged.is_empty());
        for owed in &mut output {
            owed.is_rescaled |= manifest.tasks_of(name).len() != self.info.tasks;
        }
        output
    }

    /// Returns `true` if checkpoints may begin before the sink is open. They may not for a sink that is new or gets a whole
    /// result, because its edit could then no longer be undone.
    pub(super) fn can_start_late(&self) -> bool {
        let generation = self.participant.generation();
        let restored = generation.tasks_of(self.info.stored_name());
        let has_keys = restored.iter().any(|task| task.target.as_ref().is_some_and(|it| it.keys.is_some()));
        let is_adopted = generation.manifest.as_ref().is_some_and(|it| it.abandoned.is_some());

        let continues = |part: &Part| part.mode == Mode::Mute || part.difference == Difference::ChangedRows;

        !restored.is_empty()
            && self.info.rebuild.as_ref().is_none_or(continues)
            && generation.resumed.is_empty()
            && !has_keys
            && !is_adopted
    }

    /// Returns `true` if the sink was [independent](super::Coupling::Independent) at the restored checkpoint.
    pub(super) fn was_independent(&self) -> bool {
        let restored = self.participant.generation().tasks_of(self.info.stored_name());
        restored.iter().all(|task| task.is_independent)
    }

    pub(super) fn commit_id(&self, task_index: usize, checkpoint: u64) -> CommitId {
        let lineage = self.participant.generation().lineage.to_string();
        CommitId::new(&lineage, self.info.stored_name(), task_index, checkpoint)
    }

    fn section_writer(&self, checkpoint: u64) -> SectionWriter {
        SectionWriter::new(self.participant.generation().id(checkpoint), self.info.task, SectionKind::Staged)
    }

    fn stager(&self, sink: &impl Sink) -> Stager {
        let area = sink.staging_area().filter(|_| STAGE_AT_DESTINATION.get(&self.info.config) == Some(true));
        Stager::new(area, self.participant.generation(), self.info.stored_name(), self.info.index)
    }

    /// Hands staged output to the uploader, after any earlier parts. Returns its place in the checkpoint.
    async fn save<S: Sink>(
        &self,
        checkpoint: u64,
        staged: S::Staged,
        earlier: Option<PartWriter>,
        stager: &mut Stager,
    ) -> Result<(Section, Output<S::Staged>), Stopped> {
        let staged = Arc::new(staged);
        let record = stager.stage(checkpoint, parts::encode::<S>(&staged).map_err(unsaved)?).await;

        let ((section, files), whole) = match earlier {
            Some(mut parts) => {
                parts.push(record).await.map_err(unsaved)?;
                (parts.finish(), None)
            }
            None => {
                let mut writer = self.section_writer(checkpoint);
                writer.push_shared(KeyGroup::NONE, record);
                (writer.finish(), Some(staged))
            }
        };
        self.participant.upload(files);
        let output = whole.map_or_else(|| Output::Parts(section.clone()), Output::Whole);
        Ok((section, output))
    }
}

fn unsaved(cause: String) -> Stopped {
    Stopped::new(format!("cannot save the staged output: {cause}"))
}

/// The state of a task between events. `T` is the sink's staged output.
struct Transactions<'a, T> {
    checkpoints: &'a SinkCheckpoints,
    /// Holds the output that waits for its checkpoint, with its rows.
    machine: Machine<(Output<T>, Open)>,
    /// The rows since the last barrier.
    open: Open,
    /// The parts that precede the next barrier.
    parts: Option<PartWriter>,
    stager: Stager,
}

/// A reason for a task to wake up.
enum Event {
    /// The awaited checkpoint is durable, or the slot closes.
    Released,
    StaleReportDue,
    /// `None` if the queue has closed.
    Received(Option<Message>),
    CommitDue,
}

impl Driver {
    /// Writes, stages and commits until the last checkpoint is committed. Returns `false` if the slot stops first.
    pub(super) async fn run_transactions<S: Sink>(
        &mut self,
        sink: &mut S,
        checkpoints: &SinkCheckpoints,
    ) -> Result<bool, Stopped> {
        let SinkCheckpoints { participant, info, .. } = checkpoints;
        if let Some((reconciler, identity)) = self.reconciler.as_mut().zip(sink.target_identity()) {
            reconciler.set_identity(identity);
        }

        let commits_early = EARLY_COMMIT.get(&info.config) == Some(true);
        let mut state = Transactions {
            checkpoints,
            machine: Machine::new(Instant::now(), commits_early),
            open: Open::default(),
            parts: None,
            stager: checkpoints.stager(sink),
        };

        loop {
            if state.machine.poll_early_commit(state.open.rows, || participant.progress().barrier) {
                participant.report(LaneReport::Output);
            }

            // Only the wait races with other events. An event is handled to its end before the next one is taken.
            match self.next_event(participant, &state.machine).await {
                Event::Released => match state.machine.release() {
                    Release::Commit(checkpoint, output) => {
                        self.commit_checkpoint(sink, &mut state, checkpoint, output).await?;
                    }
                    Release::Close => return Ok(true),
                },
                Event::StaleReportDue => {
                    state.machine.on_stale_report(Instant::now());
                    if let Some(reconciler) = &self.reconciler {
                        reconciler.report();
                    }
                }
                Event::Received(Some(Message::Rows(chunk))) => self.write_rows(sink, &mut state, chunk).await?,
                Event::Received(Some(Message::Barrier(checkpoint))) => {
                    self.stage_checkpoint(sink, &mut state, checkpoint).await?;
                }
                Event::Received(None) => return Ok(false),
                Event::CommitDue => {
                    state.machine.on_commit_due();
                    participant.mark_changed();
                }
            }
        }
    }

    /// Waits for the next event. Each branch is cancel safe, so one that loses the race drops no message.
    async fn next_event<T>(&mut self, participant: &Participant, machine: &Machine<T>) -> Event {
        let has_stale_keys = self.reconciler.as_ref().is_some_and(|it| it.has_stale_keys());

        // The order keeps a busy queue from starving a commit or the report of stale keys.
        tokio::select! {
            biased;
            () = participant.until(|it| machine.can_release(it.committed, it.closed.is_some())) => Event::Released,
            () = sleep_until(machine.stale_report_at()), if has_stale_keys => Event::StaleReportDue,
            message = self.receive() => Event::Received(message),
            Some(()) = OptionFuture::from(machine.commit_due_at().map(sleep_until)) => Event::CommitDue,
        }
    }

    /// Writes a chunk, and stages a part if too many rows precede a delayed barrier.
    async fn write_rows<S: Sink>(
        &mut self,
        sink: &mut S,
        state: &mut Transactions<'_, S::Staged>,
        chunk: Chunk,
    ) -> Result<(), Stopped> {
        let began = Instant::now();
        let announced = state.checkpoints.participant.progress().barrier;
        let bytes_before = state.open.bytes;
        self.write(sink, chunk, &mut state.open).await?;
        self.publish(&mut state.open, began.elapsed());

        state.machine.on_rows(state.open.bytes - bytes_before, announced);
        if state.machine.is_part_full(sink.batching().max_bytes) && sink.stages_in_parts() {
            self.stage_part(sink, state.checkpoints, announced, &mut state.parts, &mut state.stager).await?;
            state.machine.on_part_staged();
        }
        Ok(())
    }

    /// Stages the rows before a barrier, and answers the barrier.
    async fn stage_checkpoint<S: Sink>(
        &mut self,
        sink: &mut S,
        state: &mut Transactions<'_, S::Staged>,
        checkpoint: u64,
    ) -> Result<(), Stopped> {
        self.save_keys(checkpoint).await?;
        self.update_standing(sink);
        let staged = retry_call!(self, sink.stage());
        let earlier = state.parts.take();
        let (section, output) = state.checkpoints.save::<S>(checkpoint, staged, earlier, &mut state.stager).await?;

        self.link.progress().staged = Some(section);
        self.link.lane.notify();

        let mut rows = std::mem::take(&mut state.open);
        let published = self.link.published_chunks.load(std::sync::atomic::Ordering::Relaxed);
        rows.staged_chunks = Some(published + rows.chunks as u64);
        state.machine.on_barrier(checkpoint, (output, rows), state.stager.has_files(checkpoint));
        Ok(())
    }

    /// Commits the output of a durable checkpoint, and tells the coordinator.
    async fn commit_checkpoint<S: Sink>(
        &mut self,
        sink: &mut S,
        state: &mut Transactions<'_, S::Staged>,
        checkpoint: u64,
        (output, rows): (Output<S::Staged>, Open),
    ) -> Result<(), Stopped> {
        let checkpoints = state.checkpoints;
        let SinkCheckpoints { participant, info, .. } = checkpoints;
        let id = checkpoints.commit_id(info.index, checkpoint);
        let span = commit_span(&id, false);
        let result = retry_call!(self, self.complete_result(checkpoint));

        state.stager.clean_up(checkpoint, participant.progress().owing != Owing::Nothing).await;
        let commit = self.commit(sink, checkpoints, id, (&output, rows), result, &mut state.open);
        let has_rejected = commit.instrument(span).await?;

        let is_last = participant.progress().last;
        let committed = Committed { is_last, has_rejected, has_files: state.stager.has_files(checkpoint) };
        if committed.needs_checkpoint() {
            participant.report(LaneReport::Request);
        }

        let due_in = sink.commit_due_in();
        state.machine.on_committed(Instant::now(), due_in);

        self.update_standing(sink);
        self.link.standing.set_committed(checkpoint);
        self.link.lane.notify();
        if self.link.standing.take_report(checkpoint) {
            participant.report(LaneReport::Committed(info.task));
        }
        Ok(())
    }

    /// Stages the rows so far as a part of a checkpoint's output.
    async fn stage_part<S: Sink>(
        &mut self,
        sink: &mut S,
        checkpoints: &SinkCheckpoints,
        checkpoint: u64,
        parts: &mut Option<PartWriter>,
        stager: &mut Stager,
    ) -> Result<(), Stopped> {
        let staged = Arc::new(retry_call!(self, sink.stage()));
        let record = stager.stage(checkpoint, parts::encode::<S>(&staged).map_err(unsaved)?).await;
        drop(staged);

        let store = checkpoints.participant.store().clone();
        let create = || PartWriter::new(checkpoints.section_writer(checkpoint), store, self.link.health.clone());
        parts.get_or_insert_with(create).push(record).await.map_err(unsaved)
    }

    /// Saves the keys of a first result.
    async fn save_keys(&mut self, checkpoint: u64) -> Result<(), Stopped> {
        if let Some(reconciler) = &mut self.reconciler {
            let entry = reconciler.save(checkpoint).await.map_err(unsaved)?;
            self.link.progress().target = entry;
        }
        Ok(())
    }

    async fn complete_result(&mut self, checkpoint: u64) -> Result<Option<CompleteResult>, SinkError> {
        let Some(reconciler) = &mut self.reconciler else { return Ok(None) };
        reconciler.result_of(checkpoint).await
    }
}
