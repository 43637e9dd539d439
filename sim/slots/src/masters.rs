//! Stands in for the masters: hosts the production leader on an in-memory state, in which commands commit at once.
//!
//! Commit delays and deposed leaders are covered by the master simulation.

use squall_control::detector;
use squall_control::leader::planning::{PlanRequest, place_standby};
use squall_control::leader::{Action, Context, Event, Leader, Probe, Proposal, ServerProbe, Settings};
use squall_control::{Command, Envelope, Line, RaftMember, Registration, Seed, State, Supported, Upgrade};
use squall_master::SlotEvidence;
use squall_proto::v1;
use squall_types::cluster::{ClusterId, RaftId, RequestId, SlotId, UnixMillis, WorkerName};
use tokio::time::Instant;

/// An action of the leader that the world performs.
pub enum Output {
    Send(WorkerName, v1::DesiredState),
    Probe(Probe),
    ProbeServer(ServerProbe),
    Plan(Box<PlanRequest>),
}

/// The replicated state, and the leader while there is one.
pub struct Masters {
    state: State,
    began: (Instant, UnixMillis),
    requests: u128,
    /// The leader, and the start of its term.
    term: Option<(Leader, Instant)>,
    /// The metrics and issues that the leader has received.
    evidence: SlotEvidence,
    /// Whether each leader gets the injected bug that treats unreachable workers as dead.
    treats_unreachable_as_dead: bool,
}

impl Masters {
    /// Creates a cluster with a leader, and without workers or topologies.
    pub fn new(cluster: ClusterId, at: UnixMillis, treats_unreachable_as_dead: bool) -> Self {
        let member =
            RaftMember { name: "m".parse().expect("a valid name"), address: Line::lossy("m:7400"), voter: true };
        let members = RaftId::new(1).map(|id| (id, member)).into_iter().collect();
        let state = State::new(Seed { cluster, at, level: Supported::NEWEST, members });
        let mut masters = Self {
            state,
            began: (Instant::now(), at),
            requests: 0,
            term: None,
            evidence: SlotEvidence::default(),
            treats_unreachable_as_dead,
        };
        masters.elect();
        masters
    }

    pub const fn state(&self) -> &State {
        &self.state
    }

    pub fn cluster_time(&self) -> UnixMillis {
        self.began.1.plus(self.began.0.elapsed())
    }

    /// Starts the term of a new leader, which knows only the replicated state.
    pub fn elect(&mut self) {
        let detector::Settings { heartbeat, dead_after, .. } = detector::Settings::default();
        let mut leader = Leader::new(&self.state, Settings { heartbeat, dead_after, supported: Supported::newest() });
        if self.treats_unreachable_as_dead {
            leader.treat_unreachable_as_dead();
        }
        self.term = Some((leader, Instant::now()));
        self.evidence = SlotEvidence::default();
    }

    pub fn lose_leader(&mut self) {
        self.term = None;
    }

    pub const fn has_leader(&self) -> bool {
        self.term.is_some()
    }

    /// Applies a command. Returns `false` if it is refused.
    pub fn apply(&mut self, command: Command) -> bool {
        if self.state.may_propose(&command).is_err() {
            return false;
        }
        self.requests += 1;
        let (at, revision) = (self.cluster_time(), self.state.revision().next());
        let request = RequestId::new(at, self.requests);
        let envelope = Envelope { request, at, actor: None, origin: None, expected: None, command };
        self.state.apply(revision, &envelope).reply.is_ok()
    }

    /// Registers a worker, unless this registration is already stored.
    pub fn register(&mut self, name: &WorkerName, registration: &Registration) {
        if self.state.worker(name).is_none_or(|known| known.registration != *registration) {
            self.apply(Command::RegisterWorker { name: name.clone(), registration: registration.clone() });
        }
    }

    /// Starts an upgrade, if there is a leader and the new version can be placed.
    pub fn upgrade(&mut self, mut upgrade: Upgrade) {
        let Some((leader, cx)) = self.leader() else { return };
        if let Ok(placement) = place_standby(cx.state, &leader.workers(cx), &upgrade, cx.cluster_time) {
            upgrade.assignment = Some(placement.assignment);
            self.apply(Command::Upgrade(Box::new(upgrade)));
        }
    }

    /// Returns `true` if the leader knows where to probe a slot's process.
    pub fn knows_address(&self, slot: &SlotId) -> bool {
        let Some((leader, _)) = &self.term else { return false };

        leader.reports().address(&slot.worker, slot.number).is_some() || self.state().slot_address(slot).is_some()
    }

    /// Gives the leader a worker's health issues, and the new metrics of its slots.
    pub fn observe(&mut self, worker: &WorkerName, issues: Vec<v1::Concern>, stats: Vec<v1::SlotStats>) {
        let Some((leader, _)) = &self.term else { return };

        self.evidence.set_issues(leader, worker, issues);
        stats.into_iter().for_each(|stats| self.evidence.add_stats(leader, worker, stats));
    }

    /// Returns the leader and its context.
    fn leader(&self) -> Option<(&Leader, Context<'_>)> {
        let (leader, began) = self.term.as_ref()?;
        Some((leader, Context { state: &self.state, now: began.elapsed(), cluster_time: self.cluster_time() }))
    }

    /// Passes events to the leader, and commits its commands until it has no more actions.
    pub fn handle(&mut self, mut events: Vec<Event>) -> Vec<Output> {
        let (cluster_time, mut outputs) = (self.cluster_time(), Vec::new());
        while let Some((leader, began)) = &mut self.term {
            let cx = Context { state: &self.state, now: began.elapsed(), cluster_time };
            let actions = leader.handle(cx, std::mem::take(&mut events));
            if actions.is_empty() {
                break;
            }
            for action in actions {
                match action {
                    Action::Send(worker, desired) => {
                        outputs.push(Output::Send(worker, squall_master::desired_state(&desired)));
                    }
                    Action::Probe(probe) => outputs.push(Output::Probe(probe)),
                    Action::ProbeServer(probe) => outputs.push(Output::ProbeServer(probe)),
                    Action::Plan(request) => outputs.push(Output::Plan(request)),
                    Action::Record(command) => _ = self.apply(command),
                    Action::Propose(proposal) => events.push(self.commit(proposal)),
                    Action::Assess(names) => {
                        let assessments = self.leader().map(|(leader, cx)| self.evidence.assess(leader, cx, &names));
                        events.extend(assessments.map(Event::Assessed));
                    }
                    Action::Measure => {
                        if let Some((diagnoses, samples)) = self.leader().map(|(it, cx)| self.evidence.measure(it, cx))
                        {
                            events.extend([Event::Diagnosed(diagnoses), Event::Measured(samples)]);
                        }
                    }
                    // The simulated topologies have no views.
                    Action::CollectResults(_) => events.push(Event::ResultsCollected(Some(Vec::new()))),
                    Action::Forget(_) | Action::PlanEnded(_) | Action::PlannerStatus(_) => {}
                }
            }
        }
        outputs
    }

    fn commit(&mut self, Proposal { job, sequences }: Proposal) -> Event {
        let mut succeeded = true;
        for sequence in sequences {
            succeeded &= sequence.into_iter().all(|command| self.apply(command));
        }
        Event::Proposed { job, succeeded }
    }
}
