//! The checkpoints of a rebuild's shadow, and their use by the version that it prepares.
//!
//! A shadow works in *rounds*. Each is one generation, which reads the history up to a checkpoint of the running version.
//! Its checkpoints have a head of their own, in the cell [`SHADOW_KEY`], and share the files' namespace and lineage.
//!
//! Invariants:
//! - a shadow writes its head before any file or hold, so the files of a version that the head does not name are unused,
//!   unless a checkpoint of the running version lists them;
//! - a shadow holds the checkpoints that its latest manifest refers to.

use std::convert::Infallible;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use squall_types::cluster::checkpoint_files::SHADOW_KEY;
use squall_types::topology::Checked;
use squall_types::topology::rebuild::REBUILD;

use super::claim::{Claim, ClaimError};
use super::shared::SharedFiles;
use super::{Storage, hold};
use crate::checkpoint::format::{
    Checkpoint, CheckpointId, Head, Manifest, ShadowEntry, shadow_generation, shadow_version,
};
use crate::store::{Store, StoreError, Swap};

/// The work that a shadow has done for a rebuild.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeadStart {
    /// The shadow's latest checkpoint.
    pub manifest: Manifest,
    /// The running version's checkpoint that all its tasks have reached, unless it is in its first round.
    pub reached: Option<Manifest>,
}

/// Reads the shadow's head, and the version of its cell. The leader empties the cell once a rebuild is abandoned.
async fn read_head(home: &dyn Store) -> Result<(Option<u64>, Option<Head>), StoreError> {
    let Some(cell) = home.get(SHADOW_KEY).await? else { return Ok((None, None)) };
    let head = if cell.value.is_empty() { None } else { Some(Head::decode(&cell.value)?) };
    Ok((Some(cell.version), head))
}

/// Returns the running version's checkpoints that a shadow needs to continue from `manifest`: the one that it has
/// reached, and the one that it is reading up to.
fn bounds(manifest: &Manifest) -> (Option<&Checkpoint>, Option<&Checkpoint>) {
    match manifest.shadow.as_deref() {
        Some(round) if manifest.is_behind() => (round.from.as_ref(), Some(&round.to)),
        Some(round) => (Some(&round.to), None),
        None => (None, None),
    }
}

impl Storage {
    /// Begins the next round of the shadow of `version`. Returns `None` if there is nothing to replay.
    ///
    /// # Errors
    /// Fails like [`claim`](Self::claim).
    pub async fn claim_round(
        &self,
        topology: &Checked,
        version: u64,
        token: u128,
    ) -> Result<Option<Claim>, ClaimError> {
        let store = self.store();
        let Some((_, running)) = Head::read(&**store).await? else { return Ok(None) };
        if running.latest.is_none() {
            return Ok(None);
        }

        let (cell, head, head_start) = loop {
            let (cell, stored) = read_head(&*self.home).await?;
            let first = shadow_generation(version);
            let empty = Head { generation: first, ..Head::new(running.lineage, version.to_string()) };
            let head = match stored.filter(|it| it.lineage == running.lineage && it.generation >= first) {
                Some(it) if shadow_version(it.generation) != Some(version) || it.token > token => {
                    return Err(ClaimError::Superseded);
                }
                Some(it) => it,
                None => empty.clone(),
            };

            // The holds expire if no shadow runs for an hour. The replay then starts again.
            let head_start = self.head_start_in(&head).await?;
            let kept = if head_start.is_some() { head.clone() } else { empty };
            let head = Head { generation: head.generation + 1, token, ..kept };
            if let Swap::Stored(cell) = self.home.swap(SHADOW_KEY, cell, head.encode()?).await? {
                break (cell, head, head_start);
            }
        };

        let (from, unfinished) = head_start.as_ref().map_or((None, None), |it| bounds(&it.manifest));
        let to = match unfinished {
            Some(to) => to.clone(),
            None => self.hold_latest().await?,
        };
        let rejected = head_start.iter().flat_map(|it| &it.manifest.shadow).flat_map(|it| it.rejected.clone());
        let read_before = head_start.as_ref().and_then(|it| it.manifest.replay_progress()).map_or(0, |it| it.read);
        let round = ShadowEntry { from: from.cloned(), to, rejected: rejected.collect(), read_before };
        hold::keep_for_shadow(&**store, &held_numbers(&round)).await?;

        let target = Manifest::read(store.clone(), &round.to).await?;
        target.check(topology)?;
        if !target.precedes_rebuild(topology) {
            return Ok(None);
        }
        Ok(Some(Claim::of_round(self, (cell, head), target, head_start, round)))
    }

    /// Holds the running version's latest checkpoint.
    async fn hold_latest(&self) -> Result<Checkpoint, StoreError> {
        let store = &**self.store();
        let missing = || StoreError::permanent("the running version has no checkpoint any more");

        loop {
            let latest = Head::read(store).await?.and_then(|(_, head)| head.latest).ok_or_else(missing)?;
            hold::add_for_shadow(store, latest.id.number).await?;

            let (_, head) = Head::read(store).await?.ok_or_else(missing)?;
            if head.retained().any(|retained| retained.id == latest.id) {
                return Ok(latest);
            }
        }
    }

    /// Reads the latest checkpoint in a shadow's head. Returns `None` without one, or if its holds have expired.
    async fn head_start_in(&self, head: &Head) -> Result<Option<HeadStart>, StoreError> {
        let store = self.store();
        let Some(latest) = &head.latest else { return Ok(None) };
        let manifest = Manifest::read(store.clone(), latest).await?;

        let (from, to) = bounds(&manifest);
        let names = store.list_files().await?;
        if !from.into_iter().chain(to).all(|it| hold::is_held_for_shadow(&names, it.id.number, hold::now_ms())) {
            return Ok(None);
        }

        let reached = match from {
            Some(from) => Some(Manifest::read(store.clone(), from).await?),
            None => None,
        };
        Ok(Some(HeadStart { manifest, reached }))
    }

    /// Returns `true` if the shadow of `version` must finish a round before that version can continue from it.
    ///
    /// # Errors
    /// Fails if the store fails, or the running version's checkpoint does not fit `topology`.
    pub async fn needs_round(&self, topology: &Checked, version: u64) -> Result<bool, StoreError> {
        let Some(latest) = self.latest(topology).await?.filter(|it| it.precedes_rebuild(topology)) else {
            return Ok(false);
        };
        Ok(self.head_start(topology, version, &latest).await?.is_none())
    }

    /// Returns the work of the shadow of `version`, if that has finished a round and `restored` precedes its rebuild.
    pub(super) async fn head_start(
        &self,
        topology: &Checked,
        version: u64,
        restored: &Manifest,
    ) -> Result<Option<HeadStart>, StoreError> {
        let has_shadow = REBUILD.get(&topology.topology().config).is_some_and(|it| it.has_shadow);
        if !has_shadow || !restored.precedes_rebuild(topology) {
            return Ok(None);
        }

        let (_, head) = read_head(&*self.home).await?;
        let is_own = |it: &Head| it.lineage == restored.id.lineage && shadow_version(it.generation) == Some(version);
        let Some(head) = head.filter(is_own) else { return Ok(None) };
        Ok(self.head_start_in(&head).await?.filter(|it| !it.manifest.is_behind()))
    }
}

fn held_numbers(round: &ShadowEntry) -> Vec<u64> {
    round.from.iter().chain([&round.to]).map(|it| it.id.number).collect()
}

/// Renews the holds of a round for as long as the future is polled.
pub(super) async fn keep_holding(store: Arc<dyn Store>, round: ShadowEntry) -> Infallible {
    loop {
        tokio::time::sleep(hold::RENEW_EVERY).await;
        if let Err(error) = hold::keep_for_shadow(&*store, &held_numbers(&round)).await {
            tracing::warn!(%error, "cannot renew the holds of a rebuild");
        }
    }
}

/// Selects the files and holds among `listed` that an abandoned or finished shadow has left behind.
pub(super) async fn leftovers(
    home: &dyn Store,
    store: &Arc<dyn Store>,
    shared: &SharedFiles,
    listed: &[String],
) -> Result<Vec<String>, StoreError> {
    let version_of = |name: &String| shadow_version(CheckpointId::of_file(name)?.generation);
    if !listed.iter().any(|name| version_of(name).is_some() || hold::is_for_shadow(name)) {
        return Ok(Vec::new());
    }

    // The order matters. A later shadow replaces the cell only after the checkpoint that adopts the earlier one's files.
    let (_, shadow) = read_head(home).await?;
    let Some((_, head)) = Head::read(&**store).await? else { return Ok(Vec::new()) };
    let running = head.latest.as_ref().map_or(0, |latest| latest.topology_version);
    let live = shadow.and_then(|it| shadow_version(it.generation)).filter(|version| *version > running);

    let mut names = Vec::new();
    for name in listed {
        let is_dead = match CheckpointId::of_file(name) {
            Some(id) => {
                id.lineage == head.lineage
                    && version_of(name).is_some_and(|version| Some(version) != live)
                    && !hold::is_shared_by_held(listed, id.number, hold::now_ms())
            }
            None => hold::is_for_shadow(name) && live.is_none(),
        };
        if is_dead {
            names.push(name.clone());
        }
    }
    shared.spare(store, &head, names).await
}
