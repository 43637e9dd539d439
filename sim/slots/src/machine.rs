//! A simulated worker: the production state machine, its persisted state and its slot processes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_control::{Capacity, Line, Registration};
use squall_proto::v1;
use squall_types::Timestamp;
use squall_types::cluster::{SlotId, SlotIncarnation, WorkerName};
use squall_worker::core::{Core, Effect, Event, Exit, InjectedBug, PersistedState, Timeouts};
use squall_worker::wire;
use tokio::time::Instant;

use crate::checkpoints::Audit;
use crate::lines::Lines;
use crate::oracle::Oracle;
use crate::process::{Parts, Process, ProcessCommand};
use crate::random::SeededRng;

/// The number of slots on each worker.
pub const SLOTS: u16 = 3;
/// The interval of the daemon's timer, in milliseconds.
const TICK: u64 = 100;
/// The interval between a process's heartbeats, in milliseconds.
const BEAT: u64 = 100;
/// The wall time at the start of the simulation, in milliseconds.
pub const EPOCH_MS: u64 = 1_800_000_000_000;

/// The state that all machines share.
#[derive(Clone)]
pub struct Common {
    pub oracle: Oracle,
    pub audit: Option<Audit>,
    pub lines: Lines,
    pub random: SeededRng,
    pub began: Instant,
    pub planted: Option<InjectedBug>,
}

/// A worker's machine.
pub struct Machine {
    pub name: WorkerName,
    common: Common,
    /// The daemon, while it is running.
    pub core: Option<Core>,
    /// The daemon's data on disk.
    memory: PersistedState,
    /// The processes of each slot. More than one is a violation.
    pub processes: BTreeMap<u16, Vec<Process>>,
    /// The events in transit to the daemon, by arrival time.
    coming: BTreeMap<(Duration, u64), Event>,
    sent: u64,
}

impl Machine {
    /// Creates a machine with an empty disk, and starts its daemon.
    pub fn new(name: WorkerName, common: Common) -> Self {
        let (memory, processes) = (PersistedState::default(), BTreeMap::new());
        let mut machine = Self { name, common, core: None, memory, processes, coming: BTreeMap::new(), sent: 0 };
        machine.start_daemon(Duration::ZERO);
        machine
    }

    /// Starts the daemon, which looks for processes to adopt.
    pub fn start_daemon(&mut self, now: Duration) {
        let folders = self.memory.wanted.keys().chain(self.processes.keys()).copied().collect();
        let now_ms = EPOCH_MS + u64::try_from(now.as_millis()).unwrap_or(0);
        let mut core = Core::new(Timeouts::DEFAULT, now, now_ms, self.memory.clone(), folders);
        core.plant(self.common.planted);
        self.memory = core.memory().clone();
        self.core = Some(core);
        let numbers: Vec<u16> = self.memory.wanted.keys().chain(self.processes.keys()).copied().collect();
        for number in numbers {
            let found = self.processes.get(&number).and_then(|all| all.last());
            let identity = found.filter(|process| !process.hung).and_then(|process| process.seen().identity);
            if identity.is_none() {
                // A process that cannot identify itself is killed.
                self.processes.remove(&number);
            }
            self.send(now, Event::Found { number, found: identity.map(|identity| (1, identity)) });
        }
    }

    /// Returns the daemon's registration and slot reports, or `None` if it is not running.
    pub fn heartbeat(&self, now: Duration) -> Option<(Registration, Vec<v1::SlotReport>)> {
        let core = self.core.as_ref()?;
        let registration = Registration {
            incarnation: core.memory().incarnation,
            address: Line::lossy(&self.address()),
            zone: Line::lossy(""),
            tags: BTreeSet::new(),
            slots: SLOTS,
            capacity: Capacity { cpu_percent: 400, memory_mib: 8_192 },
        };
        Some((registration, core.reports(now).iter().map(|report| wire::report(report, None)).collect()))
    }

    /// Returns the daemon's health issues.
    pub fn issues(&self) -> Vec<v1::Concern> {
        self.core.iter().flat_map(Core::health_issues).map(|issue| wire::concern(&self.name, &issue)).collect()
    }

    /// Returns the new metrics of the slots.
    pub fn take_stats(&self) -> Vec<v1::SlotStats> {
        let stats = |(number, all): (&u16, &Vec<Process>)| {
            let process = all.last()?;
            let slot = Some(v1::Slot { worker: self.name.to_string(), number: (*number).into() });
            Some(v1::SlotStats { slot, incarnation: process.incarnation.get(), ..process.take_stats()? })
        };
        self.processes.iter().filter_map(stats).collect()
    }

    /// Returns the daemon's address.
    pub fn address(&self) -> String {
        format!("{}:7500", self.name)
    }

    /// Kills the daemon, and drops the events in transit to it.
    pub fn kill_daemon(&mut self) {
        self.core = None;
        self.coming.clear();
    }

    /// Simulates a power loss, which kills all processes and, if `wiped`, erases the disk.
    pub fn die(&mut self, wiped: bool) {
        self.kill_daemon();
        self.processes.clear();
        if wiped {
            self.memory = PersistedState::default();
        }
    }

    /// Delivers an event to the daemon after a delay, in order.
    fn send(&mut self, now: Duration, event: Event) {
        let last = self.coming.last_key_value().map_or(Duration::ZERO, |((at, _), _)| *at);
        let at = (now + Duration::from_millis(1 + self.common.random.below(20))).max(last);
        self.sent += 1;
        self.coming.insert((at, self.sent), event);
    }

    /// Delivers a message from the leader.
    pub fn deliver(&mut self, now: Duration, event: Event) {
        self.handle(now, event);
    }

    /// Runs one step.
    pub fn step(&mut self, now: Duration) {
        self.report_exits(now);
        let ms = u64::try_from(now.as_millis()).unwrap_or(0);
        if ms.is_multiple_of(BEAT) {
            self.beat(now);
        }
        while self.core.is_some()
            && let Some(entry) = self.coming.first_entry().filter(|entry| entry.key().0 <= now)
        {
            let event = entry.remove();
            self.handle(now, event);
        }
        if ms.is_multiple_of(TICK) {
            self.handle(now, Event::Tick);
        }
        let twice = self.processes.iter().find(|(_, all)| all.len() > 1).map(|(number, all)| (*number, all.len()));
        if let Some((number, count)) = twice {
            self.common.oracle.violated(format!("slot {number} of {} has {count} processes", self.name));
        }
    }

    /// Reports the processes that have exited or failed.
    fn report_exits(&mut self, now: Duration) {
        let mut gone = Vec::new();
        for (number, all) in &mut self.processes {
            for process in all.extract_if(.., |process| process.seen().ended) {
                gone.push((*number, process.incarnation));
            }
            if let Some(failure) = all.iter().find_map(|process| process.seen().failure) {
                self.common.oracle.violated(format!("slot {number} of {}: {failure}", self.name));
            }
        }
        gone.into_iter().for_each(|(number, incarnation)| self.exited(now, number, incarnation));
        self.processes.retain(|_, all| !all.is_empty());
    }

    fn exited(&mut self, now: Duration, number: u16, incarnation: SlotIncarnation) {
        if self.core.is_some() {
            let exit = Exit { how: "it ended".to_owned(), stderr: String::new() };
            self.send(now, Event::Exited { number, incarnation, exit });
        }
    }

    /// Kills a slot's process.
    pub fn kill_slot(&mut self, now: Duration, number: u16) {
        for process in self.processes.remove(&number).into_iter().flatten() {
            let incarnation = process.incarnation;
            drop(process);
            self.exited(now, number, incarnation);
        }
    }

    fn beat(&mut self, now: Duration) {
        let beat_of = |(number, all): (&u16, &Vec<Process>)| {
            let process = all.last().filter(|process| !process.hung)?;
            let beat = wire::beat(process.seen().beat?);
            Some(Event::Beat { number: *number, incarnation: process.incarnation, beat })
        };
        let beats: Vec<_> = self.processes.iter().filter_map(beat_of).collect();
        if self.core.is_some() {
            beats.into_iter().for_each(|beat| self.send(now, beat));
        }
    }

    fn handle(&mut self, now: Duration, event: Event) {
        let random = self.common.random.roll();
        let before = self.memory.age;
        let Some(core) = &mut self.core else { return };
        let effects = core.handle(now, random, event);
        if core.take_dirty() {
            self.memory = core.memory().clone();
        }
        if self.memory.age < before {
            let word = format!("{} obeys {:?} after {:?}", self.name, self.memory.age, before);
            self.common.oracle.violated(word);
        }
        effects.into_iter().for_each(|effect| self.perform(now, effect));
    }

    fn perform(&mut self, now: Duration, effect: Effect) {
        match effect {
            Effect::Fetch(package) => self.send(now, Event::Fetched { package, result: Ok(()) }),
            Effect::Start { number, incarnation, package } => {
                let process = Process::start(Parts {
                    slot: SlotId { worker: self.name.clone(), number },
                    incarnation,
                    package,
                    oracle: self.common.oracle.clone(),
                    audit: self.common.audit.clone(),
                    lines: self.common.lines.clone(),
                    seed: self.common.random.roll(),
                    epoch: (Timestamp::from_micros(EPOCH_MS as i64 * 1_000), self.common.began),
                });
                self.processes.entry(number).or_default().push(process);
                self.send(now, Event::Started { number, incarnation, result: Ok(1) });
                self.send(now, Event::HandshakeCompleted { number, incarnation });
            }
            Effect::Order { number, orders } => {
                let all = self.processes.get(&number).into_iter().flatten();
                for process in all.filter(|process| process.incarnation == orders.identity.incarnation) {
                    process.send_command(ProcessCommand::Order(orders.clone()));
                }
            }
            Effect::Stop { number, drain } => {
                self.processes
                    .get(&number)
                    .into_iter()
                    .flatten()
                    .for_each(|it| it.send_command(ProcessCommand::Stop(drain)));
            }
            Effect::Kill { number } => self.kill_slot(now, number),
        }
    }
}
