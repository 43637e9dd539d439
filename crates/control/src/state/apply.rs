//! Applies log entries to the state in order, dispatching each command to its handler.

use serde::{Deserialize, Serialize};
use squall_types::cluster::{Epoch, RequestId, Revision, TopologyVersion, UnixMillis};

use super::{CommandResult, State};
use crate::command::{Command, Envelope};
use crate::registry::RegistryCommand;
use crate::requests::{RequestStatus, WINDOW};
use crate::{Event, EventKind, Refusal, Subject, Supported};

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The command's revision. For a duplicate request, the revision at which it was first applied.
    pub revision: Revision,
    /// The reply or refusal.
    pub reply: Result<Reply, Refusal>,
    /// The emitted events. Empty if the command changed nothing.
    pub events: Vec<Event>,
    /// Whether the reply is the cached response to a duplicate request.
    pub repeated: bool,
}

/// The response to an accepted command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The command succeeded.
    Done,
    /// The topology's new version.
    Version(TopologyVersion),
    /// The time at which the killed topology stops.
    StopsAt(UnixMillis),
    /// The cluster's new epoch.
    Epoch(Epoch),
}

impl State {
    /// Applies a command at `revision`. Every master reaches the same state and outcome. All preconditions are checked
    /// here, even if they were checked before the command was proposed.
    pub fn apply(&mut self, revision: Revision, envelope: &Envelope) -> Outcome {
        if revision <= self.revision {
            let refusal = Refusal::NotNewer { given: revision, current: self.revision };
            return Outcome { revision, reply: Err(refusal), events: Vec::new(), repeated: false };
        }
        self.revision = revision;
        self.now = self.now.max(self.capped_timestamp(envelope.at, envelope.request));
        self.requests.evict_expired(self.now);
        match self.requests.check(envelope.request, self.now) {
            RequestStatus::New => self.run(envelope),
            RequestStatus::Refuse(refusal) => {
                Outcome { revision, reply: Err(refusal), events: Vec::new(), repeated: false }
            }
            RequestStatus::Duplicate(response) => Outcome {
                revision: response.revision,
                reply: response.reply.map_err(|refusal| *refusal),
                events: Vec::new(),
                repeated: true,
            },
        }
    }

    /// Caps the leader's timestamp at the request's creation time plus [`WINDOW`]. Otherwise a leader with a fast clock
    /// could advance the cluster time so far that all new requests appear expired.
    pub(super) fn capped_timestamp(&self, at: UnixMillis, request: RequestId) -> UnixMillis {
        if self.level < Supported::CAPPED_TIMESTAMPS { at } else { at.min(request.made_at().plus(WINDOW)) }
    }

    fn run(&mut self, envelope: &Envelope) -> Outcome {
        let done = self.may_propose(&envelope.command).and_then(|()| self.check_expected_revision(envelope));
        let done = done.and_then(|()| self.dispatch(envelope));
        let (reply, event_kinds) = match done {
            Ok((reply, event_kinds)) => (Ok(reply), event_kinds),
            Err(refusal) => (Err(refusal), Vec::new()),
        };
        let event = |what: EventKind| Event {
            revision: self.revision,
            at: self.now,
            what,
            actor: envelope.actor.clone(),
            origin: envelope.origin.clone(),
            request: Some(envelope.request),
        };
        let events: Vec<_> = event_kinds.into_iter().map(event).collect();
        self.events.add(&events);
        // Do not cache the responses to swaps. They are frequent, and a repeated one fails its own version check.
        if !matches!(envelope.command, Command::SwapCell(_) | Command::ReplaceCell(_)) {
            self.requests.insert(envelope.request, self.now, self.revision, &reply);
        }
        Outcome { revision: self.revision, reply, events, repeated: false }
    }

    fn dispatch(&mut self, envelope: &Envelope) -> CommandResult {
        match &envelope.command {
            Command::Submit(submit) => self.submit(submit, envelope.actor.as_ref()),
            Command::Activate(name) => self.activate(name),
            Command::Deactivate(name) => self.deactivate(name),
            Command::Rebalance(rebalance) => self.rebalance(rebalance),
            Command::Autoscale(change) => self.autoscale(change),
            Command::Scale(scale) => self.scale(scale),
            Command::Kill { name, wait } => self.kill(name, *wait),
            Command::FinishKill(name) => self.finish_kill(name),
            Command::Rollback { name, to } => self.roll_back(name, *to, envelope.actor.as_ref()),
            Command::Assign(assign) => self.assign(assign),
            Command::Upgrade(upgrade) => self.upgrade(upgrade, envelope.actor.as_ref()),
            Command::StepUpgrade { name, since, to } => self.step_upgrade(name, *since, to),
            Command::Prepare(assign) => self.prepare(assign),
            Command::Advance { name, parent, to } => self.advance(name, *parent, *to),
            Command::RegisterWorker { name, registration } => self.register_worker(name, registration),
            Command::Drain(name) => self.drain(name),
            Command::Undrain(name) => self.undrain(name),
            Command::ForgetWorker(name) => self.forget_worker(name),
            Command::RecordWorkers(records) => self.record_workers(records),
            Command::RecordIncarnations { name, version, incarnations } => {
                self.record_incarnations(name, *version, incarnations)
            }
            Command::Quarantine { worker, until, strikes } => self.quarantine(worker, *until, *strikes),
            Command::ReportMember { raft_id, name, address, level } => {
                self.report_member(*raft_id, name, address, *level)
            }
            Command::StoreBlob { id, size, held_by } => self.store_blob(*id, *size, held_by),
            Command::CollectBlobs(ids) => self.collect_blobs(ids),
            Command::LoseBlobs { master, ids } => self.lose_blobs(*master, ids),
            Command::Registry(command) => self.change_registry(command),
            Command::SwapCell(swap) => self.swap_cell(swap),
            Command::ReplaceCell(replacement) => self.replace_cell(replacement),
            Command::MoveShadow(shadow) => self.move_shadow(shadow),
            Command::RewindClock(to) => self.rewind_clock(*to),
            Command::CreateToken(token) => self.create_token(token, &[]),
            Command::RevokeToken(id) => self.revoke_token(*id),
            Command::RaiseLevel(level) => self.raise_level(*level),
            Command::BeginEpoch(by) => {
                self.epoch = self.epoch.next();
                Ok((Reply::Epoch(self.epoch), vec![EventKind::EpochBegun { epoch: self.epoch, by: *by }]))
            }
            Command::Audit(audit) => Ok((Reply::Done, vec![EventKind::Audited(audit.clone())])),
        }
    }

    /// Checks the envelope's expected revision. If the subject does not exist, a command that could create it must
    /// expect revision zero. Other commands pass this check, and their handlers report that the subject is unknown.
    fn check_expected_revision(&self, envelope: &Envelope) -> Result<(), Refusal> {
        let Some((expected, subject)) = envelope.expected.zip(envelope.command.subject()) else { return Ok(()) };
        match self.changed_at(&subject) {
            None if expected == Revision::ZERO || !envelope.command.can_create_subject() => Ok(()),
            Some(actual) if actual == expected => Ok(()),
            actual => Err(Refusal::RevisionMismatch { subject, expected, actual: actual.unwrap_or(Revision::ZERO) }),
        }
    }
}

impl Command {
    /// Returns the object whose revision [`Envelope::expected`] is compared with, or `None` if the command has no such
    /// object.
    pub fn subject(&self) -> Option<Subject> {
        match self {
            Self::Submit(submit) => Some(Subject::Topology(submit.name.clone())),
            Self::Upgrade(upgrade) => Some(Subject::Topology(upgrade.name.clone())),
            Self::Rebalance(rebalance) => Some(Subject::Topology(rebalance.name.clone())),
            Self::Autoscale(change) => Some(Subject::Topology(change.name.clone())),
            Self::Activate(name)
            | Self::Deactivate(name)
            | Self::Kill { name, .. }
            | Self::FinishKill(name)
            | Self::Rollback { name, .. } => Some(Subject::Topology(name.clone())),
            Self::RegisterWorker { name, .. }
            | Self::Drain(name)
            | Self::Undrain(name)
            | Self::ForgetWorker(name)
            | Self::Quarantine { worker: name, .. } => Some(Subject::Worker(name.clone())),
            Self::Registry(command) => match &**command {
                RegistryCommand::Restart(name) | RegistryCommand::SetLogLevel(name, _) => {
                    Some(Subject::Topology(name.clone()))
                }
                _ => None,
            },
            Self::CreateToken(token) => Some(Subject::Token(token.id)),
            Self::RevokeToken(id) => Some(Subject::Token(*id)),
            Self::StoreBlob { id, .. } => Some(Subject::Blob(*id)),
            Self::Assign(_)
            | Self::Prepare(_)
            | Self::Advance { .. }
            | Self::StepUpgrade { .. }
            | Self::RecordWorkers(_)
            | Self::ReportMember { .. }
            | Self::CollectBlobs(_)
            | Self::LoseBlobs { .. }
            | Self::RecordIncarnations { .. }
            | Self::Scale(_)
            | Self::SwapCell(_)
            | Self::ReplaceCell(_)
            | Self::MoveShadow(_)
            | Self::RewindClock(_)
            | Self::RaiseLevel(_)
            | Self::BeginEpoch(_)
            | Self::Audit(_) => None,
        }
    }

    /// Returns `true` if the command can create its subject.
    const fn can_create_subject(&self) -> bool {
        matches!(
            self,
            Self::Submit(_)
                | Self::Upgrade(_)
                | Self::RegisterWorker { .. }
                | Self::CreateToken(_)
                | Self::StoreBlob { .. }
        )
    }
}
