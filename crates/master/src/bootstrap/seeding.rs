//! Sends the cluster's initial state (the seed) to all founders. Every master that has the seed sends it, because the
//! master that created it may lose its disk.

use squall_control::State;
use squall_proto::internal::{SeedRequest, formation_client::FormationClient};
use squall_types::cluster::Revision;

use super::core::{Founder, Seed};
use super::search::{INTERVAL, TIMEOUT, ask};
use super::{LocalMaster, wire};
use crate::core::Core;

/// Runs until the cluster has committed an entry. From then on, the remaining founders can join and get a snapshot.
pub(crate) async fn distribute_seed(core: &Core, local: &LocalMaster) {
    while let Some((seed, request)) = first_state(core) {
        let others = seed.founders.iter().filter(|founder| founder.id != local.id);
        futures_util::future::join_all(others.map(|founder| offer(core, local, founder, &request))).await;
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns the cluster's seed, unless it has committed an entry. This also works after a restart, because the Raft host
/// restores the state before it becomes available.
fn first_state(core: &Core) -> Option<(Seed, SeedRequest)> {
    let state = core.read();
    let is_first = state.revision() == Revision::ZERO && !state.members().is_empty();
    if !is_first || !core.log.status().borrow().is_undecided() {
        return None;
    }
    let seed = seed_of(&state);
    let request = wire::seed_request(&seed, state.encode());
    Some((seed, request))
}

fn seed_of(state: &State) -> Seed {
    let founder = |(id, member): (&_, &squall_control::Member)| Founder {
        id: *id,
        name: member.membership.name.clone(),
        address: member.membership.address.to_string(),
    };
    Seed { cluster: state.cluster(), founders: state.members().iter().map(founder).collect() }
}

/// Offers the seed to a founder that has no cluster and still has the listed disk. The next poll shows the result.
async fn offer(core: &Core, local: &LocalMaster, founder: &Founder, request: &SeedRequest) {
    let Ok(identity) = ask(&core.peers, &founder.address, local).await else { return };
    if identity.id == founder.id && identity.cluster.is_none() {
        let mut client = FormationClient::new(core.peers.channel(&founder.address));
        let _ = tokio::time::timeout(TIMEOUT, client.seed(request.clone())).await;
    }
}
