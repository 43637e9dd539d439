//! The cell that lists a topology's retained checkpoints.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use squall_types::cluster::checkpoint_files::HEAD_KEY;

use super::{CheckpointId, Lineage, Manifest, Section, damaged, envelope, shadow_version};
use crate::store::{Store, StoreError};

const MAGIC: [u8; 4] = *b"SQCH";
const SUBJECT: &str = "the list of checkpoints";

/// A committed checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The checkpoint's identity.
    pub id: CheckpointId,
    /// The topology version that wrote it. 0 in a local run, and for an imported savepoint.
    pub topology_version: u64,
    /// The time at which the checkpoint began, in Unix milliseconds.
    pub taken_at_ms: u64,
    /// The time from its start until all tasks had saved their state.
    pub duration_ms: u64,
    /// The checkpoint's size before compression.
    pub bytes: u64,
    pub(super) manifest: Section,
    /// The manifest's format, if it is above 5. The masters compare it with the formats that a program reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) format: Option<u16>,
    /// Whether a sink has yet to commit the output of an earlier checkpoint.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) owes_output: bool,
}

/// The staged output of sinks that were removed before they confirmed its commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptOutput {
    /// The checkpoint that holds the output. Its files are not deleted.
    pub checkpoint: Checkpoint,
    /// The names of the sinks.
    pub sinks: Vec<String>,
}

/// The state of a topology's checkpoints. Replacing it by compare-and-swap commits a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The history that the checkpoints belong to.
    pub lineage: Lineage,
    /// The only generation that may commit.
    pub generation: u64,
    /// The fencing token of the coordinator that claimed `generation`.
    pub token: u128,
    /// Identifies the topology that owns these checkpoints. It matters only in stores that outlive topologies.
    pub owner: String,
    /// Recent owners that another topology has replaced. They may not become the owner again.
    pub former_owners: Vec<String>,
    /// The savepoint that the lineage started from.
    pub origin: Option<CheckpointId>,
    /// The checkpoint that recovery restores. Sinks may not have committed its output yet.
    pub latest: Option<Checkpoint>,
    /// The newest earlier checkpoint whose output sinks have committed.
    pub previous: Option<Checkpoint>,
    /// The last checkpoint of the previous topology version.
    pub pinned: Option<Checkpoint>,
    /// True if the sources have stopped at `latest`, and sinks have committed its output.
    pub at_rest: bool,
    /// The uncommitted output of removed sinks, oldest first. It is kept until a version has those sinks again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<KeptOutput>,
}

impl Head {
    /// Creates the head of a lineage without checkpoints.
    pub(crate) fn new(lineage: Lineage, owner: String) -> Self {
        Self {
            lineage,
            generation: 0,
            token: 0,
            owner,
            former_owners: Vec::new(),
            origin: None,
            latest: None,
            previous: None,
            pinned: None,
            at_rest: false,
            kept: Vec::new(),
        }
    }

    /// Reads the head and its cell's version. Returns `None` if the store has no head.
    ///
    /// # Errors
    /// Fails if the store fails, or the head is damaged.
    pub async fn read(store: &dyn Store) -> Result<Option<(u64, Self)>, StoreError> {
        let Some(cell) = store.get(HEAD_KEY).await? else { return Ok(None) };
        Ok(Some((cell.version, Self::decode(&cell.value)?)))
    }

    /// Iterates over the retained checkpoints, newest first.
    pub fn retained(&self) -> impl Iterator<Item = &Checkpoint> {
        let pinned = self.pinned.iter().filter(|pinned| self.previous.as_ref() != Some(*pinned));
        self.latest.iter().chain(&self.previous).chain(pinned)
    }

    /// Returns `true` if sinks have committed all output of this retained checkpoint.
    pub fn is_complete(&self, checkpoint: &Checkpoint) -> bool {
        self.at_rest || self.previous.as_ref().is_some_and(|previous| checkpoint.id.number <= previous.id.number)
    }

    /// Returns the head after `checkpoint` has committed.
    pub(crate) fn with(&self, checkpoint: Checkpoint) -> Self {
        let is_upgrade = |latest: &&Checkpoint| ![0, checkpoint.topology_version].contains(&latest.topology_version);
        let pinned = self.latest.as_ref().filter(is_upgrade).or(self.pinned.as_ref()).cloned();
        let previous = if checkpoint.owes_output && !self.at_rest { &self.previous } else { &self.latest };
        Self { latest: Some(checkpoint), previous: previous.clone(), pinned, at_rest: false, ..self.clone() }
    }

    /// Removes the kept output of the sinks that `manifest` lists. Those sinks have committed it, because they do so
    /// before their first barrier.
    pub(crate) fn without_delivered(mut self, manifest: &Manifest) -> Self {
        for kept in &mut self.kept {
            kept.sinks.retain(|sink| manifest.components.iter().all(|component| component.name != *sink));
        }
        self.kept.retain(|kept| !kept.sinks.is_empty());
        self
    }

    /// Returns `true` if neither this head nor any later one can list the checkpoint `id`.
    ///
    /// Deleting such a checkpoint's files is safe even if this head is outdated, except for the files that later
    /// checkpoints share.
    pub(crate) fn is_obsolete(&self, id: CheckpointId) -> bool {
        let is_passed = self.latest.as_ref().is_some_and(|latest| id.number < latest.id.number);
        id.lineage == self.lineage
            && shadow_version(id.generation) == shadow_version(self.generation)
            && (id.generation < self.generation || is_passed)
            && self.retained().chain(self.kept.iter().map(|kept| &kept.checkpoint)).all(|retained| retained.id != id)
    }

    pub(crate) fn encode(&self) -> Result<Bytes, StoreError> {
        Ok(envelope::seal(MAGIC, &serde_json::to_vec(self).map_err(StoreError::permanent)?).into())
    }

    /// Decodes the value of a head's cell.
    ///
    /// # Errors
    /// Fails if the value is damaged, or a newer release wrote it.
    pub fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let body = envelope::open(MAGIC, bytes, SUBJECT)?;
        serde_json::from_slice(body).map_err(|error| damaged(format_args!("{SUBJECT} is damaged: {error}")))
    }
}
