//! Checks that code written against the released, now deprecated names still compiles and works.

#![expect(deprecated, reason = "the deprecated names are under test")]

use squall::testing::Fate::Failed;
use squall::testing::RowFate::Acked;
use squall::testing::{BoltHarness, CompleteOptions, SpoutHarness, complete_topology};
use squall::{
    Bolt, BoltContext, Books, Collector, Declarer, FailureKind, Next, Options, Replay, ReplayPolicy, Result, Runner,
    Slot, Spout, SpoutCollector, TopologyBuilder, Tuple,
};

/// Emits -1 and 1, and reports no row as abandoned.
struct Numbers;

impl Spout for Numbers {
    type Id = ();

    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["n"]);
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, ()>) -> Result<Next> {
        assert_eq!(out.room(), out.capacity());
        out.emit_with((), (-1,));
        out.emit_with((), (1,));
        Ok(Next::Done)
    }

    fn given_up(&self) -> Option<u64> {
        Some(0)
    }
}

/// Fails negative numbers. Its `prepare` fails unless `keeps` declared the table.
struct Positive;

impl Bolt for Positive {
    fn declare(&self, streams: &mut Declarer) {
        streams.keeps::<i64, i64>("counts");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        context.keyed_state::<i64, i64>("counts")?;
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        if tuple.get::<i64>(0)? < 0 { Err("negative".into()) } else { Ok(()) }
    }
}

fn topology() -> TopologyBuilder {
    let mut topology = TopologyBuilder::new("released");
    topology.spout("numbers", || Numbers);
    topology.bolt("positive", || Positive).fields("numbers", ["n"]);
    topology
}

#[test]
fn test_kit_names_work() {
    let done = complete_topology(topology(), CompleteOptions::new()).unwrap();
    assert_eq!(*done.books(), Books { emitted: 2, acked: 1, failed: 1, ..Books::default() });
    assert!(done.books().is_whole());
    assert!(done.roots("numbers").iter().any(|root| root.fate == Failed(FailureKind::Failed)));

    let mut bolt = BoltHarness::new(|| Positive).input(["n"]).keyed(["n"]);
    let executed = bolt.execute((1,));
    assert_eq!((executed.fate, bolt.fate(executed.number)), (Acked, Acked));
}

#[test]
fn the_runtime_calls_an_override_of_given_up() {
    let outcome = Runner::new(topology().build().unwrap()).without_signals().run().unwrap();
    assert_eq!((outcome.books.failed, outcome.books.given_up), (1, 0));
    assert!(outcome.is_whole());
}

#[tokio::test]
async fn slot_names_work() {
    let slot = Slot::start(&topology().build().unwrap(), &Options::default()).await.unwrap();
    slot.ended().await;
    assert_eq!(slot.books().emitted, 2);
}

#[test]
fn replay_names_work() {
    let policy = ReplayPolicy { max_failures: 1, ..ReplayPolicy::default() };
    let replay = Replay::new(|| Numbers, policy).most_waiting(Replay::<Numbers>::MOST_WAITING);
    let mut spout = SpoutHarness::open(replay).unwrap();
    let call = spout.call_with_room(2).unwrap();
    spout.fail(call.ids[0].unwrap(), FailureKind::Failed);
    assert_eq!((spout.spout().given_up(), spout.spout().abandoned()), (Some(1), Some(1)));
}
