//! Finds the files that retained checkpoints share with earlier ones, so that clean-up spares them.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use squall_types::codes::CHECKPOINT_DAMAGED;

use crate::checkpoint::format::{CheckpointId, Head, Manifest};
use crate::store::{Store, StoreError};

/// A checkpoint, and the names of its runs' files.
type Listed = (CheckpointId, Arc<BTreeSet<String>>);

/// Remembers the files of recent checkpoints, so that each manifest is read once at most.
#[derive(Clone, Default)]
pub(super) struct SharedFiles {
    known: Arc<Mutex<Vec<Listed>>>,
    lost: Arc<AtomicU64>,
}

impl SharedFiles {
    fn known(&self) -> MutexGuard<'_, Vec<Listed>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a manifest, and forgets the checkpoints that `head` no longer retains.
    pub fn record(&self, head: &Head, manifest: &Manifest) -> Arc<BTreeSet<String>> {
        let (files, mut known) = (Arc::new(manifest.run_files()), self.known());
        known.retain(|(id, _)| *id != manifest.id && head.retained().any(|retained| retained.id == *id));
        known.push((manifest.id, files.clone()));
        files
    }

    /// Records the files of the latest checkpoint that are not in `listed`, the content of the store.
    pub fn find_lost(&self, head: &Head, listed: &[String]) {
        let latest = head.latest.as_ref().map(|latest| latest.id);
        let files = self.known().iter().find(|(id, _)| Some(*id) == latest).map(|(_, files)| files.clone());
        let listed: BTreeSet<_> = listed.iter().collect();
        let lost = files.iter().flat_map(|files| files.iter()).filter(|file| !listed.contains(file));
        let newest = lost.filter_map(|file| CheckpointId::of_file(file)).map(|id| id.number).max();
        self.lost.fetch_max(newest.unwrap_or(0), Ordering::Relaxed);
    }

    /// Returns the number of the newest checkpoint that has written a file that is lost, or 0.
    pub fn newest_lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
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
                    // Nothing can restore this checkpoint, so it must not stop the clean-up permanently.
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
