//! Simulates three or four machines, a leader, an operator and faults, in steps of five milliseconds.
//!
//! Invariants checked here:
//! - an executor has at most one live process per topology version;
//! - work leaves a worker only if its machine or process died, it was unreachable, or an operator requested it;
//! - after the faults end, each executor runs where it is assigned, the spouts finish, and the cluster becomes idle.

mod checkpoints;
mod control_plane;
mod decisions;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use squall_control::Admin;
use squall_control::leader::Event;
use squall_control::leader::planning::PlanRequest;
use squall_proto::v1;
use squall_types::cluster::{ClusterId, Revision, SlotId, UnixMillis, WorkerName};
use tokio::time::Instant;

use self::decisions::Script;
use crate::checkpoints::Audit;
use crate::fault::{CrashPoint, FROM, Fault, HEALED, Kind, TimedCrash, scenario, timed_crash};
use crate::lines::Lines;
use crate::machine::{Common, EPOCH_MS, Machine, SLOTS};
use crate::masters::Masters;
use crate::operator::{Flaw, Moment, Operator};
use crate::oracle::Oracle;
use crate::plant::Bug;
use crate::process::{ProcessCommand, ProcessStatus};
use crate::random::SeededRng;
use crate::story::{Decision, Story};
use crate::topology::{Reporter, program};

/// The duration of a step.
pub const STEP: Duration = Duration::from_millis(5);
/// The time at which spouts end. By then, everything has recovered from the faults.
const ENDS: u64 = HEALED + 15_000;
/// The time by which all slots must be idle.
const IDLE_BY: u64 = ENDS + 30_000;
/// The time after a fault during which executors may move off the affected machine or slot.
const FAULT_GRACE: Duration = Duration::from_secs(12);
/// The highest latency of a normal network.
const NORMAL_LATENCY: Duration = Duration::from_millis(3);
/// The highest latency of a slow network.
const SLOW_LATENCY: Duration = Duration::from_millis(120);

/// Selects the topology, its faults and its invariants.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    Ledger,
    Checkpoints,
    /// The topology with checkpoints, with a story instead of random faults.
    Story(Story),
}

/// The result of one seed.
pub struct Outcome {
    pub trace: String,
    pub kinds: BTreeSet<Kind>,
    /// The crash during a migration or upgrade, if one occurred.
    pub crash_point: Option<CrashPoint>,
    pub faults: usize,
    pub decisions: Vec<Decision>,
    pub roots: (u64, u64, u64),
    pub violation: Option<String>,
}

/// The whole simulation.
pub struct World {
    oracle: Oracle,
    /// The store and the sink's target, if the topology has checkpoints.
    audit: Option<Audit>,
    script: Option<Script>,
    decisions: Vec<Decision>,
    /// Whether the latest upgrade was rolled back.
    is_undone: bool,
    lines: Lines,
    random: SeededRng,
    machines: Vec<Machine>,
    masters: Masters,
    operator: Operator,
    /// The first revision whose events have not been checked.
    unseen: Revision,
    faults: Vec<Fault>,
    active_faults: Vec<Fault>,
    kinds: BTreeSet<Kind>,
    timed_crash: Option<TimedCrash>,
    crash_point: Option<CrashPoint>,
    down: BTreeSet<WorkerName>,
    cut_from_masters: BTreeSet<WorkerName>,
    isolated: BTreeSet<WorkerName>,
    cut: BTreeSet<(WorkerName, WorkerName)>,
    /// The last time at which a fault affected each machine and each slot.
    faulted_at: BTreeMap<WorkerName, Duration>,
    slot_faulted_at: BTreeMap<SlotId, Duration>,
    /// The open streams to the leader, each with the last desired state sent on it and that state's arrival time.
    streams: BTreeMap<WorkerName, Option<(Duration, v1::DesiredState)>>,
    /// The workers whose streams the leader considers open.
    connected: BTreeSet<WorkerName>,
    /// Messages by arrival time and sequence number.
    in_transit: BTreeMap<(Duration, u64), (WorkerName, v1::DesiredState)>,
    probe_results: BTreeMap<(Duration, u64), Event>,
    /// The plan that is computed in the next step.
    plan_request: Option<Box<PlanRequest>>,
    sent: u64,
    trace: String,
    /// The slots' counters, and the time since which they have been unchanged.
    rested: Option<(Duration, Vec<(u64, u64)>)>,
}

impl World {
    /// Creates a seed's world.
    pub fn new(seed: u64, plant: Bug, which: Scenario, began: Instant) -> Self {
        let (oracle, random) = (Oracle::default(), SeededRng::new(seed));
        squall_engine::planted::plant(plant.in_slots());
        let lines = Lines::new(&oracle, random.roll());
        let planted = plant.in_workers();
        let story = if let Scenario::Story(story) = which { Some(story) } else { None };
        let audit = (which != Scenario::Ledger).then(|| Audit::new(&oracle, &random, began, story));
        let common = Common {
            oracle: oracle.clone(),
            audit: audit.clone(),
            lines: lines.clone(),
            random: random.clone(),
            began,
            planted,
        };
        let count = 3 + random.below(2);
        let machine = |number: u64| Machine::new(format!("w{number}").parse().expect("legal"), common.clone());
        let described = match &audit {
            Some(audit) => crate::checkpoints::checked(audit),
            None => program(&Reporter { oracle: oracle.clone(), process: oracle.begins() }).topology().clone(),
        };
        let mut masters = Masters::new(cluster(), UnixMillis::new(EPOCH_MS), plant == Bug::CutOffMoved);
        let operator = Operator::new(&described, &mut masters);
        let begins = || Duration::from_millis(FROM) + STEP * u32::try_from(random.below(1_000)).unwrap_or(0);
        Self {
            faults: if story.is_none() { scenario(&random) } else { Vec::new() },
            timed_crash: story.is_none().then(|| timed_crash(seed, &random)),
            script: story.map(|story| Script { story, begins: begins(), sick: None }),
            decisions: Vec::new(),
            is_undone: false,
            crash_point: None,
            machines: (0..count).map(machine).collect(),
            oracle,
            audit,
            lines,
            random,
            masters,
            operator,
            unseen: Revision::ZERO,
            active_faults: Vec::new(),
            kinds: BTreeSet::new(),
            down: BTreeSet::new(),
            cut_from_masters: BTreeSet::new(),
            isolated: BTreeSet::new(),
            cut: BTreeSet::new(),
            faulted_at: BTreeMap::new(),
            slot_faulted_at: BTreeMap::new(),
            streams: BTreeMap::new(),
            connected: BTreeSet::new(),
            in_transit: BTreeMap::new(),
            probe_results: BTreeMap::new(),
            plan_request: None,
            sent: 0,
            trace: String::new(),
            rested: None,
        }
    }

    /// Runs until all slots are idle, or an invariant is violated.
    pub async fn run(mut self, began: Instant) -> Outcome {
        let mut now = Duration::ZERO;
        let faults = self.faults.len();
        while !self.step(now) && self.oracle.violation().is_none() {
            now += STEP;
            tokio::time::sleep_until(began + now).await;
        }
        let roots = self.oracle.counts();
        self.note(now, format_args!("{} roots, {} acked, {} failed", roots.0, roots.1, roots.2));
        let violation = self.oracle.violation();
        if let Some(what) = &violation {
            self.note(now, format_args!("violated: {what}"));
        }
        let Self { trace, kinds, crash_point, decisions, .. } = self;
        Outcome { trace, kinds, crash_point, faults, decisions, roots, violation }
    }

    fn note(&mut self, at: Duration, what: std::fmt::Arguments<'_>) {
        writeln!(self.trace, "{:>6}.{:03} {what}", at.as_secs(), at.subsec_millis())
            .expect("a String takes everything");
    }

    /// Runs one step, and returns `true` once the run is over.
    fn step(&mut self, now: Duration) -> bool {
        let ms = u64::try_from(now.as_millis()).unwrap_or(0);
        self.play(now);
        self.record_affected(now);
        let hung = self.hung_addresses();
        for machine in self.machines.iter_mut().filter(|it| !self.down.contains(&it.name)) {
            machine.step(now);
        }
        // A daemon has killed a hung process. Its successor has the same address and must be reachable.
        if self.hung_addresses() != hung {
            self.update_connectivity();
        }
        self.run_leader(now, ms);
        self.inject_timed_crash(now, ms);
        self.owners();
        if let Some(audit) = self.audit.clone() {
            return self.audit(&audit, now, ms);
        }
        match ms {
            ENDS => {
                self.runs_as_assigned();
                self.send_to_all(|| ProcessCommand::EndSpouts);
                false
            }
            _ if ms > ENDS => self.is_over(now, ms),
            _ => false,
        }
    }

    fn send_to_all(&self, command: impl Fn() -> ProcessCommand) {
        self.machines.iter().flat_map(|it| it.processes.values().flatten()).for_each(|it| it.send_command(command()));
    }

    // Faults.

    fn play(&mut self, now: Duration) {
        while self.faults.first().is_some_and(|fault| fault.begins <= now) {
            let fault = self.faults.remove(0);
            self.strike(now, fault);
        }
        for fault in self.active_faults.extract_if(.., |fault| fault.ends <= now).collect::<Vec<_>>() {
            self.end(now, &fault);
        }
    }

    fn strike(&mut self, now: Duration, fault: Fault) {
        self.note(now, format_args!("{:?} {:?}", fault.kind, fault.hits.map(|hit| hit % 12)));
        self.kinds.insert(fault.kind);
        self.begin(now, &fault);
        self.active_faults.push(fault);
    }

    /// Injects the seed's crash once a migration or upgrade reaches its step, and starts such changes until one does.
    fn inject_timed_crash(&mut self, now: Duration, ms: u64) {
        let Some(mut timed_crash) = self.timed_crash.take_if(|it| it.begins <= now) else { return };
        let TimedCrash { strikes: CrashPoint { dies, at }, duration_range, hits, .. } = timed_crash;
        match self.operator.moment(self.masters.state()) {
            Some(now_at) if now_at == at && timed_crash.waits == 0 => {
                self.note(now, format_args!("{at:?}"));
                self.crash_point = Some(timed_crash.strikes);
                let ends = (now + duration_range).min(Duration::from_millis(HEALED));
                return self.strike(now, Fault { kind: dies, begins: now, ends, hits });
            }
            Some(now_at) if now_at == at => timed_crash.waits -= 1,
            None if ms.is_multiple_of(200) && self.masters.has_leader() => match at {
                Moment::Move(_) => self.operator.reshape(&mut self.masters, self.random.roll()),
                Moment::Upgrade(_) => self.upgrade(false),
            },
            Some(_) | None => {}
        }
        self.timed_crash = (ms + 1_000 < HEALED).then_some(timed_crash);
    }

    fn hit(&self, fault: &Fault, which: usize) -> usize {
        usize::try_from(fault.hits[which] % self.machines.len() as u64).unwrap_or(0)
    }

    /// Selects one of the machine's slots that has a process, or slot 0 if none has.
    fn slot_hit(&self, machine: usize, fault: &Fault) -> u16 {
        let numbers: Vec<u16> = self.machines[machine].processes.keys().copied().collect();
        let which = usize::try_from(fault.hits[2] % numbers.len().max(1) as u64).unwrap_or(0);
        numbers.get(which).copied().unwrap_or(0)
    }

    fn begin(&mut self, now: Duration, fault: &Fault) {
        let one = self.hit(fault, 0);
        let slot = self.slot_hit(one, fault);
        let name = self.machines[one].name.clone();
        match fault.kind {
            Kind::SlotKilled => {
                self.slot_faulted_at.insert(SlotId { worker: name, number: slot }, now);
                self.machines[one].kill_slot(now, slot);
            }
            Kind::SlotHangs => {
                let addresses = self.addresses(None);
                for process in self.machines[one].processes.get_mut(&slot).into_iter().flatten() {
                    process.hung = true;
                    addresses.iter().for_each(|other| self.lines.network.cut(&process.address, other));
                }
            }
            Kind::DaemonKilled => self.machines[one].kill_daemon(),
            Kind::MachineDies | Kind::MachineWiped => {
                self.machines[one].die(fault.kind == Kind::MachineWiped);
                self.down.insert(name);
            }
            Kind::MastersGone => {
                self.masters.lose_leader();
                self.probe_results.clear();
                self.plan_request = None;
            }
            Kind::CutFromMasters => _ = self.cut_from_masters.insert(name),
            Kind::Isolated => {
                self.isolated.insert(name);
                self.update_connectivity();
            }
            Kind::LineCut => {
                self.cut.insert(self.pair(fault));
                self.update_connectivity();
            }
            Kind::LineBroken => {
                let (from, to) = self.pair(fault);
                for (from, to) in self.between(&from, &to) {
                    self.lines.network.break_line(&from, &to);
                }
            }
            Kind::SlowLines => self.lines.slow_down(SLOW_LATENCY),
            Kind::LateHello => self.lines.repeat_hello(fault.hits[1]),
            Kind::TaskKilled => self.kill_task(one, slot, fault.hits[1]),
            Kind::TaskKilledTwice => self.kill_task(one, slot, 0),
            // Without a leader, the operator's requests fail.
            _ if !self.masters.has_leader() => {}
            Kind::Drained => self.operator.drain(&mut self.masters, &name, true),
            Kind::Evenly => self.operator.spread(&mut self.masters),
            Kind::Reshaped => self.operator.reshape(&mut self.masters, fault.hits[1]),
            Kind::Deactivated => self.operator.activate(&mut self.masters, false),
            Kind::Upgraded | Kind::UpgradedBadly => self.upgrade(fault.kind == Kind::UpgradedBadly),
            Kind::RolledBack => self.operator.roll_back(&mut self.masters),
            Kind::LateState => {
                if let Some((_, desired)) = self.streams.get(&name).cloned().flatten() {
                    self.sent += 1;
                    self.in_transit.insert((fault.ends, self.sent), (name, desired));
                }
            }
        }
    }

    fn end(&mut self, now: Duration, fault: &Fault) {
        let one = self.hit(fault, 0);
        let slot = self.slot_hit(one, fault);
        let name = self.machines[one].name.clone();
        let still =
            |kinds: &[Kind]| self.active_faults.iter().any(|it| kinds.contains(&it.kind) && self.hit(it, 0) == one);
        match fault.kind {
            Kind::DaemonKilled | Kind::MachineDies | Kind::MachineWiped
                if !still(&[Kind::DaemonKilled, Kind::MachineDies, Kind::MachineWiped]) =>
            {
                self.down.remove(&name);
                self.streams.remove(&name);
                self.machines[one].start_daemon(now);
                self.update_connectivity();
            }
            Kind::SlotHangs => {
                // The daemon kills the hung process. Its address must be reachable again afterwards.
                self.machines[one].kill_slot(now, slot);
                self.slot_faulted_at.insert(SlotId { worker: name, number: slot }, now);
                self.update_connectivity();
            }
            Kind::MastersGone if !self.masters.has_leader() => {
                self.streams.clear();
                self.connected.clear();
                self.masters.elect();
            }
            Kind::CutFromMasters if !still(&[Kind::CutFromMasters]) => _ = self.cut_from_masters.remove(&name),
            Kind::Isolated if !still(&[Kind::Isolated]) => {
                self.isolated.remove(&name);
                self.update_connectivity();
            }
            Kind::LineCut => {
                let pair = self.pair(fault);
                if !self.active_faults.iter().any(|it| it.kind == Kind::LineCut && self.pair(it) == pair) {
                    self.cut.remove(&pair);
                    self.update_connectivity();
                }
            }
            Kind::SlowLines => self.lines.slow_down(NORMAL_LATENCY),
            Kind::TaskKilledTwice => self.kill_task(one, slot, 0),
            Kind::Drained if !still(&[Kind::Drained]) => self.operator.drain(&mut self.masters, &name, false),
            Kind::Deactivated if !self.active_faults.iter().any(|it| it.kind == Kind::Deactivated) => {
                self.operator.activate(&mut self.masters, true);
            }
            _ => {}
        }
    }

    fn upgrade(&mut self, crashes: bool) {
        let standby_period = Duration::from_millis(self.random.below(3_000));
        if self.audit.is_some() {
            self.operator.rescale(self.random.roll());
        }
        self.operator.upgrade(&mut self.masters, crashes.then_some(Flaw::Crashes), standby_period);
    }

    fn kill_task(&self, machine: usize, slot: u16, which: u64) {
        self.machines[machine]
            .processes
            .get(&slot)
            .into_iter()
            .flatten()
            .for_each(|it| it.send_command(ProcessCommand::KillTask(which)));
    }

    fn pair(&self, fault: &Fault) -> (WorkerName, WorkerName) {
        let (one, other) = (self.hit(fault, 0), self.hit(fault, 1));
        let other = if one == other { (one + 1) % self.machines.len() } else { other };
        let (one, other) = (&self.machines[one].name, &self.machines[other].name);
        (one.min(other).clone(), one.max(other).clone())
    }

    /// Returns the addresses of one machine's slots, or of all slots.
    fn addresses(&self, of: Option<&WorkerName>) -> Vec<String> {
        let machines = self.machines.iter().filter(|it| of.is_none_or(|of| it.name == *of));
        machines.flat_map(|it| (0..SLOTS).map(|slot| format!("{}-{slot}:1", it.name))).collect()
    }

    fn between(&self, one: &WorkerName, other: &WorkerName) -> Vec<(String, String)> {
        let others = self.addresses(Some(other));
        let pairs = self.addresses(Some(one)).into_iter();
        pairs.flat_map(|one| others.iter().map(move |other| (one.clone(), other.clone())).collect::<Vec<_>>()).collect()
    }

    fn reach(&self, one: &WorkerName, other: &WorkerName) -> bool {
        let pair = (one.min(other).clone(), one.max(other).clone());
        let whole = |it: &WorkerName| !self.isolated.contains(it) && !self.down.contains(it);
        whole(one) && whole(other) && !self.cut.contains(&pair)
    }

    fn hung_addresses(&self) -> BTreeSet<String> {
        let processes = self.machines.iter().flat_map(|it| it.processes.values().flatten());
        processes.filter(|it| it.hung).map(|it| it.address.clone()).collect()
    }

    /// Connects and disconnects slots to match the reachability of their machines.
    fn update_connectivity(&self) {
        let hung = self.hung_addresses();
        for one in &self.machines {
            for other in self.machines.iter().filter(|other| other.name >= one.name) {
                let apart = one.name != other.name && !self.reach(&one.name, &other.name);
                for (from, to) in self.between(&one.name, &other.name) {
                    if apart || hung.contains(&from) || hung.contains(&to) {
                        self.lines.network.cut(&from, &to);
                    } else {
                        self.lines.network.mend(&from, &to);
                    }
                }
            }
        }
    }

    /// Records the machines and slots that a fault currently affects.
    fn record_affected(&mut self, now: Duration) {
        let cut = self.cut.iter().flat_map(|(one, other)| [one, other]);
        let workers = self.masters.state().workers().iter();
        let drained = workers.filter(|(_, worker)| worker.admin == Admin::Draining).map(|(name, _)| name);
        for name in self.down.iter().chain(&self.isolated).chain(cut).chain(drained) {
            self.faulted_at.insert(name.clone(), now);
        }
        for machine in &self.machines {
            for number in 0..SLOTS {
                let all = machine.processes.get(&number).into_iter().flatten();
                let slot = SlotId { worker: machine.name.clone(), number };
                // The leader cannot probe a slot whose address only a dead daemon knew.
                let unknown = machine.core.is_none() && !self.masters.knows_address(&slot);
                if unknown || all.filter(|process| !process.hung).count() == 0 {
                    self.slot_faulted_at.insert(slot, now);
                }
            }
        }
    }

    // Invariants.

    fn seen(&self) -> impl Iterator<Item = (SlotId, crate::oracle::Process, ProcessStatus)> + '_ {
        let machines =
            self.machines.iter().flat_map(|it| it.processes.iter().map(move |(number, all)| (it, *number, all)));
        machines.flat_map(|(machine, number, all)| {
            let slot = SlotId { worker: machine.name.clone(), number };
            all.iter().map(move |process| (slot.clone(), process.number, process.seen()))
        })
    }

    fn owners(&self) {
        let mut owners = BTreeMap::new();
        for (slot, _, seen) in self.seen().filter(|(_, _, seen)| seen.runs()) {
            for executor in &seen.executors {
                if let Some(other) = owners.insert((seen.version, *executor), slot.clone()) {
                    let (_, version) = seen.version.unwrap_or_default();
                    self.oracle.violated(format!("{executor} runs on {other} and on {slot} by assignment {version}"));
                }
            }
        }
    }

    fn runs_as_assigned(&self) {
        let Some((topology, assignment)) = self.deployed().and_then(|it| Some((it, it.assignment()?))) else {
            return self.oracle.violated("nothing is assigned".to_owned());
        };
        if let Some(at) = self.operator.moment(self.masters.state()) {
            self.oracle.violated(format!("all was well for long, and the topology is still at {at:?}"));
        }
        let version = Some((topology.current().version, assignment.version));
        if let Some((executor, why)) = assignment.unplaced.first_key_value() {
            self.oracle.violated(format!("{executor} has no place though all is well: {why}"));
        }
        for (executor, slot) in &assignment.places {
            let runs =
                |seen: &ProcessStatus| seen.runs() && seen.version == version && seen.executors.contains(executor);
            if !self.seen().any(|(at, _, seen)| at == *slot && runs(&seen)) {
                self.oracle
                    .violated(format!("{executor} doesn't run on {slot}, where it is assigned, though all is well"));
            }
        }
    }

    /// Describes the slots that are not idle.
    fn busy_slots(&self) -> Vec<String> {
        let word = |(slot, _, seen): (SlotId, _, ProcessStatus)| {
            let activity = seen.activity.filter(|activity| !activity.rests || activity.pending > 0)?;
            let done = seen.beat.map_or(0, |beat| beat.done_version);
            let (version, pending) = (seen.version.unwrap_or_default().1, activity.pending);
            Some(format!("{slot} has taken assignment {done} of {version}, and {pending} roots are pending"))
        };
        self.seen().filter_map(word).collect()
    }

    fn is_over(&mut self, now: Duration, ms: u64) -> bool {
        let activities: Vec<_> =
            self.seen().filter_map(|(_, process, seen)| Some((process, seen.activity?, seen.rows_lost))).collect();
        let rests = activities.iter().all(|(_, activity, _)| activity.rests && activity.pending == 0);
        let moved: Vec<_> = activities.iter().map(|(_, activity, _)| (activity.moved, activity.pending)).collect();
        if !rests || self.rested.as_ref().is_none_or(|(_, before)| *before != moved) {
            self.rested = Some((now, moved));
        }
        let since = self.rested.as_ref().map_or(now, |(since, _)| *since);
        if rests && now.saturating_sub(since) > Duration::from_millis(500) {
            self.oracle.accounts(&activities.iter().map(|(process, _, lost)| (*process, *lost)).collect());
            return true;
        }
        if ms > IDLE_BY {
            self.oracle.violated(format!(
                "not all rests long after all was well: {}; {}",
                self.busy_slots().join("; "),
                self.oracle.pending_roots()
            ));
        }
        false
    }
}

fn cluster() -> ClusterId {
    ClusterId::new(7).expect("it isn't zero")
}
