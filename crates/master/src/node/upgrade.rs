//! Refuses to start a master whose cluster is not ready for this release.
//!
//! The checks run before the master writes to its log, so the release that it ran before can start again.

use std::collections::BTreeSet;

use squall_control::{State, Supported};
use squall_daemon::Peers;
use squall_daemon::releases::OldPrograms;

use crate::bootstrap::{self, LocalMaster};
use crate::error::NodeError;
use crate::stores::blobs::BlobStore;

/// Checks that this release can take over the cluster whose state is on the disk.
pub(super) async fn check(
    state: &State,
    blobs: &BlobStore,
    local: &LocalMaster,
    peers: &Peers,
) -> Result<(), NodeError> {
    // The advice is to return to the previous release, which cannot open a later level.
    if state.level() <= Supported::PREVIOUS_RELEASE {
        check_programs(state, blobs).map_err(NodeError::OldPrograms)?;
    }
    if state.level() < Supported::PREVIOUS_RELEASE {
        check_masters(state, local, peers).await?;
    }

    Ok(())
}

fn check_programs(state: &State, blobs: &BlobStore) -> Result<(), OldPrograms> {
    let current = state.topologies().values().filter(|it| it.needs_slots());
    let on_standby = state.upgrades().map(|(_, standby)| standby.other());

    let mut old = OldPrograms::default();
    for version in current.chain(on_standby) {
        // A package that this disk lacks is lost, so that nothing runs it, or another master has it and refuses.
        if let Some(bytes) = version.current().package.and_then(|id| blobs.size(id)) {
            old.check(version.shape().checked().topology(), bytes);
        }
    }

    old.into_result()
}

/// Fails if a master from before the previous release is running. Those that do not answer are taken to be stopped.
async fn check_masters(state: &State, local: &LocalMaster, peers: &Peers) -> Result<(), NodeError> {
    let members = state.members().iter().filter(|(id, _)| **id != local.id);
    let mut addresses: BTreeSet<_> = members.map(|(_, member)| member.membership.address.to_string()).collect();
    addresses.extend(local.listed.iter().cloned());
    addresses.remove(&local.address);

    let asked: Vec<_> = addresses.iter().map(|address| bootstrap::ask(peers, address, local)).collect();
    let answers = futures_util::future::join_all(asked).await;

    let mut old = Vec::new();
    for master in answers.into_iter().flatten() {
        if master.level < Supported::PREVIOUS_RELEASE {
            old.push(master.name.to_string());
        }
    }

    if old.is_empty() { Ok(()) } else { Err(NodeError::OldMasters(old)) }
}
