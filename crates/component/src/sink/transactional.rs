//! The part of a sink's writer that stages at barriers and commits after checkpoints.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt as _;
use futures_util::future::OptionFuture;
use squall_engine::state::decode_value;
use squall_types::topology::settings::{EARLY_COMMIT, STAGE_AT_DESTINATION};
use squall_types::{KeyGroup, Schema};
use tokio::time::{Instant, sleep_until};
use tracing::Instrument as _;

use super::parts::{self, PartWriter};
use super::reconcile::REPORT_EVERY;
use super::staging::{self, Stager};
use super::writer::{Driver, Message, Open, Stopped, cleared, retry_call};
use super::{BackgroundCommit, Chunk, CommitId, CompleteResult, Rejects, Sink, SinkError, StagedParts, findings};
use crate::checkpoint::format::{Section, SectionKind, SectionReader, SectionWriter};
use crate::checkpoint::{LaneReport, Participant, STATE_FAILED, retry};
use crate::output::reject::OnError;
use crate::store::StoreError;
use crate::task::TaskInfo;

/// Output is split into parts if this many full batches arrive between a barrier's announcement and the barrier itself.
/// A task's queues hold fewer, so a barrier that only waits behind queued rows causes no split. Each further part is
/// one batch, because encoding and committing a part needs several times its size in memory.
const BATCHES_BEFORE_PARTS: usize = 3;
/// Output waits for the count of stale keys, so a count that keeps failing is given up and reported.
const COUNT_ATTEMPTS: u32 = 6;

/// The output of one checkpoint.
enum Output<T> {
    Whole(Arc<T>),
    /// The parts are in the checkpoint store.
    Parts(Section),
}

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
    fn commit_id(&self, task_index: usize, checkpoint: u64) -> CommitId {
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
        files.into_iter().for_each(|file| self.participant.report(LaneReport::Part(file)));
        let output = whole.map_or_else(|| Output::Parts(section.clone()), Output::Whole);
        Ok((section, output))
    }
}

fn commit_span(id: &CommitId, repeated: bool) -> tracing::Span {
    tracing::debug_span!(
        "commit",
        checkpoint = id.checkpoint(),
        component = id.component(),
        index = id.task_index(),
        repeated
    )
}

fn unsaved(cause: String) -> Stopped {
    Stopped::new(format!("cannot save the staged output: {cause}"))
}

impl Driver {
    /// Lets the sink finish the output of the lost topology whose checkpoint this one starts from.
    pub(super) async fn finish_abandoned<S: Sink>(
        &mut self,
        sink: &mut S,
        checkpoints: &SinkCheckpoints,
    ) -> Result<(), Stopped> {
        let SinkCheckpoints { participant, info, .. } = checkpoints;
        let manifest = participant.generation().manifest.as_ref();
        let Some(abandoned) = manifest.and_then(|manifest| manifest.abandoned.as_ref()) else { return Ok(()) };

        for entry in &abandoned.tasks {
            let index = usize::from(entry.index);
            if entry.component != info.stored_name() || index % info.tasks != info.index {
                continue;
            }

            let unreadable = |error: StoreError| {
                Stopped::new(format!("cannot restore the staged output: {}: {error}", error.code()))
            };
            let mut reader = SectionReader::new(participant.store().clone(), &entry.staged);
            let mut record = retry!(reader.next()).map_err(unreadable)?;
            if record.as_ref().is_some_and(|(group, _)| *group == parts::GROUP) {
                // Only the first part continues the output of earlier checkpoints.
                record = retry!(reader.next()).map_err(unreadable)?;
            }

            // An update may have given the name to another type of sink.
            let Some(staged) = record.and_then(|(_, bytes)| staging::decode_committed::<S::Staged>(&bytes)) else {
                continue;
            };
            let id = CommitId::new(&abandoned.id.lineage.to_string(), &entry.component, index, abandoned.id.number);
            retry_call!(self, sink.finish_abandoned(id.clone(), &staged));
        }
        Ok(())
    }

    /// Repeats the commits of the restored checkpoint. A task also takes over those of tasks that no longer exist.
    ///
    /// After a clean stop, the output is committed, and the sink only verifies it.
    pub(super) async fn repeat_commits<S: Sink>(
        &mut self,
        sink: &mut S,
        checkpoints: &SinkCheckpoints,
    ) -> Result<(), Stopped> {
        let SinkCheckpoints { participant, info, .. } = checkpoints;
        let generation = participant.generation();
        // Commit only output of this lineage, because a savepoint's output belongs to another topology.
        let own = generation.manifest.as_ref().filter(|manifest| manifest.id.lineage == generation.lineage);
        let Some(manifest) = own else { return Ok(()) };
        let resumed = generation.resumed.iter().filter(|(_, entry)| entry.component == info.stored_name());
        let restored = manifest.tasks_of(info.stored_name()).iter();
        let entries: Vec<_> = resumed
            .map(|(number, entry)| (*number, entry, true))
            .chain(restored.map(|entry| (manifest.id.number, entry, generation.repeats_commits)))
            .filter(|(_, entry, _)| usize::from(entry.index) % info.tasks == info.index)
            .collect();
        for (number, entry, repeats) in entries {
            let unreadable = |cause: String| Stopped::new(format!("cannot restore the staged output: {cause}"));
            let mut reader = SectionReader::new(participant.store().clone(), &entry.staged);
            let record = retry!(reader.next()).map_err(|error| unreadable(format!("{}: {error}", error.code())))?;
            let Some((group, bytes)) = record else { continue };
            if !repeats {
                // Skip output that cannot be decoded. After a clean stop, an update may have given the name to another
                // type of sink.
                if let Some(committed) = staging::decode_committed::<S::Staged>(&bytes) {
                    retry_call!(self, sink.verify(&committed));
                }
                continue;
            }
            let staged = match group == parts::GROUP {
                true => Output::Parts(entry.staged.clone()),
                false => {
                    let area = sink.staging_area();
                    let bytes = retry_call!(self, staging::resolve(area.as_ref(), &bytes).map_err(SinkError::retry));
                    let decoded =
                        decode_value(&bytes).map_err(|error| unreadable(format!("{STATE_FAILED}: {error}")))?;
                    Output::Whole(Arc::new(decoded))
                }
            };
            let id = checkpoints.commit_id(entry.index.into(), number);
            let span = commit_span(&id, true);
            let is_first = entry.index == 0 && number == manifest.id.number;
            let result = self.reconciler.as_ref().filter(|_| is_first).and_then(|it| it.result_in(manifest));
            self.commit(sink, checkpoints, id, (&staged, Open::default()), result, &mut Open::default())
                .instrument(span)
                .await?;
        }
        Ok(())
    }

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

        // The rows since the last barrier, and the output that waits for its checkpoint.
        let (mut open, mut waiting) = (Open::default(), None::<(u64, Output<S::Staged>, Open)>);
        // The last barrier that has arrived, and the parts that precede the next.
        let (mut arrived, mut parts) = (0, None::<PartWriter>);
        // The size of the rows since the next barrier was announced, or since the last part.
        let mut late_bytes = 0;
        // The time at which the sink needs a commit without new rows.
        let mut due_at = None;
        let mut report_at = Instant::now() + REPORT_EVERY;
        let mut stager = checkpoints.stager(sink);
        let commits_early = EARLY_COMMIT.get(&info.config) == Some(true);
        let mut may_report = commits_early;
        loop {
            // Rows that precede an announced barrier need no further checkpoint.
            if may_report && open.rows > 0 && participant.progress().barrier <= arrived {
                may_report = false;
                participant.report(LaneReport::Output);
            }

            let awaited = waiting.as_ref().map_or(u64::MAX, |(checkpoint, ..)| *checkpoint);
            let has_stale_keys = self.reconciler.as_ref().is_some_and(|it| it.has_stale_keys());
            let message = tokio::select! {
                biased;
                () = participant.until(|progress| progress.committed >= awaited || progress.closed.is_some()) => None,
                () = sleep_until(report_at), if has_stale_keys => {
                    report_at = Instant::now() + REPORT_EVERY;
                    self.reconciler.iter().for_each(|reconciler| reconciler.report());
                    continue;
                }
                message = self.receive() => Some(message),
                Some(()) = OptionFuture::from(due_at.map(sleep_until)) => {
                    due_at = None;
                    participant.mark_changed();
                    continue;
                }
            };
            match message {
                Some(Some(Message::Rows(chunk))) => {
                    let began = Instant::now();
                    let announced = participant.progress().barrier;
                    let bytes_before = open.bytes;
                    self.write_filtered(sink, chunk, &mut open).await?;

                    late_bytes = if announced > arrived { late_bytes + open.bytes - bytes_before } else { 0 };
                    self.publish(&mut open, began.elapsed());
                    let batches = if parts.is_some() { 1 } else { BATCHES_BEFORE_PARTS };
                    if late_bytes > sink.batching().max_bytes.saturating_mul(batches) && sink.stages_in_parts() {
                        self.stage_part(sink, checkpoints, announced, &mut parts, &mut stager).await?;
                        late_bytes = 0;
                    }
                }
                Some(Some(Message::Barrier(checkpoint))) => {
                    self.end_result(sink, checkpoint, &mut open).await?;
                    let staged = retry_call!(self, sink.stage());
                    let (section, staged) =
                        checkpoints.save::<S>(checkpoint, staged, parts.take(), &mut stager).await?;
                    // The coordinator cannot see the cost of output at the destination.
                    may_report = commits_early && !stager.has_files(checkpoint);
                    (self.link.progress().staged, arrived, late_bytes) = (Some(section), checkpoint, 0);
                    self.link.lane.notify();
                    waiting = Some((checkpoint, staged, std::mem::take(&mut open)));
                }
                Some(None) => return Ok(false),
                None => {
                    let Some((checkpoint, staged, rows)) = waiting.take() else { return Ok(true) };
                    let id = checkpoints.commit_id(info.index, checkpoint);
                    let span = commit_span(&id, false);
                    let result = retry_call!(self, self.complete_result(checkpoint));

                    stager.clean_up(checkpoint).await;
                    let commit = self.commit(sink, checkpoints, id, (&staged, rows), result, &mut open);
                    let has_rejected = commit.instrument(span).await?;

                    // Only a further checkpoint can commit rejected rows and release staged files.
                    if participant.progress().last && (has_rejected || stager.has_files(checkpoint)) {
                        participant.report(LaneReport::Request);
                    }
                    due_at = sink.commit_due_in().and_then(|delay| Instant::now().checked_add(delay));
                    participant.report(LaneReport::Committed(info.task));
                }
            }
        }
    }

    /// Writes a chunk, unless the filter collects it.
    async fn write_filtered<S: Sink>(&mut self, sink: &mut S, chunk: Chunk, open: &mut Open) -> Result<(), Stopped> {
        if let Some(chunk) = self.filter.apply(chunk) {
            return self.write(sink, chunk, open).await.map(drop);
        }

        open.chunks += 1;
        let collected = self.filter.overflow(sink.batching().max_rows);
        self.write_collected(sink, collected, open).await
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

    /// Writes rows that the filter has collected. The lane has already been told of their original chunks.
    async fn write_collected<S: Sink>(
        &mut self,
        sink: &mut S,
        chunks: Vec<Chunk>,
        open: &mut Open,
    ) -> Result<(), Stopped> {
        for chunk in chunks {
            self.write(sink, chunk, open).await?;
            open.chunks -= 1;
        }
        Ok(())
    }

    /// Writes the rows that a rebuild has collected before a barrier, and saves the keys of a first result.
    async fn end_result<S: Sink>(&mut self, sink: &mut S, checkpoint: u64, open: &mut Open) -> Result<(), Stopped> {
        let collected = self.filter.end(sink.batching().max_rows);
        if !collected.is_empty() {
            self.write_collected(sink, collected, open).await?;
            self.publish(open, Duration::ZERO);
        }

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

    async fn count_stale_keys<S: Sink>(&mut self, sink: &mut S, result: &CompleteResult) -> Result<(), Stopped> {
        let mut attempts = 0;
        let stale = retry_call!(self, async {
            attempts += 1;
            match sink.stale_keys().await {
                Err(error) if !error.is_fatal() && (result.deletes_stale || attempts < COUNT_ATTEMPTS) => Err(error),
                outcome => Ok(outcome.map_err(|error| error.to_string())),
            }
        });

        if let Some(reconciler) = &mut self.reconciler {
            reconciler.record(match stale {
                Ok(count) => findings::stale(count, result),
                Err(reason) => Some(findings::unknown(&reason)),
            });
        }
        Ok(())
    }

    /// Commits staged output and its rows. Returns `true` if that produced rows for the `rejected` stream. Rows that are
    /// written meanwhile are added to `open`.
    async fn commit<S: Sink>(
        &mut self,
        sink: &mut S,
        checkpoints: &SinkCheckpoints,
        id: CommitId,
        (staged, mut rows): (&Output<S::Staged>, Open),
        result: Option<CompleteResult>,
        open: &mut Open,
    ) -> Result<bool, Stopped> {
        let (began, mut rejects) = (Instant::now(), Rejects::default());
        self.link.committing.set(i64::try_from(rows.rows.saturating_sub(rows.refused)).unwrap_or(i64::MAX));

        result.iter().cloned().for_each(|result| sink.expect_complete(result));

        match staged {
            Output::Whole(staged) => {
                let is_committed = match sink.background_commit(staged) {
                    Some(commit) => self.commit_while_writing(sink, (commit, staged.clone()), rows.bytes, open).await?,
                    None => false,
                };
                if !is_committed {
                    retry_call!(self, sink.commit(Some(id.clone()), staged, cleared(&mut rejects)));
                }
            }
            Output::Parts(section) => {
                let mut parts = StagedParts::new(checkpoints.participant.store().clone(), section.clone());
                parts.area = sink.staging_area();
                retry_call!(self, sink.commit_parts(id.clone(), &mut parts, cleared(&mut rejects)));
            }
        }
        if let Some(result) = &result {
            self.count_stale_keys(sink, result).await?;
        }

        self.link.committing.set(0);
        self.apply_rejects(&checkpoints.schema, &rejects, &mut rows)?;
        if self.link.rejecter.on_error() == OnError::Reject {
            self.reconciler.iter_mut().for_each(|reconciler| reconciler.set_refused(rows.refused));
        }

        self.link.written.add(rows.rows.saturating_sub(rows.refused) as u64);
        tracing::debug!(rows = rows.rows, rejected = rows.refused, duration = ?began.elapsed(), "committed output");
        let has_rejected = !rows.rejected.is_empty();
        self.publish(&mut rows, began.elapsed());
        Ok(has_rejected)
    }

    /// Runs a commit on another thread. Returns `false` if it must be repeated.
    ///
    /// Meanwhile, this writes rows until `open` has `max_bytes`, so a commit that hangs still causes back-pressure.
    async fn commit_while_writing<S: Sink>(
        &mut self,
        sink: &mut S,
        (commit, staged): (BackgroundCommit<S::Staged>, Arc<S::Staged>),
        max_bytes: usize,
        open: &mut Open,
    ) -> Result<bool, Stopped> {
        let mut committing = tokio::task::spawn_blocking(move || commit(&staged));
        let joined = loop {
            tokio::select! {
                biased;
                joined = &mut committing => break joined,
                Some(message) = self.queue.recv(), if open.bytes < max_bytes && self.next.is_none() => match message {
                    Message::Rows(chunk) => {
                        self.write(sink, chunk, open).await?;
                        // The caller counts the whole commit as busy time.
                        self.publish(open, Duration::ZERO);
                    }
                    barrier @ Message::Barrier(_) => self.next = Some(barrier),
                },
            }
        };
        let Ok(result) = joined else { return Ok(false) };
        Ok(self.check(result).await?.is_some())
    }
}
