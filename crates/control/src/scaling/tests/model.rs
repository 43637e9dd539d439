//! Tests the arithmetic on fixed measurements, including graphs that the simulation does not have.

use squall_types::TaskId;

use super::super::load::{ComponentLoad, Load};
use super::super::unit::Chains;
use super::*;
use crate::leader::tests::history::slot;

/// Builds a topology of sync components from their IDs, task counts and inputs. Inputs that start with `#` are keyed.
fn graph(components: &[(&str, u32, &[&str])]) -> Checked {
    let mut description = description();
    let template = description["components"][SOURCE].clone();
    let input = |from: &&str| {
        let grouping = if from.starts_with('#') { json!({"fields": ["key"]}) } else { json!("shuffle") };
        json!({"from": from.trim_start_matches('#'), "stream": "default", "grouping": grouping, "chain": true})
    };
    let component = |(id, tasks, inputs): &(&str, u32, &[&str])| {
        let mut component = template.clone();
        component["id"] = json!(id);
        component["kind"] = json!(if inputs.is_empty() { "spout" } else { "bolt" });
        component["tasks"] = json!(tasks);
        component["inputs"] = inputs.iter().map(input).collect();
        component
    };
    description["components"] = components.iter().map(component).collect();
    serde_json::from_value::<squall_types::topology::Topology>(description).unwrap().validate().unwrap()
}

fn idle(topology: &Checked) -> Load {
    Load::between(topology, &Sample::default(), &Sample::default())
}

/// Returns a sample in which each slot has these components, and all counters have run for its number of seconds.
fn sample(slots: &[(&str, u64, &[usize])]) -> Sample {
    let mut sample = Sample::default();
    for &(worker, seconds, components) in slots {
        let at = Duration::from_secs(seconds);
        let counters = |&index: &usize| {
            let rows = seconds * 100 * (index as u64 + 1);
            let task = TaskCounters { rows, busy: at / 4, top_key: None };
            let tasks = [(TaskId::new(index as u16 + 1), task)].into();
            (index, Counters { rows, busy: at / 4, lag: seconds * 10, tasks, ..Counters::default() })
        };
        let components = components.iter().map(counters).collect();
        let counters = SlotCounters { incarnation: 1, at, cpu: at * 2, reader_cpu: at * 3 / 2, components };
        sample.slots.insert(slot(worker, 0), counters);
    }
    sample
}

#[test]
fn each_slots_rates_come_from_its_own_clock() {
    let topology = graph(&[("a", 1, &[]), ("b", 1, &["a"])]);
    let earlier = sample(&[("w1", 10, &[1]), ("w2", 500, &[1])]);
    let load = Load::between(&topology, &earlier, &sample(&[("w1", 14, &[1]), ("w2", 508, &[1])]));
    let bolt = &load.components[1];
    assert_eq!((bolt.rows, bolt.work), (400.0, 0.5));
    assert_eq!(Vec::from_iter(load.cores.into_values()), [2.0, 2.0]);
}

#[test]
fn a_slot_without_a_newer_report_or_with_an_unknown_component_adds_nothing() {
    let topology = graph(&[("a", 1, &[]), ("b", 1, &["a"])]);
    let earlier = sample(&[("w1", 10, &[1]), ("w2", 10, &[7])]);
    let later = sample(&[("w1", 10, &[1]), ("w2", 12, &[7]), ("w3", 12, &[1])]);
    let load = Load::between(&topology, &earlier, &later);
    assert!(load.components.iter().all(|it| it.rows == 0.0 && it.work == 0.0), "{load:?}");
}

#[test]
fn the_sources_of_a_slot_share_its_reader_time_by_their_rows() {
    let topology = graph(&[("a", 1, &[]), ("b", 1, &[]), ("c", 1, &["a", "b"])]);
    let load = Load::between(&topology, &sample(&[("w", 0, &[0, 1, 2])]), &sample(&[("w", 4, &[0, 1, 2])]));
    assert_eq!(Vec::from_iter(load.components.iter().map(|it| it.work)), [0.75, 1.25, 0.25]);
    assert_eq!((load.components[0].lag, load.components[0].lag_growth), (40.0, 10.0));
}

fn source(rows: f64, lag: f64, lag_growth: f64) -> ComponentLoad {
    let mut source = ComponentLoad::default();
    (source.rows, source.lag, source.lag_growth) = (rows, lag, lag_growth);
    source
}

#[test]
fn a_sources_demand_covers_new_input_and_its_lag() {
    let cases = [
        ("it keeps up", source(100.0, 0.0, 0.0), false, 1.0),
        ("its lag grows", source(100.0, 12_000.0, 200.0), true, 4.0),
        ("it works off a fixed backlog", source(100.0, 6_000.0, -100.0), true, 0.5),
        ("it has just caught up", source(100.0, 0.0, -50.0), true, 0.5),
        ("its input was truncated", source(100.0, 0.0, -900.0), true, 0.0),
        ("it has no lag", source(100.0, 0.0, 0.0), true, 1.4),
        ("it reads nothing", source(0.0, 500.0, 10.0), false, 1.0),
    ];
    for (case, source, is_saturated, factor) in cases {
        assert_eq!(demand::of_source(&source, is_saturated), factor, "{case}");
    }
}

#[test]
fn a_small_lag_is_no_backlog() {
    assert!(!demand::has_backlog(&source(1_000.0, 1_500.0, 0.0)));
    assert!(demand::has_backlog(&source(1_000.0, 2_500.0, 0.0)));
    assert!(!demand::has_backlog(&source(0.0, 1.0, 0.0)), "a transaction marker is never read");
    assert!(demand::has_backlog(&source(0.0, 101.0, 0.0)));
}

#[test]
fn demand_is_averaged_over_a_bolts_inputs_and_does_not_go_round_a_cycle() {
    let topology = graph(&[
        ("fast", 1, &[]),
        ("slow", 1, &[]),
        ("join", 1, &["fast", "slow", "again"]),
        ("again", 1, &["join"]),
        ("unused", 1, &["slow"]),
    ]);
    let mut load = idle(&topology);
    load.components[2].inputs = vec![300.0, 100.0, 999.0];
    load.components[3].inputs = vec![50.0];
    let factors = demand::propagate(&topology, &load, &[0.0; 5], |index| [1.0, 5.0][index]);
    assert_eq!(factors, [1.0, 5.0, 2.0, 2.0, 1.0]);
}

#[test]
fn rows_that_were_sent_but_not_received_pile_up_before_the_busy_receiver() {
    let topology = graph(&[("a", 1, &[]), ("slow", 1, &["a"]), ("quick", 1, &["a"])]);
    let mut load = idle(&topology);
    (load.components[1].inputs, load.components[1].rows) = (vec![100.0], 100.0);
    (load.components[2].inputs, load.components[2].rows) = (vec![500.0], 500.0);
    for (sent, expected) in [(1_000.0, 400.0), (602.0, 0.0), (0.0, 0.0)] {
        load.components[0].sent = sent;
        let growth = demand::queue_growth(&topology, &load, &[false, true, false]);
        assert_eq!(growth, [0.0, expected, 0.0]);
        assert_eq!(demand::propagate(&topology, &load, &growth, |_| 1.0), [1.0, 1.0 + expected / 100.0, 1.0]);
    }
}

#[test]
fn a_throughput_limit_applies_only_to_upstream_sources() {
    let topology = graph(&[
        ("a", 1, &[]),
        ("b", 1, &[]),
        ("left", 1, &["a"]),
        ("right", 1, &["a"]),
        ("end", 1, &["left"]),
        ("other", 1, &["b"]),
    ]);
    let mut ceilings = [9.0, 9.0, 9.0, 3.0, 2.0, 9.0];
    demand::pass_upstream(&topology, &mut ceilings);
    assert_eq!(ceilings, [2.0, 9.0, 2.0, 3.0, 2.0, 9.0]);
}

#[test]
fn a_unit_ends_at_a_keyed_edge_or_where_the_range_or_the_parallelism_changes() {
    let topology = graph(&[("a", 4, &[]), ("b", 4, &["a"]), ("c", 2, &["b"]), ("d", 4, &["#c"]), ("e", 4, &["d"])]);
    let chains = Chains::of(&topology);
    let units = |topology: &Checked, ranged: &[&str]| {
        let ranges = ranged.iter().map(|id| ((*id).into(), Range::new(1, 4).unwrap())).collect();
        let units = chains.units(topology, &Policy { ranges, ..Policy::default() }, &idle(topology));
        Vec::from_iter(units.into_iter().map(|unit| (unit.members, unit.tasks)))
    };
    assert_eq!(units(&topology, &[]), [(vec![0, 1, 2], 2), (vec![3, 4], 4)]);
    assert_eq!(units(&topology, &["b", "c"]), [(vec![0], 4), (vec![1, 2], 2), (vec![3, 4], 4)]);
    let uneven = topology.with_parallelism(&[1, 1, 1, 2, 1]);
    assert_eq!(units(&uneven, &[]), [(vec![0, 1, 2], 2), (vec![3], 4), (vec![4], 4)]);
}

/// Returns the parallelism that is chosen for a keyed bolt, given its tasks' weights and its total work.
fn size(weights: &[f64], work: f64) -> u32 {
    let topology = graph(&[("a", 1, &[]), ("b", weights.len() as u32, &["#a"])]);
    let mut load = idle(&topology);
    load.components[1].weights = weights.to_vec();
    let units = Chains::of(&topology).units(&topology, &Policy::default(), &load);
    units[1].size(&[0.0, work], weights.len() as u32)
}

#[test]
fn a_size_is_aligned_with_the_tasks_and_never_falls_as_the_work_rises() {
    for (tasks, expected) in [(3, vec![1, 2, 3]), (5, vec![1, 2, 3, 5]), (7, vec![1, 2, 3, 4, 7])] {
        let mut sizes: Vec<_> = (1..=100).map(|tenths| size(&vec![1.0; tasks], f64::from(tenths) / 10.0)).collect();
        sizes.dedup();
        assert_eq!(sizes, expected, "{tasks} tasks");
    }
}

#[test]
fn an_overloaded_task_adds_only_enough_executors_to_run_alone() {
    assert_eq!(size(&[5.0, 5.0, 5.0, 5.0, 1.0, 1.0, 1.0, 77.0], 5.0), 2);
    assert_eq!(size(&[50.0, 50.0, 0.0, 0.0], 5.0), 4, "neighbouring tasks separate last");
    assert_eq!(size(&[0.0; 4], 0.0), 1);
}
