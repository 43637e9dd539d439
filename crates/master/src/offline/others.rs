//! Queries the other masters before disaster recovery, which would discard committed data if they still have a leader.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_control::State;
use squall_proto::internal::formation_client::FormationClient;
use squall_proto::internal::{self, IdentifyRequest};
use squall_types::cluster::{ClusterId, Epoch, MasterName, RaftId};

use super::{Offline, OfflineError};
use crate::config::HostPort;
use squall_daemon::Peers;

/// The time that a master has to identify itself.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Another member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Other {
    /// The member's name.
    pub name: MasterName,
    /// The member's Raft id.
    pub raft_id: RaftId,
    /// The member's address.
    pub address: String,
    /// Whether the master is a voter.
    pub voter: bool,
    /// The member's response.
    pub answers: Answers,
}

/// A member's response to an identity request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answers {
    /// The master did not respond.
    No,
    /// The master is running, but has no leader.
    WithoutLeader,
    /// A master with another Raft id responded at its address.
    AsAnother,
}

/// The response from one address.
pub(super) struct Answer {
    pub address: String,
    pub identity: Option<internal::Identity>,
}

/// Returns the addresses in the state and in the configuration, except this master's.
pub(super) fn of(state: &State, local: &str, listed: &[HostPort]) -> Vec<String> {
    let members = state.members().values().map(|member| member.membership.address.to_string());
    let all: BTreeSet<_> = members.chain(listed.iter().map(ToString::to_string)).collect();
    all.into_iter().filter(|address| address != local).collect()
}

/// Queries all addresses concurrently.
pub(super) async fn ask(offline: &Offline<'_>, addresses: Vec<String>) -> Vec<Answer> {
    let peers = Peers::new(offline.env.network.clone(), offline.secured.client());
    let request = IdentifyRequest { address: offline.address(), raft_id: 0 };
    let asked = addresses.into_iter().map(|address| {
        let (mut client, request) = (FormationClient::new(peers.channel(&address)), request.clone());
        async move {
            let answer = tokio::time::timeout(TIMEOUT, client.identify(request)).await;
            Answer { address, identity: answer.ok().and_then(Result::ok).map(tonic::Response::into_inner) }
        }
    });
    futures_util::future::join_all(asked).await
}

/// Checks that no response reports a leader or another cluster.
pub(super) fn require_no_leader(ours: ClusterId, answers: &[Answer]) -> Result<(), OfflineError> {
    let responses = answers.iter().filter_map(|it| Some((&it.address, it.identity.as_ref()?)));
    for (at, identity) in responses {
        match ClusterId::new(identity.cluster_id) {
            Some(theirs) if theirs != ours => return Err(OfflineError::OtherCluster { at: at.clone(), theirs, ours }),
            Some(_) if !identity.leader.is_empty() => {
                return Err(OfflineError::ClusterAlive {
                    cluster: ours,
                    at: at.clone(),
                    leader: identity.leader.clone(),
                });
            }
            Some(_) | None => {}
        }
    }
    Ok(())
}

/// Checks that no response comes from the master of a cluster.
pub(super) fn require_no_cluster(answers: &[Answer]) -> Result<(), OfflineError> {
    let taken = |it: &Answer| {
        let cluster = ClusterId::new(it.identity.as_ref()?.cluster_id)?;
        Some(OfflineError::MasterInUse { at: it.address.clone(), cluster })
    };
    answers.iter().find_map(taken).map_or(Ok(()), Err)
}

/// Returns the latest epoch in the responses, each of which is from this cluster or from an empty disk.
pub(super) fn latest(answers: &[Answer]) -> Epoch {
    let epochs = answers.iter().filter_map(|it| Some(it.identity.as_ref()?.epoch));
    Epoch::new(epochs.max().unwrap_or(0))
}

/// Returns the other members, each with its response.
pub(super) fn members(state: &State, local: &MasterName, answers: &[Answer]) -> Vec<Other> {
    let response = |address: &str, id: RaftId| {
        let identity = answers.iter().find(|it| it.address == address).and_then(|it| it.identity.as_ref());
        match identity {
            None => Answers::No,
            Some(identity) if identity.raft_id == id.get() => Answers::WithoutLeader,
            Some(_) => Answers::AsAnother,
        }
    };
    let others = state.members().iter().filter(|(_, member)| member.membership.name != *local);
    let other = |(id, member): (&RaftId, &squall_control::Member)| Other {
        name: member.membership.name.clone(),
        raft_id: *id,
        address: member.membership.address.to_string(),
        voter: member.membership.voter,
        answers: response(member.membership.address.as_str(), *id),
    };
    others.map(other).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(number: u64) -> ClusterId {
        ClusterId::new(number).unwrap()
    }

    fn answer(cluster_id: u64, leader: &str) -> Answer {
        let identity = internal::Identity { cluster_id, leader: leader.to_owned(), ..internal::Identity::default() };
        Answer { address: "m2:7400".to_owned(), identity: Some(identity) }
    }

    #[test]
    fn a_recovery_needs_all_masters_to_be_leaderless_and_of_this_cluster() {
        let silent = Answer { address: "m1:7400".to_owned(), identity: None };
        assert!(require_no_leader(cluster(7), &[silent, answer(7, ""), answer(0, "")]).is_ok());
        let error = require_no_leader(cluster(7), &[answer(7, ""), answer(7, "m3:7400")]).unwrap_err();
        assert_eq!(error.code().to_string(), "SQ6525");
        assert!(error.next_step().contains("--connect m3:7400"), "{}", error.next_step());
        assert_eq!(require_no_leader(cluster(7), &[answer(8, "")]).unwrap_err().code().to_string(), "SQ6526");
    }
}
