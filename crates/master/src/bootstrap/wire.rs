//! Converts bootstrap messages to and from protobuf.

use squall_proto::internal;
use squall_types::cluster::{ClusterId, Epoch, FeatureLevel, RaftId};

use super::core::{Founder, Identity, Seed};

/// A malformed message from a peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid {0}")]
pub(crate) struct InvalidMessage(&'static str);

/// The most masters that a list or a seed may have.
const MAX_MASTERS: usize = 64;

/// Decodes a master's identity.
pub(crate) fn identity(answer: internal::Identity) -> Result<Identity, InvalidMessage> {
    if answer.listed.len() > MAX_MASTERS {
        return Err(InvalidMessage("list"));
    }
    Ok(Identity {
        id: RaftId::new(answer.raft_id).ok_or(InvalidMessage("raft id"))?,
        name: answer.name.parse().map_err(|_| InvalidMessage("name"))?,
        cluster: ClusterId::new(answer.cluster_id),
        epoch: Epoch::new(answer.epoch),
        knows_asker: answer.knows_you,
        undecided: answer.undecided,
        member_there: answer.member_there.parse().ok(),
        listed: answer.listed,
        level: FeatureLevel::new(answer.feature_level),
    })
}

pub(crate) fn seed(request: &internal::SeedRequest) -> Result<Seed, InvalidMessage> {
    if request.members.len() > MAX_MASTERS {
        return Err(InvalidMessage("list"));
    }
    let founder = |member: &internal::SeedMember| {
        Ok(Founder {
            id: RaftId::new(member.raft_id).ok_or(InvalidMessage("raft id"))?,
            name: member.name.parse().map_err(|_| InvalidMessage("name"))?,
            address: member.address.clone(),
        })
    };
    let cluster = ClusterId::new(request.cluster_id).ok_or(InvalidMessage("cluster id"))?;
    Ok(Seed { cluster, founders: request.members.iter().map(founder).collect::<Result<_, _>>()? })
}

pub(super) fn seed_request(seed: &Seed, state: Vec<u8>) -> internal::SeedRequest {
    let member = |founder: &Founder| internal::SeedMember {
        name: founder.name.to_string(),
        raft_id: founder.id.get(),
        address: founder.address.clone(),
    };
    let members = seed.founders.iter().map(member).collect();
    internal::SeedRequest { cluster_id: seed.cluster.get(), members, state: state.into() }
}
