//! Reads the staged output of other sink tasks from a durable checkpoint.

use std::sync::Arc;

use squall_engine::state::StateValue;

use super::{CommitId, SinkError, StagedParts};
use crate::checkpoint::format::Section;
use crate::checkpoint::format::{Head, Manifest};
use crate::checkpoint::retry;
use crate::store::{Store, StoreError};

/// The staged output of all sink tasks of a topology, in any slot.
///
/// With it, one task can commit the output of several in one transaction. The runtime still calls `commit` on each of
/// them, so the transaction must record all their IDs in the target.
#[derive(Clone)]
pub struct StagedOutputs {
    pub(super) store: Arc<dyn Store>,
}

impl StagedOutputs {
    /// Returns the output of each task of `sinks` in the checkpoint that `id` is committing. `sinks` has stored names.
    ///
    /// # Errors
    /// Fails if the checkpoint is damaged, or a later one has replaced it.
    pub async fn read<T: StateValue>(
        &self,
        id: &CommitId,
        sinks: &[&str],
    ) -> Result<Vec<(CommitId, StagedParts<T>)>, SinkError> {
        let number = id.checkpoint();
        let unreadable =
            |error: StoreError| SinkError::retry(format!("cannot read checkpoint {number}: {}: {error}", error.code()));

        let head = retry!(Head::read(&*self.store)).map_err(unreadable)?;
        let replaced = || SinkError::retry(format!("checkpoint {number} is not the latest"));
        let (_, head) = head.ok_or_else(replaced)?;

        let kept = head.kept.iter().map(|kept| &kept.checkpoint).find(|it| it.id.number == number);
        let checkpoint = kept.or(head.latest.as_ref()).filter(|it| it.id.lineage.to_string() == id.lineage());
        let checkpoint = checkpoint.ok_or_else(replaced)?;
        let manifest = retry!(Manifest::read(Arc::clone(&self.store), checkpoint)).map_err(unreadable)?;

        let mut outputs = Vec::new();
        let mut add = |component: &str, index: u16, staged: &Section| {
            let id = CommitId::new(id.lineage(), component, index.into(), number);
            outputs.push((id, StagedParts::new(Arc::clone(&self.store), staged.clone())));
        };
        for task in sinks.iter().flat_map(|sink| manifest.tasks_of(sink)) {
            if manifest.id.number == number {
                add(&task.component, task.index, &task.staged);
            }
            for owed in task.owed.iter().filter(|it| it.checkpoint == number) {
                add(&task.component, owed.index, &owed.staged);
            }
        }

        if outputs.is_empty() { Err(replaced()) } else { Ok(outputs) }
    }
}
