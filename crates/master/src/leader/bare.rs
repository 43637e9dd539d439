//! Runs the leader's decisions on an in-memory state, without Raft, streams or tasks.
//!
//! The slot simulation uses it. Commit delays and deposed leaders are covered by the master simulation.

use std::collections::{BTreeMap, BTreeSet};

use prometheus_client::metrics::counter::Counter;
use squall_control::detector::{self, Prober};
use squall_control::plan::{Move, WorkerStatus};
use squall_control::{Command, Envelope, Event, Line, RaftMember, Registration, Seed, State, Supported, Upgrade};
use squall_proto::{Failure, v1};
use squall_types::cluster::{
    ClusterId, RaftId, RequestId, Revision, SlotId, UnixMillis, WorkerIncarnation, WorkerName,
};
use tokio::time::Instant;

use super::migrations::Migrations;
use super::monitored::{MonitoredWorkers, Probe};
use super::planner::{CheckedPlan, Planning, as_decided, input};
use super::settings::Settings;
use super::slot_tracker::SlotTracker;
use super::upgrades::Upgrades;
use super::{migrations, upgrades};
use crate::api::fault::Fault;
use crate::api::services::upgrade::place;
use crate::soft_state::{View, WorkerView};

/// Whether somebody is there, who is asked by the leader or on its behalf.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// What the answer is known by.
    pub id: u64,
    /// The worker that is to ask; none: the leader itself.
    pub by: Option<WorkerName>,
    /// Who is asked: a daemon's `host:port`, or a slot's.
    pub address: String,
}

/// What a leader knows that isn't in the state.
struct Term {
    began: Instant,
    monitored: MonitoredWorkers,
    connected: BTreeMap<WorkerName, WorkerIncarnation>,
    known: SlotTracker,
    planning: Planning,
    moves: Migrations,
    upgrades: Upgrades,
    /// There is more to be planned than was proposed last.
    again: bool,
}

/// A cluster's state, and who leads it, if anybody does.
pub struct BareLeader {
    state: State,
    began: (Instant, UnixMillis),
    requests: u128,
    settings: Settings,
    term: Option<Term>,
    /// A planted bug: workers that are cut off count as dead.
    pub moves_cut_off: bool,
}

impl BareLeader {
    /// Of a cluster without workers and topologies. Nobody leads it.
    pub fn new(cluster: ClusterId, at: UnixMillis) -> Self {
        let seat = RaftMember { name: "m".parse().expect("legal"), address: Line::lossy("m:7400"), voter: true };
        let members = RaftId::new(1).map(|id| (id, seat)).into_iter().collect();
        let state = State::new(Seed { cluster, at, level: Supported::NEWEST, members });
        let detector::Settings { heartbeat, dead_after, .. } = detector::Settings::default();
        let settings = Settings { heartbeat, dead_after };
        Self { state, began: (Instant::now(), at), requests: 0, settings, term: None, moves_cut_off: false }
    }

    /// The state.
    pub const fn state(&self) -> &State {
        &self.state
    }

    /// What has happened since this revision, and at it.
    pub fn events_since(&self, from: Revision) -> Vec<Event> {
        self.state.events_since(from).map(|events| events.cloned().collect()).unwrap_or_default()
    }

    fn at(&self) -> UnixMillis {
        self.began.1.plus(self.began.0.elapsed())
    }

    /// Somebody comes to lead. What was known is learnt anew.
    pub fn rise(&mut self) {
        self.term = Some(Term {
            began: Instant::now(),
            monitored: MonitoredWorkers::new(&self.state, self.settings, Counter::default()),
            connected: BTreeMap::new(),
            known: SlotTracker::default(),
            planning: Planning::default(),
            moves: Migrations::default(),
            upgrades: Upgrades::default(),
            again: false,
        });
    }

    /// Nobody leads any more.
    pub fn fall(&mut self) {
        self.term = None;
    }

    /// Whether somebody leads.
    pub const fn leads(&self) -> bool {
        self.term.is_some()
    }

    /// Has a command decided.
    ///
    /// # Errors
    /// The state refuses it.
    pub fn decide(&mut self, command: Command) -> Result<(), Failure> {
        self.apply(command).map_err(|fault| fault.failure().clone())
    }

    /// Has a new version started beside the one that runs.
    ///
    /// # Errors
    /// There is no place for it, or the state refuses it.
    pub fn upgrade(&mut self, mut upgrade: Upgrade) -> Result<(), Failure> {
        let view = self.view();
        let placed = place(&self.state, &view, &upgrade, self.at()).map_err(|fault| fault.failure().clone())?;
        upgrade.assignment = Some(placed.assignment);
        self.decide(Command::Upgrade(Box::new(upgrade)))
    }

    fn apply(&mut self, command: Command) -> Result<(), Fault> {
        self.state.may_propose(&command)?;
        self.requests += 1;
        let (at, revision) = (self.at(), self.state.revision().next());
        let request = RequestId::new(at, self.requests);
        let envelope = Envelope { request, at, actor: None, origin: None, expected: None, command };
        let outcome = self.state.apply(revision, &envelope);
        let workers: Vec<WorkerName> = self.state.workers().keys().cloned().collect();
        if let Some(term) = &mut self.term {
            workers.iter().for_each(|worker| term.known.reported.let_go(worker, &self.state));
        }
        outcome.reply?;
        Ok(())
    }

    /// What is refused here has changed meanwhile, and is seen to in the next round.
    fn apply_all(&mut self, commands: impl IntoIterator<Item = Command>) -> bool {
        // Counting applies every command, even after one is refused.
        commands.into_iter().filter_map(|command| self.apply(command).err()).count() == 0
    }

    /// A worker's daemon says how its slots do. Nothing, while nobody leads.
    pub fn hear(&mut self, name: &WorkerName, registration: &Registration, reports: &[v1::SlotReport]) {
        if self.term.is_none() {
            return;
        }
        if self.state.worker(name).is_none_or(|known| known.registration != *registration) {
            self.apply_all([Command::RegisterWorker { name: name.clone(), registration: registration.clone() }]);
        }
        let Some(term) = &mut self.term else { return };
        let (now, incarnation) = (Instant::now(), registration.incarnation);
        let (_, lost) = term.known.hear(&self.state, name, reports);
        if term.connected.insert(name.clone(), incarnation) == Some(incarnation) {
            term.monitored.beat(now, name, reports);
        } else {
            term.monitored.attached(now, name, incarnation, reports);
        }
        self.apply_all(lost);
    }

    /// The stream of a worker has ended.
    pub fn close(&mut self, name: &WorkerName) {
        if let Some(term) = self.term.as_mut().filter(|term| term.connected.contains_key(name)) {
            term.connected.remove(name);
            term.monitored.closed(Instant::now(), name);
        }
    }

    /// The workers whose streams lead here.
    pub fn connected(&self) -> BTreeSet<WorkerName> {
        self.term.iter().flat_map(|term| term.connected.keys().cloned()).collect()
    }

    /// Whether a slot's process could be asked.
    pub fn knows_address(&self, slot: &SlotId) -> bool {
        self.term.as_ref().is_some_and(|term| term.known.reported.address(&slot.worker, slot.number).is_some())
    }

    /// A question was answered, or not in time.
    pub fn answer(&mut self, id: u64, answered: bool) {
        if let Some(term) = &mut self.term {
            term.monitored.probed(Instant::now(), id, answered);
        }
    }

    /// Looks for who is silent. Returns who is to be asked.
    pub fn watch(&mut self) -> Vec<Question> {
        let at = self.at();
        let Some(term) = &mut self.term else { return Vec::new() };
        term.monitored.tick(Instant::now(), &self.state);
        for worker in &term.monitored.take_forgotten() {
            term.known.reported.forget(worker);
        }
        term.monitored.carry_out(&self.state, at, &term.known.reported);
        let (probes, commands) = (term.monitored.take_probes(), term.monitored.commands());
        self.apply_all(commands);
        let question = |Probe { id, by, address, .. }: Probe| {
            let by = match by {
                Prober::Leader => None,
                Prober::Worker(name) => Some(name),
            };
            Question { id, by, address }
        };
        probes.into_iter().map(question).collect()
    }

    /// Plans, if there is anything to plan for, and has it decided. Returns what the plan moves.
    ///
    /// # Errors
    /// The rules that the plan breaks, in words.
    pub fn plan(&mut self) -> Result<Vec<Move>, Vec<String>> {
        let at = self.at();
        let Some(term) = &mut self.term else { return Ok(Vec::new()) };
        let now = term.began.elapsed();
        let due = term.planning.is_due(&self.state, now) | term.monitored.take_changed() | term.again;
        if !due {
            return Ok(Vec::new());
        }
        let seen = if self.moves_cut_off {
            taken_for_dead(term, &self.state)
        } else {
            term.monitored.seen(Instant::now(), &self.state)
        };
        let made = CheckedPlan::of(input(&self.state, &seen, at));
        if !made.broken.is_empty() {
            return Err(made.broken);
        }
        let moves = made.plan.moves.clone();
        let (commands, again) = term.planning.propose(&self.state, &seen, (made, self.state.revision()), now);
        let all = self.apply_all(commands);
        if let Some(term) = &mut self.term {
            term.again = again || !all;
        }
        Ok(moves)
    }

    /// Has moves and upgrades go on, as far as slots have done their part.
    pub fn go_on(&mut self) {
        let (view, at) = (self.view(), self.at());
        let Some(term) = &mut self.term else { return };
        let now = term.began.elapsed();
        let moves = migrations::steps(&self.state, &view, &mut term.moves, now);
        let upgrades = upgrades::steps(&self.state, &view, &mut term.upgrades, (now, at));
        for stepping in moves {
            if self.apply_all([stepping.step]) {
                self.apply_all(stepping.lost);
            }
        }
        self.apply_all(upgrades);
    }

    fn view(&self) -> View {
        let Some(term) = &self.term else { return View::default() };
        let workers = as_decided(&self.state, term.monitored.seen(Instant::now(), &self.state), self.at());
        View { workers, reported: term.known.reported.clone(), ..View::default() }
    }

    /// What a worker is to run. Nothing is said while nobody leads.
    pub fn desired(&mut self, worker: &WorkerName) -> Option<v1::DesiredState> {
        let term = self.term.as_mut()?;
        Some(term.known.desired(&self.state, worker))
    }
}

/// Workers with the bug: those that are cut off are dead.
fn taken_for_dead(term: &Term, state: &State) -> BTreeMap<WorkerName, WorkerView> {
    let mut seen = term.monitored.seen(Instant::now(), state);
    let cut_off = seen.values_mut().filter(|seen| seen.standing == WorkerStatus::CutOff);
    cut_off.for_each(|seen| seen.standing = WorkerStatus::Dead);
    seen
}
