//! Verifies this master's checkpoint files, copies those that it lacks, and deletes those of topologies that no longer
//! exist.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use squall_proto::internal::file_operation::Kind;
use squall_proto::internal::{ListFiles, PutFile};
use squall_types::cluster::TopologyName;
use squall_types::cluster::checkpoint_files::HEAD_KEY;
use xxhash_rust::xxh3::xxh3_64;

use super::replicas;
use crate::api::convert::count;
use crate::api::fault::Answer;
use crate::core::Core;
use crate::health::shortfall::Shortfall;

const ROUND: Duration = Duration::from_secs(3);
/// After this many rounds without a change, a topology's files are compared only every [`IDLE_ROUNDS`] rounds.
const ACTIVE_ROUNDS: u64 = 3;
const IDLE_ROUNDS: u64 = 10;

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
    loop {
        tokio::time::sleep(ROUND).await;
        // Checkpoints can share a file for months, and only a restore on another machine would read it.
        let scrubbed = core.checkpoint_files.scrub(&mut unverified).await;
        if let Err(fault) = round(&core, &mut observed).await.and(scrubbed) {
            tracing::warn!(code = %fault.code(), "cannot maintain checkpoint files: {}", fault.failure().cause);
        }
    }
}

/// Runs one pass of maintenance.
async fn round(core: &Core, observed: &mut BTreeMap<TopologyName, Observed>) -> Answer<()> {
    let mut own = core.checkpoint_files.inventory().await?;
    let mut before = std::mem::take(observed);
    let mut result = Ok(());
    for topology in with_checkpoints(core) {
        let seen = observed.entry(topology.clone()).or_insert(before.remove(&topology).unwrap_or_default());
        let head = core.read().topology_cell(&topology, HEAD_KEY).map(|cell| xxh3_64(cell.value.as_ref()));
        if !seen.advance((head, own.remove(&topology).unwrap_or_default())) {
            continue;
        }

        let mut lacking = listed(core, &topology).await;
        seen.content.1.iter().for_each(|name| _ = lacking.remove(name));
        // Most files are deleted within seconds, so copy only those that were already missing in the previous round.
        let lasting: Vec<_> = seen.missing.intersection(&lacking).cloned().collect();
        result = result.and(copy(core, &topology, lasting).await);
        seen.missing = lacking;
    }

    // A file that is missing from a healthy disk is only on its way there.
    let is_disk_low = !observed.is_empty() && core.checkpoint_files.is_low();
    let missing = observed.values().map(|it| it.missing.len()).filter(|_| is_disk_low || result.is_err());
    core.shortfalls.record(core.local.id, Shortfall { missing_files: count(missing.sum()), is_disk_low });

    // A topology writes its head before any file. These files were listed before the read barrier, so they are unused
    // if no head exists after it.
    if !own.is_empty() && core.barrier().await.is_ok() {
        let in_use = with_checkpoints(core);
        for (topology, names) in own.into_iter().filter(|(topology, _)| !in_use.contains(topology)) {
            core.checkpoint_files.remove(topology, names).await?;
        }
    }
    result
}

fn with_checkpoints(core: &Core) -> Vec<TopologyName> {
    let state = core.read();
    state.topologies().keys().filter(|name| state.topology_cell(name, HEAD_KEY).is_some()).cloned().collect()
}

/// Returns the files of all masters that answer.
async fn listed(core: &Core, topology: &TopologyName) -> BTreeSet<String> {
    let replicas = replicas::replicas(core);
    let mut calls = Vec::new();
    for replica in &replicas {
        calls.push(replica.access(core, topology, Kind::List(ListFiles {})));
    }
    join_all(calls).await.into_iter().flatten().flat_map(|result| result.names).collect()
}

async fn copy(core: &Core, topology: &TopologyName, names: Vec<String>) -> Answer<()> {
    for name in names {
        // The file may have been deleted since it was listed. If not, the next round tries again.
        if let Some(data) = replicas::get(core, topology, &name).await.ok().and_then(|result| result.data) {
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
