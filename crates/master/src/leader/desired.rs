//! Computes each worker's desired state, and finds the workers to notify after a change.

use std::collections::{BTreeMap, BTreeSet};

use squall_control::{Assignment, Deployed, Event, EventKind, Lifecycle, Stage, StandbyVersion, State, Subject};
use squall_proto::v1;
use squall_types::cluster::{ExecutorId, SlotId, Step, TopologyName, WorkerName};

use super::fenced::FencedIncarnations;
use crate::api::convert;
use crate::health::issues::is_down;
use crate::soft_state::SlotReports;

/// All that a worker has to run, as the state decides, with what is known of the other slots.
pub(crate) fn desired(
    state: &State,
    known: (&SlotReports, &FencedIncarnations),
    worker: &WorkerName,
) -> v1::DesiredState {
    let slots = state.slots_on(worker).filter_map(|(slot, name)| self::slot(state, known, slot, name));
    let finished = state.topologies().values().filter(|it| it.is_finished()).map(|it| it.name().to_string()).collect();
    v1::DesiredState { epoch: state.epoch().get(), revision: state.revision().get(), slots: slots.collect(), finished }
}

/// What one slot has to run; nothing, where a new version is ended again.
fn slot(
    state: &State,
    known: (&SlotReports, &FencedIncarnations),
    slot: &SlotId,
    name: &TopologyName,
) -> Option<v1::DesiredSlot> {
    let topology = state.version_in(slot, name)?;
    let beside = state.beside(name);
    let is_beside = beside.is_some_and(|beside| std::ptr::eq(beside.other(), topology));
    // Until it is switched to, all of a new version gets ready, as if it were to come to where nothing was.
    let coming = beside.filter(|beside| is_beside && beside.is_new());
    if coming.is_some_and(|beside| beside.stage() == Stage::Return) {
        return None;
    }
    let assignment = topology.assignment()?;
    let (executors, change) = match (coming, state.change(name).filter(|_| !is_beside)) {
        (Some(_), _) => (Vec::new(), Some(changed(topology, assignment, v1::change::Step::Prepare))),
        (None, Some(change)) => {
            let step = match change.step {
                Step::Prepare => v1::change::Step::Prepare,
                Step::Switch => v1::change::Step::Switch,
            };
            (placed(topology, assignment), Some(changed(topology, &change.other, step)))
        }
        (None, None) => (placed(topology, assignment), None),
    };
    let others = state.change(name).filter(|_| !is_beside).into_iter().flat_map(|it| it.other.places.values());
    let current = topology.current();
    Some(v1::DesiredSlot {
        number: slot.number.into(),
        topology: name.to_string(),
        topology_version: current.version.get(),
        assignment_version: assignment.version.get(),
        package: current.package.map_or_else(String::new, |id| id.to_string()),
        active: topology.lifecycle() == Lifecycle::Active,
        executors,
        peers: peers(state, known, name, topology.slots().chain(others)),
        description: topology.shape().description().to_owned(),
        store_id: state.topology(name)?.store_id(),
        parallelism: assignment.parallelism(topology.shape().checked()),
        change,
        upgrade: beside.and_then(|beside| part(state, known, beside, is_beside)).or_else(|| rest(topology)),
    })
}

/// A change with this other side.
fn changed(topology: &Deployed, other: &Assignment, step: v1::change::Step) -> v1::Change {
    v1::Change {
        step: step.into(),
        others: placed(topology, other),
        parallelism: other.parallelism(topology.shape().checked()),
    }
}

/// What a slot of a killed topology has to do: say when all that its spouts have emitted is done.
fn rest(topology: &Deployed) -> Option<v1::UpgradePart> {
    let step = topology.revision().get();
    let is_killed = matches!(topology.lifecycle(), Lifecycle::Killed { .. });
    is_killed.then(|| v1::UpgradePart { kind: v1::upgrade_part::Kind::Rest.into(), step, others: Vec::new() })
}

/// What a slot has to do in an upgrade, by whether it is of the version beside the topology.
fn part(
    state: &State,
    known: (&SlotReports, &FencedIncarnations),
    beside: &StandbyVersion,
    is_beside: bool,
) -> Option<v1::UpgradePart> {
    use v1::upgrade_part::Kind;
    let kind = match (beside.stage(), is_beside) {
        (Stage::Drain, false) => Kind::Close,
        (Stage::Hand | Stage::Return, false) | (Stage::Wait, true) => Kind::Keep,
        (Stage::Hand, true) => Kind::Take,
        (Stage::Prepare, _) | (Stage::Drain | Stage::Return, true) | (Stage::Wait, false) => return None,
    };
    let name = beside.other().name();
    let other = if is_beside { state.topology(name)? } else { beside.other() };
    // Who is asked has to know who may ask, and the other way round. Who doesn't stay up has nothing to hand over.
    let gives = |slot: &&SlotId| !known.0.of_version(slot, other).is_some_and(is_down);
    let others = match kind {
        // The state is in the store.
        Kind::Take if other.has_checkpoints() => Vec::new(),
        Kind::Take => peers(state, known, name, other.slots().filter(gives)),
        Kind::Keep => peers(state, known, name, other.slots()),
        Kind::Unspecified | Kind::Close | Kind::Rest => Vec::new(),
    };
    Some(v1::UpgradePart { kind: kind.into(), step: beside.since().get(), others })
}

/// The executors of an assignment that have a place.
fn placed(topology: &Deployed, assignment: &Assignment) -> Vec<v1::Executor> {
    let checked = topology.shape().checked();
    let executor = |(id, slot): (&ExecutorId, &SlotId)| v1::Executor {
        component: checked.component_of(id.first).map_or_else(String::new, |it| checked.component(it).id.to_string()),
        first_task: id.first.get().into(),
        last_task: id.last.get().into(),
        slot: Some(convert::slot(slot)),
        reason: None,
    };
    assignment.places.iter().map(executor).collect()
}

/// What is known of slots.
fn peers<'s>(
    state: &State,
    (reported, fenced): (&SlotReports, &FencedIncarnations),
    name: &TopologyName,
    slots: impl Iterator<Item = &'s SlotId>,
) -> Vec<v1::Peer> {
    let slots: BTreeSet<_> = slots.collect();
    let peer = |slot: &SlotId| {
        let report = reported.of(slot, name);
        v1::Peer {
            slot: Some(convert::slot(slot)),
            zone: state.worker(&slot.worker).map_or_else(String::new, |it| it.registration.zone.to_string()),
            incarnation: report.map_or(0, |report| fenced.latest(slot, report.incarnation)),
            address: report.map_or_else(String::new, |report| report.address.clone()),
            certificate: report.map(|report| report.certificate.clone()).unwrap_or_default(),
            over: fenced.is_unheard(slot),
        }
    };
    slots.into_iter().map(peer).collect()
}

/// The topologies last sent to each worker.
#[derive(Debug, Default)]
pub(crate) struct SentTopologies {
    by_topology: BTreeMap<TopologyName, BTreeSet<WorkerName>>,
    by_worker: BTreeMap<WorkerName, BTreeSet<TopologyName>>,
}

impl SentTopologies {
    /// The workers for which these events may have changed what they run: those that a topology is on now, and those that were told of it.
    pub(crate) fn touched<'a>(&self, state: &State, events: impl Iterator<Item = &'a Event>) -> BTreeSet<WorkerName> {
        let mut touched = BTreeSet::new();
        for event in events {
            match (event.subject(), &event.what) {
                (Subject::Topology(name), _) => {
                    touched.extend(self.by_topology.get(&name).into_iter().flatten().cloned());
                    let topology = state.topology(&name).into_iter().flat_map(Deployed::slots);
                    let others = state.change(&name).into_iter().flat_map(|change| change.other.places.values());
                    let beside = state.beside(&name).into_iter().flat_map(|beside| beside.other().slots());
                    touched.extend(topology.chain(others).chain(beside).map(|slot| slot.worker.clone()));
                }
                // It may be in another zone now, which all have to know that send to it.
                (Subject::Worker(name), EventKind::WorkerRegistered { .. }) => {
                    for topology in self.by_worker.get(&name).into_iter().flatten() {
                        touched.extend(self.by_topology.get(topology).into_iter().flatten().cloned());
                    }
                }
                (Subject::Cluster, EventKind::EpochBegun { .. }) => touched.extend(self.by_worker.keys().cloned()),
                (
                    Subject::Worker(_) | Subject::Cluster | Subject::Master(_) | Subject::Blob(_) | Subject::Token(_),
                    _,
                ) => {}
            }
        }
        touched
    }

    /// The workers that were told of a topology.
    pub(crate) fn of(&self, topology: &TopologyName) -> impl Iterator<Item = &WorkerName> {
        self.by_topology.get(topology).into_iter().flatten()
    }

    /// A worker has been told this.
    pub(crate) fn tell(&mut self, worker: &WorkerName, desired: &v1::DesiredState) {
        self.forget(worker);
        let topologies: BTreeSet<TopologyName> =
            desired.slots.iter().filter_map(|slot| slot.topology.parse().ok()).collect();
        for topology in &topologies {
            self.by_topology.entry(topology.clone()).or_default().insert(worker.clone());
        }
        self.by_worker.insert(worker.clone(), topologies);
    }

    /// A worker's stream has ended.
    pub(crate) fn forget(&mut self, worker: &WorkerName) {
        for topology in self.by_worker.remove(worker).unwrap_or_default() {
            if let Some(workers) = self.by_topology.get_mut(&topology) {
                workers.remove(worker);
                if workers.is_empty() {
                    self.by_topology.remove(&topology);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use squall_control::{Command, NewToken, RecoveryKind, RollbackReason, SecretHash, TokenId, UpgradeStep};
    use squall_types::cluster::{Revision, Role};

    use super::*;
    use crate::testing::{History, slot, topology, worker};

    /// `one` on w1 and w2, `two` on w2 alone; w3 has nothing.
    fn placed() -> History {
        let mut history = History::new(1);
        (1..=3).for_each(|number| history.registers(&format!("w{number}"), 1, &format!("w{number}:7500")));
        for name in ["one", "two"] {
            history.submits(name, None);
        }
        history.assigns("one", &[slot("w1", 0), slot("w2", 0)]);
        history.assigns("two", &[slot("w2", 3)]);
        history
    }

    fn told(history: &History) -> SentTopologies {
        let mut told = SentTopologies::default();
        for name in ["w1", "w2", "w3"] {
            told.tell(
                &worker(name),
                &desired(&history.state, (&SlotReports::default(), &FencedIncarnations::default()), &worker(name)),
            );
        }
        told
    }

    /// Who has to be told after what was done since then.
    fn touched(told: &SentTopologies, history: &History, since: Revision) -> Vec<String> {
        let events = history.state.events_since(since.next()).unwrap();
        told.touched(&history.state, events).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_worker_is_told_its_own_slots_and_where_the_others_of_their_topologies_listen() {
        let history = placed();
        let all = desired(&history.state, (&SlotReports::default(), &FencedIncarnations::default()), &worker("w2"));
        assert_eq!((all.epoch, all.revision), (1, history.state.revision().get()));
        let slots: Vec<_> = all.slots.iter().map(|it| (it.number, it.topology.as_str(), it.active)).collect();
        assert_eq!(slots, [(0, "one", true), (3, "two", true)]);
        let peers = |at: usize| {
            let slots = all.slots[at].peers.iter().filter_map(|peer| peer.slot.as_ref());
            slots.map(|slot| (slot.worker.clone(), slot.number)).collect::<Vec<_>>()
        };
        assert_eq!(peers(0), [("w1".to_owned(), 0), ("w2".to_owned(), 0)]);
        assert_eq!(peers(1), [("w2".to_owned(), 3)]);
        assert!(
            desired(&history.state, (&SlotReports::default(), &FencedIncarnations::default()), &worker("w3"))
                .slots
                .is_empty()
        );
    }

    #[test]
    fn whoever_has_something_of_a_topology_is_told_of_its_changes_and_nobody_else() {
        let mut history = placed();
        let told = told(&history);
        let since = history.state.revision();
        history.done(Command::Deactivate(topology("two")));
        assert_eq!(touched(&told, &history, since), ["w2"]);
        let since = history.state.revision();
        history.assigns("two", &[slot("w3", 0)]);
        assert_eq!(touched(&told, &history, since), ["w2", "w3"], "who had it, and who gets it");
    }

    #[test]
    fn a_worker_that_listens_elsewhere_is_told_to_all_that_send_to_it() {
        let mut history = placed();
        let mut told = told(&history);
        let since = history.state.revision();
        history.registers("w1", 2, "w1:9999");
        assert_eq!(touched(&told, &history, since), ["w1", "w2"]);
        told.forget(&worker("w1"));
        assert_eq!(
            touched(&told, &history, since),
            [""; 0],
            "its stream has ended, and it is told all when it comes back"
        );
    }

    /// What a slot is told, in short: the version, how many executors it has now, the step of its change with how many are on the other side,
    /// its part in the upgrade with how many slots that speaks of, and whom it knows of its own version.
    type Short = (u64, usize, Option<(v1::change::Step, usize)>, Option<(v1::upgrade_part::Kind, usize)>, Vec<u32>);

    fn told_slot(history: &History, number: u32) -> Option<Short> {
        let all = desired(&history.state, (&SlotReports::default(), &FencedIncarnations::default()), &worker("w1"));
        let slot = all.slots.into_iter().find(|slot| slot.number == number)?;
        let change = slot.change.as_ref().map(|it| (it.step(), it.others.len()));
        let part = slot.upgrade.as_ref().map(|it| (it.kind(), it.others.len()));
        let peers = slot.peers.iter().filter_map(|peer| Some(peer.slot.as_ref()?.number)).collect();
        Some((slot.topology_version, slot.executors.len(), change, part, peers))
    }

    #[test]
    fn slots_of_two_versions_do_their_parts_of_an_upgrade_and_know_nothing_else_of_each_other() {
        use v1::change::Step::{Prepare, Switch};
        use v1::upgrade_part::Kind::{Close, Keep, Take};
        let mut history = History::new(1);
        history.registers("w1", 1, "w1:7500");
        history.submits("one", None);
        history.assigns("one", &[slot("w1", 0), slot("w1", 1)]);
        let told = |history: &History| [0, 2].map(|number| told_slot(history, number));
        let old = |part| Some((1, 2, None, part, vec![0, 1]));
        let coming = |part| Some((2, 0, Some((Prepare, 2)), part, vec![2, 3]));
        assert_eq!(told(&history), [old(None), None]);
        history.upgrades("one", &[slot("w1", 2), slot("w1", 3)]);
        assert_eq!(told(&history), [old(None), coming(None)]);
        history.steps("one", UpgradeStep::Drain);
        assert_eq!(told(&history), [old(Some((Close, 0))), coming(None)]);
        history.steps("one", UpgradeStep::Hand);
        assert_eq!(told(&history), [old(Some((Keep, 2))), coming(Some((Take, 2)))]);
        history.steps("one", UpgradeStep::Switch);
        let runs = Some((2, 2, Some((Switch, 0)), None, vec![2, 3]));
        assert_eq!(told(&history), [old(Some((Keep, 2))), runs]);
        history.steps("one", UpgradeStep::Undo(RollbackReason::ByHand));
        assert_eq!(told(&history), [old(Some((Keep, 2))), None], "the new version is ended first");
        history.steps("one", UpgradeStep::Finish);
        assert_eq!(told(&history), [old(None), None]);
    }

    #[test]
    fn whoever_gets_a_new_version_is_told_and_whoever_runs_the_old_one() {
        let mut history = placed();
        let told = told(&history);
        let since = history.state.revision();
        history.upgrades("two", &[slot("w3", 0)]);
        assert_eq!(touched(&told, &history, since), ["w2", "w3"]);
    }

    #[test]
    fn a_new_epoch_touches_all_and_a_token_none() {
        let mut history = placed();
        let told = told(&history);
        let since = history.state.revision();
        history.done(Command::CreateToken(NewToken {
            id: TokenId::new(1),
            user: "ann".parse().unwrap(),
            role: Role::Read,
            hash: SecretHash::from_bytes([1; 32]),
            expires_at: None,
        }));
        assert_eq!(touched(&told, &history, since), [""; 0]);
        history.done(Command::BeginEpoch(RecoveryKind::Restored));
        assert_eq!(touched(&told, &history, since), ["w1", "w2", "w3"]);
    }
}
