//! Commits the staged output of one checkpoint.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::writer::{Driver, Message, Open, Stopped, cleared, retry_call, retry_commit};
use super::{BackgroundCommit, CommitId, CompleteResult, Rejects, Sink, SinkCheckpoints, StagedParts, findings};
use crate::checkpoint::format::Section;
use crate::output::reject::OnError;

/// Output waits for the count of stale keys, so a count that keeps failing is given up and reported.
const COUNT_ATTEMPTS: u32 = 6;

/// The output of one checkpoint.
pub(super) enum Output<T> {
    Whole(Arc<T>),
    /// The parts are in the checkpoint store.
    Parts(Section),
}

pub(super) fn commit_span(id: &CommitId, repeated: bool) -> tracing::Span {
    tracing::debug_span!(
        "commit",
        checkpoint = id.checkpoint(),
        component = id.component(),
        index = id.task_index(),
        repeated
    )
}

impl Driver {
    /// Commits staged output and its rows. Returns `true` if that produced rows for the `rejected` stream. Rows that
    /// are written meanwhile are added to `open`.
    pub(super) async fn commit<S: Sink>(
        &mut self,
        sink: &mut S,
        checkpoints: &SinkCheckpoints,
        id: CommitId,
        (staged, mut rows): (&Output<S::Staged>, Open),
        result: Option<CompleteResult>,
        open: &mut Open,
    ) -> Result<bool, Stopped> {
        let began = Instant::now();
        let schema = &checkpoints.schema;
        let mut rejects = Rejects::default();
        self.link.committing.set(i64::try_from(rows.rows.saturating_sub(rows.refused)).unwrap_or(i64::MAX));

        result.iter().cloned().for_each(|result| sink.expect_complete(result));

        match staged {
            Output::Whole(staged) => {
                let is_committed = match sink.background_commit(staged) {
                    Some(commit) => self.commit_while_writing(sink, (commit, staged.clone()), rows.bytes, open).await?,
                    None => false,
                };
                if !is_committed {
                    retry_commit!(self, schema, rejects, sink.commit(Some(id.clone()), staged, cleared(&mut rejects)));
                }
            }
            Output::Parts(section) => {
                let mut parts = StagedParts::new(checkpoints.participant.store().clone(), section.clone());
                parts.area = sink.staging_area();
                retry_commit!(self, schema, rejects, sink.commit_parts(id.clone(), &mut parts, cleared(&mut rejects)));
            }
        }
        if let Some(result) = &result {
            self.count_stale_keys(sink, result).await?;
        }

        self.link.committing.set(0);
        self.apply_rejects(schema, &rejects, &mut rows)?;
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
}
