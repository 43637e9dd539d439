//! A seeded simulation of several hosts on one thread, which checks invariants after every step.
//!
//! It drops, delays and reorders messages, partitions the network, loses unsynced writes, and crashes, adds and removes
//! masters.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use parking_lot::Mutex;
use raft::eraftpb::{Message, MessageType};
use tokio::sync::oneshot;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::host::injected_bugs::InjectedBug;
use crate::host::*;
use crate::machine::Fatal;
use crate::store::{Identity, Log as StoredLog, seed};

struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0) % bound
    }
}

/// A state machine that hashes its commands, and records the hash at each index for comparison.
#[derive(Clone, Default)]
struct HashMachine {
    sum: u64,
    steps: Arc<Mutex<Vec<(u64, u64)>>>,
}

impl StateMachine for HashMachine {
    type Reply = u64;

    fn apply(&mut self, index: Revision, command: &[u8]) -> Result<u64, Fatal> {
        self.sum = xxh3_64_with_seed(command, self.sum ^ index.get());
        self.steps.lock().push((index.get(), self.sum));
        Ok(self.sum)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.sum.to_le_bytes().to_vec()
    }

    fn restore(&mut self, index: Revision, bytes: &[u8]) -> Result<(), Fatal> {
        self.sum = u64::from_le_bytes(bytes.try_into().unwrap());
        if index.get() > 1 {
            self.steps.lock().push((index.get(), self.sum));
        }
        Ok(())
    }

    fn members_changed(&mut self, index: Revision, members: &Members) {
        // All hosts must also agree on the voters.
        let membership =
            format!("{:?}", members.iter().map(|(it, member_role)| (it.id, member_role)).collect::<Vec<_>>());
        let sum = xxh3_64_with_seed(membership.as_bytes(), 0);
        self.steps.lock().push((u64::MAX / 2 + index.get(), sum));
    }
}

fn apply(contents: &mut Contents, batch: Batch) {
    contents.identity = batch.identity.or(contents.identity.take());
    if let Some(hard) = batch.hard {
        contents.hard = hard;
    }
    if let Some(snapshot) = batch.snapshot {
        match &mut contents.log {
            Some(log) => log.snapshot = snapshot,
            None => {
                contents.log = Some(StoredLog { hard: contents.hard, snapshot, term_before: 0, entries: Vec::new() });
            }
        }
    }
    let Some(log) = &mut contents.log else { return };
    log.hard = contents.hard;
    if batch.clear {
        log.entries.clear();
    }
    if let Some(first) = batch.entries.first().map(|entry| entry.index) {
        log.entries.retain(|entry| entry.index < first);
        log.entries.extend(batch.entries);
    }
    if let Some((first, term)) = batch.first {
        log.entries.retain(|entry| entry.index >= first);
        log.term_before = term;
    }
}

struct Node {
    id: RaftId,
    host: Option<Host<HashMachine>>,
    machine: HashMachine,
    seen: usize,
    disk: Contents,
    writes: VecDeque<(u64, u64, Batch)>,
    slow: u64,
    applied: u64,
    commit: u64,
    up_at: u64,
}

struct Packet {
    due: u64,
    message: Message,
}

#[derive(Default)]
struct Observations {
    states: BTreeMap<u64, u64>,
    leaders: BTreeMap<u64, RaftId>,
    acked: BTreeMap<u64, u64>,
    /// The kinds of fault that occurred, to check the simulation's coverage.
    faults: BTreeSet<&'static str>,
}

struct Sim {
    rng: Rng,
    now: u64,
    nodes: Vec<Node>,
    net: Vec<Packet>,
    cut: BTreeSet<(RaftId, RaftId)>,
    loss: u64,
    proposals: Vec<oneshot::Receiver<Result<Applied<u64>, ProposeError>>>,
    reads: Vec<(u64, oneshot::Receiver<Result<Revision, ReadError>>)>,
    snapshots: Vec<(RaftId, RaftId, oneshot::Receiver<bool>)>,
    observed: Observations,
    trace: Vec<String>,
    next_id: u64,
    size: u64,
    planted: Option<InjectedBug>,
}

type Violation = String;

fn id(number: u64) -> RaftId {
    RaftId::new(number).unwrap()
}

fn member(number: u64) -> Member {
    Member { id: id(number), name: format!("m{number}").parse().unwrap(), address: format!("m{number}:7400") }
}

fn identity(number: u64) -> Identity {
    Identity { name: member(number).name, id: id(number), cluster: ClusterId::new(7) }
}

fn node(number: u64, disk: Contents) -> Node {
    let machine = HashMachine::default();
    Node {
        id: id(number),
        host: None,
        machine,
        seen: 0,
        disk,
        writes: VecDeque::new(),
        slow: 1,
        applied: 0,
        commit: 0,
        up_at: 0,
    }
}

fn first_disk(number: u64, size: u64) -> Contents {
    Contents::of(seed(identity(number), (1..=size).map(member).collect(), vec![0; 8]))
}

impl Sim {
    fn new(seed: u64, planted: Option<InjectedBug>) -> Self {
        let mut rng = Rng(seed);
        let size = if rng.below(3) == 0 { 5 } else { 3 };
        let nodes = (1..=size).map(|number| node(number, first_disk(number, size))).collect();
        Self {
            rng,
            now: 0,
            nodes,
            net: Vec::new(),
            cut: BTreeSet::new(),
            loss: 0,
            proposals: Vec::new(),
            reads: Vec::new(),
            snapshots: Vec::new(),
            observed: Observations::default(),
            trace: Vec::new(),
            next_id: size + 1,
            size,
            planted,
        }
    }

    fn start(&mut self, at: usize) -> Result<(), Violation> {
        let retention = Retention { snapshot_every: 12, tail: 4, ..Retention::default() };
        let seed = self.rng.below(u64::MAX);
        let node = &mut self.nodes[at];
        node.machine = HashMachine::default();
        (node.seen, node.applied, node.commit) = (0, 0, 0);
        let cluster = ClusterId::new(7).unwrap();
        let host = Host::new(node.id, cluster, node.disk.clone(), node.machine.clone(), retention, seed)
            .map_err(|reason| format!("{} can't start: {reason:?}", node.id))?;
        node.host = Some(host.with_planted(self.planted));
        Ok(())
    }

    fn step(&mut self) -> Result<(), Violation> {
        self.now += 1;
        for at in 0..self.nodes.len() {
            if self.nodes[at].host.is_none() && self.nodes[at].up_at <= self.now {
                self.start(at)?;
            }
        }
        self.deliver();
        let (now, rng) = (self.now, &mut self.rng);
        for (at, node) in self.nodes.iter_mut().enumerate() {
            let Some(host) = &mut node.host else { continue };
            while node.writes.front().is_some_and(|write| write.0 <= now) {
                let (_, number, batch) = node.writes.pop_front().unwrap();
                apply(&mut node.disk, batch);
                host.step(Input::Written(number));
            }
            if (now + at as u64).is_multiple_of(5) {
                host.step(Input::Tick);
            }
            let out = host.turn().map_err(|reason| format!("{} stopped: {reason:?}", node.id))?;
            for (number, batch) in out.batches {
                let due = node.writes.back().map_or(now, |write| write.0).max(now + rng.below(node.slow + 1));
                node.writes.push_back((due, number, batch));
            }
            for message in out.messages {
                let due = now + 1 + rng.below(3) + if rng.below(20) == 0 { rng.below(30) } else { 0 };
                self.trace.push(format!(
                    "{now} {} > {} {:?} {} {}",
                    message.from,
                    message.to,
                    message.get_msg_type(),
                    message.term,
                    message.index
                ));
                self.net.push(Packet { due, message });
            }
        }
        self.check_invariants()
    }

    fn deliver(&mut self) {
        let now = self.now;
        let (due, later): (Vec<_>, Vec<_>) = std::mem::take(&mut self.net).into_iter().partition(|it| it.due <= now);
        self.net = later;
        for packet in due {
            let (from, to) = (id(packet.message.from), id(packet.message.to));
            let lost = self.cut.contains(&(from, to)) || self.rng.below(100) < self.loss;
            let snapshot = packet.message.get_msg_type() == MessageType::MsgSnapshot;
            let stored = snapshot.then(|| {
                let (stored, durable) = oneshot::channel();
                self.snapshots.push((from, to, durable));
                stored
            });
            let to_host = self.nodes.iter_mut().find(|node| node.id == to).and_then(|node| node.host.as_mut());
            match to_host.filter(|_| !lost) {
                // Like the real service, reject a removed sender and notify it.
                Some(host) if host.members.was_removed(from) => {
                    if let Some(host) =
                        self.nodes.iter_mut().find(|node| node.id == from).and_then(|it| it.host.as_mut())
                    {
                        host.step(Input::Removed);
                    }
                }
                Some(host) => host.step(Input::Peer { message: packet.message, stored }),
                None => {
                    if let Some(host) =
                        self.nodes.iter_mut().find(|node| node.id == from).and_then(|it| it.host.as_mut())
                    {
                        host.step(Input::Unreachable(to));
                    }
                }
            }
        }
        let mut open = Vec::new();
        for (from, to, mut durable) in std::mem::take(&mut self.snapshots) {
            let stored = match durable.try_recv() {
                Err(oneshot::error::TryRecvError::Empty) => {
                    open.push((from, to, durable));
                    continue;
                }
                answer => answer.unwrap_or(false),
            };
            if let Some(host) = self.nodes.iter_mut().find(|node| node.id == from).and_then(|it| it.host.as_mut()) {
                host.step(Input::SnapshotSent { to, stored });
            }
        }
        self.snapshots = open;
    }

    /// Checks the safety invariants.
    fn check_invariants(&mut self) -> Result<(), Violation> {
        for node in &mut self.nodes {
            let Some(host) = &node.host else { continue };
            let status = host.status();
            if status.role == Role::Leader {
                let first = *self.observed.leaders.entry(status.term.get()).or_insert(node.id);
                if first != node.id {
                    return Err(format!("{first} and {} lead in term {}", node.id, status.term));
                }
            }
            if status.applied.get() < node.applied || status.commit.get() < node.commit {
                return Err(format!("{} went back", node.id));
            }
            (node.applied, node.commit) = (status.applied.get(), status.commit.get());
            let steps = node.machine.steps.lock();
            for &(index, sum) in &steps[node.seen..] {
                if *self.observed.states.entry(index).or_insert(sum) != sum {
                    return Err(format!("{} has another state at {index}", node.id));
                }
            }
            node.seen = steps.len();
        }
        self.check_replies()
    }

    fn check_replies(&mut self) -> Result<(), Violation> {
        let observed = &mut self.observed;
        let mut wrong = None;
        self.proposals.retain_mut(|proposal| match proposal.try_recv() {
            Ok(Ok(applied)) => {
                observed.acked.insert(applied.index.get(), applied.reply);
                false
            }
            Err(oneshot::error::TryRecvError::Empty) => true,
            _ => false,
        });
        let known = observed.acked.keys().next_back().copied().unwrap_or(0);
        self.reads.retain_mut(|(at_least, read)| match read.try_recv() {
            Ok(Ok(index)) => {
                if index.get() < *at_least {
                    wrong = Some(format!("a read at {index} misses what was acknowledged at {at_least}"));
                }
                false
            }
            Err(oneshot::error::TryRecvError::Empty) => true,
            _ => false,
        });
        for (index, sum) in observed.acked.iter().rev().take(8) {
            if observed.states.get(index) != Some(sum) {
                wrong = Some(format!("what was acknowledged at {index} of {known} is lost"));
            }
        }
        wrong.map_or(Ok(()), Err)
    }

    fn submit_requests(&mut self) {
        let known = self.observed.acked.keys().next_back().copied().unwrap_or(0);
        for node in &mut self.nodes {
            let Some(host) = &mut node.host else { continue };
            if self.rng.below(6) == 0 && host.is_leader() {
                let (answer, answered) = oneshot::channel();
                host.step(Input::Propose { command: self.now.to_string().into(), answer });
                self.proposals.push(answered);
            }
            if self.rng.below(25) == 0 {
                let (answer, answered) = oneshot::channel();
                host.step(Input::Read { answer });
                self.reads.push((known, answered));
            }
        }
    }

    fn inject_fault(&mut self) {
        let at = usize::try_from(self.rng.below(self.nodes.len() as u64)).unwrap();
        let down = self.nodes.iter().filter(|node| node.host.is_none()).count();
        let what = match self.rng.below(10) {
            0 | 1 if down * 2 < self.nodes.len() => {
                let until = self.now + 20 + self.rng.below(200);
                self.crash(at, until);
                "crash"
            }
            2 => {
                let all: Vec<_> = (0..self.nodes.len()).collect();
                let until = self.now + 5 + self.rng.below(60);
                all.into_iter().for_each(|at| self.crash(at, until));
                "all crash"
            }
            3 => {
                let one = self.nodes[at].id;
                let others = self.nodes.iter().map(|node| node.id);
                self.cut = others.flat_map(|other| [(one, other), (other, one)]).collect();
                "one cut off"
            }
            4 => {
                let side: BTreeSet<_> = self.nodes.iter().map(|it| it.id).filter(|_| self.rng.below(2) == 0).collect();
                let ids: Vec<_> = self.nodes.iter().map(|it| it.id).collect();
                let pairs = ids.iter().flat_map(|a| ids.iter().map(move |b| (*a, *b)));
                self.cut = pairs.filter(|(a, b)| side.contains(a) != side.contains(b)).collect();
                "cut in two"
            }
            5 => {
                self.cut.clear();
                self.loss = self.rng.below(20);
                "loss"
            }
            6 => {
                self.nodes[at].slow = self.rng.below(60);
                "slow disk"
            }
            7 => {
                self.isolate_leader_with_learners();
                "only learners hear the leader"
            }
            _ => {
                self.change_members(at);
                "members"
            }
        };
        self.trace.push(format!("{} {what}", self.now));
        self.observed.faults.insert(what);
    }

    /// Cuts the leader off from the other voters, so that only learners acknowledge its entries.
    fn isolate_leader_with_learners(&mut self) {
        let hosts = || self.nodes.iter().filter_map(|node| node.host.as_ref());
        let Some(leader) = hosts().find(|host| host.is_leader()) else { return };
        let voters = leader.members.iter().filter(|(_, member_role)| *member_role == MemberRole::Voter);
        let others = voters.map(|(voter, _)| voter.id).filter(|voter| *voter != leader.id);
        self.cut = others.flat_map(|voter| [(leader.id, voter), (voter, leader.id)]).collect();
    }

    /// Restarts a voter just before a second candidate of the same term reaches it, to check that its vote was durable.
    fn crash_after_vote(&mut self) {
        let has_voted = |packet: &Packet| {
            let Packet { message, .. } = packet;
            let voter = self.nodes.iter().find(|node| node.id.get() == message.to)?;
            let raft = &voter.host.as_ref()?.raw.raft;
            let elsewhere = raft.term == message.term && ![0, message.from].contains(&raft.vote);
            let promised = elsewhere && voter.writes.is_empty();
            (message.get_msg_type() == MessageType::MsgRequestVote && promised).then_some(voter.id)
        };
        let Some(voter) = self.net.iter().find_map(has_voted) else { return };
        let at = self.nodes.iter().position(|node| node.id == voter).unwrap();
        let back = self.now + 1;
        self.crash(at, back);
        let to_voter = self.net.iter_mut().filter(|packet| packet.message.to == voter.get());
        to_voter.for_each(|packet| packet.due = packet.due.max(back + 1));
        self.observed.faults.insert("restart in an election");
    }

    fn crash(&mut self, at: usize, until: u64) {
        let node = &mut self.nodes[at];
        node.host = None;
        node.writes.clear();
        node.up_at = until;
    }

    fn change_members(&mut self, at: usize) {
        let Some(leader) = self.nodes.iter().position(|it| it.host.as_ref().is_some_and(Host::is_leader)) else {
            return;
        };
        let members = self.nodes[leader].host.as_ref().unwrap().members.clone();
        let learner = members.iter().find(|(_, member_role)| *member_role == MemberRole::Learner).map(|(it, _)| it.id);
        let change = match learner {
            Some(learner) if self.rng.below(3) == 0 => Change::Promote(learner),
            _ if members.len() < 6 => {
                let number = self.next_id;
                self.next_id += 1;
                let disk = Contents { identity: Some(identity(number)), ..Contents::default() };
                self.nodes.push(node(number, disk));
                Change::AddLearner(member(number))
            }
            _ => Change::Remove(self.nodes[at].id),
        };
        if self.planted == Some(InjectedBug::WipedDiskVotes) && at != leader && self.nodes[at].disk.log.is_some() {
            self.crash(at, self.now + 2);
            self.nodes[at].disk = first_disk(self.nodes[at].id.get(), self.size);
        }
        let (answer, _) = oneshot::channel();
        self.nodes[leader].host.as_mut().unwrap().step(Input::Change {
            change,
            conditions: crate::ChangeConditions::default(),
            answer,
        });
    }

    /// Heals all faults, and checks that the members converge.
    fn converge(&mut self) -> Result<(), Violation> {
        self.cut.clear();
        self.loss = 0;
        for node in &mut self.nodes {
            (node.slow, node.up_at) = (1, 0);
        }
        let before = self.observed.acked.len();
        for _ in 0..3_000 {
            self.submit_requests();
            self.step()?;
            if self.observed.acked.len() > before + 3 && self.agree() {
                return Ok(());
            }
        }
        let all: Vec<_> = self.nodes.iter().filter_map(|node| node.host.as_ref()).map(Host::status).collect();
        Err(format!("they don't come to agree: {all:#?}"))
    }

    fn agree(&self) -> bool {
        let hosts = || self.nodes.iter().filter_map(|node| node.host.as_ref());
        let Some(leader) = hosts().find(|host| host.is_leader() && host.established().is_some()) else { return false };
        let enough =
            |host: &&Host<HashMachine>| host.applied + 60 >= leader.applied && host.leader() == Some(leader.id);
        leader.members.iter().all(|(member, _)| hosts().filter(enough).any(|host| host.id == member.id))
    }
}

fn run(seed: u64, planted: Option<InjectedBug>) -> Result<(Vec<String>, BTreeSet<&'static str>), Violation> {
    let result = catch_unwind(AssertUnwindSafe(|| {
        let mut sim = Sim::new(seed, planted);
        for _ in 0..700 {
            sim.submit_requests();
            if sim.rng.below(30) == 0 {
                sim.inject_fault();
            }
            sim.crash_after_vote();
            sim.step()?;
        }
        sim.converge()?;
        Ok((sim.trace, sim.observed.faults))
    }));
    result.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        Err(format!("panicked: {text:?} {:?}", panic.downcast_ref::<&str>()))
    })
}

#[test]
fn hosts_agree_and_lose_nothing_under_faults() {
    let mut faults = BTreeSet::new();
    for seed in 0..200 {
        match run(seed, None) {
            Ok((_, seen)) => faults.extend(seen),
            Err(violation) => panic!("seed {seed}: {violation}"),
        }
    }
    assert_eq!(faults.len(), 9, "a kind of fault was never seen: {faults:?}");
}

#[test]
fn a_removed_leader_steps_down() {
    // This seed fails if a removed leader stops ticking but still claims to lead its old term.
    assert_eq!(run(828, None).err(), None);
}

#[test]
fn runs_are_deterministic() {
    for seed in 0..5 {
        assert_eq!(run(seed, None).unwrap().0, run(seed, None).unwrap().0);
    }
}

fn assert_detected(bug: InjectedBug) {
    assert!((0..200).any(|seed| run(seed, Some(bug)).is_err()), "{bug:?} was not found");
}

#[test]
fn a_skipped_fsync_is_detected() {
    assert_detected(InjectedBug::SkippedFsync);
}

#[test]
fn a_vote_that_is_not_stored_is_detected() {
    assert_detected(InjectedBug::VoteNotStored);
}

#[test]
fn a_read_without_a_quorum_is_detected() {
    assert_detected(InjectedBug::ReadWithoutQuorum);
}

#[test]
fn a_snapshot_without_its_members_is_detected() {
    assert_detected(InjectedBug::SnapshotWithoutConf);
}

#[test]
fn a_log_cut_past_a_follower_is_detected() {
    assert_detected(InjectedBug::LogCutPastFollower);
}

#[test]
fn a_learner_that_is_counted_is_detected() {
    assert_detected(InjectedBug::LearnerCounted);
}

#[test]
fn a_wiped_disk_that_votes_is_detected() {
    assert_detected(InjectedBug::WipedDiskVotes);
}
