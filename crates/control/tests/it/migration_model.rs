//! Tests random migration histories against a model.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::{Log, kill, name, next_assignment, parallel, register, slot, submit, update, words, worker};
use proptest::prelude::*;
use squall_control::{Advance, Assign, Command, Deployed, RecoveryKind, State, Supported};
use squall_types::cluster::{AssignmentVersion, ExecutorId, Revision, SlotId, Step, TopologyName, TopologyVersion};

const TOPOLOGIES: [&str; 3] = ["a", "b", "c"];
const WORKERS: [&str; 2] = ["w0", "w1"];
const SLOTS: u16 = 2;

/// An action in a generated history.
#[derive(Clone, Debug)]
enum Action {
    Submit(usize),
    Update(usize),
    RollBack(usize),
    Scale(usize, u32),
    Kill(usize),
    Finish(usize),
    Register(usize),
    Forget(usize),
    BeginEpoch,
    /// A plan that maps topologies to slot numbers, applied immediately or prepared as a migration.
    Plan {
        prepare: bool,
        goals: BTreeMap<usize, BTreeSet<u16>>,
    },
    Advance {
        of: usize,
        to: Advance,
        stale: bool,
    },
}

fn action() -> impl Strategy<Value = Action> {
    let of = || 0..TOPOLOGIES.len();
    let all = SLOTS * u16::try_from(WORKERS.len()).unwrap();
    let goals = prop::collection::btree_map(of(), prop::collection::btree_set(0..all, 1..3), 1..3);
    let to =
        prop::sample::select(vec![Advance::Switch, Advance::Switch, Advance::Finish, Advance::Finish, Advance::Undo]);
    prop_oneof![
        3 => of().prop_map(Action::Submit),
        1 => of().prop_map(Action::Update),
        1 => of().prop_map(Action::RollBack),
        1 => (of(), 1_u32..4).prop_map(|(of, executors)| Action::Scale(of, executors)),
        1 => of().prop_map(Action::Kill),
        1 => of().prop_map(Action::Finish),
        1 => (0..WORKERS.len()).prop_map(Action::Register),
        1 => (0..WORKERS.len()).prop_map(Action::Forget),
        1 => Just(Action::BeginEpoch),
        12 => (any::<bool>(), goals).prop_map(|(prepare, goals)| Action::Plan { prepare, goals }),
        9 => (of(), to, prop::bool::weighted(0.1)).prop_map(|(of, to, stale)| Action::Advance { of, to, stale }),
    ]
}

/// A placement and the topology version that it is for.
#[derive(Clone, Debug, PartialEq)]
struct Placement {
    topology: TopologyVersion,
    places: BTreeMap<ExecutorId, SlotId>,
}

impl Placement {
    fn slots(&self) -> impl Iterator<Item = &SlotId> {
        self.places.values()
    }
}

/// The model of one topology.
#[derive(Clone, Debug, Default, PartialEq)]
struct TopologyModel {
    head: AssignmentVersion,
    versions: u64,
    killed: bool,
    now: Option<Placement>,
    change: Option<(Step, Placement)>,
}

impl TopologyModel {
    fn slots(&self) -> impl Iterator<Item = &SlotId> {
        self.now.iter().chain(self.change.iter().map(|(_, other)| other)).flat_map(Placement::slots)
    }

    /// Returns the slots that the topology retains after a plan is applied.
    fn kept(&self, prepare: bool) -> impl Iterator<Item = &SlotId> {
        let other = self.change.iter().filter(|(step, _)| *step == Step::Switch).map(|(_, other)| other);
        self.now.iter().filter(move |_| prepare).chain(other).flat_map(Placement::slots)
    }

    /// Starts a new version, which discards any migration.
    fn renew(&mut self) {
        self.versions += 1;
        self.change = None;
    }

    fn advance(&mut self, to: Advance) -> bool {
        let Some((step, other)) = self.change.take() else { return false };
        match (step, to) {
            (Step::Prepare, Advance::Switch) => self.change = self.now.replace(other).map(|was| (Step::Switch, was)),
            (Step::Prepare, Advance::Undo) | (Step::Switch, Advance::Finish) => {}
            (step, _) => {
                self.change = Some((step, other));
                return false;
            }
        }
        self.head = self.head.next();
        true
    }
}

/// The expected state.
#[derive(Clone, Debug, Default)]
struct Model {
    runs: BTreeMap<usize, TopologyModel>,
    retired: AssignmentVersion,
    workers: BTreeSet<usize>,
}

impl Model {
    fn running(&mut self, of: usize) -> Option<&mut TopologyModel> {
        self.runs.get_mut(&of).filter(|it| !it.killed)
    }

    /// Returns `true` if the plan is valid, checking each slot separately.
    fn takes(&self, prepare: bool, goals: &BTreeMap<usize, Placement>) -> bool {
        let is_ready = |of: &usize| {
            self.runs.get(of).is_some_and(|it| {
                let runs = it.now.as_ref().is_some_and(|now| now.topology == TopologyVersion::new(it.versions));
                !prepare || (it.change.is_none() && runs)
            })
        };
        let is_there = |slot: &SlotId| self.workers.iter().any(|it| WORKERS[*it] == slot.worker.as_str());
        let is_others = |of: usize, slot: &SlotId| {
            self.runs.iter().any(|(other, run)| {
                let has = match goals.get(other) {
                    Some(goal) => goal.slots().chain(run.kept(prepare)).any(|it| it == slot),
                    None => run.slots().any(|it| it == slot),
                };
                *other != of && has
            })
        };
        goals.keys().all(is_ready)
            && goals.iter().all(|(of, goal)| goal.slots().all(|slot| is_there(slot) && !is_others(*of, slot)))
    }

    fn plan(&mut self, prepare: bool, goals: BTreeMap<usize, Placement>) -> bool {
        let takes = self.takes(prepare, &goals);
        for (of, goal) in goals.into_iter().filter(|_| takes) {
            let run = self.runs.get_mut(&of).unwrap();
            run.head = run.head.next();
            if prepare {
                run.change = Some((Step::Prepare, goal));
            } else {
                run.now = Some(goal);
                run.change = run.change.take().filter(|(step, _)| *step == Step::Switch);
            }
        }
        takes
    }

    fn submit(&mut self, of: usize) -> bool {
        let new = TopologyModel { head: self.retired, versions: 1, ..TopologyModel::default() };
        let is_free = !self.runs.contains_key(&of);
        self.runs.entry(of).or_insert(new);
        is_free
    }

    fn finish(&mut self, of: usize) -> bool {
        let gone = self.runs.get(&of).is_some_and(|it| it.killed);
        if gone {
            self.retired = self.retired.max(self.runs.remove(&of).unwrap().head);
        }
        gone
    }

    fn forget(&mut self, of: usize) -> bool {
        let is_used = self.runs.values().flat_map(TopologyModel::slots).any(|slot| slot.worker.as_str() == WORKERS[of]);
        !is_used && self.workers.remove(&of)
    }
}

/// Converts the actual state to the model's form.
fn observed(state: &State) -> BTreeMap<usize, TopologyModel> {
    let side = |it: &squall_control::Assignment| Placement { topology: it.topology, places: it.places.clone() };
    let run = |(name, it): (&TopologyName, &Deployed)| {
        let run = TopologyModel {
            head: it.parent(),
            versions: it.current().version.get(),
            killed: matches!(it.lifecycle(), squall_control::Lifecycle::Killed { .. }),
            now: it.assignment().map(|it| side(it)),
            change: state.migration(name).map(|change| (change.step, side(&change.other))),
        };
        (TOPOLOGIES.iter().position(|it| *it == name.as_str()).unwrap(), run)
    };
    state.topologies().iter().map(run).collect()
}

/// Builds assignments to the `wanted` slots. For a topology that does not exist, uses the version and executors of one
/// that does.
fn goals(log: &Log, wanted: &BTreeMap<usize, BTreeSet<u16>>) -> BTreeMap<TopologyName, squall_control::Assignment> {
    let goal = |(of, numbers): (&usize, &BTreeSet<u16>)| {
        let slots: Vec<_> = numbers.iter().map(|it| slot(WORKERS[usize::from(*it / SLOTS)], *it % SLOTS)).collect();
        let absent = || log.state.topologies().values().next();
        let deployed = log.state.topology(&name(TOPOLOGIES[*of])).or_else(absent);
        deployed.map(|it| (name(TOPOLOGIES[*of]), next_assignment(it, &slots)))
    };
    wanted.iter().filter_map(goal).collect()
}

fn number(name: &TopologyName) -> usize {
    TOPOLOGIES.iter().position(|it| *it == name.as_str()).unwrap()
}

/// Applies an action to the log and the model. Returns whether each accepted it.
fn apply(action: &Action, log: &mut Log, model: &mut Model) -> (bool, bool) {
    let (command, expected) = match action {
        Action::Submit(of) => (submit(TOPOLOGIES[*of]), model.submit(*of)),
        Action::Update(of) => {
            let taken = model.submit(*of) || model.running(*of).map(TopologyModel::renew).is_some();
            (update(TOPOLOGIES[*of], &words(2)), taken)
        }
        Action::RollBack(of) => {
            let run = model.running(*of).filter(|it| it.versions > 1);
            (Command::Rollback { name: name(TOPOLOGIES[*of]), to: None }, run.map(TopologyModel::renew).is_some())
        }
        Action::Scale(of, executors) => {
            let is_still = model.running(*of).is_some_and(|it| it.change.is_none());
            (parallel(TOPOLOGIES[*of], "count", *executors), is_still)
        }
        Action::Kill(of) => {
            let run = model.runs.get_mut(of);
            (kill(TOPOLOGIES[*of], 0), run.map(|it| it.killed = true).is_some())
        }
        Action::Finish(of) => (Command::FinishKill(name(TOPOLOGIES[*of])), model.finish(*of)),
        Action::Register(of) => {
            model.workers.insert(*of);
            (register(WORKERS[*of], 1, SLOTS), true)
        }
        Action::Forget(of) => (Command::ForgetWorker(worker(WORKERS[*of])), model.forget(*of)),
        Action::BeginEpoch => (Command::BeginEpoch(RecoveryKind::Recovered), true),
        Action::Plan { prepare, goals: wanted } => {
            let assignments = goals(log, wanted);
            let side = |it: &squall_control::Assignment| Placement { topology: it.topology, places: it.places.clone() };
            let taken = model.plan(*prepare, assignments.iter().map(|(of, it)| (number(of), side(it))).collect());
            let assign = Assign { planned_at: Revision::new(log.revision), assignments };
            (if *prepare { Command::Prepare(assign) } else { Command::Assign(assign) }, taken)
        }
        Action::Advance { of, to, stale } => {
            let head = model.runs.get(of).map_or(model.retired, |it| it.head);
            let parent = if *stale { head.next() } else { head };
            let taken = !stale && model.runs.get_mut(of).is_some_and(|it| it.advance(*to));
            (Command::Advance { name: name(TOPOLOGIES[*of]), parent, to: *to }, taken)
        }
    };
    (log.run(command).reply.is_ok(), expected)
}

/// Returns a cluster with both workers and two running topologies.
fn initial() -> (Log, Model) {
    let (mut log, mut model) = (Log::at_level(4), Model::default());
    let goal = |of, slot| Action::Plan { prepare: false, goals: [(of, [slot].into())].into() };
    for action in
        [Action::Register(0), Action::Register(1), Action::Submit(0), Action::Submit(1), goal(0, 0), goal(1, 2)]
    {
        assert_eq!(apply(&action, &mut log, &mut model), (true, true), "{action:?}");
    }
    (log, model)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn random_migration_histories_match_the_model(
        actions in prop::collection::vec((action(), prop::bool::weighted(0.2)), 1..60),
    ) {
        let (mut log, mut model) = initial();
        for (at, (action, restores)) in actions.iter().enumerate() {
            let before = log.state.clone();
            let (taken, expected) = apply(action, &mut log, &mut model);
            prop_assert_eq!(taken, expected, "{}: {:?} after {:?}", at, action, observed(&before));
            prop_assert_eq!(&observed(&log.state), &model.runs, "{}: {:?}", at, action);
            let owned = model.runs.iter().flat_map(|(of, run)| run.slots().map(|it| (it.clone(), name(TOPOLOGIES[*of]))));
            let owners: BTreeSet<_> = owned.collect();
            let slots: BTreeMap<_, _> = owners.iter().cloned().collect();
            prop_assert_eq!(owners.len(), slots.len(), "{}: a slot belongs to two after {:?}", at, action);
            prop_assert_eq!(log.state.slots(), &slots);
            if *restores {
                let restored = State::decode(&log.state.encode(), Supported::newest()).unwrap();
                prop_assert_eq!(&restored, &log.state);
                log.state = restored;
            }
        }
    }
}
