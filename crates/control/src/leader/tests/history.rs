//! A test fixture that builds a cluster state from commands. The master's tests include this file too.

#![allow(dead_code, reason = "each of the two crates uses a subset")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_control::leader::{SlotReport, SlotState, WorkerView, Workers};
use squall_control::plan::WorkerStatus;
use squall_control::{
    Advance, Assign, Assignment, Capacity, Command, Envelope, Line, Options, RaftMember, Registration, Seed, State,
    Submit, Target, Upgrade, UpgradeStep,
};
use squall_control::{Outcome, Supported};
use squall_types::cluster::{
    BlobId, ClusterId, FeatureLevel, RaftId, RequestId, SlotId, TopologyName, TopologyVersion, UnixMillis,
    WorkerIncarnation, WorkerName,
};

pub(crate) const START: UnixMillis = UnixMillis::new(1_790_000_000_000);

pub(crate) fn id(number: u64) -> RaftId {
    RaftId::new(number).unwrap()
}

pub(crate) fn blob(byte: u8) -> BlobId {
    BlobId::from_bytes([byte; 32])
}

pub(crate) fn topology(name: &str) -> TopologyName {
    name.parse().unwrap()
}

pub(crate) fn worker(name: &str) -> WorkerName {
    name.parse().unwrap()
}

pub(crate) fn slot(worker: &str, number: u16) -> SlotId {
    SlotId { worker: self::worker(worker), number }
}

/// Returns the report of a slot that runs version 1 of a topology.
pub(crate) fn running(number: u16, topology: &str) -> SlotReport {
    let (topology, topology_version) = (topology.to_owned(), TopologyVersion::new(1));
    SlotReport { number, topology, topology_version, state: SlotState::Running, ..SlotReport::default() }
}

/// Returns workers with these statuses.
pub(crate) fn statuses(statuses: &[(&str, WorkerStatus)]) -> Workers {
    let view = |status| WorkerView {
        status,
        silent: Duration::ZERO,
        lost: [].into(),
        kept: [].into(),
        leaving: false,
        usage: [].into(),
        blame: Default::default(),
    };
    statuses.iter().map(|(name, status)| (worker(name), view(*status))).collect()
}

/// A cluster state, with shortcuts for the commands that tests apply to it.
pub(crate) struct History {
    pub state: State,
    pub now: UnixMillis,
    requests: u128,
}

impl History {
    /// Creates a cluster with the voters `m1`, `m2` and so on.
    pub(crate) fn new(masters: u64) -> Self {
        Self::at_level(masters, Supported::NEWEST)
    }

    pub(crate) fn at_level(masters: u64, level: FeatureLevel) -> Self {
        let membership = |number: u64| RaftMember {
            name: format!("m{number}").parse().unwrap(),
            address: Line::lossy(&format!("m{number}:7400")),
            voter: true,
        };
        let members = (1..=masters).map(|number| (id(number), membership(number))).collect();
        let state = State::new(Seed { cluster: ClusterId::new(7).unwrap(), at: START, level, members });
        Self { state, now: START, requests: 0 }
    }

    pub(crate) fn run(&mut self, command: Command) -> Outcome {
        self.requests += 1;
        self.now = UnixMillis::new(self.now.get() + 1);
        let (at, revision) = (self.now, self.state.revision().next());
        let request = RequestId::new(at, self.requests);
        self.state.apply(revision, &Envelope { request, at, actor: None, origin: None, expected: None, command })
    }

    pub(crate) fn done(&mut self, command: Command) {
        let outcome = self.run(command);
        assert!(outcome.reply.is_ok(), "{:?}", outcome.reply);
    }

    pub(crate) fn registers(&mut self, name: &str, incarnation: u64, address: &str) {
        let registration = Registration {
            incarnation: WorkerIncarnation::new(incarnation),
            address: Line::lossy(address),
            zone: Line::lossy(""),
            tags: BTreeSet::new(),
            slots: 4,
            capacity: Capacity { cpu_percent: 800, memory_mib: 8_192 },
        };
        self.done(Command::RegisterWorker { name: worker(name), registration });
    }

    /// Submits a spout `words` and a keyed bolt `count`, each with one executor.
    pub(crate) fn submits(&mut self, name: &str, package: Option<BlobId>) {
        self.submits_keeping(name, package, &[]);
    }

    /// Like [`submits`](Self::submits), with these state tables in the bolt.
    pub(crate) fn submits_keeping(&mut self, name: &str, package: Option<BlobId>, tables: &[&str]) {
        self.submits_edited(name, package, tables, |_| {});
    }

    /// Like [`submits`](Self::submits), with checkpoints.
    pub(crate) fn submits_with_checkpoints(&mut self, name: &str) {
        self.submits_edited(name, None, &[], |it| it["checkpoints"] = serde_json::json!({ "interval": "1s" }));
    }

    pub(crate) fn submits_edited(
        &mut self,
        name: &str,
        package: Option<BlobId>,
        tables: &[&str],
        edit: impl FnOnce(&mut serde_json::Value),
    ) {
        let entry = || serde_json::json!({ "key": "str", "value": "i64" });
        let keeps: BTreeMap<_, _> = tables.iter().map(|table| (*table, entry())).collect();
        let component = |id: &str, kind: &str, streams: serde_json::Value, inputs: serde_json::Value| {
            serde_json::json!({
                "id": id, "kind": kind, "execution": "sync", "parallelism": 1, "tasks": 1, "streams": streams, "inputs": inputs,
                "config": {}, "resources": {"cpu_percent": 10, "memory_mib": 64}, "tags": [],
            })
        };
        let stream = serde_json::json!([{"id": "default", "fields": ["word"], "direct": false}]);
        let input = serde_json::json!([{"from": "words", "stream": "default", "grouping": {"fields": ["word"]}, "chain": true}]);
        let mut count = component("count", "bolt", serde_json::json!([]), input);
        count["keeps"] = serde_json::json!(keeps);
        let mut description = serde_json::json!({
            "name": name, "delivery": "at-least-once", "key_groups": 128, "message_timeout": "30s", "max_spout_pending": 1000,
            "config": {},
            "components": [
                component("words", "spout", stream, serde_json::json!([])),
                count,
            ],
        });
        edit(&mut description);
        self.done(Command::Submit(Box::new(Submit {
            name: topology(name),
            description: description.to_string().into(),
            package,
            config: BTreeMap::new(),
            options: Options::default(),
            inactive: false,
            update: false,
        })));
    }

    /// Assigns a topology's executors to these slots, round-robin.
    pub(crate) fn assigns(&mut self, name: &str, slots: &[SlotId]) {
        let assign = self.places(name, slots);
        self.done(Command::Assign(assign));
    }

    /// Migrates a topology's executors to these slots, up to and including the switch.
    pub(crate) fn moves(&mut self, name: &str, slots: &[SlotId]) {
        let assign = self.places(name, slots);
        self.done(Command::Prepare(assign));
        let parent = self.state.topology(&topology(name)).unwrap().parent();
        self.done(Command::Advance { name: topology(name), parent, to: Advance::Switch });
    }

    pub(crate) fn places(&self, name: &str, slots: &[SlotId]) -> Assign {
        let deployed = self.state.topology(&topology(name)).unwrap();
        let executors = deployed.shape().executors().keys().copied();
        let assignment = Assignment {
            version: deployed.parent().next(),
            parent: deployed.parent(),
            topology: deployed.current().version,
            places: executors.zip(slots.iter().cycle().cloned()).collect(),
            unplaced: BTreeMap::new(),
        };
        Assign { planned_at: self.state.revision(), assignments: BTreeMap::from([(topology(name), assignment)]) }
    }

    /// Starts an upgrade to an identical version in these slots.
    pub(crate) fn upgrades(&mut self, name: &str, slots: &[SlotId]) {
        self.upgrades_with(name, slots, |_| {});
    }

    /// Like [`upgrades`](Self::upgrades), to an edited description.
    pub(crate) fn upgrades_with(&mut self, name: &str, slots: &[SlotId], edit: impl FnOnce(&mut serde_json::Value)) {
        let deployed = self.state.topology(&topology(name)).unwrap();
        let mut description = serde_json::from_str(&deployed.current().description).unwrap();
        edit(&mut description);
        let submit = Submit {
            name: topology(name),
            description: description.to_string().into(),
            package: deployed.current().package,
            config: BTreeMap::new(),
            options: Options::default(),
            inactive: false,
            update: true,
        };
        let to = Target::Submitted(submit);
        let mut upgrade =
            Upgrade { name: topology(name), to, assignment: None, standby_period: Duration::from_secs(60) };
        let candidate = self.state.candidate(&upgrade).unwrap().unwrap();
        let executors = candidate.shape().executors().keys().copied();
        upgrade.assignment = Some(Assignment {
            version: candidate.parent().next(),
            parent: candidate.parent(),
            topology: candidate.current().version,
            places: executors.zip(slots.iter().cycle().cloned()).collect(),
            unplaced: BTreeMap::new(),
        });
        self.done(Command::Upgrade(Box::new(upgrade)));
    }

    /// Takes the next step of an upgrade.
    pub(crate) fn steps(&mut self, name: &str, to: UpgradeStep) {
        let since = self.state.standby(&topology(name)).unwrap().since();
        self.done(Command::StepUpgrade { name: topology(name), since, to });
    }

    pub(crate) fn stores(&mut self, package: BlobId, held_by: &[u64]) {
        let held_by = held_by.iter().map(|number| id(*number)).collect();
        self.done(Command::StoreBlob { id: package, size: 10, held_by });
    }
}
