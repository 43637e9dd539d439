//! `Replay` in front of a slow or crashing bolt in another slot, under simulated time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use squall::{AsyncBolt, AsyncCollector, OwnedTuple, Replay, ReplayPolicy, Result, TopologyBuilder};

use crate::common::*;
use crate::slots::cluster::*;

/// Takes 10 ms per row. At the poison row it hangs and asks the test to kill its slot.
#[derive(Clone, Default)]
struct Sink {
    poison: Option<i64>,
    crashed: Arc<AtomicBool>,
}

impl AsyncBolt for Sink {
    async fn execute(&self, tuple: &OwnedTuple, _: &mut AsyncCollector) -> Result {
        if self.poison == Some(tuple.view().get(0)?) {
            self.crashed.store(true, SeqCst);
            std::future::pending::<()>().await;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
        Ok(())
    }
}

async fn replay_into(sink: Sink, rows: i64, outcomes: &Arc<Fates>) -> Cluster {
    let (mut topology, outcomes) = (TopologyBuilder::new("t"), outcomes.clone());
    topology.spout("s", move || Replay::new(count(&outcomes, rows), ReplayPolicy::default()));
    topology.async_bolt("b", move || sink.clone()).in_flight(1).shuffle("s");
    Cluster::start(topology, &simulated(), 2, &by_component(&[("s", 0), ("b", 1)])).await
}

#[tokio::test(start_paused = true)]
async fn a_slow_bolt_in_another_slot_runs_at_its_own_rate() {
    let outcomes = Fates::new();
    let cluster = replay_into(Sink::default(), i64::MAX, &outcomes).await;
    for minute in 1..=3 {
        pass_seconds(60).await;
        assert!(outcomes.acked.len() >= minute * 5_400, "{:?}", cluster.delivery_stats());
    }
    assert_eq!(cluster.delivery_stats()[0].timed_out, 0);
}

#[tokio::test(start_paused = true)]
async fn only_the_row_that_crashes_a_slot_is_dead_lettered() {
    let (sink, outcomes) = (Sink { poison: Some(500), ..Sink::default() }, Fates::new());
    let mut cluster = replay_into(sink.clone(), 2_000, &outcomes).await;
    let mut crashes = 0;
    for _ in 0..120 {
        pass_seconds(1).await;
        if sink.crashed.swap(false, SeqCst) {
            crashes += 1;
            cluster.kill(1).await;
            cluster.start_slot(1, 1 + crashes).await;
            cluster.apply_all().await;
        }
    }
    assert_eq!((outcomes.failed_ids(), outcomes.acked.len()), (vec![500], 1_999));
    assert!(crashes <= 8, "{crashes} crashes");
}
