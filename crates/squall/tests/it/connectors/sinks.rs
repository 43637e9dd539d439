//! Batching, outages, rejected rows and shutdown of sinks.

use std::sync::Arc;
use std::time::Duration;

use squall::testing::{CompleteOptions, complete_topology};
use squall::{
    Batching, Checkpoints, DEFER_SETTING, OnError, REJECTED, Runner, SourceSettings, Timestamp, TopologyBuilder, Value,
};
use squall_runtime::MonitorExt as _;

use super::memory::*;
use super::sources::run_locally;
use crate::common::*;

/// Returns a topology whose sink receives only unanchored rows: `rows` of them, at the final watermark.
fn summarizing(rows: i64, table: &Table) -> TopologyBuilder {
    let mut topology = reading(&Topic::of([row(0)]), SourceSettings::default());
    let summary = each_event(&Arc::new(()), ONE, move |_, event, out| {
        if let Event::Watermark(Timestamp::MAX) = event {
            (0..rows).for_each(|n| out.emit((n,)));
        }
        Ok(())
    });
    topology.bolt("summary", summary).global("in");
    topology.sink("out", OnError::Reject, table.sink()).global("summary");
    topology
}

#[test]
fn a_sink_without_rows_is_opened_and_closed() {
    let table = Table::default();
    assert!(run_locally(copying(&Topic::bounded([]), SourceSettings::default(), &table)).is_success());
    assert_eq!(table.state().calls, ["open", "close"]);
}

#[tokio::test(start_paused = true)]
async fn a_sink_commits_at_once_when_idle_and_in_full_batches_under_load() {
    let (topic, table) = (Topic::live([0..1, 0..0]), Table::default());
    table.state().batching = Batching::new(1_000, usize::MAX, Duration::from_secs(3_600));
    let slot = start(copying(&topic, SourceSettings::default(), &table), &simulated()).await;
    for n in 1..3 {
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert_eq!(table.numbers(), up_to(n));
        topic.append(0, [row(n)]);
    }
    topic.append(0, (3..100_000).map(row));
    until("all rows are committed", || topic.is_committed()).await;
    drain(slot).await;
    let commits = table.state().commits.clone();
    assert!(commits.len() < 130 && commits.iter().all(|rows| *rows <= 1_000), "{commits:?}");
    assert_eq!(table.numbers(), up_to(100_000));
}

#[tokio::test(start_paused = true)]
async fn a_steady_input_is_committed_by_age() {
    let (topic, table) = (Topic::live([0..200_000, 0..0]), Table::default());
    table.state().batching = Batching::new(usize::MAX, usize::MAX, Duration::from_millis(20));
    let slot = start(copying(&topic, SourceSettings::default(), &table), &simulated()).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!((8..=16).contains(&table.state().commits.len()));
    drain(slot).await;
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_minutes_causes_no_replay_and_bounds_the_rows_read() {
    for mode in [Mode::Down, Mode::Frozen] {
        let (topic, table) = (Topic::of((0..700_000).map(row)), Table::default());
        let mut topology = reading(&topic, SourceSettings::default());
        let pass = each(&Arc::new(()), ONE, |_, event, out| {
            out.emit((event.n(),));
            Ok(())
        });
        topology.bolt("pass", pass).global("in").unchained();
        topology.sink("out", OnError::Reject, table.sink()).global("pass");
        let slot = start(topology, &simulated()).await;
        until("rows flow", || table.state().rows.len() > 50_000).await;
        table.state().mode = mode;
        pass_seconds(300).await;
        assert!(topic.state().read < 650_000);
        table.state().mode = Mode::Up;
        assert_books(&finish(slot).await.0, 700_000, 0);
        assert!(table.numbers() == up_to(700_000));
    }
}

#[tokio::test(start_paused = true)]
async fn rows_queued_behind_unanchored_rows_do_not_time_out() {
    let (topic, table) = (Topic::of((0..2_000).map(row)), Table::new(Mode::Down));
    let mut topology = reading(&topic, SourceSettings::default());
    let large = Value::from("x".repeat(100_000));
    let window = each(&Arc::new(large), &[("default", &["n", "text"], false)], |here, event, out| {
        out.emit_unanchored(squall::StreamHandle::DEFAULT, (event.n(), here.log.clone()));
        Ok(())
    });
    topology.bolt("window", window).global("in");
    topology.sink("out", OnError::Reject, table.sink()).global("window");
    let slot = start(topology, &simulated()).await;
    pass_seconds(300).await;
    let taken = slot.metrics().component("out").unwrap().total.executed;
    assert!(taken < 200 && slot.delivery_stats().left > 0, "{taken} rows of 100 kB");
    table.state().mode = Mode::Up;
    assert_books(&finish(slot).await.0, 2_000, 0);
    assert_eq!(table.numbers(), up_to(2_000));
}

#[tokio::test(start_paused = true)]
async fn a_plain_spout_feeds_a_slow_sink_with_several_tasks() {
    let (fates, table) = (Fates::new(), Table::default());
    table.state().latency = Duration::from_secs(45);
    let mut topology = TopologyBuilder::new("t");
    topology.spout("numbers", count(&fates, 40));
    topology.sink("out", OnError::Reject, table.sink()).tasks(3).fields("numbers", ["n"]);
    let slot = start(topology, &simulated()).await;
    pass_seconds(3_600).await;
    assert_books(&finish(slot).await.0, 40, 0);
    assert_eq!(table.sorted(), up_to(40));
}

#[tokio::test(start_paused = true)]
async fn refused_rows_are_rejected_once_and_acked_by_the_dead_letter_sink() {
    let (topic, table, dead) = (Topic::of((0..5).map(row)), Table::new(Mode::Down), Table::new(Mode::Down));
    table.state().refused = Some((1, 3));
    let mut topology = copying(&topic, SourceSettings::default(), &table);
    topology.sink("dead", OnError::Fail, dead.sink()).global(("out", REJECTED));
    let slot = start(topology, &simulated()).await;
    pass_seconds(5).await;
    table.state().mode = Mode::Up;
    pass_seconds(60).await;
    assert!(table.numbers() == [0, 2, 4] && !topic.is_committed());
    dead.state().mode = Mode::Up;
    let (stats, metrics) = finish(slot).await;
    assert_books(&stats, 5, 0);
    let expected = [
        [r#"{"n":1,"at":"1970-01-01T00:00:01Z"}"#, "in", "cannot be encoded"].map(Value::from),
        [r#"{"n":3,"at":"1970-01-01T00:00:03Z"}"#, "in", "violates a constraint"].map(Value::from),
    ];
    assert_eq!(dead.state().rows, expected);
    assert_eq!([counter(&metrics, "out", "written"), counter(&metrics, "out", "rejected")], [3, 2]);
}

#[test]
fn a_refused_row_is_skipped_or_ends_the_run() {
    for on_error in [OnError::Skip, OnError::Fail] {
        let (topic, table) = (Topic::of((0..3).map(row)), Table::default());
        table.state().refused = Some((1, -1));
        let mut topology = reading(&topic, SourceSettings::default());
        topology.sink("out", on_error, table.sink()).global("in");
        let done = complete_topology(topology, CompleteOptions::new()).unwrap();
        if on_error == OnError::Skip {
            assert_eq!((table.numbers(), counter(done.metrics(), "out", "skipped")), (vec![0, 2], 1));
        } else {
            assert!(done.fatal().unwrap().contains("cannot be encoded") && !topic.is_committed());
        }
    }
}

/// Returns a topology with a sink that fails, and takes one row in each batch.
fn failing(topic: &Topic, table: &Table, defers: bool) -> TopologyBuilder {
    table.state().batching = Batching::new(1, 1 << 20, Duration::from_secs(1));
    let mut topology = reading(topic, SourceSettings::default().rate(10.0));
    topology.sink("out", OnError::Fail, table.sink()).global("in").config(DEFER_SETTING, defers);
    if defers {
        topology.checkpoints(Checkpoints::new(Duration::from_secs(60)));
    }
    topology
}

#[tokio::test(start_paused = true)]
async fn a_sink_that_has_stopped_at_a_row_continues_once_the_target_takes_it() {
    let (topic, table) = (Topic::of((0..3).map(row)), Table::new(Mode::Strict));
    table.state().refused = Some((-1, 0));
    let slot = start(failing(&topic, &table, false), &simulated()).await;
    pass_seconds(60).await;

    let problem = || slot.monitor().statuses().swap_remove(1).report;
    assert!(problem().is_some_and(|it| it.fatal && it.cause.contains("violates a constraint")), "{:?}", problem());
    assert!(table.numbers().is_empty() && !topic.is_committed());

    table.state().refused = None;
    pass_seconds(5).await;
    assert_eq!((problem(), table.numbers()), (None, up_to(3)));
    assert_books(&finish(slot).await.0, 3, 0);
}

#[test]
fn a_deferred_sink_that_fails_writes_no_later_batch() {
    for (mode, refused) in [(Mode::Up, (1, -1)), (Mode::Up, (-1, 1)), (Mode::Strict, (-1, 1))] {
        let (topic, table) = (Topic::of((0..30).map(row)), Table::new(mode));
        table.state().refused = Some(refused);

        let done = complete_topology(failing(&topic, &table, true), CompleteOptions::new()).unwrap();
        assert!(done.fatal().unwrap().contains("bad record"), "{mode:?}");
        assert!(!table.numbers().contains(&29), "{mode:?}: {:?}", table.numbers());
    }
}

#[test]
fn a_fatal_error_or_a_panic_ends_the_run_without_acking() {
    for (mode, cause) in [(Mode::Fatal, "no such table"), (Mode::Panic, "the sink panicked: on purpose")] {
        let (topic, table) = (Topic::of([row(0)]), Table::new(mode));
        let outcome = run_locally(copying(&topic, SourceSettings::default(), &table));
        assert!(outcome.fatal().unwrap().contains(cause), "{}", outcome.report());
        assert!(!topic.is_committed() && table.state().calls == ["open"]);
    }
}

#[test]
fn a_run_ends_only_after_its_unanchored_rows_are_committed() {
    let table = Table::default();
    table.state().latency = Duration::from_secs(90);
    let done = complete_topology(summarizing(1_000, &table), CompleteOptions::new()).unwrap();
    assert!(done.delivery_stats().is_drained() && done.fatal().is_none());
    assert_eq!(table.numbers(), up_to(1_000));
}

#[test]
fn unanchored_rows_that_were_never_written_fail_the_run() {
    for mode in [Mode::Down, Mode::Frozen] {
        let table = Table::new(mode);
        let runner = Runner::new(summarizing(3, &table).build().unwrap()).without_signals();
        let (stopper, watched) = (runner.stopper(), table.clone());
        let stop = move |_: &squall::Progress<'_>| {
            if watched.state().attempts > 0 && watched.state().calls.len() == 1 {
                watched.state().calls.push("stopped");
                stopper.stop();
            }
        };
        let runner = runner.drain_timeout(Duration::from_millis(50)).every(Duration::from_millis(5), stop);
        let outcome = runner.run().unwrap();
        assert!(outcome.fatal().unwrap().contains("3 rows that it had not written"), "{}", outcome.report());
        assert!(outcome.report().contains("--drain-timeout"), "{}", outcome.report());
        assert!(!outcome.is_success() && !table.state().calls.contains(&"close"));
    }
}
