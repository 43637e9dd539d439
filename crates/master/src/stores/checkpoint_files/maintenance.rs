//! Verifies this master's checkpoint files, copies those that it lacks, and deletes those that nothing uses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use squall_control::registry::RegistryCommand;
use squall_proto::files::Listing;
use squall_proto::internal::PutFile;
use squall_proto::internal::file_operation::Kind;
use squall_types::cluster::TopologyName;
use squall_types::cluster::checkpoint_files::HEAD_KEY;
use squall_types::rejected::INDEX_KEY;
use xxhash_rust::xxh3::xxh3_64;

use super::replicas::{self, Replica};
use super::retention;
use crate::api::convert::count;
use crate::api::fault::Answer;
use crate::core::Core;
use crate::health::shortfall::Shortfall;

const ROUND: Duration = Duration::from_secs(3);
/// After this many rounds without a change, a topology's files are compared only every [`IDLE_ROUNDS`] rounds.
const ACTIVE_ROUNDS: u64 = 3;
const IDLE_ROUNDS: u64 = 10;
/// A comparison reads all names, so one round is skipped for each this many files.
const FILES_PER_ROUND: usize = 2_048;

/// The state of one topology in the previous round.
#[derive(Default)]
struct Observed {
    /// The hash of the head, and this master's files.
    content: (Option<u64>, Vec<String>),
    /// The files that this master lacked.
    missing: BTreeSet<String>,
    unchanged_rounds: u64,
}

impl Observed {
    /// Records a round. Returns `true` if the files must be compared with those of the other masters.
    fn advance(&mut self, content: (Option<u64>, Vec<String>)) -> bool {
        let is_unchanged = self.content == content && self.missing.is_empty();
        self.unchanged_rounds = if is_unchanged { self.unchanged_rounds + 1 } else { 0 };
        self.content = content;
        self.unchanged_rounds < ACTIVE_ROUNDS || self.unchanged_rounds.is_multiple_of(IDLE_ROUNDS)
    }
}

/// Runs on every master until it stops.
pub(crate) async fn maintain(core: Arc<Core>) {
    let (mut observed, mut unverified) = (BTreeMap::new(), Vec::new());
    let mut skipped = 0;
    loop {
        tokio::time::sleep(ROUND).await;
        // Checkpoints can share a file for months, and only a restore on another machine would read it.
        let scrubbed = core.checkpoint_files.scrub(&mut unverified).await;
        let expired = expire_killed(&core).await;

        let killed = core.read().killed_checkpoints().iter().map(|it| it.lineage).collect();
        core.checkpoint_files.exempt(killed);

        let mut compared = Ok(());
        skipped += 1;
        if skipped > core.checkpoint_files.file_count() / FILES_PER_ROUND || core.checkpoint_files.is_low() {
            skipped = 0;
            compared = round(&core, &mut observed).await;
        }

        if let Err(fault) = compared.and(scrubbed).and(expired) {
            tracing::warn!(code = %fault.code(), "cannot maintain checkpoint files: {}", fault.failure().cause);
        }
    }
}

/// Runs one pass of maintenance.
async fn round(core: &Core, observed: &mut BTreeMap<TopologyName, Observed>) -> Answer<()> {
    let own = core.checkpoint_files.inventory().await?;
    let mut before = std::mem::take(observed);
    let mut result = Ok(());
    for topology in with_checkpoints(core) {
        let seen = observed.entry(topology.clone()).or_insert(before.remove(&topology).unwrap_or_default());
        let head = core.read().topology_cell(&topology, HEAD_KEY).map(|cell| xxh3_64(cell.value.as_ref()));
        if !seen.advance((head, own.get(&topology).cloned().unwrap_or_default())) {
            continue;
        }

        let mut lacking = listed(core, &topology).await;
        seen.content.1.iter().for_each(|name| _ = lacking.remove(name));
        let unused = retention::unused(&core.read(), &topology, &Vec::from_iter(lacking.clone()));
        unused.iter().for_each(|name| _ = lacking.remove(name));
        // Most files are deleted within seconds, so copy only those that were already missing in the previous round.
        let lasting: Vec<_> = seen.missing.intersection(&lacking).cloned().collect();
        result = result.and(copy(core, &topology, lasting).await);
        seen.missing = lacking;
    }

    // A file that is missing from a healthy disk is only on its way there.
    let is_disk_low = !observed.is_empty() && core.checkpoint_files.is_low();
    let missing = observed.values().map(|it| it.missing.len()).filter(|_| is_disk_low || result.is_err());
    let cleanup_error = core.checkpoint_files.cleanup_error();
    core.shortfalls
        .record(core.local.id, Shortfall { missing_files: count(missing.sum()), is_disk_low, cleanup_error });

    delete_unused(core, own).await.and(result)
}

/// Deletes those of this master's files that no checkpoint needs.
async fn delete_unused(core: &Core, mut own: BTreeMap<TopologyName, Vec<String>>) -> Answer<()> {
    own.retain(|topology, names| names.is_empty() || !retention::unused(&core.read(), topology, names).is_empty());

    // This master's state may not have the head of a new lineage yet, so decide again after a read barrier.
    if own.is_empty() || core.barrier().await.is_err() {
        return Ok(());
    }
    for (topology, names) in own {
        let unused = retention::unused(&core.read(), &topology, &names);
        let has_head = core.read().topology_cell(&topology, HEAD_KEY).is_some();
        if !unused.is_empty() || !has_head {
            core.checkpoint_files.remove(topology, unused).await?;
        }
    }
    Ok(())
}

/// On the leader, deletes the checkpoints of killed topologies that have expired, or whose room is needed.
async fn expire_killed(core: &Core) -> Answer<()> {
    if core.leading().is_err() {
        return Ok(());
    }

    let now = core.cluster_time();
    let due = {
        let state = core.read();
        // Checkpoints stop once half of the masters refuse files.
        let low = state.members().keys().filter(|id| core.shortfalls.of(**id).is_disk_low).count();
        retention::due(state.killed_checkpoints(), now, core.keep_killed, low * 2 >= state.members().len())
    };

    for (lineage, reason) in due {
        core.decide(core.own(), RegistryCommand::DeleteKilledCheckpoint(lineage, reason).into()).await?;
    }
    Ok(())
}

/// Returns the topologies, running or killed, whose files the masters keep.
fn with_checkpoints(core: &Core) -> BTreeSet<TopologyName> {
    let state = core.read();
    let has_files =
        |name: &&TopologyName| [HEAD_KEY, INDEX_KEY].iter().any(|key| state.topology_cell(name, key).is_some());
    let running = state.topologies().keys().filter(has_files);
    running.chain(state.killed_checkpoints().iter().map(|it| &it.topology)).cloned().collect()
}

/// Returns the files of all masters that answer.
async fn listed(core: &Core, topology: &TopologyName) -> BTreeSet<String> {
    let replicas = replicas::replicas(core);
    let mut calls = Vec::new();
    for replica in &replicas {
        calls.push(listed_by(core, topology, replica));
    }
    join_all(calls).await.into_iter().flatten().flatten().collect()
}

async fn listed_by(core: &Core, topology: &TopologyName, replica: &Replica) -> Answer<Vec<String>> {
    let mut listing = Listing::default();
    while let Some(request) = listing.next_request() {
        listing.add(replica.access(core, topology, Kind::List(request)).await?);
    }
    Ok(listing.into_names())
}

async fn copy(core: &Core, topology: &TopologyName, names: Vec<String>) -> Answer<()> {
    for name in names {
        // The file may have been deleted since it was listed. If not, the next round tries again.
        let read = replicas::access(core, topology, Kind::Get(name.clone())).await;
        if let Some(data) = read.ok().and_then(|result| result.data) {
            core.checkpoint_files.access(topology, Kind::Put(PutFile { name, data })).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unchanged_topology_is_compared_rarely_until_a_file_is_lost() {
        let mut observed = Observed::default();
        let compared: Vec<_> = (0..25).filter(|_| observed.advance((Some(1), vec!["a".to_owned()]))).collect();
        assert_eq!(compared, [0, 1, 2, 10, 20]);
        assert!(observed.advance((Some(1), Vec::new())));
    }
}
