//! Keyed timers, `flush`, delayed watermarks and idle spouts in one slot.

use std::sync::Arc;
use std::time::Duration;

use squall::testing::BoltHarness;
use squall::{
    Bolt, BoltContext, Collector, Declarer, Next, Replay, ReplayPolicy, Result, SpoutCollector, TimeDomain, Timer,
    TimerHandle, Timestamp, TopologyBuilder, Tuple,
};

use crate::common::*;

fn at(micros: i64) -> Timestamp {
    Timestamp::from_micros(micros)
}

/// Sets a timer for each number `n`: at event time `n`, or in `n` seconds. Emits `n` when it fires.
#[derive(Clone)]
struct Alarm {
    domain: TimeDomain,
    timers: Option<TimerHandle<i64>>,
    fired: Arc<Log<i64>>,
}

impl Alarm {
    fn new(domain: TimeDomain) -> Self {
        Self { domain, timers: None, fired: Log::new() }
    }

    fn factory(&self) -> impl Fn() -> Self + Send + Sync + 'static {
        let alarm = self.clone();
        move || alarm.clone()
    }
}

impl Bolt for Alarm {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["n"]).timers::<i64>("alarms", self.domain);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.timers = Some(context.timers("alarms")?);
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let n: i64 = tuple.get(0)?;
        let due = if self.domain == TimeDomain::Event { at(n) } else { out.now() + Duration::from_secs(n.try_into()?) };
        out.set_timer(&self.timers.expect("prepared"), &n, due);
        Ok(())
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let n = *timer.key(&self.timers.expect("prepared")).ok_or("another handle")?;
        assert_ne!(n, -13, "unlucky");
        self.fired.push(n);
        out.emit((n,));
        Ok(())
    }
}

/// Logs rows as `Ok` and watermarks as `Err`.
type Seen = Log<std::result::Result<i64, i64>>;

fn watch(here: &Here<'_, Seen>, event: Event<'_>, _: &mut Collector<'_>) -> Result {
    match event {
        Event::Watermark(to) => here.log.push(Err(to.micros())),
        row => row.n().into_iter().for_each(|n| here.log.push(Ok(n))),
    }
    Ok(())
}

fn values(reacted: &squall::testing::Reacted) -> Vec<i64> {
    reacted.rows.iter().map(|row| row.values()[0].as_i64().expect("a number")).collect()
}

#[test]
fn event_timers_fire_once_in_order_and_survive_a_panic() {
    let mut bolt = BoltHarness::new(Alarm::new(TimeDomain::Event).factory()).input(["n"]).keyed(["n"]);
    for n in [30, 10, -13, 20, 10] {
        bolt.execute((n,));
    }
    let first = bolt.watermark(at(20));
    assert_eq!(values(&first), [10, 20]);
    assert!(first.failure.unwrap().contains("unlucky"));
    bolt.execute((5,));
    assert_eq!(values(&bolt.fire_timers()), [5]);
    assert_eq!(values(&bolt.watermark(Timestamp::MAX)), [30]);
}

#[test]
fn processing_timers_follow_the_harness_clock() {
    let mut bolt = BoltHarness::new(Alarm::new(TimeDomain::Processing).factory()).input(["n"]).keyed(["n"]);
    bolt.execute((2,));
    assert!(bolt.watermark(Timestamp::MAX).rows.is_empty());
    bolt.advance(Duration::from_secs(2));
    assert_eq!(values(&bolt.fire_timers()), [2]);
}

#[test]
fn timers_need_keyed_inputs() {
    let mut bolt = BoltHarness::new(Alarm::new(TimeDomain::Event).factory()).input(["n"]);
    assert!(bolt.prepare().unwrap_err().chain().contains("which has no key"));
}

#[tokio::test(start_paused = true)]
async fn a_processing_timer_wakes_an_idle_lane() {
    let (alarm, mut topology) = (Alarm::new(TimeDomain::Processing), TopologyBuilder::new("t"));
    topology.spout("s", count(&Fates::new(), 4));
    topology.bolt("alarm", alarm.factory()).tasks(2).fields("s", ["n"]);
    let _slot = start(topology, &simulated()).await;
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    assert_eq!(alarm.fired.all(), [0, 1, 2]);
    pass_seconds(1).await;
    assert_eq!(alarm.fired.all(), [0, 1, 2, 3]);
}

#[tokio::test]
async fn many_timers_fire_with_bounded_output_before_the_watermark() {
    const TIMERS: i64 = 40_000;
    let (alarm, seen, mut topology) = (Alarm::new(TimeDomain::Event), Seen::new(), TopologyBuilder::new("t"));
    let (fired, ahead) = (alarm.fired.clone(), Log::new());
    let record = ahead.clone();
    let watch = move |here: &Here<'_, Seen>, event: Event<'_>, out: &mut Collector<'_>| {
        record.push(fired.len() - here.log.len());
        watch(here, event, out)
    };
    topology.spout("s", count(&Fates::new(), TIMERS));
    topology.bolt("alarm", alarm.factory()).fields("s", ["n"]);
    topology.bolt("end", each_event(&seen, NONE, watch)).global("alarm");
    run_on(topology, &one_core()).await;
    assert!(seen.all().into_iter().eq((0..TIMERS).map(Ok).chain([Err(i64::MAX)])));
    assert!(ahead.all().into_iter().max() < Some(8_192), "at most an inbox and a few batches are in flight");
}

/// Counts rows and emits the count on `flush`. Delays its watermark by 5 µs.
#[derive(Default)]
struct Combine(i64);

impl Bolt for Combine {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["n"]);
    }

    fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        self.0 += 1;
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        if self.0 > 0 {
            out.emit((std::mem::take(&mut self.0),));
        }
        Ok(())
    }

    fn watermark_delay(&self) -> Duration {
        Duration::from_micros(5)
    }

    fn buffers_rows(&self) -> bool {
        true
    }
}

#[tokio::test(start_paused = true)]
async fn buffered_rows_leave_before_a_watermark_and_before_the_lane_waits() {
    let (seen, mut topology, mut calls) = (Seen::new(), TopologyBuilder::new("t"), 0);
    let next = move |out: &mut SpoutCollector<'_, i64>| {
        calls += 1;
        (0..3).for_each(|n| out.emit((n,)));
        if calls == 1 {
            out.watermark(at(20));
        }
        Ok(if calls == 1 { Next::More } else { Next::Wait })
    };
    topology.spout("s", from(&Fates::new(), ONE, next));
    topology.bolt("combine", Combine::default).tasks(4).local_or_shuffle("s");
    topology.bolt("end", each_event(&seen, NONE, watch)).local_or_shuffle("combine");
    let _slot = start(topology, &simulated()).await;
    pass_seconds(1).await;
    assert_eq!(seen.all(), [Ok(3), Err(15), Ok(3)]);
}

#[tokio::test]
async fn a_lane_that_is_never_idle_flushes_too() {
    let (seen, mut topology) = (Seen::new(), TopologyBuilder::new("t"));
    let next = |out: &mut SpoutCollector<'_, i64>| {
        out.emit((1,));
        Ok(Next::More)
    };
    topology.spout("s", from(&Fates::new(), ONE, next));
    topology.bolt("combine", Combine::default).local_or_shuffle("s");
    topology.bolt("end", each(&seen, NONE, watch)).local_or_shuffle("combine");
    let slot = start(topology, &one_core()).await;
    until("two flushes", || seen.len() >= 2).await;
    drain(slot).await;
}

#[tokio::test(start_paused = true)]
async fn replay_goes_idle_only_after_its_failed_row_is_delivered() {
    let (seen, mut topology, mut failed) = (Seen::new(), TopologyBuilder::new("t"), false);
    let quiet = from(&Fates::new(), ONE, |out| {
        out.emit_with(1, (1,));
        out.idle();
        Ok(Next::Wait)
    });
    let busy = from(&Fates::new(), ONE, |out| {
        out.watermark(at(50));
        Ok(Next::Wait)
    });
    let flaky = move |here: &Here<'_, Seen>, event: Event<'_>, out: &mut Collector<'_>| {
        if std::mem::replace(&mut failed, true) { watch(here, event, out) } else { Err("once".into()) }
    };
    let quiet = Arc::new(quiet);
    let replayed = move || {
        let quiet = quiet.clone();
        Replay::new(move || quiet(), ReplayPolicy::default())
    };
    topology.spout("quiet", replayed);
    topology.spout("busy", busy);
    topology.bolt("end", each_event(&seen, NONE, flaky)).shuffle("quiet").shuffle("busy");
    let _slot = start(topology, &simulated()).await;
    pass_seconds(10).await;
    assert_eq!(seen.all(), [Ok(1), Err(50)]);
}
