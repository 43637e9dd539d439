//! Polls each master for its identity, feature level and pending reports, and commits any changes.
//!
//! The recorded feature levels let masters of different releases run together.

use std::sync::Arc;
use std::time::Duration;

use squall_control::{Audit, Command, Line, Member, NewToken, RaftMember, SecretHash, State, Supported, TokenId};
use squall_proto::internal;
use squall_proto::internal::formation_client::FormationClient;
use squall_types::cluster::{FeatureLevel, MasterName, RaftId, Role};
use tokio::time::MissedTickBehavior;

use crate::bootstrap::{self, Identity};
use crate::core::{Core, MasterIdentity, ProposalMeta};
use crate::health::shortfall::Shortfall;
use crate::leader::pending_reports::{MAX_LOST, PendingReports};

/// The polling interval.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time that a member has to respond.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The most denials that are recorded for one member in one poll.
const MAX_DENIALS: usize = 8;

/// Polls until it is dropped.
pub(crate) async fn run(core: Arc<Core>, supported: Supported) {
    let mut rounds = tokio::time::interval(INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        let others: Vec<_> = {
            let (state, status) = (core.read(), core.log.status().borrow().clone());
            let others = state.members().iter().filter(|(id, _)| **id != core.local.id);
            // Prefer Raft's address, because the state still has the old one of a member that has moved.
            let reached = |id: RaftId, membership: &RaftMember| {
                status.address(id).map_or_else(|| membership.address.to_string(), str::to_owned)
            };
            others.map(|(id, member)| (*id, reached(*id, &member.membership))).collect()
        };
        let asked = others.into_iter().map(|(id, address)| ask(&core, id, address));
        let answers = futures_util::future::join_all(asked).await;
        for response in answers.into_iter().flatten().chain([own_identity(&core, supported)]) {
            for (meta, command) in commands(&core, response) {
                if let Err(fault) = core.decide(meta, command).await {
                    tracing::debug!(code = %fault.code(), "recording of a member's report postponed");
                }
            }
        }
        if let Err(fault) = core.repair_time(None).await {
            tracing::debug!(code = %fault.code(), "rewind of the cluster time postponed");
        }
    }
}

/// A member's response.
struct Response {
    id: RaftId,
    name: MasterName,
    address: String,
    level: FeatureLevel,
    waiting: PendingReports,
}

/// Returns this master's own response, without using the network.
fn own_identity(core: &Core, supported: Supported) -> Response {
    let MasterIdentity { id, name, address, .. } = core.local.clone();
    Response { id, name, address, level: supported.get(), waiting: PendingReports::of(core) }
}

async fn ask(core: &Core, id: RaftId, address: String) -> Option<Response> {
    let mut client = FormationClient::new(core.peers.channel(&address));
    let answer = tokio::time::timeout(TIMEOUT, client.identify(core.local.identify_request())).await.ok()?.ok()?;
    let mut answer = answer.into_inner();
    if answer.raft_id == id.get() {
        core.certificates.record(id, std::mem::take(&mut answer.certificate_issues));
        core.results.record(id, std::mem::take(&mut answer.result_issues));

        let shortfall = Shortfall {
            missing_files: answer.missing_checkpoint_files,
            is_disk_low: answer.is_disk_low,
            cleanup_error: Some(std::mem::take(&mut answer.cleanup_error)).filter(|error| !error.is_empty()),
        };
        core.shortfalls.record(id, shortfall);
    }
    let waiting = PendingReports {
        denials: std::mem::take(&mut answer.denials),
        wanted: answer.wanted_token.take(),
        lost: answer.lost_packages.iter().take(MAX_LOST).filter_map(|id| id.parse().ok()).collect(),
    };
    let now_ms = answer.now_ms;
    let Identity { id: found, name, level, .. } = bootstrap::identity(answer).ok()?;
    if found == id {
        core.shared.clocks.masters.record(&name, now_ms);
    }
    // Check the id, because a master with another disk may have taken over the address.
    (found == id).then_some(Response { id, name, address, level, waiting })
}

/// Returns the commands to propose because of a member's response.
fn commands(core: &Core, response: Response) -> Vec<(ProposalMeta, Command)> {
    let Response { id, name, address, level, waiting: PendingReports { denials, wanted, lost } } = response;
    let lost = (!lost.is_empty()).then(|| Command::LoseBlobs { master: id, ids: lost.into_iter().collect() });
    let report = report(&core.read(), id, &name, &Line::lossy(&address), level);
    let own = report.into_iter().chain(lost).map(|command| (core.own(), command));
    let denied = denials.into_iter().take(MAX_DENIALS).filter_map(|it| denied(core, it));
    let token = wanted.and_then(|wanted| token(core, &name, wanted));
    own.chain(denied).chain(token).collect()
}

/// Returns the command that records a call which a member has denied.
fn denied(core: &Core, denial: internal::Denial) -> Option<(ProposalMeta, Command)> {
    let actor = Some(denial.actor).filter(|actor| !actor.is_empty());
    let meta = ProposalMeta {
        request: denial.request_id.parse().ok()?,
        at: Some(core.cluster_time()),
        expected: None,
        actor: actor.map(|actor| actor.parse()).transpose().ok()?,
        origin: Some(Line::lossy(&denial.origin)),
    };
    Some((meta, Command::Audit(Audit::AccessDenied { call: Line::lossy(&denial.call) })))
}

/// Returns the command that creates the token requested in a member's data directory, unless it exists.
fn token(core: &Core, of: &MasterName, wanted: internal::WantedToken) -> Option<(ProposalMeta, Command)> {
    let id = TokenId::new(wanted.id);
    if core.read().tokens().any(|(known, _)| known == id) {
        return None;
    }
    let hash = SecretHash::from_bytes(<[u8; 32]>::try_from(&*wanted.hash).ok()?);
    let token = NewToken { id, user: wanted.user.parse().ok()?, role: Role::Admin, hash, expires_at: None };
    let origin = Some(Line::lossy(&format!("data directory of {of}")));
    Some((ProposalMeta { origin, ..core.own() }, Command::CreateToken(token)))
}

/// Returns the command that updates a member's name, address or feature level, if any has changed.
fn report(state: &State, id: RaftId, name: &MasterName, address: &Line, level: FeatureLevel) -> Option<Command> {
    let Member { membership, level: known } = state.members().get(&id)?;
    if (&membership.name, &membership.address, *known) == (name, address, level) {
        return None;
    }
    Some(Command::ReportMember { raft_id: id, name: name.clone(), address: address.clone(), level })
}
