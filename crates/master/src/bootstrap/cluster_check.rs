//! Checks that this master's data belongs to the same cluster and epoch as the listed masters.
//!
//! Without the check, a master with a copied or misplaced disk would wait forever for its members, and a majority from
//! an old epoch could keep running alongside the recovered cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_types::cluster::{ClusterId, Epoch};

use super::LocalMaster;
use super::addresses::moved;
use super::core::Identity;
use super::search::ask;
use crate::core::Core;
use crate::error::NodeError;

/// The polling interval while this master has no leader.
const LEADERLESS_INTERVAL: Duration = Duration::from_secs(2);
/// The polling interval while it has one.
const INTERVAL: Duration = Duration::from_secs(5);
/// The number of masters that must agree. If only two masters differ, neither can tell which is misplaced.
const MIN_AGREEING: usize = 2;

/// Polls the other masters, and updates the addresses of those that have moved. Completes only with an error, once the
/// listed masters turn out to belong to another cluster.
pub(crate) async fn stray(core: &Core, local: &LocalMaster) -> NodeError {
    loop {
        let asked =
            other_addresses(core, local).into_iter().map(|at| async move { (ask(&core.peers, &at, local).await, at) });
        let answers = futures_util::future::join_all(asked).await;
        let answers: Vec<_> = answers.into_iter().filter_map(|(answer, at)| Some((at, answer.ok()?))).collect();
        if let Some((at, epoch)) = newer_epoch(core, &answers) {
            tracing::error!(
                "{at} is in a newer cluster epoch ({epoch}) that excludes this master; leaving the cluster"
            );
            core.log.fence().await;
            return std::future::pending().await;
        }
        follow_moves(core, &answers).await;
        // Skip the check while this master has a leader, which proves that it is in the right cluster.
        let led = core.log.status().borrow().leader.is_some();
        let listed = local.listed.iter().filter(|at| **at != local.address).count();
        let of_listed = answers.into_iter().filter(|(at, _)| local.listed.contains(at)).map(|(_, it)| it);
        if !led && let Some(theirs) = majority_cluster(core.local.cluster, listed, &of_listed.collect::<Vec<_>>()) {
            return NodeError::Stray { ours: core.local.cluster, theirs };
        }
        tokio::time::sleep(if led { INTERVAL } else { LEADERLESS_INTERVAL }).await;
    }
}

/// Tells Raft the new address of each member that has moved.
async fn follow_moves(core: &Core, answers: &[(String, Identity)]) {
    let status = core.log.status().borrow().clone();
    let known = |id| status.members.get(id).filter(|_| id != core.local.id).and(status.address(id));
    for (id, address) in moved(core.local.cluster, known, answers) {
        tracing::info!("the master that was at {} is now at {address}", status.address(id).unwrap_or_default());
        core.log.set_address(id, address).await;
    }
}

/// Returns the other masters' addresses from the configuration, the replicated state and Raft.
fn other_addresses(core: &Core, local: &LocalMaster) -> BTreeSet<String> {
    let status = core.log.status().borrow().clone();
    let dialled = status.members.iter().filter(|(it, _)| it.id != local.id).filter_map(|(it, _)| status.address(it.id));
    let state = core.read();
    let members = state.members().values().map(|it| it.membership.address.to_string());
    members
        .chain(dialled.map(str::to_owned))
        .chain(local.listed.iter().cloned())
        .filter(|at| *at != local.address)
        .collect()
}

/// Finds a master that is in a later epoch of this cluster. Finds none if this master has no state yet, because it then
/// knows no epoch.
fn newer_epoch(core: &Core, answers: &[(String, Identity)]) -> Option<(String, Epoch)> {
    let ours = {
        let state = core.read();
        (!state.members().is_empty()).then(|| state.epoch())?
    };
    let newer = |it: &Identity| it.cluster == Some(core.local.cluster) && it.epoch > ours && !it.knows_asker;
    answers.iter().find(|(_, it)| newer(it)).map(|(at, it)| (at.clone(), it.epoch))
}

/// Returns the cluster of most other masters, if none of them belongs to `ours`.
fn majority_cluster(ours: ClusterId, others: usize, answers: &[Identity]) -> Option<ClusterId> {
    let mut known = answers.iter().filter_map(|it| it.cluster);
    let theirs = known.clone().next()?;
    let of_one = known.clone().all(|it| it == theirs) && theirs != ours;
    let many = known.by_ref().count();
    (of_one && many >= MIN_AGREEING && many * 2 > others).then_some(theirs)
}

#[cfg(test)]
mod tests {
    use squall_types::cluster::{FeatureLevel, RaftId};

    use super::*;

    fn cluster(number: u64) -> ClusterId {
        ClusterId::new(number).unwrap()
    }

    /// Returns the identities of masters in these clusters. 0 means no cluster.
    fn answers(clusters: &[u64]) -> Vec<Identity> {
        let identity = |(at, number): (usize, &u64)| Identity {
            id: RaftId::new(at as u64 + 1).unwrap(),
            name: format!("m-{at}").parse().unwrap(),
            cluster: ClusterId::new(*number),
            epoch: Epoch::new(1),
            knows_asker: false,
            undecided: false,
            member_there: None,
            listed: Vec::new(),
            level: FeatureLevel::new(1),
        };
        clusters.iter().enumerate().map(identity).collect()
    }

    #[test]
    fn a_disk_is_misplaced_if_most_other_masters_share_a_cluster_and_none_is_in_its_own() {
        let found = |others, clusters: &[u64]| majority_cluster(cluster(7), others, &answers(clusters));
        assert_eq!(found(2, &[8, 8]), Some(cluster(8)));
        assert_eq!(found(4, &[8, 8, 8]), Some(cluster(8)));
        assert_eq!(found(4, &[8, 0, 8, 8]), Some(cluster(8)), "who is empty belongs to none");
        for (others, clusters) in [
            (2, &[][..]),
            (2, &[8]),
            (1, &[8]),
            (2, &[7, 8]),
            (2, &[7, 7]),
            (2, &[8, 9]),
            (2, &[8, 0]),
            (4, &[8, 8]),
            (4, &[8, 8, 8, 7]),
            (2, &[0, 0]),
        ] {
            assert_eq!(found(others, clusters), None, "{clusters:?} of {others}");
        }
    }
}
