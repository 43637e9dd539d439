//! Tests that explanations agree with the planner's decisions.

use proptest::prelude::*;
use squall_types::cluster::{ExecutorId, SlotId, TopologyName};

use super::{World, history, world};
use crate::plan::*;

/// Returns the executors of all topologies.
fn all_executors(input: &Input) -> Vec<(TopologyName, ExecutorId)> {
    let of = |(name, topology): (&TopologyName, &Topology)| {
        topology.executors().map(|(_, id)| (name.clone(), id)).collect::<Vec<_>>()
    };
    input.topologies.iter().flat_map(of).collect()
}

fn place(input: &Input, name: &TopologyName, executor: ExecutorId) -> Option<SlotId> {
    input.topologies[name].current.as_ref()?.places.get(&executor).cloned()
}

#[test]
fn an_unknown_topology_or_executor_has_no_explanation() {
    let world = world().workers(1, 1).topology("a", &[("spout", 1)]);
    let (name, executor) = all_executors(&world.input).remove(0);
    assert!(explain(&world.input, &"b".parse().unwrap(), executor).is_none());
    let stray = ExecutorId { first: squall_types::TaskId::new(9), last: executor.last };
    assert!(explain(&world.input, &name, stray).is_none());
    let explained = explain(&world.input, &name, executor).unwrap();
    assert_eq!((explained.at, explained.nowhere, explained.candidates.len()), (None, None, 1));
}

/// Explains the executor of `a` at index `which`.
fn of_a(world: &World, which: usize) -> Explanation {
    let (name, executor) =
        all_executors(&world.input).into_iter().filter(|(name, _)| name.as_str() == "a").nth(which).unwrap();
    explain(&world.input, &name, executor).unwrap()
}

/// Returns three workers with `a` placed on all of them.
fn spread() -> World {
    let mut world = world().workers(3, 2).topology("a", &[("spout", 3), ("bolt", 3)]);
    world.adopt(&plan(&world.input));
    world
}

fn drawbacks(explained: &Explanation) -> Vec<Drawback> {
    explained.candidates.iter().filter_map(|it| it.behind).collect()
}

#[test]
fn the_current_slot_ranks_first_and_the_others_have_drawbacks() {
    let world = spread();
    let explained = of_a(&world, 0);
    assert_eq!(explained.candidates[0].slot, explained.at.clone().unwrap());
    assert_eq!(drawbacks(&explained), [Drawback::Share, Drawback::Share]);
    assert!(explained.refused.is_empty() && explained.leaves.is_none());
    let neighbours = of_a(&world, 3);
    assert_eq!(neighbours.candidates[0].slot, neighbours.at.clone().unwrap());
    assert_eq!(neighbours.candidates.len(), 3);
}

#[test]
fn quarantine_and_overload_lower_a_workers_rank() {
    let mut world = spread();
    world.set_status("w0", WorkerStatus::Quarantined);
    let last = |world: &World, which| of_a(world, which).candidates.last().cloned().unwrap();
    let quarantined = last(&world, 0);
    assert_eq!((quarantined.slot.worker.as_str(), quarantined.behind), ("w0", Some(Drawback::Quarantined)));
    world.set_status("w0", WorkerStatus::Open);
    world.input.workers.get_mut(&"w1".parse().unwrap()).unwrap().cpu_percent = 25;
    let overloaded = last(&world, 0);
    assert_eq!((overloaded.slot.worker.as_str(), overloaded.behind), ("w1", Some(Drawback::Overloaded)));
}

#[test]
fn exclusions_are_reported_in_the_order_of_the_checks() {
    let mut world = spread().topology("b", &[("spout", 1)]);
    let kept_off = |world: &World| of_a(world, 0).refused.into_iter().map(|it| it.why).collect::<Vec<_>>();
    world.edit("b", |it| it.options.anti_affinity = ["a".parse().unwrap()].into());
    world = world.workers(1, 1);
    world.adopt(&plan(&world.input));
    assert_eq!(kept_off(&world), [Exclusion::AntiAffinity("b".parse().unwrap())]);
    world.edit("a", |it| it.components[0].tags = ["gpu".to_owned()].into());
    assert_eq!(kept_off(&world), vec![Exclusion::Tags(vec!["gpu".to_owned()]); 4]);
    world.input.workers.values_mut().for_each(|worker| worker.status = WorkerStatus::Unreachable);
    assert_eq!(kept_off(&world), vec![Exclusion::WorkerStatus(WorkerStatus::Unreachable); 4]);
}

#[test]
fn exclusions_by_slot_and_resource_limits_include_their_numbers() {
    let mut world = spread().workers(1, 1);
    world.edit("a", |it| it.options.max_slots = 3);
    assert_eq!(of_a(&world, 0).refused[0].why, Exclusion::Ceiling { max_slots: 3 });
    world.edit("a", |it| (it.options.max_slots, it.options.hard_memory) = (0, true));
    world.edit("a", |it| it.components[0].needs.memory_mib = 9_000);
    let explained = of_a(&world, 0);
    assert!(explained.candidates.is_empty());
    assert_eq!(explained.nowhere, Some(crate::Unplaced::NoMemory { needed_mib: 9_000, most_mib: 8_192 }));
    let left: Vec<_> = explained.refused.iter().map(|it| it.why.clone()).collect();
    assert!(left.contains(&Exclusion::Memory { needed_mib: 9_000, left_mib: 8_192 }), "{left:?}");
    world.edit("a", |it| {
        (it.options.hard_memory, it.options.hard_cpu) = (false, true);
        it.components[0].needs.cpu_percent = 900;
    });
    assert!(of_a(&world, 0).refused.iter().all(|it| matches!(it.why, Exclusion::Cpu { needed_percent: 900, .. })));
}

#[test]
fn drawbacks_and_exclusions_have_display_text() {
    let against = Comparison { here: 2, best: 1 };
    for (drawback, words) in [
        (Drawback::Apart, "the executors to co-locate with are in another slot"),
        (Drawback::Quarantined, "its worker is quarantined"),
        (Drawback::Overloaded, "its worker would be overloaded"),
        (Drawback::Share, "it already has its share of the component's executors"),
        (Drawback::Neighbours, "it has fewer upstream executors"),
        (Drawback::Component(against), "it has 2 executor(s) of the component; the best slot has 1"),
        (Drawback::Topology(against), "it has 2 executor(s) of the topology; the best slot has 1"),
        (Drawback::Zone(against), "the topology has 2 slot(s) in this zone and 1 in the best slot's zone"),
        (
            Drawback::Load(Comparison { here: 625, best: 40 }),
            "its worker's load would be 62.5 %, compared with 4.0 % for the best slot",
        ),
        (Drawback::Name, "tied with the best slot; a hash of the names breaks ties"),
    ] {
        assert_eq!(drawback.to_string(), words);
    }
    for (why, words) in [
        (Exclusion::WorkerStatus(WorkerStatus::Dead), "is dead"),
        (Exclusion::Tags(vec!["gpu".to_owned(), "ssd".to_owned()]), "isn't tagged gpu, ssd"),
        (Exclusion::NoFreeSlot { slots: 0 }, "has no slots"),
        (
            Exclusion::Cpu { needed_percent: 50, left_percent: 9 },
            "has 9 % of a core free under a hard limit, but 50 % are needed",
        ),
    ] {
        assert_eq!(why.to_string(), words);
    }
}

#[test]
fn the_verdict_describes_leaving_stuck_and_unplaced_executors() {
    let mut world = spread();
    let at = of_a(&world, 0).at.unwrap().worker;
    world.set_status(at.as_str(), WorkerStatus::Dead);
    assert!(of_a(&world, 0).verdict().ends_with(&format!("with the next plan: {at} is dead")));
    world.input.workers.values_mut().for_each(|worker| worker.status = WorkerStatus::Draining);
    assert!(of_a(&world, 0).verdict().contains(" for now, though "), "{}", of_a(&world, 0));
    world.edit("a", |it| it.current = None);
    assert!(of_a(&world, 0).verdict().starts_with("it cannot be placed: no worker is available"));
    world.input.workers.values_mut().for_each(|worker| worker.status = WorkerStatus::Open);
    assert_eq!(of_a(&world, 0).verdict(), "it is unplaced; the next plan will place it");
}

proptest! {
    #[test]
    fn each_worker_is_a_candidate_or_excluded_and_unplaced_executors_have_no_candidates((mut world, steps) in history()) {
        for step in steps {
            for (worker, status) in world.input.workers.values_mut().zip(step) {
                worker.status = status;
            }
            world.adopt(&plan(&world.input));
            for (name, executor) in all_executors(&world.input) {
                let it = explain(&world.input, &name, executor).unwrap();
                let mut listed: Vec<_> = it.refused.iter().map(|it| it.worker.clone()).collect();
                listed.extend(it.candidates.iter().map(|it| it.slot.worker.clone()));
                listed.sort();
                listed.dedup();
                prop_assert_eq!(listed.len(), world.input.workers.len());
                prop_assert!(it.candidates.iter().skip(1).all(|it| it.behind.is_some()));
                let unplaced = &world.input.topologies[&name].current.as_ref().unwrap().unplaced;
                match (&it.at, &it.leaves) {
                    (None, _) => prop_assert_eq!(it.nowhere.as_ref(), unplaced.get(&executor)),
                    (Some(_), None) => {}
                    (Some(_), Some(reason)) => {
                        prop_assert!(matches!(reason, Reason::Drained(_)) && it.nowhere.is_some(), "{reason}");
                    }
                }
            }
        }
    }

    #[test]
    fn the_best_candidate_is_where_the_planner_would_put_it((mut world, steps) in history(), which in any::<prop::sample::Index>()) {
        for (worker, status) in world.input.workers.values_mut().zip(&steps[0]) {
            worker.status = *status;
        }
        let made = plan(&world.input);
        world.adopt(&made);
        // An executor that is waiting for a slot would take the one that this test frees.
        if !made.stuck.is_empty() || made.assignments.values().any(|it| !it.unplaced.is_empty()) {
            return Ok(());
        }
        let all_executors = all_executors(&world.input);
        let (name, executor) = all_executors[which.index(all_executors.len())].clone();
        let explained = explain(&world.input, &name, executor).unwrap();
        let best = explained.candidates.first().map(|it| it.slot.clone());
        let peers = match explained.unit {
            Some(Unit::Together(peers)) => peers.into_iter().map(|peer| peer.executor).collect(),
            _ => Vec::new(),
        };
        world.edit(name.as_str(), |it| {
            let places = &mut it.current.as_mut().unwrap().places;
            peers.iter().chain([&executor]).for_each(|id| drop(places.remove(id)));
        });
        world.adopt(&plan(&world.input));
        prop_assert_eq!(best, place(&world.input, &name, executor));
    }
}
