//! Finishes the staged output of the checkpoint from which a sink's task starts.

use std::sync::Arc;

use futures_util::TryFutureExt as _;
use squall_engine::state::decode_value;
use tracing::Instrument as _;

use super::commit::{Output, commit_span};
use super::writer::{Driver, Open, Stopped, retry_call};
use super::{CommitId, Sink, SinkCheckpoints, SinkError, parts, staging};
use crate::checkpoint::format::SectionReader;
use crate::checkpoint::{STATE_FAILED, retry};
use crate::store::StoreError;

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

    /// Repeats the commits of the restored checkpoint.
    ///
    /// After a clean stop, the output is committed, and the sink only verifies it.
    pub(super) async fn repeat_commits<S: Sink>(
        &mut self,
        sink: &mut S,
        checkpoints: &SinkCheckpoints,
    ) -> Result<(), Stopped> {
        let participant = &checkpoints.participant;
        let Some(manifest) = &participant.generation().manifest else { return Ok(()) };

        for entry in checkpoints.restored_output() {
            let unreadable = |cause: String| Stopped::new(format!("cannot restore the staged output: {cause}"));
            let mut reader = SectionReader::new(participant.store().clone(), &entry.staged);
            let record = retry!(reader.next()).map_err(|error| unreadable(format!("{}: {error}", error.code())))?;
            let Some((group, bytes)) = record else { continue };
            if entry.is_committed {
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
            let id = checkpoints.commit_id(entry.index.into(), entry.checkpoint);
            let span = commit_span(&id, true);
            let is_first = entry.index == 0 && entry.checkpoint == manifest.id.number;
            let result = self.reconciler.as_ref().filter(|_| is_first).and_then(|it| it.result_in(manifest));
            self.commit(sink, checkpoints, id, (&staged, Open::default()), result, &mut Open::default())
                .instrument(span)
                .await?;
        }
        Ok(())
    }
}
