//! Rejected rows and fatal errors.

use std::sync::Arc;

use squall::testing::{BoltHarness, CompleteOptions, RowOutcome, complete_topology};
use squall::{
    Bolt, BoltContext, Collector, Declarer, OnError, REJECTED, Result, Runner, Timestamp, TopologyBuilder, Tuple, Value,
};

use crate::common::*;

/// Emits every number, and then rejects the multiples of three.
struct Picky(OnError);

impl Bolt for Picky {
    fn declare(&self, streams: &mut Declarer) {
        streams.rejected(self.0).stream("default", ["n"]);
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let n: i64 = tuple.get(0)?;
        out.emit((n,));
        if n % 3 == 0 {
            out.reject(format_args!("{n} is a multiple of 3"));
        }
        Ok(())
    }

    fn watermark(&mut self, to: Timestamp, out: &mut Collector<'_>) -> Result {
        if to != Timestamp::MAX {
            out.emit((1,));
            out.reject_row(&["total"], &[Value::Int(0)], "division by zero");
        }
        Ok(())
    }
}

/// Logs the `record` of each rejected row, and fails the row with the number 3.
fn dead_letter(here: &Here<'_, Log<String>>, event: Event<'_>, _: &mut Collector<'_>) -> Result {
    let Event::Row(tuple) = event else { return Ok(()) };
    let record: String = tuple.field("record")?;
    here.log.push(record.clone());
    if record == r#"{"n":3}"# { Err("disk full".into()) } else { Ok(()) }
}

fn topology(on_error: OnError, fates: &Arc<Fates>) -> TopologyBuilder {
    let mut topology = TopologyBuilder::new("t");
    topology.spout("s", count(fates, 3_000));
    topology.bolt("picky", move || Picky(on_error)).local_or_shuffle("s");
    topology
}

#[tokio::test]
async fn a_rejected_row_replaces_the_output_of_its_call_and_is_anchored() {
    for chained in [true, false] {
        let (fates, good, bad) = (Fates::new(), Log::new(), Log::new());
        let mut topology = topology(OnError::Reject, &fates);
        let executors = if chained { 1 } else { 2 };
        topology.bolt("good", sink(&good)).parallelism(executors).local_or_shuffle("picky");
        let rejected = ("picky", REJECTED);
        topology.bolt("bad", each(&bad, NONE, dead_letter)).parallelism(executors).local_or_shuffle(rejected);
        let (books, metrics) = run(topology).await;
        assert_books(&books, 2_999, 1);
        assert_eq!(fates.failed_ids(), [3]);
        assert_eq!(numbers(&good), (0..3_000).filter(|n| n % 3 != 0).collect::<Vec<_>>());
        let picky = metrics.component("picky").unwrap();
        assert_eq!((bad.len(), picky.user.counters["rejected"]), (1_000, 1_000));
        assert_eq!((picky.total.acked, picky.total.failed, picky.total.emitted), (3_000, 0, 3_000));
    }
}

#[test]
fn each_policy_decides_the_output_the_counter_and_the_ack() {
    let reject = |on_error| {
        let mut bolt = BoltHarness::new(move || Picky(on_error)).input(["n"]);
        let done = bolt.execute((6,));
        assert_eq!(bolt.execute((7,)).fate, RowOutcome::Acked);
        let rows: Vec<_> = done.rows.iter().map(|row| row.values().to_vec()).collect();
        (rows, done.fate, bolt.metrics().counters.into_iter().collect::<Vec<_>>())
    };
    let row = [r#"{"n":6}"#, "input", "6 is a multiple of 3"].map(Value::from).to_vec();
    assert_eq!(reject(OnError::Reject), (vec![row], RowOutcome::Acked, vec![("rejected".to_owned(), 1)]));
    assert_eq!(reject(OnError::Skip), (vec![], RowOutcome::Acked, vec![("skipped".to_owned(), 1)]));
    assert_eq!(reject(OnError::Fail), (vec![], RowOutcome::Failed(None), vec![("rejected".to_owned(), 0)]));
}

#[test]
fn rejecting_a_result_keeps_the_other_output() {
    let mut bolt = BoltHarness::new(|| Picky(OnError::Reject)).input(["n"]);
    let rows = bolt.watermark(Timestamp::from_micros(1)).rows;
    let firsts: Vec<_> = rows.iter().map(|row| row.values()[0].clone()).collect();
    assert_eq!(firsts, [Value::Int(1), Value::from(r#"{"total":0}"#)]);
}

#[test]
fn an_invalid_policy_setting_fails_the_start() {
    let mut bolt = BoltHarness::new(|| Picky(OnError::Reject)).input(["n"]).config("squall.on_error", "ignore");
    assert!(bolt.prepare().unwrap_err().chain().contains("unknown variant `ignore`"));
}

#[test]
fn the_fail_policy_ends_a_simulated_run() {
    let completed = complete_topology(topology(OnError::Fail, &Fates::new()), CompleteOptions::default()).unwrap();
    assert_eq!(completed.fatal().unwrap(), "component picky failed: bad record at s: 0 is a multiple of 3");
}

/// Reports a fatal error and withdraws it at once.
struct Fatal;

impl Bolt for Fatal {
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let health = context.health();
        health.fatal("wrong password");
        health.clear();
        Ok(())
    }

    fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        Ok(())
    }
}

#[test]
fn a_fatal_error_ends_an_endless_run_with_a_failure() {
    let mut topology = TopologyBuilder::new("t");
    topology.spout("s", count(&Fates::new(), i64::MAX));
    topology.bolt("db", || Fatal).shuffle("s");
    let outcome = Runner::new(topology.build().unwrap()).without_signals().run().unwrap();
    assert!(!outcome.is_success());
    assert!(
        outcome.report().starts_with("error[SQ2702]: component db failed: wrong password\n"),
        "{}",
        outcome.report()
    );
}

/// Rejects each row as a record without a position.
struct Unplaced;

impl Bolt for Unplaced {
    fn declare(&self, streams: &mut Declarer) {
        streams.rejected(OnError::Fail);
    }

    fn execute(&mut self, _: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        out.reject_record("0", "", "too small");
        Ok(())
    }
}

#[test]
fn a_fatal_error_leaves_out_an_empty_position() {
    let mut topology = TopologyBuilder::new("t");
    topology.spout("s", count(&Fates::new(), 1));
    topology.bolt("b", || Unplaced).local_or_shuffle("s");

    let completed = complete_topology(topology, CompleteOptions::default()).unwrap();
    assert_eq!(completed.fatal().unwrap(), "component b failed: bad record: too small");
}
