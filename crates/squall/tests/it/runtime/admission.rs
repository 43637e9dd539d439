//! Slow and batching bolts with default settings, under simulated time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use squall::{AsyncBolt, AsyncCollector, Bolt, Collector, OwnedTuple, Result, Slot, Token, TopologyBuilder, Tuple};

use crate::common::*;

fn backlog() -> TopologyBuilder {
    let mut topology = TopologyBuilder::new("t");
    topology.spout("s", count(&Fates::new(), i64::MAX));
    topology
}

async fn acked_in(slot: &Slot, seconds: u64) -> u64 {
    let before = slot.delivery_stats().acked;
    pass_seconds(seconds).await;
    slot.delivery_stats().acked - before
}

/// A bolt whose speed the test controls.
#[derive(Clone, Default)]
struct Slow {
    row_us: Arc<AtomicU64>,
    stall_seconds: Arc<AtomicU64>,
    ticks: Arc<AtomicU64>,
}

impl Slow {
    fn new(row_us: u64) -> Self {
        Self { row_us: Arc::new(row_us.into()), ..Self::default() }
    }

    async fn start(&self, chained: bool) -> Slot {
        let (mut topology, bolt) = (backlog(), self.clone());
        topology.bolt("pass", || Pass).local_or_shuffle("s");
        let declared =
            topology.bolt("slow", move || bolt.clone()).local_or_shuffle("pass").tick(Duration::from_secs(1));
        if !chained {
            declared.blocking();
        }
        start(topology, &simulated()).await
    }
}

impl Bolt for Slow {
    fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        block_for(
            Duration::from_micros(self.row_us.load(SeqCst)) + Duration::from_secs(self.stall_seconds.swap(0, SeqCst)),
        );
        Ok(())
    }

    fn tick(&mut self, _: &mut Collector<'_>) -> Result {
        self.ticks.fetch_add(1, SeqCst);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_bolt_runs_at_its_own_rate_and_ticks_on_time() {
    for (row_ms, chained) in [(100, false), (100, true), (10, false), (1_000, false)] {
        let bolt = Slow::new(row_ms * 1_000);
        let slot = bolt.start(chained).await;
        let acked = acked_in(&slot, 120).await;
        assert!(acked * row_ms >= 108_000, "{row_ms} ms: {:?}", slot.delivery_stats());
        assert!(bolt.ticks.load(SeqCst) >= 110, "{row_ms} ms: {:?} ticks", bolt.ticks);
        let stats = slot.drain(Duration::from_secs(10)).await;
        assert_eq!((stats.timed_out, stats.left), (0, 0), "{row_ms} ms: {stats:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_fast_bolt_that_turns_slow_causes_no_timeouts_and_speeds_up_again() {
    let bolt = Slow::new(2);
    let slot = bolt.start(false).await;
    until("the spout is at full speed", || slot.delivery_stats().acked > 20_000).await;
    bolt.row_us.store(100_000, SeqCst);
    for _ in 0..10 {
        assert!(acked_in(&slot, 60).await >= 540, "{:?}", slot.delivery_stats());
    }
    assert!(slot.delivery_stats().timed_out == 0 && slot.delivery_stats().left < 100, "{:?}", slot.delivery_stats());
    bolt.row_us.store(20, SeqCst);
    assert!(acked_in(&slot, 2).await >= 50_000, "{:?}", slot.delivery_stats());
}

#[tokio::test(start_paused = true)]
async fn a_bolt_recovers_from_a_stall_of_a_minute() {
    for row_ms in [1, 100] {
        let bolt = Slow::new(row_ms * 1_000);
        let slot = bolt.start(false).await;
        pass_seconds(10).await;
        bolt.stall_seconds.store(60, SeqCst);
        pass_seconds(75).await;
        let timed_out = slot.delivery_stats().timed_out;
        assert!(acked_in(&slot, 40).await * row_ms >= 36_000, "{:?}", slot.delivery_stats());
        assert_eq!(slot.delivery_stats().timed_out, timed_out);
    }
}

/// Acks its tuples when it holds `size` of them, or on a tick.
struct Batcher {
    size: usize,
    held: Vec<Token>,
}

impl Bolt for Batcher {
    fn execute(&mut self, _: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        self.held.push(out.keep());
        if self.held.len() >= self.size {
            block_for(Duration::from_secs(1));
            self.tick(out)?;
        }
        Ok(())
    }

    fn tick(&mut self, _: &mut Collector<'_>) -> Result {
        self.held.drain(..).for_each(Token::ack);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_bolt_that_batches_by_count_is_not_starved() {
    let mut topology = backlog();
    topology.bolt("b", || Batcher { size: 5_000, held: Vec::new() }).blocking().shuffle("s");
    let slot = start(topology, &simulated()).await;
    assert!(acked_in(&slot, 40).await >= 36 * 5_000, "{:?}", slot.delivery_stats());
    assert_eq!(slot.delivery_stats().timed_out, 0);
}

#[tokio::test(start_paused = true)]
async fn a_bolt_that_batches_by_time_gets_exactly_max_spout_pending() {
    let mut topology = backlog();
    topology.max_spout_pending(3_000);
    topology.bolt("b", || Batcher { size: usize::MAX, held: Vec::new() }).tick(Duration::from_secs(20)).shuffle("s");
    let slot = start(topology, &simulated()).await;
    assert_eq!(acked_in(&slot, 201).await, 30_000);
}

/// Takes 8 to 16 s per call, however many calls are in flight.
struct Remote(Arc<Log<()>>);

impl AsyncBolt for Remote {
    async fn execute(&self, tuple: &OwnedTuple, _: &mut AsyncCollector) -> Result {
        let n = tuple.view().get::<i64>(0)?.unsigned_abs();
        tokio::time::sleep(Duration::from_millis(8_000 + n * 7_919 % 8_000)).await;
        Ok(())
    }

    async fn tick(&self, _: &mut AsyncCollector) -> Result {
        self.0.push(());
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn latency_that_is_not_caused_by_queueing_does_not_throttle_the_spout() {
    let (mut topology, ticks) = (backlog(), Log::new());
    let log = ticks.clone();
    topology.async_bolt("b", move || Remote(log.clone())).shuffle("s").tick(Duration::from_secs(1));
    let slot = start(topology, &simulated()).await;
    pass_seconds(120).await;
    let acked = acked_in(&slot, 240).await;
    assert!(acked >= 18_000, "1,000 calls in flight allow 20,000, got {acked}");
    assert_eq!(slot.delivery_stats().timed_out, 0);
    assert!(ticks.len() >= 340, "{} ticks", ticks.len());
}
