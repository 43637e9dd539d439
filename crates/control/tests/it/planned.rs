//! Tests that the state accepts every plan computed from it.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::{Log, kill, name, parallel, rebalance, register, slot, submission, worker};
use proptest::prelude::*;
use squall_control::check::check;
use squall_control::plan::{Input, Options, Plan, Reason, Topology, Worker, WorkerStatus, plan};
use squall_control::{Admin, Assign, Command, Deployed, Rebalance, State, Submit};
use squall_types::cluster::{AssignmentVersion, Revision, WorkerName};

/// Builds the planner's input from the state, with the `dead` workers marked dead.
fn input(state: &State, dead: &BTreeSet<WorkerName>) -> Input {
    let worker = |(name, worker): (&WorkerName, &squall_control::Worker)| {
        let registration = &worker.registration;
        let status = match worker.admin {
            _ if dead.contains(name) => WorkerStatus::Dead,
            Admin::Draining => WorkerStatus::Draining,
            Admin::Open => WorkerStatus::Open,
        };
        let worker = Worker {
            slots: registration.slots,
            cpu_percent: registration.capacity.cpu_percent.into(),
            memory_mib: registration.capacity.memory_mib,
            tags: registration.tags.iter().map(ToString::to_string).collect(),
            zone: registration.zone.to_string(),
            status,
            lost: BTreeSet::new(),
            kept: BTreeSet::new(),
        };
        (name.clone(), worker)
    };
    let topologies = state.topologies().iter().map(|(name, deployed)| (name.clone(), topology(deployed)));
    Input { workers: state.workers().iter().map(worker).collect(), topologies: topologies.collect() }
}

fn topology(deployed: &Deployed) -> Topology {
    let asked = deployed.options();
    let options = Options {
        max_slots: asked.max_slots.unwrap_or(0),
        anti_affinity: asked.anti_affinity.clone(),
        hard_cpu: asked.hard_cpu,
        hard_memory: asked.hard_memory,
        ..Options::default()
    };
    let mut topology = Topology::new(deployed.shape().checked(), deployed.current().version, options);
    topology.evenly = deployed.evenly_since().is_some();
    topology.current = deployed.assignment().map(|it| (**it).clone());
    topology
}

/// Computes a plan from the state, checks it and applies it.
fn settle(log: &mut Log, dead: &BTreeSet<WorkerName>) -> Plan {
    let planned = input(&log.state, dead);
    let made = plan(&planned);
    assert_eq!(check(&planned, &made), []);
    if !made.is_empty() {
        let mut assignments = made.assignments.clone();
        for (name, assignment) in &mut assignments {
            // A topology's first assignment follows the last assignment of any removed topology.
            let parent = log.state.topology(name).unwrap().parent();
            (assignment.parent, assignment.version) = (parent, parent.next());
        }
        log.done(Command::Assign(Assign { planned_at: Revision::new(log.revision), assignments }));
    }
    made
}

#[test]
fn an_applied_plan_leaves_nothing_to_plan() {
    let mut log = Log::with_words();
    let made = settle(&mut log, &BTreeSet::new());
    assert_eq!(made.moves.len(), 4);
    assert!(log.deployed("words").is_assignment_current());
    assert!(settle(&mut log, &BTreeSet::new()).is_empty());
}

#[test]
fn an_update_keeps_executors_where_they_are() {
    let mut log = Log::with_words();
    settle(&mut log, &BTreeSet::new());
    let before = log.deployed("words").assignment().unwrap().places.clone();
    log.done(Command::Submit(Box::new(Submit { update: true, ..submission("words") })));
    let made = settle(&mut log, &BTreeSet::new());
    assert_eq!(made.moves, []);
    let after = log.deployed("words").assignment().unwrap();
    assert_eq!((&after.places, after.version), (&before, AssignmentVersion::new(2)));
}

#[test]
fn one_plan_fulfils_an_even_spread() {
    let mut log = Log::with_words();
    settle(&mut log, &BTreeSet::from([worker("w2")]));
    log.done(Command::Rebalance(Rebalance { evenly: true, ..rebalance("words") }));
    let made = settle(&mut log, &BTreeSet::new());
    assert!(made.moves.iter().all(|it| it.reason == Reason::Evenly));
    assert_eq!(made.moves.len(), 2);
    assert_eq!(log.deployed("words").evenly_since(), None);
}

#[test]
fn a_worker_that_is_emptied_can_be_forgotten() {
    let mut log = Log::with_words();
    settle(&mut log, &BTreeSet::new());
    log.done(Command::Drain(worker("w1")));
    settle(&mut log, &BTreeSet::new());
    log.done(Command::ForgetWorker(worker("w1")));
    assert!(settle(&mut log, &BTreeSet::new()).is_empty());
    assert!(log.state.slots().keys().all(|it| *it == slot("w2", 0)));
}

proptest! {
    #[test]
    fn a_state_accepts_every_plan_computed_from_it(
        steps in proptest::collection::vec((0_u8..7, 0_usize..4, 1_u32..5), 1..40),
    ) {
        let mut log = Log::with_words();
        let mut dead = BTreeSet::new();
        let mut incarnations: BTreeMap<String, u64> = BTreeMap::new();
        for (kind, which, size) in steps {
            let (of, on) = (format!("t{which}"), format!("w{which}"));
            match kind {
                0 => {
                    let incarnation = incarnations.entry(on.clone()).or_insert(1);
                    *incarnation += 1;
                    log.run(register(&on, *incarnation, u16::try_from(size).unwrap()));
                    dead.remove(&worker(&on));
                }
                1 => drop(log.run(Command::Submit(Box::new(Submit { update: size > 2, ..submission(&of) })))),
                2 => drop(log.run(parallel(&of, "count", size))),
                3 => drop(log.run(Command::Rebalance(Rebalance { evenly: true, max_slots: Some(size), ..rebalance(&of) }))),
                4 => drop(dead.insert(worker(&on))),
                5 => drop(log.run(Command::Drain(worker(&on)))),
                _ => {
                    log.run(kill(&of, 0));
                    log.run(Command::FinishKill(name(&of)));
                }
            }
            settle(&mut log, &dead);
            prop_assert!(log.state.topologies().values().all(Deployed::is_assignment_current));
        }
    }
}
