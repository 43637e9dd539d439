//! Replicates packages to a majority before an upload returns and to all masters later, and deletes unused copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use squall_control::{Command, State};
use squall_proto::internal::FetchRequest;
use squall_proto::internal::packages_client::PackagesClient;
use squall_proto::v1;
use squall_proto::v1::blobs_client::BlobsClient;
use squall_types::cluster::{BlobId, RaftId};
use squall_types::codes;
use tokio::time::{Instant, MissedTickBehavior};

use crate::api::fault::{Answer, Fault};
use crate::api::middleware::FORWARDED;
use crate::core::{Core, ProposalMeta};
use crate::stores::blobs::{BlobError, StoredBlob};

/// The time that other masters have to fetch an uploaded package.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(60);
/// The shortest interval between the leader's checks for missing copies.
const REPAIR_INTERVAL: Duration = Duration::from_millis(500);
/// The number of consecutive failed repairs for each warning. Single failures are normal during an upload.
const FAILURES_PER_WARNING: u64 = 60;
/// The pause after this master has verified all its packages.
const SCRUB_INTERVAL: Duration = Duration::from_secs(3_600);
/// The pause before a package is verified, which leaves the disk to Raft.
const SCRUB_PAUSE: Duration = Duration::from_secs(2);
/// The interval between scans of this master's packages.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// The time for which an unused package is kept.
const UNUSED_RETENTION: Duration = Duration::from_secs(3_600);

/// Makes sure that an indexed package is on a majority of disks, and returns its size. Returns `None` if no reachable
/// master has it, so that it must be uploaded.
pub(super) async fn ensure_replicated(core: &Arc<Core>, id: BlobId) -> Answer<Option<u64>> {
    let (size, held_by, is_enough) = {
        let state = core.read();
        let Some(blob) = state.blobs().get(&id).filter(|blob| !blob.held_by.is_empty()) else { return Ok(None) };
        (blob.size, blob.held_by.clone(), has_majority(&state, &blob.held_by))
    };
    if is_enough {
        return Ok(Some(size));
    }
    // The leader itself may lack the package.
    if core.blobs.size(id) != Some(size) && !fetched_here(core, id, size, &held_by).await {
        return Ok(None);
    }
    replicate(core, core.own(), id, size).await.map(|()| Some(size))
}

fn has_majority(state: &State, held_by: &BTreeSet<RaftId>) -> bool {
    let voters = || state.members().iter().filter(|(_, member)| member.membership.voter);
    voters().filter(|(id, _)| held_by.contains(id)).count() > voters().count() / 2
}

pub(super) async fn fetched_here(core: &Core, id: BlobId, size: u64, held_by: &BTreeSet<RaftId>) -> bool {
    let fetched = fetch_from_any(core, id, size, held_by).await;
    fetched.inspect_err(|fault| tracing::warn!("{}", fault.failure().cause)).is_ok()
}

/// Fetches a package from the first holder that serves it, or returns the last failure.
async fn fetch_from_any(core: &Core, id: BlobId, size: u64, held_by: &BTreeSet<RaftId>) -> Answer<()> {
    let mut failed = Fault::from(BlobError::Missing(id));
    for from in held_by.iter().filter(|it| **it != core.local.id).filter_map(|it| core.address_of(*it)) {
        match fetch(core, id, size, &from).await {
            Ok(()) => return Ok(()),
            Err(fault) => failed = fault,
        }
    }
    Err(failed)
}

/// Like [`ensure_replicated`], and also renews the package's retention, because the caller is about to refer to it.
pub(super) async fn renew(core: &Arc<Core>, id: BlobId) -> Answer<Option<u64>> {
    let Some(size) = ensure_replicated(core, id).await? else { return Ok(None) };
    let command = Command::StoreBlob { id, size, held_by: BTreeSet::new() };
    core.decide(core.own(), command).await.map(|_| Some(size))
}

/// Copies a package from this master to a majority, and adds it to the index.
pub(super) async fn replicate(core: &Arc<Core>, by: ProposalMeta, id: BlobId, size: u64) -> Answer<()> {
    let (others, voters) = {
        let state = core.read();
        let voters: Vec<_> =
            state.members().iter().filter(|(_, member)| member.membership.voter).map(|(id, _)| *id).collect();
        (voters.iter().copied().filter(|member| *member != core.local.id).collect::<Vec<_>>(), voters.len())
    };
    let needed = voters / 2 + 1;
    let mut held_by = BTreeSet::from([core.local.id]);
    let mut asked: FuturesUnordered<_> =
        others.into_iter().map(|member| async move { (member, ask(core, member, id, size).await) }).collect();
    let gathered = async {
        while held_by.len() < needed {
            match asked.next().await {
                Some((member, Ok(()))) => drop(held_by.insert(member)),
                Some((member, Err(fault))) => {
                    tracing::warn!("{member} failed to fetch package {}: {}", id.short(), fault.failure().cause);
                }
                None => break,
            }
        }
    };
    // Masters that are too slow do not count. They get their copies later.
    let _ = tokio::time::timeout(REPLICATION_TIMEOUT, gathered).await;
    if held_by.len() < needed {
        return Err(too_few(id, held_by.len(), needed));
    }
    let command = Command::StoreBlob { id, size, held_by };
    core.decide(core.renewed(by), command).await.map(|_| ())
}

/// Asks a member to fetch a package from this master.
async fn ask(core: &Core, member: RaftId, id: BlobId, size: u64) -> Answer<()> {
    let address = core.address_of(member).ok_or_else(|| Fault::field("member", "no longer a member of the cluster"))?;
    let request = FetchRequest { id: id.to_string(), size, from: core.local.address.clone() };
    let fetched = PackagesClient::new(core.peers.channel(&address)).fetch(request).await;
    fetched.map(|_| ()).map_err(|status| {
        let cause = status.message().to_owned();
        Fault::new(status.code(), codes::BLOB_ON_TOO_FEW_DISKS, cause, "check that master's log")
    })
}

fn too_few(id: BlobId, held: usize, needed: usize) -> Fault {
    let cause = format!("package {} is stored on {held} of the required {needed} masters", id.short());
    let next_step = "check `squall masters`: a majority must be running and have free disk space; then try again";
    Fault::new(tonic::Code::Unavailable, codes::BLOB_ON_TOO_FEW_DISKS, cause, next_step)
}

/// Fetches a package from another master, resuming an interrupted attempt.
pub(super) async fn fetch(core: &Core, id: BlobId, size: u64, from: &str) -> Answer<()> {
    if core.blobs.size(id) == Some(size) {
        return Ok(());
    }

    // The package of a pipeline is the leader's binary, which the other masters usually run too.
    if let Some(binary) = squall_daemon::own_binary::open_if(id, size).await {
        return Ok(core.blobs.store(id, size, tokio::fs::File::from(binary)).await?);
    }

    let offset = core.blobs.received(id);
    let request = v1::GetBlobRequest { id: id.to_string(), offset };
    let broken = |status: tonic::Status| transfer_fault(id, from, &status);
    let mut chunks = BlobsClient::new(core.peers.channel(from)).get(request).await.map_err(broken)?.into_inner();
    let mut upload = core.blobs.upload(id, size, offset).await?;
    while let Some(chunk) = chunks.message().await.map_err(broken)? {
        upload.write(chunk.data).await?;
    }
    upload.finish().await?;
    Ok(())
}

fn transfer_fault(id: BlobId, from: &str, status: &tonic::Status) -> Fault {
    let cause = format!("cannot fetch package {} from {from}: {}", id.short(), status.message());
    Fault::new(tonic::Code::Unavailable, codes::BLOB_MISSING, cause, "check that master's log and disk")
}

/// Streams a package that this master lacks from a master that has it.
pub(super) async fn elsewhere(core: &Core, id: BlobId, offset: u64) -> Answer<tonic::Streaming<v1::BlobChunk>> {
    core.barrier().await?;
    let holders: Vec<_> = {
        let state = core.read();
        let holders = state.blobs().get(&id).into_iter().flat_map(|blob| blob.held_by.clone());
        holders.filter(|holder| *holder != core.local.id).collect()
    };
    let mut failed = Fault::from(BlobError::Missing(id));
    for from in holders.into_iter().filter_map(|holder| core.address_of(holder)) {
        let mut request = tonic::Request::new(v1::GetBlobRequest { id: id.to_string(), offset });
        // Mark the call as forwarded, so that a master that has lost the package does not forward it again.
        request.metadata_mut().insert(FORWARDED, tonic::metadata::MetadataValue::from_static("another master"));
        match BlobsClient::new(core.peers.channel(&from)).get(request).await {
            Ok(chunks) => return Ok(chunks.into_inner()),
            Err(status) => failed = transfer_fault(id, &from, &status),
        }
    }
    Err(failed)
}

/// A missing copy, with the member that lacks it and those that have it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Missing {
    member: RaftId,
    id: BlobId,
    size: u64,
    held_by: BTreeSet<RaftId>,
}

/// Returns at most one missing copy for each member, so that none is overloaded.
fn missing(state: &State) -> Vec<Missing> {
    let first = |member: RaftId| {
        let (id, blob) = state.missing_blobs(member).next()?;
        Some(Missing { member, id, size: blob.size, held_by: blob.held_by.clone() })
    };
    state.members().keys().filter_map(|member| first(*member)).collect()
}

/// Replicates every package to every member, while this master is the leader.
pub(crate) async fn repair_copies(core: Arc<Core>) {
    let mut applied = core.shared.applied();
    let mut attempt = 1_u64;
    loop {
        applied.mark_unchanged();
        let missing = missing(&core.read());
        let lacking = !missing.is_empty();
        let warns = attempt.is_multiple_of(FAILURES_PER_WARNING);
        let made = futures_util::future::join_all(missing.into_iter().map(|it| copy(&core, it, warns))).await;

        attempt = if made.contains(&false) { attempt + 1 } else { 1 };
        if made.contains(&true) {
            continue;
        }
        tokio::time::sleep(REPAIR_INTERVAL).await;
        // Wait for a change of the state only if no copy is missing. Otherwise try again now.
        if !lacking {
            let _ = applied.changed().await;
        }
    }
}

/// Makes one copy, and returns `true` on success. A failure is logged as a warning if `warns` is set.
async fn copy(core: &Core, missing: Missing, warns: bool) -> bool {
    let Missing { member, id, size, held_by } = missing;
    let copied = if member == core.local.id {
        fetch_from_any(core, id, size, &held_by).await
    } else {
        ask(core, member, id, size).await
    };
    let held = match copied {
        Ok(()) => core
            .decide(core.own(), Command::StoreBlob { id, size, held_by: BTreeSet::from([member]) })
            .await
            .map(|_| ()),
        Err(fault) => Err(fault),
    };
    if let Err(fault) = &held {
        let message = format!("{member} is still missing package {}: {}", id.short(), fault.failure().cause);
        if warns {
            tracing::warn!("{message}");
        } else {
            tracing::debug!("{message}");
        }
    }
    held.is_ok()
}

/// Periodically verifies this master's packages, so that a corrupt copy is replaced even if nothing reads it.
pub(crate) async fn scrub(core: Arc<Core>) {
    loop {
        for StoredBlob { id, .. } in core.blobs.list() {
            tokio::time::sleep(SCRUB_PAUSE).await;

            // The store itself logs missing and damaged packages.
            if core.blobs.size(id).is_some()
                && let Err(error @ BlobError::Disk(_)) = core.blobs.verify(id).await
            {
                tracing::warn!(code = %error.code(), "cannot verify package {}: {error}", id.short());
            }
        }

        tokio::time::sleep(SCRUB_INTERVAL).await;
    }
}

/// The size of each unused package or partial upload, and the time at which that size last changed.
#[derive(Default)]
struct Idle(BTreeMap<BlobId, (u64, Instant)>);

impl Idle {
    /// Records the current unused files, and returns those that have been unchanged for long enough to delete.
    fn old(&mut self, now: Instant, idle: &[StoredBlob]) -> Vec<BlobId> {
        let known = |kept: &StoredBlob| self.0.get(&kept.id).filter(|(size, _)| *size == kept.size).copied();
        let idle = idle.iter().map(|kept| (kept.id, known(kept).unwrap_or((kept.size, now)))).collect();
        self.0 = idle;
        let old = self.0.iter().filter(|(_, (_, since))| now.duration_since(*since) >= UNUSED_RETENTION);
        old.map(|(id, _)| *id).collect()
    }
}

/// Periodically rescans this master's packages, and deletes old ones that are not indexed or not complete.
pub(crate) async fn sweep(core: Arc<Core>) {
    let mut rounds = tokio::time::interval(SWEEP_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut unnamed, mut partial_uploads) = (Idle::default(), Idle::default());
    loop {
        rounds.tick().await;
        if let Err(error) = core.blobs.look().await {
            tracing::warn!(code = %error.code(), "cannot scan this master's package store: {error}");
        }
        let mut here = core.blobs.list();
        {
            let state = core.read();
            here.retain(|kept| !state.blobs().contains_key(&kept.id));
        }
        let now = Instant::now();
        for id in unnamed.old(now, &here) {
            match core.blobs.remove(id).await {
                Ok(()) => tracing::info!("removed unused package {}", id.short()),
                Err(error) => tracing::warn!(code = %error.code(), "cannot remove package {}: {error}", id.short()),
            }
        }
        for id in partial_uploads.old(now, &core.blobs.partial_uploads()) {
            tracing::info!("discarding the abandoned upload of package {}", id.short());
            core.blobs.abandon(id).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{History, blob, id};

    #[test]
    fn an_unused_file_expires_once_it_has_stopped_growing() {
        let (mut idle, begun) = (Idle::default(), Instant::now());
        let kept = |number, size| StoredBlob { id: blob(number), size };
        let half = UNUSED_RETENTION / 2;
        assert_eq!(idle.old(begun, &[kept(1, 10), kept(2, 10), kept(3, 10)]), []);
        assert_eq!(idle.old(begun + half, &[kept(1, 10), kept(2, 11)]), []);
        assert_eq!(idle.old(begun + UNUSED_RETENTION, &[kept(1, 10), kept(2, 11), kept(3, 10)]), [blob(1)]);
        assert_eq!(idle.old(begun + UNUSED_RETENTION + half, &[kept(2, 11), kept(3, 10)]), [blob(2)]);
    }

    #[test]
    fn only_copies_on_voters_count_towards_a_majority() {
        let history = History::new(3);
        let is_enough = |held_by: &[u64]| {
            let held_by = held_by.iter().map(|number| id(*number)).collect();
            has_majority(&history.state, &held_by)
        };
        assert!(is_enough(&[1, 3]) && !is_enough(&[2]) && !is_enough(&[2, 9]) && !is_enough(&[]));
    }

    #[test]
    fn each_member_is_sent_one_missing_package_at_a_time_unless_no_master_has_it() {
        let mut history = History::new(3);
        history.stores(blob(1), &[1, 2]);
        history.stores(blob(2), &[3]);
        history.stores(blob(3), &[]);
        let found: Vec<_> = missing(&history.state).into_iter().map(|it| (it.member, it.id, it.held_by)).collect();
        let held = |numbers: &[u64]| numbers.iter().map(|number| id(*number)).collect::<BTreeSet<_>>();
        assert_eq!(
            found,
            [(id(1), blob(2), held(&[3])), (id(2), blob(2), held(&[3])), (id(3), blob(1), held(&[1, 2]))]
        );
        history.stores(blob(1), &[3]);
        history.stores(blob(2), &[1, 2]);
        assert_eq!(missing(&history.state), []);
    }
}
