//! The keys of a complete result, with which a sink finds the stale keys of its target.

use std::sync::Arc;

use squall_types::Value;

use super::{SinkError, StagedParts};
use crate::checkpoint::format::{CheckpointId, Head, Section};
use crate::store::Store;

/// A result that one checkpoint writes whole, through all tasks of a sink.
#[derive(Clone)]
pub struct CompleteResult {
    /// Whether the sink must delete the keys that the result lacks.
    pub deletes_stale: bool,
    /// Whether the rows are windows. The target may then have earlier ones, which must not be deleted.
    pub has_windows: bool,
    /// The positions of the key's columns in the sink's input.
    pub key: Vec<usize>,
    /// Whether the result covers only the history after `--since`.
    pub(super) is_shortened: bool,
    /// A component before the sink that has rejected rows.
    pub(super) rejecter: Option<squall_types::ComponentId>,
    pub(super) checkpoint: CheckpointId,
    pub(super) store: Arc<dyn Store>,
    pub(super) sections: Vec<Section>,
}

impl CompleteResult {
    /// Returns a reader of the result's keys, including those of rows that the sink has rejected. Keys can repeat.
    pub fn keys(&self) -> ResultKeys {
        let parts = self.sections.iter().map(|section| StagedParts::new(self.store.clone(), section.clone()));
        ResultKeys { tasks: parts.collect(), part: 0 }
    }

    /// Checks that no later checkpoint has added keys. A sink without fencing calls this between finding stale keys and
    /// deleting them, because its process may have been replaced.
    ///
    /// # Errors
    /// Fails if there is a later checkpoint, or the store does not answer.
    pub async fn check_current(&self) -> Result<(), SinkError> {
        let head = Head::read(&*self.store).await.map_err(SinkError::retry)?;
        let is_current = head.and_then(|(_, head)| head.latest).is_some_and(|latest| latest.id == self.checkpoint);

        if is_current { Ok(()) } else { Err(SinkError::retry("another process has taken over this task")) }
    }
}

/// Reads the keys of a [`CompleteResult`] from the checkpoint store.
pub struct ResultKeys {
    tasks: Vec<StagedParts<Vec<Value>>>,
    /// The next part of the last task.
    part: usize,
}

impl ResultKeys {
    /// Returns the values of some keys, one key after the other, or `None` after the last.
    ///
    /// # Errors
    /// Fails if a file of the checkpoint is missing or damaged.
    pub async fn next(&mut self) -> Result<Option<Vec<Value>>, SinkError> {
        while let Some(parts) = self.tasks.last_mut() {
            if let Some(values) = parts.get(self.part).await? {
                self.part += 1;
                return Ok(Some(values.clone()));
            }

            self.tasks.pop();
            self.part = 0;
        }
        Ok(None)
    }
}
