//! Tests of sums, restarts, limits and labels.

use super::*;
use crate::metrics::Metrics;

const LEADING: Duration = Duration::from_secs(60);

fn sample(worker: &str, incarnation: u64, component: ComponentStats) -> v1::SlotStats {
    let slot = Some(v1::Slot { worker: worker.to_owned(), number: 0 });
    let components = vec![ComponentStats { component: "c".to_owned(), ..component }];
    v1::SlotStats { slot, incarnation, topology: "t".to_owned(), at_ns: 1, components, ..v1::SlotStats::default() }
}

fn emitted(worker: &str, incarnation: u64, emitted: u64) -> v1::SlotStats {
    sample(worker, incarnation, ComponentStats { emitted, tasks: 1, ..ComponentStats::default() })
}

fn value(metrics: &Metrics, series: &str) -> Option<f64> {
    metrics.text().lines().find_map(|line| line.strip_prefix(series)?.rsplit(' ').next()?.parse().ok())
}

#[test]
fn a_counter_never_drops_while_slots_restart_or_fall_silent() {
    let metrics = Metrics::new("1");
    let round = |samples, silent: &[v1::SilentSlot]| {
        metrics.by_topology.lock().add(samples, silent, LEADING);
        (value(&metrics, "squall_component_emitted_total"), value(&metrics, "squall_component_tasks"))
    };
    assert_eq!(round(vec![emitted("a", 1, 100), emitted("b", 1, 50)], &[]), (Some(150.0), Some(2.0)));
    assert_eq!(round(vec![emitted("a", 1, 110), emitted("b", 2, 5)], &[]), (Some(165.0), Some(2.0)));
    let silent = v1::SilentSlot { slot: emitted("a", 1, 0).slot, ..v1::SilentSlot::default() };
    assert_eq!(round(vec![emitted("b", 2, 6)], &[silent]), (Some(166.0), Some(1.0)));
    assert_eq!(round(vec![emitted("a", 1, 120), emitted("b", 2, 6)], &[]), (Some(176.0), Some(2.0)));
    assert_eq!(round(vec![], &[]), (None, None), "a killed topology leaves no series");
}

#[test]
fn a_new_leader_does_not_count_earlier_rows_again() {
    let metrics = Metrics::new("1");
    for rows in [1_000_000, 1_000_007] {
        let old = v1::SlotStats { at_ns: 3_600_000_000_000, ..emitted("a", 1, rows) };
        metrics.by_topology.lock().add(vec![old], &[], LEADING);
    }
    assert_eq!(value(&metrics, "squall_component_emitted_total"), Some(7.0));
}

#[test]
fn latencies_are_histograms_in_seconds() {
    let metrics = Metrics::new("1");
    let mut spread = Spread::default();
    for (nanos, count) in [(2_000_000, 3), (2_000_000_000, 1)] {
        spread.add(nanos, count);
        let component = ComponentStats { complete: Some((&spread).into()), ..ComponentStats::default() };
        metrics.by_topology.lock().add(vec![sample("a", 1, component)], &[], LEADING);
    }
    let series = |end: &str| value(&metrics, &format!("squall_component_complete_latency_seconds_{end}")).unwrap();
    let buckets = ["0.001", "0.005", "1.0", "5.0", "+Inf"].map(|le| series(&format!("bucket{{le=\"{le}\"")));
    assert_eq!((buckets, series("count")), ([0.0, 3.0, 3.0, 4.0, 4.0], 4.0));
    assert!((series("sum") / 2.006 - 1.0).abs() < 0.07);
}

#[test]
fn user_metric_names_stay_text() {
    let metrics = Metrics::new("1");
    let counters = [("a\"} 1\nup{b=\"\\".to_owned(), 4)].into();
    let component = ComponentStats { counters, ..ComponentStats::default() };
    metrics.by_topology.lock().add(vec![sample("a", 1, component)], &[], LEADING);
    let line = r#"squall_component_user_events_total{topology="t",component="c",name="a\"} 1\nup{b=\"\\"} 4.0"#;
    assert!(metrics.text().lines().any(|it| it == line), "{}", metrics.text());
}

#[test]
fn series_beyond_the_limits_are_left_out_and_counted() {
    let metrics = Metrics::new("1");
    let counters = (0..MAX_USER_METRICS + 3).map(|index| (index.to_string(), 1)).collect();
    let mut slot = sample("a", 1, ComponentStats { counters, ..ComponentStats::default() });
    let named = |index: usize| ComponentStats { component: index.to_string(), ..ComponentStats::default() };
    slot.components.extend((0..MAX_COMPONENTS + 1).map(named));
    metrics.by_topology.lock().add(vec![slot], &[], LEADING);
    metrics.by_topology.lock().set_health(std::iter::empty(), &[]);
    let text = metrics.text();
    let count = |series| text.lines().filter(|line| line.starts_with(series)).count();
    assert_eq!(count("squall_component_emitted_total"), MAX_COMPONENTS);
    assert_eq!(count("squall_component_user_events_total"), MAX_USER_METRICS);
    assert_eq!(value(&metrics, "squall_topology_metrics_omitted"), Some(5.0));
}

#[test]
fn health_is_the_worst_issue() {
    let metrics = Metrics::new("1");
    assert_eq!(value(&metrics, "squall_cluster_health"), None, "a follower does not know it");
    let issue = |subject: &str, health: v1::Health| v1::Concern {
        subject: subject.to_owned(),
        health: health.into(),
        code: "SQ8001".to_owned(),
        ..v1::Concern::default()
    };
    let issues = [
        issue("topology a", v1::Health::Red),
        issue("topology a", v1::Health::Amber),
        issue("worker b", v1::Health::Amber),
    ];
    metrics.by_topology.lock().set_health(["a", "b"].map(String::from).into_iter(), &issues);
    let series = [
        "squall_cluster_health",
        "squall_topology_health{topology=\"a\"}",
        "squall_topology_health{topology=\"b\"}",
        "squall_cluster_issues{code=\"SQ8001\",health=\"amber\"}",
    ];
    assert_eq!(series.map(|it| value(&metrics, it).unwrap()), [2.0, 2.0, 0.0, 2.0]);
}

#[test]
fn checkpoints_are_those_of_the_newest_generation() {
    let metrics = Metrics::new("1");
    let report = |worker, generation, age_ms| {
        let checkpoints = v1::CheckpointStats { number: 9, generation, age_ms, bytes: 70, ..Default::default() };
        v1::SlotStats { checkpoints: Some(checkpoints), ..emitted(worker, 1, 0) }
    };
    metrics.by_topology.lock().add(vec![report("a", 3, 1_500), report("b", 2, 60_000)], &[], LEADING);
    let series = ["squall_checkpoint_age_seconds{topology=\"t\"}", "squall_checkpoint_size_bytes"];
    assert_eq!(series.map(|it| value(&metrics, it)), [Some(1.5), Some(70.0)]);
}
