//! Keeps the records that a rebuild's shadow rejects in the shadow's checkpoints, so that an abandoned rebuild leaves
//! none. The first checkpoint after the switch adds them to the topology's.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use squall_types::rejected::{self, Change, Edit, Stamp};

use super::Keeper;
use crate::store::StoreError;

/// Reads an encoded list of changes from a shadow's checkpoint.
pub type ReadList = Arc<dyn Fn() -> BoxFuture<'static, Result<Bytes, StoreError>> + Send + Sync>;

/// The records that a shadow has rejected.
#[derive(Clone)]
pub struct Replayed {
    /// The lists of changes.
    pub lists: Vec<ReadList>,
    /// Their stored size.
    pub bytes: u64,
    /// Whether the generation is itself a round of the shadow.
    pub is_shadow: bool,
}

/// Reads one list, and makes its entries part of the checkpoint `stamp`.
pub(super) async fn read_changes(list: &ReadList, stamp: Stamp) -> Result<Vec<Change>, StoreError> {
    let mut changes: Vec<Change> = rejected::decode(&list().await?).map_err(StoreError::permanent)?;
    for change in &mut changes {
        if let Edit::Add(entry) = &mut change.edit {
            entry.stamp = Some(stamp);
        }
    }
    Ok(changes)
}

impl std::fmt::Debug for Replayed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Replayed({} lists)", self.lists.len())
    }
}

impl Keeper {
    pub(super) fn replayed(&self) -> Option<&Replayed> {
        self.0.resumption.as_ref()?.replayed.as_ref()
    }

    pub(super) fn is_shadow(&self) -> bool {
        self.replayed().is_some_and(|it| it.is_shadow)
    }

    /// Removes and encodes a shadow's changes up to a checkpoint. Returns `None` if there are none.
    pub(crate) fn take_replayed(&self, checkpoint: u64) -> Result<Option<Vec<u8>>, StoreError> {
        let mut changes = Vec::new();
        {
            let state = &mut *self.0.state.lock();
            for (_, change) in state.changes.extract_if(.., |(waits_for, _)| *waits_for <= Some(checkpoint)) {
                if let Edit::Add(entry) = &change.edit {
                    state.unsaved_bytes -= entry.bytes();
                    state.stored_bytes += entry.bytes();
                }
                changes.push(change);
            }
            self.publish_room(state);
        }

        self.publish_saved(self.ticket());
        self.wake_tasks();
        if changes.is_empty() {
            return Ok(None);
        }
        rejected::encode(&changes).map(Some).map_err(StoreError::permanent)
    }
}
