//! Property tests: after any sequence of cluster changes, plans are valid and converge in one step.

use std::ops::Range;

use proptest::collection::vec;
use proptest::prelude::*;
use squall_types::TaskId;
use squall_types::cluster::ExecutorId;
use squall_types::topology::Resources;

use super::{World, world};
use crate::check::check;
use crate::plan::*;

/// A change to the worker or topology at the given index.
#[derive(Clone, Debug)]
enum ClusterChange {
    Status(usize, WorkerStatus),
    Slots(usize, u16),
    Capacity(usize, u64, u64),
    Retained(usize, bool),
    Lost(usize, bool),
    Tagged(usize, bool),
    Zone(usize, u8),
    Needs(usize, usize, Resources),
    WantsTag(usize, usize, bool),
    Limits(usize, bool, bool),
    Ceiling(usize, u32),
    AntiAffinity(usize, Option<usize>),
    Evenly(usize),
    /// Sets whether a component has a local edge from the previous one.
    Joined(usize, usize, bool),
    /// Sets a component's executor count in a new topology version.
    Parallelism(usize, usize, u16),
    /// Redistributes a component's tasks over this many executors.
    Rebalance(usize, usize, u16),
    Remove(usize),
    Submit(usize),
}

const WORKERS: usize = 5;
const TOPOLOGIES: usize = 4;

fn any_status() -> impl Strategy<Value = WorkerStatus> {
    use WorkerStatus::{Dead, Draining, Left, Open, Quarantined, Suspect, Unreachable, Unreported};
    prop::sample::select(vec![
        Open,
        Open,
        Open,
        Quarantined,
        Draining,
        Draining,
        Unreported,
        Suspect,
        Unreachable,
        Left,
        Dead,
    ])
}

fn any_change() -> impl Strategy<Value = ClusterChange> {
    let (worker, topology, bit) = (0..WORKERS, 0..TOPOLOGIES, any::<bool>());
    let needs = (prop::sample::select(vec![0_u32, 10, 60, 150]), prop::sample::select(vec![0_u32, 128, 3_000]));
    let needs = needs.prop_map(|(cpu_percent, memory_mib)| Resources { cpu_percent, memory_mib });
    let place: Range<usize> = 0..3;
    prop_oneof![
        6 => (worker.clone(), any_status()).prop_map(|(it, status)| ClusterChange::Status(it, status)),
        1 => (worker.clone(), 0_u16..4).prop_map(|(it, slots)| ClusterChange::Slots(it, slots)),
        2 => (worker.clone(), 0_u64..400, 0_u64..9_000).prop_map(|(it, cpu, memory)| ClusterChange::Capacity(it, cpu, memory)),
        1 => (worker.clone(), bit).prop_map(|(it, lost)| ClusterChange::Lost(it, lost)),
        1 => (worker.clone(), bit).prop_map(|(it, kept)| ClusterChange::Retained(it, kept)),
        1 => (worker.clone(), bit).prop_map(|(it, tagged)| ClusterChange::Tagged(it, tagged)),
        1 => (worker, 0_u8..3).prop_map(|(it, zone)| ClusterChange::Zone(it, zone)),
        2 => (topology.clone(), place.clone(), needs).prop_map(|(it, place, needs)| ClusterChange::Needs(it, place, needs)),
        1 => (topology.clone(), place.clone(), bit).prop_map(|(it, place, wants)| ClusterChange::WantsTag(it, place, wants)),
        2 => (topology.clone(), bit, bit).prop_map(|(it, cpu, memory)| ClusterChange::Limits(it, cpu, memory)),
        2 => (topology.clone(), 0_u32..4).prop_map(|(it, slots)| ClusterChange::Ceiling(it, slots)),
        2 => (topology.clone(), prop::option::of(topology.clone())).prop_map(|(it, other)| ClusterChange::AntiAffinity(it, other)),
        1 => topology.clone().prop_map(ClusterChange::Evenly),
        2 => (topology.clone(), 1_usize..3, bit).prop_map(|(it, place, joined)| ClusterChange::Joined(it, place, joined)),
        3 => (topology.clone(), place, 2_u16..6).prop_map(|(it, place, count)| ClusterChange::Parallelism(it, place, count)),
        3 => (topology.clone(), 0_usize..3, 1_u16..6).prop_map(|(it, place, count)| ClusterChange::Rebalance(it, place, count)),
        1 => topology.clone().prop_map(ClusterChange::Remove),
        1 => topology.prop_map(ClusterChange::Submit),
    ]
}

fn name(topology: usize) -> String {
    format!("t{topology}")
}

fn add_topology(world: World, topology: usize) -> World {
    world.topology(&name(topology), &[("spout", 3), ("split", 3), ("count", 4)]).joined(&[&name(topology)])
}

fn apply_change(mut world: World, what: &ClusterChange) -> World {
    let worker = |world: &mut World, it: usize, change: &dyn Fn(&mut Worker)| {
        world.input.workers.values_mut().nth(it).into_iter().for_each(change);
    };
    let topology = |world: &mut World, it: usize, change: &dyn Fn(&mut Topology)| {
        world.input.topologies.get_mut(&name(it).parse().unwrap()).into_iter().for_each(change);
    };
    match what {
        ClusterChange::Status(it, status) => worker(&mut world, *it, &|it| it.status = *status),
        ClusterChange::Slots(it, slots) => worker(&mut world, *it, &|it| it.slots = *slots),
        ClusterChange::Capacity(it, cpu, memory) => {
            worker(&mut world, *it, &|it| (it.cpu_percent, it.memory_mib) = (*cpu, *memory));
        }
        ClusterChange::Retained(it, kept) => {
            worker(&mut world, *it, &|it| it.kept = kept.then_some(0).into_iter().collect());
        }
        ClusterChange::Lost(it, lost) => {
            worker(&mut world, *it, &|it| it.lost = lost.then_some(0).into_iter().collect());
        }
        ClusterChange::Tagged(it, tagged) => worker(&mut world, *it, &|it| it.tags = gpu(*tagged)),
        ClusterChange::Zone(it, zone) => worker(&mut world, *it, &|it| it.zone = format!("zone-{zone}")),
        ClusterChange::Needs(it, place, needs) => topology(&mut world, *it, &|it| it.components[*place].needs = *needs),
        ClusterChange::WantsTag(it, place, wants) => {
            topology(&mut world, *it, &|it| it.components[*place].tags = gpu(*wants));
        }
        ClusterChange::Limits(it, cpu, memory) => {
            topology(&mut world, *it, &|it| (it.options.hard_cpu, it.options.hard_memory) = (*cpu, *memory));
        }
        ClusterChange::Ceiling(it, slots) => topology(&mut world, *it, &|it| it.options.max_slots = *slots),
        ClusterChange::AntiAffinity(it, other) => topology(&mut world, *it, &|it| {
            it.options.anti_affinity = other.map(|other| name(other).parse().unwrap()).into_iter().collect();
        }),
        ClusterChange::Evenly(it) => topology(&mut world, *it, &|it| it.evenly = true),
        ClusterChange::Joined(it, place, joined) => topology(&mut world, *it, &|it| {
            it.components[*place].behind = joined.then(|| place - 1);
        }),
        ClusterChange::Parallelism(it, place, count) => topology(&mut world, *it, &|it| {
            let first = 101 + 100 * u16::try_from(*place).unwrap();
            let executor = |task| ExecutorId { first: TaskId::new(task), last: TaskId::new(task) };
            it.components[*place].executors = (first..first + count).map(executor).collect();
            it.version = it.version.next();
        }),
        ClusterChange::Rebalance(it, place, count) => topology(&mut world, *it, &|it| {
            let executors = &mut it.components[*place].executors;
            let (first, last) = (executors[0].first.get(), executors[executors.len() - 1].last.get());
            let tasks = last + 1 - first;
            let count = tasks.min(*count);
            let begin = |number| first + number * tasks / count;
            let executor =
                |number| ExecutorId { first: TaskId::new(begin(number)), last: TaskId::new(begin(number + 1) - 1) };
            *executors = (0..count).map(executor).collect();
        }),
        ClusterChange::Remove(it) => drop(world.input.topologies.remove(&name(*it).parse().unwrap())),
        ClusterChange::Submit(it) => return add_topology(world, *it),
    }
    world
}

fn gpu(tagged: bool) -> std::collections::BTreeSet<String> {
    tagged.then(|| "gpu".to_owned()).into_iter().collect()
}

proptest! {
    #[test]
    fn plans_are_valid_and_converge_after_any_cluster_changes(steps in vec(vec(any_change(), 1..4), 1..12)) {
        let mut world = (0..TOPOLOGIES).fold(world().workers(WORKERS, 2), add_topology);
        for step in &steps {
            world = step.iter().fold(world, apply_change);
            let made = plan(&world.input);
            prop_assert_eq!(check(&world.input, &made), []);
            world.adopt(&made);
            let again = plan(&world.input);
            prop_assert!(again.is_empty(), "a second plan moves {:?}", again.moves);
            prop_assert_eq!(check(&world.input, &again), []);
        }
    }
}
