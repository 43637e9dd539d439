//! Handles requests that change the set of masters.

use std::sync::Arc;
use std::time::Duration;

use squall_control::{Author, State};
use squall_proto::internal::{self, formation_client::FormationClient};
use squall_proto::v1;
use squall_raft::{ChangeConditions, ChangeError, Member, Members, TransferError};
use squall_types::cluster::{MasterName, RaftId, RequestId, Revision};
use squall_types::{Code, Retry, codes, nearest};

use crate::api::fault::{Answer, Fault};
use crate::bootstrap;
use crate::core::{Core, Leader, ProposalMeta};

/// The time that a master has to identify itself.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);
/// The time to wait until this master learns who the new leader is.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// The time in which a new leader hears from each master that is alive.
const FIRST_CONTACT: Duration = Duration::from_millis(800);

/// Looks up a member by name.
pub(crate) fn named(state: &State, name: &MasterName) -> Answer<RaftId> {
    let found = state.members().iter().find(|(_, member)| member.membership.name == *name).map(|(id, _)| *id);
    found.ok_or_else(|| {
        let known = state.members().values().map(|member| member.membership.name.as_str());
        let suggestion =
            nearest(name.as_str(), known).map_or_else(String::new, |near| format!("; did you mean {near}?"));
        let cause = format!("there is no master {name}{suggestion}");
        Fault::new(tonic::Code::NotFound, codes::NO_SUCH_MASTER, cause, "squall masters lists the members")
    })
}

/// The status of a request to change the members.
enum RequestStatus {
    /// The request was already applied, at this revision.
    Done(Revision),
    /// The change has not been made yet. It may be applied only if the membership still equals this one.
    ToDo(Arc<Members>),
}

/// Checks whether a request was already applied, and whether the members are still as its caller expects.
async fn begin(core: &Core, meta: &ProposalMeta) -> Answer<RequestStatus> {
    core.barrier().await?;
    core.repair_time(Some(meta.request.made_at())).await?;
    let now = core.wall_time();
    // Read the members before the state. If they change in between, the change that this call proposes is then refused.
    let members = core.log.status().borrow().members.clone();
    let state = core.read();
    if let Some(revision) = state.answered(meta.request, now)? {
        return Ok(RequestStatus::Done(revision));
    }
    meta.expected.map_or(Ok(()), |expected| state.require_members_unchanged(expected))?;
    Ok(RequestStatus::ToDo(members))
}

/// Returns the conditions of a membership change. They include a note with the change's author.
fn conditions(core: &Core, meta: &ProposalMeta, members: Arc<Members>) -> ChangeConditions {
    let ProposalMeta { request, actor, origin, .. } = meta.clone();
    let author = Author { request, at: core.wall_time(), actor, origin };
    ChangeConditions { seen: Some(members), note: author.encode() }
}

/// Adds a master with an empty disk as a learner.
pub(crate) async fn add(core: &Arc<Core>, meta: &ProposalMeta, address: &str) -> Answer<v1::Applied> {
    let members = match begin(core, meta).await? {
        RequestStatus::Done(revision) => return Ok(repeated(revision)),
        RequestStatus::ToDo(members) => members,
    };
    let newcomer = newcomer(core, address).await?;
    applied(core, core.log.with_conditions(conditions(core, meta, members)).add_learner(newcomer).await)
}

/// Removes a master.
pub(crate) async fn remove(core: &Arc<Core>, meta: &ProposalMeta, name: &MasterName) -> Answer<v1::Applied> {
    let members = match begin(core, meta).await? {
        RequestStatus::Done(revision) => return Ok(repeated(revision)),
        RequestStatus::ToDo(members) => members,
    };
    let id = named(&core.read(), name)?;
    let remove = || core.log.with_conditions(conditions(core, meta, Arc::clone(&members))).remove(id);

    // Followers do not talk to each other, so a leader that has just taken over may not have heard from all of them yet.
    let mut removed = remove().await;
    if matches!(removed, Err(ChangeError::WouldLoseQuorum { .. })) {
        tokio::time::sleep(FIRST_CONTACT).await;
        removed = remove().await;
    }
    applied(core, removed)
}

/// Replaces a master's lost disk: removes the old Raft id, then adds the new one. The second step completes the
/// request.
pub(crate) async fn replace(core: &Arc<Core>, meta: &ProposalMeta, name: &MasterName) -> Answer<v1::Applied> {
    let out = ProposalMeta { request: first_step(meta.request), ..meta.clone() };
    let request_status = begin(core, meta).await;
    let now = core.wall_time();
    // On a retry after only the first step, the members differ from those that the caller expects, and lack the old id.
    if !matches!(request_status, Ok(RequestStatus::Done(_))) && core.read().answered(out.request, now)?.is_some() {
        return Err(half_done(name));
    }
    let members = match request_status? {
        RequestStatus::Done(revision) => return Ok(repeated(revision)),
        RequestStatus::ToDo(members) => members,
    };
    let old = named(&core.read(), name)?;
    let address = core.address_of(old).ok_or_else(|| changed(core, ChangeError::UnknownMember { id: old }))?;
    let newcomer = newcomer(core, &address).await?;
    applied(core, core.log.with_conditions(conditions(core, &out, members)).remove(old).await)?;
    let left = wait_for_removal(core, old).await;
    let added = core.log.with_conditions(conditions(core, meta, left)).add_learner(newcomer).await;
    applied(core, added).map_err(|fault| {
        let cause = format!("{name} was removed, but adding its replacement failed: {}", fault.failure().cause);
        let next_step = format!("squall masters add {address}");
        Fault::new(fault.failure().grpc, fault.code(), cause, next_step)
    })
}

fn half_done(name: &MasterName) -> Fault {
    let cause = format!("{name} was removed, but the request was interrupted before its replacement was added");
    Fault::new(
        tonic::Code::NotFound,
        codes::NO_SUCH_MASTER,
        cause,
        "add the replacement by its address: squall masters add HOST:PORT",
    )
}

/// Derives the request id of a replacement's first step, which is the same for each retry.
fn first_step(whole: RequestId) -> RequestId {
    RequestId::new(whole.made_at(), whole.to_bits() ^ 1)
}

/// Waits until Raft's status reflects a committed removal, and returns the members. Raft updates its status only after
/// it has responded.
async fn wait_for_removal(core: &Core, removed: RaftId) -> Arc<Members> {
    let mut status = core.log.status();
    // If the log has stopped or is this slow, the next step fails.
    let known = status.wait_for(|status| status.members.was_removed(removed));
    let _ = tokio::time::timeout(TAKEOVER_TIMEOUT, known).await;
    status.borrow().members.clone()
}

async fn newcomer(core: &Arc<Core>, address: &str) -> Answer<Member> {
    if address.is_empty() || address.len() > 256 || !address.contains(':') {
        return Err(Fault::field("address", "expected a host and port, such as master-4:7400"));
    }
    let answer = match identify(core, address).await {
        // Retry once. The first call may have used the broken connection to the previous process, and the second opens
        // a new one.
        Err(_) => identify(core, address).await,
        answered => answered,
    };
    let answer = answer.map_err(|status| unreachable(address, status.message()))?;
    let identity = bootstrap::identity(answer).map_err(|why| unreachable(address, &why.to_string()))?;
    if let Some(cluster) = identity.cluster {
        let cause = format!("the master at {address} ({}) already belongs to cluster {cluster}", identity.name);
        let next_step = "if its data is no longer needed, restart that master on an empty data directory";
        return Err(Fault::new(tonic::Code::FailedPrecondition, codes::MASTER_NOT_EMPTY, cause, next_step));
    }
    Ok(Member { id: identity.id, name: identity.name, address: address.to_owned() })
}

async fn identify(core: &Core, address: &str) -> Result<internal::Identity, tonic::Status> {
    let mut request = tonic::Request::new(core.local.identify_request());
    request.set_timeout(IDENTIFY_TIMEOUT);
    Ok(FormationClient::new(core.peers.channel(address)).identify(request).await?.into_inner())
}

fn unreachable(address: &str, why: &str) -> Fault {
    let cause = format!("cannot identify the master at {address}: {why}");
    let next_step =
        "start a master at that address, with an empty data directory and the existing members in its list of masters";
    // The error is not retryable, because an immediate retry would fail in the same way.
    Fault::new(tonic::Code::FailedPrecondition, codes::MASTER_UNREACHABLE, cause, next_step)
}

fn applied(core: &Core, result: Result<Revision, ChangeError>) -> Answer<v1::Applied> {
    let revision = result.map_err(|error| changed(core, error))?;
    Ok(v1::Applied { revision: revision.get(), repeated: false })
}

const fn repeated(revision: Revision) -> v1::Applied {
    v1::Applied { revision: revision.get(), repeated: true }
}

fn changed(core: &Core, error: ChangeError) -> Fault {
    let grpc = match error {
        ChangeError::NotLeader { .. } | ChangeError::Unknown | ChangeError::Stopped => tonic::Code::Unavailable,
        ChangeError::InProgress | ChangeError::Changed => tonic::Code::Aborted,
        ChangeError::UnknownMember { .. } => tonic::Code::NotFound,
        ChangeError::AlreadyMember { .. } => tonic::Code::AlreadyExists,
        _ => tonic::Code::FailedPrecondition,
    };
    let leader = match error {
        ChangeError::NotLeader { leader } => leader.and_then(|id| core.address_of(id)),
        _ => None,
    };
    raft_fault(grpc, error.code(), with_name(core, &error), error.next_step(), error.retry()).with_leader(leader)
}

/// Formats a Raft error with the member's name in place of its id.
fn with_name(core: &Core, error: &ChangeError) -> String {
    let text = error.to_string();
    let name =
        error.member().and_then(|id| core.read().members().get(&id).map(|it| (id, it.membership.name.to_string())));
    name.map_or_else(|| text.clone(), |(id, name)| text.replace(&id.to_string(), &name))
}

fn raft_fault(grpc: tonic::Code, code: Code, cause: impl ToString, next_step: &str, retry: Retry) -> Fault {
    Fault::new(grpc, code, cause, next_step).with_retry(retry)
}

/// Returns the next leader: the requested one, or the voter with the longest log.
pub(crate) fn transfer_target(core: &Core, wanted: Option<RaftId>) -> Answer<RaftId> {
    let status = core.log.status().borrow().clone();
    let voter = |id: RaftId| core.read().members().get(&id).is_some_and(|member| member.membership.voter);
    let alive = status.progress.iter().filter(|it| it.recent_active && voter(it.id));
    let target = match wanted {
        Some(wanted) if wanted == core.local.id => Some(wanted),
        Some(wanted) => alive.map(|it| it.id).find(|id| *id == wanted),
        None => alive.max_by_key(|it| it.matched).map(|it| it.id),
    };
    target.ok_or_else(|| transferred(core, TransferError::NoTarget))
}

/// Checks that the members have not changed since the revision that the caller expects.
pub(crate) fn check_expected_revision(core: &Core, meta: &ProposalMeta) -> Answer<()> {
    Ok(meta.expected.map_or(Ok(()), |expected| core.read().require_members_unchanged(expected))?)
}

/// Transfers leadership, and returns the new leader's name.
pub(crate) async fn transfer(core: &Arc<Core>, to: RaftId) -> Answer<String> {
    if to != core.local.id {
        core.log.transfer(Some(to)).await.map_err(|error| transferred(core, error))?;
        let mut leader = core.leader.clone();
        // The transfer has succeeded even if this master does not know the new leader yet.
        let _ =
            tokio::time::timeout(TAKEOVER_TIMEOUT, leader.wait_for(|leader| matches!(leader, Leader::Remote { .. })))
                .await;
    }
    let state = core.read();
    Ok(state.members().get(&to).map_or_else(|| to.to_string(), |member| member.membership.name.to_string()))
}

fn transferred(core: &Core, error: TransferError) -> Fault {
    let (grpc, leader) = match error {
        TransferError::NotLeader { leader } => (tonic::Code::Unavailable, leader),
        TransferError::NoTarget => (tonic::Code::FailedPrecondition, None),
        TransferError::TimedOut { .. } | TransferError::Stopped => (tonic::Code::Unavailable, None),
    };
    let leader = leader.and_then(|id| core.address_of(id));
    raft_fault(grpc, error.code(), error, error.next_step(), error.retry()).with_leader(leader)
}
