//! Converts slot metrics to the autoscaler's samples.

use std::time::Duration;

use squall_control::scaling::{Counters, Sample, SlotCounters, TaskCounters};
use squall_proto::live::STAGED_METRIC;
use squall_proto::v1;
use squall_types::TaskId;
use squall_types::cluster::SlotId;
use squall_types::topology::Checked;

/// Adds a slot's metrics to its topology's sample.
pub(super) fn add(sample: &mut Sample, topology: &Checked, slot: &SlotId, stats: &v1::SlotStats) {
    if let Some(checkpoints) = &stats.checkpoints {
        sample.generation = checkpoints.generation;
        if checkpoints.failures > 0 || !checkpoints.waiting_for.is_empty() {
            sample.disturbance = Some("it is recovering from a checkpoint".to_owned());
        }
    }
    let mut counters = SlotCounters {
        incarnation: stats.incarnation,
        at: Duration::from_nanos(stats.at_ns),
        cpu: Duration::from_nanos(stats.cpu_ns),
        reader_cpu: Duration::from_nanos(stats.reader_cpu_ns),
        ..SlotCounters::default()
    };
    for it in &stats.components {
        let Some(index) = topology.index_of(&it.component.as_str().into()) else { continue };
        let is_set = |gauge: &str| it.gauges.get(gauge).is_some_and(|value| *value > 0);
        if is_set("state_download_bytes") {
            sample.disturbance = Some(format!("`{}` is downloading its restored state", it.component));
        }
        if is_set("in_snapshot") {
            sample.disturbance = Some(format!("`{}` is reading a snapshot", it.component));
        }
        if it.problem.is_some() {
            sample.disturbance = Some(format!("`{}` reports a problem", it.component));
        }
        counters.components.insert(index, component(it));
    }
    sample.slots.insert(slot.clone(), counters);
}

fn component(it: &v1::ComponentStats) -> Counters {
    // With checkpoints, a source pauses for a slow sink before any queue is full.
    let throttled = Duration::from_micros(it.counters.get("throttled_us").copied().unwrap_or(0));
    let mut counters = Counters {
        rows: if it.is_spout { it.counters.get("records").copied().unwrap_or(it.emitted) } else { it.executed },
        inputs: it.inputs.iter().map(|input| input.taken).collect(),
        sent: it.transferred,
        busy: Duration::from_nanos(it.busy_ns),
        blocked: (Duration::from_nanos(it.blocked_ns) + throttled) / it.lanes.max(1),
        senders_blocked: Duration::from_nanos(it.senders_blocked_ns),
        is_sink: it.gauges.contains_key(STAGED_METRIC),
        lag: it.unread().unwrap_or(0),
        arrived_bytes: it.counters.get("arrived_bytes").copied(),
        ..Counters::default()
    };
    // A task that has moved between two lanes of the slot is listed for both.
    for load in &it.task_loads {
        let Some(task) = u16::try_from(load.task).ok().filter(|task| *task > 0) else { continue };
        let sum: &mut TaskCounters = counters.tasks.entry(TaskId::new(task)).or_default();
        sum.rows = sum.rows.saturating_add(load.rows);
        sum.busy += Duration::from_nanos(load.busy_ns);
        if !load.top_key.is_empty() {
            let key = load.top_key.chars().filter(|it| !it.is_control()).take(64).collect();
            sum.top_key = Some((key, f64::from(load.top_key_percent.min(100)) / 100.0));
        }
    }
    counters
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{History, slot, topology};

    fn sample(components: Vec<v1::ComponentStats>, checkpoints: Option<v1::CheckpointStats>) -> Sample {
        let (mut history, mut sample) = (History::new(1), Sample::default());
        history.submits("words", None);
        let checked = history.state.topology(&topology("words")).unwrap().shape().checked();
        add(&mut sample, checked, &slot("w", 0), &v1::SlotStats { components, checkpoints, ..Default::default() });
        sample
    }

    fn named(name: &str) -> v1::ComponentStats {
        v1::ComponentStats { component: name.to_owned(), executed: 9, emitted: 5, ..Default::default() }
    }

    #[test]
    fn a_source_counts_records_and_a_bolt_its_input() {
        let (counters, gauges) = ([("records".to_owned(), 7)].into(), [("lag".to_owned(), 3)].into());
        let source = v1::ComponentStats { is_spout: true, counters, gauges, ..named("words") };
        let load = v1::TaskLoad { task: 2, rows: 4, top_key: "a\x1b".to_owned(), top_key_percent: 50, busy_ns: 1 };
        let bolt = v1::ComponentStats { task_loads: vec![load; 2], ..named("count") };
        let sample = sample(vec![source, bolt, named("unknown")], None);
        let components = &sample.slots[&slot("w", 0)].components;
        assert_eq!(Vec::from_iter(components.values().map(|it| (it.rows, it.lag))), [(7, 3), (9, 0)]);
        let task = &components[&1].tasks[&TaskId::new(2)];
        assert_eq!((task.rows, &task.top_key, sample.disturbance), (8, &Some(("a".to_owned(), 0.5)), None));
    }

    #[test]
    fn a_source_that_pauses_for_its_sink_counts_as_blocked() {
        let counters = [("throttled_us".to_owned(), 3)].into();
        let source = v1::ComponentStats { is_spout: true, lanes: 2, blocked_ns: 1_000, counters, ..named("words") };
        let sample = sample(vec![source], None);
        assert_eq!(sample.slots[&slot("w", 0)].components[&0].blocked, Duration::from_micros(2));
    }

    #[test]
    fn a_state_download_or_source_snapshot_disturbs_the_metrics_until_it_ends() {
        for gauge in ["state_download_bytes", "in_snapshot"] {
            let stats = |value| v1::ComponentStats { gauges: [(gauge.to_owned(), value)].into(), ..named("count") };
            assert_eq!([1, 0].map(|value| sample(vec![stats(value)], None).disturbance.is_some()), [true, false]);
        }
    }

    #[test]
    fn a_problem_or_a_recovery_is_a_disturbance_but_a_late_checkpoint_is_not() {
        let failing = v1::ComponentStats { problem: Some(v1::TaskProblem::default()), ..named("count") };
        assert_eq!(sample(vec![failing], None).disturbance.as_deref(), Some("`count` reports a problem"));
        let late = v1::CheckpointStats { late: "count".to_owned(), generation: 4, ..Default::default() };
        let overloaded = sample(Vec::new(), Some(late.clone()));
        assert_eq!((overloaded.generation, overloaded.disturbance), (4, None));
        assert!(sample(Vec::new(), Some(v1::CheckpointStats { failures: 1, ..late })).disturbance.is_some());
    }
}
