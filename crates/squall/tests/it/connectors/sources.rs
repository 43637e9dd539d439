//! Reading, rejecting, rate limits and replay.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use squall::testing::{CompleteOptions, complete_topology};
use squall::{Delivery, EventTime, OnError, Outcome, REJECTED, Runner, Slot, SourceSettings, TopologyBuilder, Value};

use super::memory::*;
use crate::common::*;

pub fn run_locally(topology: TopologyBuilder) -> Outcome {
    Runner::new(topology.build().unwrap()).without_signals().run_for(LONG).run().unwrap()
}

/// Adds a bolt between `in` and the sink `out` that fails the rows for which `fails` returns `true`.
fn failing(topology: &mut TopologyBuilder, table: &Table, fails: impl Fn(i64) -> bool + Send + Sync + 'static) {
    let bolt = each(&Arc::new(fails), ONE, |here, event, out| {
        let n = event.n().unwrap();
        out.emit((n,));
        if (here.log)(n) { Err("no such customer".into()) } else { Ok(()) }
    });
    topology.bolt("check", bolt).global("in");
    topology.sink("out", OnError::Reject, table.sink()).global("check");
}

fn once(bad: i64) -> impl Fn(i64) -> bool + Send + Sync + 'static {
    let failed = AtomicBool::new(false);
    move |n| n == bad && !failed.swap(true, SeqCst)
}

#[tokio::test]
async fn tasks_share_the_splits_and_deliver_each_row_once_and_in_order() {
    for delivery in [Delivery::AtLeastOnce, Delivery::AtMostOnce] {
        let (topic, table) = (Topic::bounded((0..3).map(|n| n * 20_000..(n + 1) * 20_000)), Table::default());
        let mut topology = TopologyBuilder::new("t");
        topology.delivery(delivery).source("in", SourceSettings::default(), topic.source()).parallelism(2).tasks(4);
        topology.sink("out", OnError::Reject, table.sink()).global("in");
        let (stats, metrics) = run(topology).await;
        assert_books(&stats, if delivery == Delivery::AtLeastOnce { 60_000 } else { 0 }, 0);
        assert_eq!(table.sorted(), up_to(60_000));
        assert!((0..3).all(|split| table.numbers().into_iter().filter(|n| n / 20_000 == split).is_sorted()));
        assert!(topic.is_committed());
        assert_eq!([counter(&metrics, "in", "records"), counter(&metrics, "out", "written")], [60_000; 2]);
        let gauges = &metrics.component("in").unwrap().user.gauges;
        assert_eq!([gauges["lag"], gauges["progress_done"], gauges["progress_total"]], [0, 60_000, 60_000]);
    }
}

#[test]
fn bad_records_are_rejected_or_skipped() {
    for (on_error, name, emitted) in [(OnError::Reject, "rejected", 1), (OnError::Skip, "skipped", 0)] {
        let (topic, table) = (Topic::of([row(0), Record::Bad, Record::Filtered(at(1)), row(2)]), Table::default());
        let topology = copying(&topic, SourceSettings::default().on_error(on_error), &table);
        let done = complete_topology(topology, CompleteOptions::new()).unwrap();
        assert_eq!(table.numbers(), [0, 2]);
        assert_eq!([counter(done.metrics(), "in", name), counter(done.metrics(), "in", "records")], [1, 4]);
        assert_eq!(done.rows("in", REJECTED).len(), emitted);
        assert!(topic.is_committed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_position_waits_for_the_sink_of_its_rejected_records() {
    let (topic, table, dead) = (Topic::of([row(0), Record::Bad]), Table::default(), Table::new(Mode::Down));
    let mut topology = copying(&topic, SourceSettings::default(), &table);
    topology.sink("dead", OnError::Fail, dead.sink()).global(("in", REJECTED));
    let slot = start(topology, &simulated()).await;
    pass_seconds(5).await;
    assert!(table.numbers() == [0] && !topic.is_committed());
    dead.state().mode = Mode::Up;
    finish(slot).await;
    assert_eq!(dead.state().rows, [["caf\\xe9", "offset 1", "not UTF-8"].map(Value::from)]);
    assert!(topic.is_committed());
}

#[test]
fn on_error_fail_stops_the_run_before_the_bad_record() {
    let (topic, table) = (Topic::of([row(0), Record::Bad, row(2)]), Table::default());
    let outcome = run_locally(copying(&topic, SourceSettings::default().on_error(OnError::Fail), &table));
    assert!(outcome.fatal().unwrap().contains("offset 1: not UTF-8"), "{}", outcome.report());
    assert!(!table.numbers().contains(&2) && topic.state().committed.is_empty());
}

#[tokio::test]
async fn invalid_settings_prevent_the_start() {
    let unknown_field = SourceSettings::default().event_time(EventTime::new("when", Duration::ZERO));
    let rate = |rate| (SourceSettings::default().rate(rate), "rate must be a positive number");
    for (settings, message) in [rate(0.0), rate(f64::NAN), (unknown_field, "\"when\" does not exist")] {
        let table = Table::default();
        let program = copying(&Topic::default(), settings, &table).build().unwrap();
        let error = Slot::start(&program, &two_cores()).await.err().unwrap().to_string();
        assert!(error.contains(message), "{error}");
        assert!(table.state().calls.is_empty());
    }
}

#[test]
fn an_error_from_the_source_loses_no_batch() {
    let (topic, table) = (Topic::of((0..1_000).map(row)), Table::default());
    topic.state().flaky = true;
    complete_topology(copying(&topic, SourceSettings::default(), &table), CompleteOptions::new()).unwrap();
    assert_eq!(table.numbers(), up_to(1_000));
}

#[test]
fn a_source_that_panics_resumes_from_its_acked_position() {
    let (topic, table) = (Topic::of((0..20_000).map(row)), Table::default());
    topic.state().panic_at = Some(15_000);
    complete_topology(copying(&topic, SourceSettings::default(), &table), CompleteOptions::new()).unwrap();
    assert_eq!(table.last_copies(), up_to(20_000));
    assert!(matches!(topic.state().assigned[..], [(0, 0), (0, 1..)]));
}

#[tokio::test(start_paused = true)]
async fn without_replay_a_source_that_panics_with_unacked_rows_reads_nothing_more() {
    let (topic, table) = (Topic::of((0..20_000).map(row)), Table::default());
    (topic.state().panic_at, table.state().latency) = (Some(1_000), Duration::from_secs(1));
    let slot = start(copying(&topic, SourceSettings::default().replay(false), &table), &simulated()).await;
    pass_seconds(60).await;
    drain(slot).await;
    let written = table.sorted();
    assert!(written.len() < 20_000 && written == up_to(written.len() as i64), "{} rows", written.len());
}

#[tokio::test(start_paused = true)]
async fn the_rate_applies_to_all_tasks_together_however_the_splits_are_spread() {
    let (topic, table) = (Topic::live([0..10_000, 10_000..10_010]), Table::default());
    let mut topology = copying(&topic, SourceSettings::default().rate(50.0), &table);
    topology.set_tasks("in", 8).unwrap();
    let slot = start(topology, &simulated()).await;
    pass_seconds(20).await;
    let (stats, _) = drain(slot).await;
    assert!(stats.is_drained() && (990..=1_010).contains(&table.numbers().len()), "{stats:?}");
}

#[test]
fn a_failed_row_is_replayed_with_all_rows_after_it() {
    let (topic, table) = (Topic::of((0..5_000).map(row)), Table::default());
    let mut topology = reading(&topic, SourceSettings::default());
    failing(&mut topology, &table, once(3_000));
    let outcome = run_locally(topology);
    assert!(outcome.is_success(), "{}", outcome.report());
    assert_eq!(table.last_copies(), up_to(5_000));
    assert_eq!(topic.state().read, 5_000);
}

#[test]
fn frequent_random_failures_do_not_stop_progress() {
    let (topic, table) = (Topic::of((0..3_000).map(row)), Table::default());
    let mut topology = reading(&topic, SourceSettings::default());
    let calls = std::sync::atomic::AtomicU64::new(0);
    failing(&mut topology, &table, move |_| calls.fetch_add(1, SeqCst) % 11 == 10);
    complete_topology(topology, CompleteOptions::new()).unwrap();
    assert_eq!(table.last_copies(), up_to(3_000));
}

#[tokio::test(start_paused = true)]
async fn a_row_that_keeps_failing_is_retried_alone() {
    let (topic, table) = (Topic::of((0..2_000).map(row)), Table::default());
    let (mut topology, broken) = (reading(&topic, SourceSettings::default()), Arc::new(AtomicBool::new(true)));
    let is_broken = broken.clone();
    failing(&mut topology, &table, move |n| n == 1_050 && is_broken.load(SeqCst));
    let slot = start(topology, &simulated()).await;
    pass_seconds(10).await;
    let written = table.numbers().len();
    pass_seconds(60).await;
    assert_eq!((table.numbers().len(), topic.state().committed[&0]), (written, 1_000));
    broken.store(false, SeqCst);
    finish(slot).await;
    assert_eq!(table.last_copies(), up_to(2_000));
}

#[test]
fn without_replay_a_failed_row_fails_the_run_and_no_row_is_repeated() {
    let (topic, table) = (Topic::of((0..5_000).map(row)), Table::default());
    let mut topology = reading(&topic, SourceSettings::default().replay(false));
    failing(&mut topology, &table, once(3_000));
    let outcome = run_locally(topology);
    assert!(outcome.fatal().unwrap().contains("no such customer"), "{}", outcome.report());
    assert!(table.numbers().is_sorted_by(|a, b| a < b) && !topic.is_committed());
}

#[tokio::test(start_paused = true)]
async fn rows_in_front_of_a_slow_bolt_do_not_time_out() {
    let topic = Topic::of((0..1_500).map(row));
    let mut topology = reading(&topic, SourceSettings::default());
    let slow = each(&Arc::new(()), NONE, |_, _, _| {
        block_for(Duration::from_millis(100));
        Ok(())
    });
    topology.bolt("slow", slow).global("in");
    let slot = start(topology, &simulated()).await;
    pass_seconds(200).await;
    assert_books(&finish(slot).await.0, 1_500, 0);
}
