//! The store side of the checkpoint protocol: claiming a generation, committing checkpoints and deleting old files.
//!
//! Every operation is idempotent and cancel safe, so callers retry errors that are not permanent.
//!
//! Invariant: a topology starts with empty state only if it has committed no checkpoint since checkpoints were turned
//! on. A store that is damaged, has been emptied or belongs to another topology is an error.

mod claim;
mod hold;
#[cfg(test)]
mod large_tests;
mod open;
mod restore;
#[cfg(test)]
mod run_tests;
mod shadow;
mod shared;
#[cfg(test)]
mod tests;
mod watched;

use std::path::PathBuf;
use std::sync::Arc;

use squall_types::cluster::checkpoint_files::{TRIAL_KEY, Trial};

pub use claim::{Claim, ClaimError};
pub use hold::Hold;
pub use restore::restore_savepoint;
pub use shadow::HeadStart;
pub use watched::Watched;

use crate::store::{Store, StoreError};

/// A store that outlives the topologies that use it, such as a prefix in an S3 bucket.
#[derive(Clone)]
pub struct External {
    /// The store.
    pub store: Arc<dyn Store>,
    /// Identifies the store, and names it in messages.
    pub url: String,
    /// The topology's identity. If `None`, a random one is kept in the topology's own store.
    pub owner: Option<String>,
    /// Allows the topology to continue from the checkpoints of another owner.
    pub take_over: bool,
}

/// The parts of a [`Storage`] that a topology's description determines.
#[derive(Clone, Default)]
pub struct Setup {
    /// The store for checkpoints, if it is not the topology's own.
    pub external: Option<External>,
    /// The savepoint to start from if there are no checkpoints yet.
    pub savepoint: Option<PathBuf>,
    /// Whether a claim fails if it would drop the data of a component that the topology lacks. Only a program's local
    /// run sets it, because pipelines and updates are checked before they start.
    pub refuses_unmatched: bool,
}

/// The place where one topology keeps its checkpoints. Cheap to clone.
#[derive(Clone)]
pub struct Storage {
    /// The topology's own store: the masters, a directory or memory.
    home: Arc<dyn Store>,
    setup: Setup,
    /// Whether a claim keeps the uncommitted output of removed sinks, instead of failing.
    keeps_output: bool,
}

impl Storage {
    /// Creates a storage that keeps checkpoints in the topology's own store.
    pub fn new(home: Arc<dyn Store>) -> Self {
        Self { home, setup: Setup::default(), keeps_output: false }
    }

    /// Sets the external store and the savepoint.
    #[must_use]
    pub fn with_setup(self, setup: Setup) -> Self {
        Self { setup, ..self }
    }

    /// Lets a claim succeed although the topology lacks a sink with uncommitted output, which is then kept.
    ///
    /// A cluster needs this, because an automatic rollback has no operator who could restore the sink.
    #[must_use]
    pub fn keeping_output(self) -> Self {
        Self { keeps_output: true, ..self }
    }

    /// Starts to record whether the external store answers. Returns `None` if there is no such store.
    pub fn watch_external(&mut self) -> Option<Arc<Watched>> {
        let external = self.setup.external.as_mut()?;
        let watched = Arc::new(Watched::new(external));
        external.store = watched.clone();
        Some(watched)
    }

    /// Returns the trial of a topology version, or `None` if it is not on trial.
    pub async fn trial(&self, version: u64) -> Result<Option<Trial>, StoreError> {
        let cell = self.home.get(TRIAL_KEY).await?;
        Ok(cell.and_then(|cell| Trial::decode(&cell.value)).filter(|trial| trial.version == version))
    }

    /// Returns the store that holds the head and the files.
    pub fn store(&self) -> &Arc<dyn Store> {
        self.setup.external.as_ref().map_or(&self.home, |external| &external.store)
    }
}
