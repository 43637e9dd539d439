//! Finds the files that retained checkpoints share with earlier ones, so that clean-up spares them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use squall_types::codes::CHECKPOINT_DAMAGED;

use crate::checkpoint::format::{CheckpointId, Head, Manifest, RunIndex};
use crate::store::{Store, StoreError};

/// The files of a checkpoint's runs.
struct RunFiles {
    /// Those that its manifest lists, which include the index files.
    listed: BTreeSet<String>,
    indexes: Vec<RunIndex>,
}

#[derive(Default)]
struct Known {
    checkpoints: Vec<(CheckpointId, Arc<RunFiles>)>,
    /// The files that each index lists, by its name.
    indexed: BTreeMap<String, Arc<Vec<String>>>,
    newest_lost: u64,
    stored_files: usize,
}

/// Remembers the files of recent checkpoints, so that each manifest and each index is read once at most.
#[derive(Clone, Default)]
pub(super) struct SharedFiles(Arc<Mutex<Known>>);

impl SharedFiles {
    /// Records a manifest, and forgets the checkpoints that `head` no longer retains.
    pub fn record(&self, head: &Head, manifest: &Manifest) {
        self.insert(head, manifest);
    }

    fn insert(&self, head: &Head, manifest: &Manifest) -> Arc<RunFiles> {
        let files = Arc::new(RunFiles { listed: manifest.run_files(), indexes: manifest.indexes().cloned().collect() });

        let Known { checkpoints, indexed, .. } = &mut *self.0.lock();
        checkpoints.retain(|(id, _)| *id != manifest.id && head.retained().any(|retained| retained.id == *id));
        checkpoints.push((manifest.id, files.clone()));
        indexed.retain(|name, _| checkpoints.iter().any(|(_, files)| files.listed.contains(name)));
        files
    }

    fn files_of(&self, checkpoint: CheckpointId) -> Option<Arc<RunFiles>> {
        self.0.lock().checkpoints.iter().find(|(id, _)| *id == checkpoint).map(|(_, files)| files.clone())
    }

    async fn files_in(&self, store: &Arc<dyn Store>, index: &RunIndex) -> Result<Arc<Vec<String>>, StoreError> {
        let known = self.0.lock().indexed.get(index.name()).cloned();
        if let Some(files) = known {
            return Ok(files);
        }

        let files = Arc::new(index.read_files(store).await?);
        self.0.lock().indexed.insert(index.name().to_owned(), files.clone());
        Ok(files)
    }

    /// Records the files of the latest checkpoint that are not in `stored`, the content of the store.
    pub async fn find_lost(&self, store: &Arc<dyn Store>, head: &Head, stored: &[String]) -> Result<(), StoreError> {
        self.0.lock().stored_files = stored.len();
        let Some(files) = head.latest.as_ref().and_then(|latest| self.files_of(latest.id)) else { return Ok(()) };

        let stored: BTreeSet<_> = stored.iter().collect();
        let mut lost: Vec<_> = files.listed.iter().filter(|name| !stored.contains(name)).cloned().collect();
        for index in &files.indexes {
            match self.files_in(store, index).await {
                Ok(names) => lost.extend(names.iter().filter(|name| !stored.contains(name)).cloned()),
                Err(error) if error.code() == CHECKPOINT_DAMAGED => lost.push(index.name().to_owned()),
                Err(error) => return Err(error),
            }
        }

        let newest = lost.iter().filter_map(|name| CheckpointId::of_file(name)).map(|id| id.number).max();
        let known = &mut *self.0.lock();
        known.newest_lost = known.newest_lost.max(newest.unwrap_or(0));
        Ok(())
    }

    /// Returns the number of the newest checkpoint that has written a file that is lost, or 0.
    pub fn newest_lost(&self) -> u64 {
        self.0.lock().newest_lost
    }

    /// Returns the number of files in the last listing.
    pub fn stored_files(&self) -> usize {
        self.0.lock().stored_files
    }

    /// Returns `names` without the files that a retained checkpoint needs.
    ///
    /// A later checkpoint shares only files of the latest one, so the result is also safe if `head` is outdated.
    pub async fn spare(
        &self,
        store: &Arc<dyn Store>,
        head: &Head,
        names: Vec<String>,
    ) -> Result<Vec<String>, StoreError> {
        let (shared, mut unused): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| CheckpointId::may_share(name));
        let mut shared = BTreeSet::from_iter(shared);

        for checkpoint in Vec::from_iter(head.retained()) {
            if shared.is_empty() {
                break;
            }

            // Nothing can restore a damaged checkpoint, so an older one must not stop the clean-up permanently.
            let is_latest = head.latest.as_ref() == Some(checkpoint);
            let is_excused = |error: &StoreError| error.code() == CHECKPOINT_DAMAGED && !is_latest;
            let files = match self.files_of(checkpoint.id) {
                Some(files) => files,
                None => match Manifest::read(store.clone(), checkpoint).await {
                    Ok(manifest) => self.insert(head, &manifest),
                    Err(error) if is_excused(&error) => continue,
                    Err(error) => return Err(error),
                },
            };

            shared.retain(|name| !files.listed.contains(name));
            for index in &files.indexes {
                let names = match self.files_in(store, index).await {
                    Ok(names) => names,
                    Err(error) if is_excused(&error) => continue,
                    Err(error) => return Err(error),
                };
                for name in names.iter() {
                    shared.remove(name);
                }
            }
        }

        unused.extend(shared);
        Ok(unused)
    }
}
