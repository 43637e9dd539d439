//! Drives Raft, its log and the state machine, without a clock, disk or network.
//!
//! [`Host::step`] takes one input. A [`turn`](Host::turn) then collects the results of many inputs into one disk batch.

pub(crate) mod change;
#[cfg(any(test, feature = "planted"))]
pub(crate) mod injected_bugs;
mod propose;
mod read;
mod ready;
mod snapshot;
#[cfg(test)]
mod tests;
mod transfer;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};
use raft::{RawNode, StateRole};
use squall_types::cluster::{ClusterId, RaftId, Revision, Term};
use tokio::sync::oneshot;

use self::change::PendingChange;
use self::propose::Proposals;
use self::read::Reads;
use self::ready::InFlight;
use self::transfer::PendingTransfer;
use crate::error::{ChangeError, ProposeError, ReadError, StopReason, TransferError};
use crate::handle::ChangeConditions;
use crate::log::Log;
use crate::logger::logger;
use crate::machine::{Applied, StateMachine};
use crate::members::{Member, MemberRole, Members};
use crate::status::{Health, Progress, Role, Status, member_address};
use crate::store::{self, Batch, Contents, StorageError};

/// The base election timeout, in ticks. The randomized timeout is up to twice as long.
const ELECTION_TICKS: u64 = 8;
const HEARTBEAT_TICKS: usize = 4;
/// A member counts as alive for this many ticks after its last message.
const ALIVE_TICKS: u64 = 16;

/// The snapshot and log compaction policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The number of applied entries between snapshots.
    pub snapshot_every: u64,
    /// The number of entries retained before a snapshot, for followers that lag slightly.
    pub tail: u64,
    /// The approximate memory limit of the log, in bytes. A snapshot is taken when the log has grown by half of this
    /// limit, and compaction retains at most half of it.
    pub bytes: usize,
}

impl Default for Retention {
    fn default() -> Self {
        Self { snapshot_every: 10_000, tail: 5_000, bytes: 64 << 20 }
    }
}

/// The reply channel of a request.
pub(crate) type Responder<T, E> = oneshot::Sender<Result<T, E>>;

/// Sends a reply. The caller may have stopped waiting.
fn reply_to<T>(responder: oneshot::Sender<T>, value: T) {
    let _ = responder.send(value);
}

/// A requested membership change.
#[derive(Debug)]
pub(crate) enum Change {
    AddLearner(Member),
    Promote(RaftId),
    Remove(RaftId),
}

/// An input to the host.
pub(crate) enum Input<R> {
    Tick,
    Peer {
        message: Message,
        stored: Option<oneshot::Sender<bool>>,
    },
    Address {
        id: RaftId,
        address: String,
    },
    Propose {
        command: Bytes,
        answer: Responder<Applied<R>, ProposeError>,
    },
    Read {
        answer: Responder<Revision, ReadError>,
    },
    Change {
        change: Change,
        conditions: ChangeConditions,
        answer: Responder<Revision, ChangeError>,
    },
    Transfer {
        to: Option<RaftId>,
        answer: Responder<RaftId, TransferError>,
    },
    Unreachable(RaftId),
    SnapshotSent {
        to: RaftId,
        stored: bool,
    },
    /// A peer reported that this member has been removed.
    Removed,
    /// Disaster recovery has started a new cluster epoch without this member.
    Fence,
    Written(u64),
}

/// The messages to send and the batches to write after a batch of inputs, each in order.
#[derive(Default)]
pub(crate) struct Output {
    pub messages: Vec<Message>,
    pub batches: Vec<(u64, Batch)>,
}

pub(crate) struct Host<M: StateMachine> {
    id: RaftId,
    cluster: ClusterId,
    raw: RawNode<Log>,
    machine: M,
    members: Arc<Members>,
    /// Addresses that peers have announced. They cover members that this master does not know yet, and those that have
    /// moved since they joined.
    announced_addresses: Arc<BTreeMap<RaftId, String>>,
    retention: Retention,
    seed: u64,
    ticks: u64,
    last_contact: BTreeMap<u64, u64>,
    applied: u64,
    /// The term and index of the first entry that this host applied from its own term as leader.
    established: Option<(u64, u64)>,
    removed: bool,
    /// Whether the host belongs to a superseded cluster epoch, and therefore ignores all peers.
    fenced: bool,
    /// The sequence number of the last batch submitted to the disk.
    write: u64,
    in_flight: VecDeque<InFlight>,
    /// Whether the hard state has changed since it was last submitted to the disk.
    hard_is_dirty: bool,
    proposals: Proposals<M::Reply>,
    reads: Reads,
    pending_change: Option<PendingChange>,
    pending_transfer: Option<PendingTransfer>,
    out: Output,
    #[cfg(any(test, feature = "planted"))]
    planted: Option<injected_bugs::InjectedBug>,
}

impl<M: StateMachine> Host<M> {
    /// Restores a host from the contents of its disk. `seed` randomizes election timeouts, and should differ between
    /// masters.
    pub(crate) fn new(
        id: RaftId,
        cluster: ClusterId,
        contents: Contents,
        mut machine: M,
        retention: Retention,
        seed: u64,
    ) -> Result<Self, StopReason> {
        let Some(log) = contents.log else {
            return Self::with(id, cluster, Log::empty(contents.hard), machine, Arc::default(), retention, seed);
        };
        log.validate().map_err(StopReason::Storage)?;
        let image = store::decode_image(&log.snapshot.image).map_err(StopReason::Storage)?;
        let index = Revision::new(log.snapshot.index);
        machine.restore(index, &image.state).map_err(StopReason::Machine)?;
        machine.members_changed(index, &image.members);
        let damaged =
            || StopReason::Storage(StorageError::Damaged { what: "the Raft log", flaw: store::Corruption::Content });
        let log = Log::restored(log).map_err(|_| damaged())?;
        Self::with(id, cluster, log, machine, Arc::new(image.members), retention, seed)
    }

    fn with(
        id: RaftId,
        cluster: ClusterId,
        log: Log,
        machine: M,
        members: Arc<Members>,
        retention: Retention,
        seed: u64,
    ) -> Result<Self, StopReason> {
        let applied = log.snapshot_index();
        let raw = RawNode::new(&config(id, applied), log, &logger())
            .map_err(|error| StopReason::Defect { what: error.to_string() })?;
        let mut host = Self {
            id,
            cluster,
            raw,
            machine,
            removed: members.was_removed(id),
            fenced: false,
            members,
            announced_addresses: Arc::default(),
            retention,
            seed,
            ticks: 0,
            last_contact: BTreeMap::new(),
            applied,
            established: None,
            write: 0,
            in_flight: VecDeque::new(),
            hard_is_dirty: false,
            proposals: Proposals::default(),
            reads: Reads::default(),
            pending_change: None,
            pending_transfer: None,
            out: Output::default(),
            #[cfg(any(test, feature = "planted"))]
            planted: None,
        };
        host.draw_election_timeout();
        if host.members.voters().map(|member| member.id).eq([id]) {
            // The only voter need not wait for an election timeout.
            host.campaign();
        }
        Ok(host)
    }

    fn campaign(&mut self) {
        if let Err(error) = self.raw.campaign() {
            tracing::warn!(%error, "cannot start an election yet");
        }
    }

    /// Processes one input.
    pub(crate) fn step(&mut self, input: Input<M::Reply>) {
        match input {
            Input::Tick => self.tick(),
            Input::Peer { message, stored } => self.receive(message, stored),
            Input::Address { id, address } => drop(Arc::make_mut(&mut self.announced_addresses).insert(id, address)),
            Input::Propose { command, answer } => self.propose(command, answer),
            Input::Read { answer } => self.reads.enqueue(answer),
            Input::Change { change, conditions, answer } => self.change(change, conditions, answer),
            Input::Transfer { to, answer } => self.transfer(to, answer),
            Input::Unreachable(id) => self.raw.report_unreachable(id.get()),
            Input::SnapshotSent { to, stored } => self.snapshot_sent(to, stored),
            Input::Removed => self.leave(),
            Input::Fence => {
                self.fenced = true;
                self.leave();
            }
            Input::Written(number) => self.written(number),
        }
        self.draw_election_timeout();
    }

    fn tick(&mut self) {
        self.ticks += 1;
        // A removed member does not tick, because its elections would only disrupt the others.
        if !self.removed && !self.must_not_campaign() {
            self.raw.tick();
        }
        self.tick_reads();
        self.tick_transfer();
    }

    /// Returns how many ticks the host can sleep through unless an input arrives. At least one.
    ///
    /// A tick that could trigger an election or a step-down is never batched with others, so that queued messages are
    /// processed before it.
    pub(crate) fn idle_ticks(&self) -> u64 {
        if self.reads.has_pending() || self.pending_transfer.is_some() || self.must_not_campaign() {
            return 1;
        }
        let raft = &self.raw.raft;
        let left = if self.is_leader() {
            let quorum = ELECTION_TICKS.saturating_sub(raft.election_elapsed as u64 + 1);
            quorum.min(HEARTBEAT_TICKS.saturating_sub(raft.heartbeat_elapsed()) as u64)
        } else {
            raft.randomized_election_timeout().saturating_sub(raft.election_elapsed + 1) as u64
        };
        left.clamp(1, ALIVE_TICKS)
    }

    /// Returns `true` if starting an election now would make the `raft` crate panic.
    ///
    /// While a received snapshot is being written, the crate would look for compacted entries. A sole voter would win
    /// immediately, which requires its whole log to be durable.
    fn must_not_campaign(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        let alone = self.raw.raft.prs().is_singleton();
        !self.is_leader() && (log.applied + 1 < log.first_index() || alone && !self.in_flight.is_empty())
    }

    fn receive(&mut self, message: Message, stored: Option<oneshot::Sender<bool>>) {
        // A fenced host ignores all messages, because its vote or log could give the old members a quorum.
        if self.fenced {
            return;
        }
        self.last_contact.insert(message.from, self.ticks);
        let snapshot =
            (message.get_msg_type() == MessageType::MsgSnapshot).then(|| message.get_snapshot().get_metadata().index);
        if self.should_drop(&message) {
            return;
        }
        match self.raw.step(message) {
            // The sender has just been removed, or is a leader that this master does not know yet.
            Ok(()) | Err(raft::Error::StepPeerNotFound) => {}
            Err(error) => tracing::debug!(%error, "Raft rejected a message"),
        }
        if let Some((index, stored)) = snapshot.zip(stored) {
            self.await_snapshot(index, stored);
        }
    }

    /// Returns `true` for a message that must be dropped. The `raft` crate trusts a peer's claims about this log, and
    /// panics if they are false.
    fn should_drop(&self, message: &Message) -> bool {
        match message.get_msg_type() {
            MessageType::MsgTimeoutNow if self.must_not_campaign() => return true,
            // Leadership transfers are only requested locally.
            MessageType::MsgTransferLeader => return true,
            MessageType::MsgSnapshot => {
                let snapshot = message.get_snapshot();
                let conf = crate::wire::conf_from_raft(snapshot.get_metadata().get_conf_state());
                return store::decode_image(&snapshot.data).is_err() || !conf.is_valid();
            }
            _ => {}
        }
        let last = self.raw.raft.raft_log.last_index();
        let too_far = match message.get_msg_type() {
            MessageType::MsgHeartbeat => message.commit > last && message.term >= self.raw.raft.term,
            MessageType::MsgAppend => {
                let log = &self.raw.raft.raft_log;
                let committed = message.entries.iter().filter(|entry| entry.index <= log.committed);
                committed.into_iter().any(|entry| log.term(entry.index).is_ok_and(|term| term != entry.term))
            }
            MessageType::MsgAppendResponse if self.raw.raft.state == StateRole::Leader => {
                message.index > last && !message.reject
            }
            _ => false,
        };
        if too_far {
            tracing::warn!(
                from = format!("{:016x}", message.from),
                "a member referred to entries beyond the end of this log"
            );
        }
        too_far
    }

    /// Replaces the election timeout, which the `raft` crate draws from the thread's RNG, with a deterministic function
    /// of the seed, the term and the start of the wait.
    fn draw_election_timeout(&mut self) {
        let began = self.ticks.wrapping_sub(self.raw.raft.election_elapsed as u64);
        let drawn = mix(self.seed ^ mix(began ^ self.raw.raft.term.rotate_left(32))) % ELECTION_TICKS;
        // Wait longer than the other members' leader lease, during which they ignore vote requests.
        let timeout = usize::try_from(ELECTION_TICKS + 1 + drawn).expect("a small number");
        self.raw.raft.set_randomized_election_timeout(timeout);
    }

    /// Processes Raft's pending output: applies committed entries, replies to callers, and returns the messages to send
    /// and the batches to write.
    pub(crate) fn turn(&mut self) -> Result<Output, StopReason> {
        #[cfg(any(test, feature = "planted"))]
        self.count_learners();
        self.issue_reads();
        while self.raw.has_ready() {
            self.take_ready()?;
        }
        self.serve_reads();
        self.settle_transfer();
        self.snapshot_if_due();
        Ok(std::mem::take(&mut self.out))
    }

    fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Returns the index of this term's first entry, if this host is the leader and has applied it.
    fn established(&self) -> Option<Revision> {
        let (term, index) = self.established?;
        (self.is_leader() && term == self.raw.raft.term).then(|| Revision::new(index))
    }

    /// Marks this host as removed, so that it neither leads nor campaigns.
    fn leave(&mut self) {
        self.removed = true;
        if self.is_leader() {
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, raft::INVALID_ID);
        }
    }

    fn leader(&self) -> Option<RaftId> {
        RaftId::new(self.raw.raft.leader_id)
    }

    fn is_alive(&self, id: RaftId) -> bool {
        let contact = self.last_contact.get(&id.get());
        id == self.id || contact.is_some_and(|at| self.ticks - at <= ALIVE_TICKS)
    }

    fn matched(&self, id: RaftId) -> u64 {
        self.raw.raft.prs().get(id.get()).map_or(0, |progress| progress.matched)
    }

    fn role(&self) -> Role {
        match self.raw.raft.state {
            _ if self.removed => Role::Removed,
            StateRole::Leader => Role::Leader,
            StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
            StateRole::Follower => match self.members.get(self.id) {
                Some((_, MemberRole::Voter)) => Role::Follower,
                _ => Role::Learner,
            },
        }
    }

    /// Returns a member's last known address.
    pub(crate) fn address(&self, id: RaftId) -> Option<&str> {
        member_address(&self.announced_addresses, &self.members, id)
    }

    pub(crate) fn status(&self) -> Status {
        Status {
            id: self.id,
            cluster: self.cluster,
            role: self.role(),
            term: Term::new(self.raw.raft.term),
            leader: self.leader(),
            established: self.established(),
            commit: Revision::new(self.raw.raft.raft_log.committed),
            applied: Revision::new(self.applied),
            last: Revision::new(self.raw.raft.raft_log.last_index()),
            members: self.members.clone(),
            announced_addresses: self.announced_addresses.clone(),
            progress: self.progress(),
            health: Health::Running,
        }
    }

    fn progress(&self) -> Arc<[Progress]> {
        if !self.is_leader() {
            return Arc::default();
        }
        let others = self.raw.raft.prs().iter().filter_map(|(id, progress)| {
            let id = RaftId::new(*id).filter(|id| *id != self.id)?;
            let snapshot = progress.state == raft::ProgressState::Snapshot;
            Some(Progress { id, matched: Revision::new(progress.matched), recent_active: self.is_alive(id), snapshot })
        });
        let mut progress: Vec<_> = others.collect();
        progress.sort_by_key(|it| it.id);
        progress.into()
    }
}

fn config(id: RaftId, applied: u64) -> raft::Config {
    let ticks = usize::try_from(ELECTION_TICKS).expect("a small number");
    raft::Config {
        id: id.get(),
        applied,
        election_tick: ticks,
        min_election_tick: ticks,
        max_election_tick: 2 * ticks + 1,
        heartbeat_tick: HEARTBEAT_TICKS,
        max_size_per_msg: 1 << 20,
        max_inflight_msgs: 256,
        check_quorum: true,
        pre_vote: true,
        max_uncommitted_size: 64 << 20,
        max_committed_size_per_ready: 16 << 20,
        ..raft::Config::default()
    }
}

/// splitmix64's finaliser (Steele, Lea, Flood 2014).
fn mix(bits: u64) -> u64 {
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}
