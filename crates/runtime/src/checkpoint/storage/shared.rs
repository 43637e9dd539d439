//! Finds the files that retained checkpoints share with earlier ones, so that clean-up spares them.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use squall_types::codes::CHECKPOINT_DAMAGED;

use crate::checkpoint::format::{CheckpointId, Head, Manifest};
use crate::store::{Store, StoreError};

/// A checkpoint, and the names of its runs' files.
type Listed = (CheckpointId, Arc<BTreeSet<String>>);

/// Remembers the files of recent checkpoints, so that each manifest is read once at most.
#[derive(Clone, Default)]
pub(super) struct SharedFiles(Arc<Mutex<Vec<Listed>>>);

impl SharedFiles {
    fn known(&self) -> MutexGuard<'_, Vec<Listed>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a manifest, and forgets the checkpoints that `head` no longer retains.
    pub fn record(&self, head: &Head, manifest: &Manifest) -> Arc<BTreeSet<String>> {
        let (files, mut known) = (Arc::new(manifest.run_files()), self.known());
        known.retain(|(id, _)| *id != manifest.id && head.retained().any(|retained| retained.id == *id));
        known.push((manifest.id, files.clone()));
        files
    }

    /// Logs an error if the store lacks a file of the latest checkpoint. No later checkpoint would upload it again.
    pub fn report_missing(&self, head: &Head, listed: &[String]) {
        let latest = head.latest.as_ref().map(|latest| latest.id);
        let files = self.known().iter().find(|(id, _)| Some(*id) == latest).map(|(_, files)| files.clone());
        let listed: BTreeSet<_> = listed.iter().collect();
        if let Some(file) = files.iter().flat_map(|files| files.iter()).find(|file| !listed.contains(file)) {
            tracing::error!(code = %CHECKPOINT_DAMAGED, file, "the checkpoint store has lost a file that a restore needs");
        }
    }

    /// Removes the files that a retained checkpoint needs from `names`.
    ///
    /// A later checkpoint shares only files of the latest one, so the result is also safe if `head` is outdated.
    pub async fn spare(&self, store: &Arc<dyn Store>, head: &Head, names: &mut Vec<String>) -> Result<(), StoreError> {
        let retained: Vec<_> = head.retained().collect();
        for checkpoint in retained {
            if !names.iter().any(|name| CheckpointId::may_share(name)) {
                break;
            }
            let known = self.known().iter().find(|(id, _)| *id == checkpoint.id).map(|(_, files)| files.clone());
            let files = match known {
                Some(files) => files,
                None => match Manifest::read(store.clone(), checkpoint).await {
                    Ok(manifest) => self.record(head, &manifest),
                    // Nothing can restore this checkpoint, so it must not stop the clean-up for good.
                    Err(error) if error.code() == CHECKPOINT_DAMAGED && head.latest.as_ref() != Some(checkpoint) => {
                        continue;
                    }
                    Err(error) => return Err(error),
                },
            };
            names.retain(|name| !files.contains(name));
        }
        Ok(())
    }
}
