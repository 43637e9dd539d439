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

use super::replicas;
use crate::api::fault::Answer;
use crate::core::Core;

const ROUND: Duration = Duration::from_secs(3);

/// Runs on every master until it stops.
pub(crate) async fn maintain(core: Arc<Core>) {
    let (mut missing, mut unverified) = (BTreeMap::new(), Vec::new());
    loop {
        tokio::time::sleep(ROUND).await;
        // Checkpoints can share a file for months, and only a restore on another machine would read it.
        let scrubbed = core.checkpoint_files.scrub(&mut unverified).await;
        if let Err(fault) = round(&core, &mut missing).await.and(scrubbed) {
            tracing::warn!(code = %fault.code(), "cannot maintain checkpoint files: {}", fault.failure().cause);
        }
    }
}

/// Runs one pass of maintenance. `missing` holds the files that this master lacked in the previous pass.
async fn round(core: &Core, missing: &mut BTreeMap<TopologyName, BTreeSet<String>>) -> Answer<()> {
    let mut own = core.checkpoint_files.inventory().await?;
    let (before, mut result) = (std::mem::take(missing), Ok(()));
    for topology in with_checkpoints(core) {
        let mut lacking = listed(core, &topology).await;
        own.remove(&topology).iter().flatten().for_each(|name| _ = lacking.remove(name));
        // Most files are deleted within seconds, so copy only those that were already missing in the previous round.
        let lasting: Vec<_> = before.get(&topology).into_iter().flat_map(|names| names & &lacking).collect();
        result = result.and(copy(core, &topology, lasting).await);
        missing.insert(topology, lacking);
    }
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
