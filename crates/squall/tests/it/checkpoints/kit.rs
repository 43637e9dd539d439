//! The test kit with checkpoints, and the rules for bolts.

use std::time::Duration;

use squall::testing::{CompleteOptions, Completed, Faults, Mock, assert_same_rows, complete_topology};
use squall::{
    AsyncBolt, AsyncCollector, Bolt, BoltContext, Checkpoints, Collector, Declarer, Next, OnError, OwnedTuple, Result,
    Spout, SpoutCollector, StateHandle, Token, TopologyBuilder, Tuple,
};

struct Numbers;

impl Spout for Numbers {
    type Id = ();

    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["key"]);
    }

    fn next(&mut self, _: &mut SpoutCollector<'_, ()>) -> Result<Next> {
        Ok(Next::Done)
    }
}

/// Emits each key with its count from keyed state, and finally -1 with a row count from a field. Fails negative keys.
#[derive(Default)]
struct Count {
    counts: Option<StateHandle<i64, i64>>,
    rows: i64,
}

impl Bolt for Count {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["key", "count"]).rejected(OnError::Reject);
        streams.keyed_state::<i64, i64>("counts");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.counts = Some(context.keyed_state("counts")?);
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let key = tuple.values()[0].as_i64().filter(|key| *key >= 0).ok_or("negative key")?;
        let count = out.state(&self.counts.unwrap()).get_or_default(&key);
        (*count, self.rows) = (*count + 1, self.rows + 1);
        let count = *count;
        out.emit((key, count));
        Ok(())
    }

    fn watermark(&mut self, _: squall::Timestamp, out: &mut Collector<'_>) -> Result {
        out.emit((-1, self.rows));
        Ok(())
    }
}

/// Keeps its tuples and emits them on the next tick.
#[derive(Default)]
struct Batcher(Vec<(i64, Token)>);

impl Bolt for Batcher {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["key"]);
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        self.0.push((tuple.values()[0].as_i64().unwrap(), out.keep()));
        Ok(())
    }

    fn tick(&mut self, out: &mut Collector<'_>) -> Result {
        for (key, token) in self.0.drain(..) {
            out.emit((key,));
            token.ack();
        }
        Ok(())
    }
}

struct Lookup;

impl AsyncBolt for Lookup {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["key"]);
    }

    async fn execute(&self, tuple: &OwnedTuple, out: &mut AsyncCollector) -> Result {
        tokio::time::sleep(Duration::from_millis(250)).await;
        out.emit(tuple.view().values().to_vec());
        Ok(())
    }
}

fn topology() -> TopologyBuilder {
    let mut topology = TopologyBuilder::new("t");
    topology.checkpoints(Checkpoints::default()).spout("in", || Numbers).parallelism(2);
    topology
}

fn options() -> CompleteOptions {
    CompleteOptions::new().mock("in", Mock::rows((0..30).map(|n| (n % 3,))).every(Duration::from_millis(230)))
}

/// Asserts that each of the 30 rows was counted once. Returns the sum of the counts that were kept in fields.
#[track_caller]
fn assert_counted_once(done: &Completed) -> i64 {
    done.assert_all_acked();
    let (fields, counts): (Vec<_>, Vec<_>) =
        done.rows("count", "default").iter().partition(|row| row.values()[0].as_i64() == Some(-1));
    assert_same_rows(counts, (0..3).flat_map(|key| (1..=10).map(move |count| (key, count))));
    fields.iter().filter_map(|row| row.values()[1].as_i64()).sum()
}

#[test]
fn a_crash_keeps_keyed_state_and_loses_fields() {
    let run = |options| {
        let mut topology = topology();
        topology.bolt("count", Count::default).parallelism(2).fields("in", ["key"]);
        complete_topology(topology, options).unwrap()
    };
    assert_eq!(assert_counted_once(&run(options())), 30);
    let kill = Faults::new(1).kill_task("count", Duration::from_millis(3_100));
    let done = run(options().crash_at(Duration::from_millis(1_900)).crash_at(Duration::from_millis(400)).faults(kill));
    assert!(assert_counted_once(&done) < 30 && done.rollbacks() == 3);
    assert!(done.roots("in").iter().any(|root| root.attempts > 1));
}

#[test]
fn state_that_needs_files_is_restored() {
    let keys = || (0..10_000).map(|key| (key,));
    let mock = keys().fold(Mock::rows(keys()).wait(Duration::from_secs(2)), Mock::row);
    let mut topology = topology();
    topology.bolt("count", Count::default).fields("in", ["key"]);
    let options = CompleteOptions::new().mock("in", mock).crash_at(Duration::from_millis(1_500));
    let done = complete_topology(topology, options).unwrap();
    // The last row counts the input since the crash.
    let counts = (0..10_000).flat_map(|key| [(key, 1), (key, 2)]).chain([(-1, 10_000)]);
    assert_same_rows(done.rows("count", "default"), counts);
}

#[test]
fn a_barrier_waits_for_tokens_and_asynchronous_calls() {
    for crash_ms in (100..5_000).step_by(350) {
        let mut topology = topology();
        topology.bolt("batch", Batcher::default).parallelism(2).shuffle("in").tick(Duration::from_millis(700));
        topology.async_bolt("lookup", || Lookup).shuffle("batch");
        topology.bolt("count", Count::default).fields("lookup", ["key"]);
        assert_counted_once(&complete_topology(topology, options().crash_at(Duration::from_millis(crash_ms))).unwrap());
    }
}

#[test]
fn a_token_that_is_never_acked_fails_the_run() {
    let mut topology = topology();
    topology.bolt("batch", Batcher::default).global("in");
    let done = complete_topology(topology, options()).unwrap();
    assert!(
        done.fatal().unwrap().ends_with("of batch failed: a token was not acked within 30s of a checkpoint barrier")
    );
    assert_eq!(done.rollbacks(), 3);
}

#[test]
fn an_error_becomes_a_dead_letter_if_the_bolt_rejects() {
    let mut topology = topology();
    topology.bolt("count", Count::default).fields("in", ["key"]);
    let done = complete_topology(topology, CompleteOptions::new().mock("in", [(1,), (-4,)])).unwrap();
    assert_same_rows(done.rows("count", "rejected"), [(r#"{"key":-4}"#, "in", "negative key")]);
    assert_eq!((done.rollbacks(), done.fatal()), (0, None));
}

#[test]
fn topologies_that_cannot_be_restored_are_refused() {
    let refusal = |topology, options| {
        let error = complete_topology(topology, options).unwrap_err();
        assert_eq!(error.code().unwrap().number(), 2901);
        error.to_string()
    };
    let mut cycle = topology();
    cycle.bolt("loop", Batcher::default).shuffle("in").shuffle("loop");
    assert!(refusal(cycle, options()).contains("part of a cycle"));
    let mut plain = TopologyBuilder::new("t");
    plain.spout("in", || Numbers);
    assert!(refusal(plain, options().crash_at(Duration::ZERO)).contains("needs a topology with checkpoints"));
}
