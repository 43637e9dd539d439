//! Timers and idle marks across slots, migrations and upgrades.

use std::sync::atomic::{AtomicI64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use squall::{
    Bolt, BoltContext, Collector, Declarer, Next, Result, SpoutCollector, StateHandle, TimeDomain, Timer, TimerHandle,
    Timestamp, TopologyBuilder, Tuple,
};
use squall_types::cluster::Revision;

use crate::common::*;
use crate::slots::cluster::*;

const KEYS: i64 = 8;
/// Rows per key and window. Event time advances by 1 µs per row.
const WIDTH: i64 = 10;
/// The rows of this time are kept as tokens, so a migration releases their tasks only a second after its switch.
const KEPT: i64 = 24;
const POLL: Next = Next::WaitFor(Duration::from_millis(10));

fn at(micros: i64) -> Timestamp {
    Timestamp::from_micros(micros)
}

/// Counts each key's rows in tumbling windows.
#[derive(Default)]
struct Windows(Option<(Counts, TimerHandle<i64>)>, Vec<squall::Token>);

/// Row counts by key and window end.
type Counts = StateHandle<(i64, i64), i64>;

impl Bolt for Windows {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["end", "key", "count"]);
        streams.keyed_state::<(i64, i64), i64>("counts").timers::<i64>("ends", TimeDomain::Event);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.0 = Some((context.keyed_state("counts")?, context.timers("ends")?));
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let ((counts, ends), key, time) = (self.0.expect("prepared"), tuple.get::<i64>(0)?, tuple.get::<i64>(1)?);
        let end = (time / WIDTH + 1) * WIDTH;
        *out.state(&counts).get_or_default(&(key, end)) += 1;
        out.set_timer(&ends, &key, at(end));
        if time == KEPT {
            self.1.push(out.keep());
        }
        Ok(())
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let (counts, ends) = self.0.expect("prepared");
        let (key, end) = (*timer.key(&ends).ok_or("another handle")?, timer.at().micros());
        let count = out.state(&counts).remove(&(key, end)).ok_or("no window")?;
        out.emit((end, key, count));
        Ok(())
    }
}

/// A spout that emits one row per key and time up to a limit, the windows, and a log of their results.
#[derive(Default)]
struct Job {
    time: Arc<AtomicI64>,
    limit: Arc<AtomicI64>,
    results: Arc<Log<(i64, i64, i64)>>,
}

impl Job {
    fn topology(&self, tasks: u32) -> TopologyBuilder {
        let (time, limit, mut topology) = (self.time.clone(), self.limit.clone(), TopologyBuilder::new("t"));
        let next = move |out: &mut SpoutCollector<'_, i64>| {
            if time.load(SeqCst) < limit.load(SeqCst) {
                let now = time.fetch_add(1, SeqCst);
                (0..KEYS).for_each(|key| out.emit_with(now, (key, now)));
                out.watermark(at(now + 1));
            }
            Ok(POLL)
        };
        let log = |here: &Here<'_, Log<_>>, event: Event<'_>, out: &mut Collector<'_>| {
            let Event::Row(row) = event else { return Ok(()) };
            let is_late = out.current_watermark() >= Some(at(row.get(0)?));
            here.log.push((row.get(0)?, row.get(1)?, if is_late { -1 } else { row.get(2)? }));
            Ok(())
        };
        topology.spout("s", from(&Fates::new(), &[("default", &["key", "time"], false)], next));
        topology.bolt("windows", Windows::default).parallelism(2).tasks(tasks).fields("s", ["key"]);
        topology.bolt("end", each(&self.results, NONE, log)).global("windows");
        topology
    }

    async fn start(&self) -> Cluster {
        Cluster::start(self.topology(4), &simulated(), 2, &by_component(&[("s", 0), ("windows", 1), ("end", 0)])).await
    }

    async fn run_until(&self, time: i64) {
        self.limit.store(time, SeqCst);
        pass_seconds(5).await;
    }

    #[track_caller]
    fn assert_exact(&self, windows: i64) {
        let expected = (1..=windows).flat_map(|window| (0..KEYS).map(move |key| (window * WIDTH, key, WIDTH)));
        assert_eq!(self.results.sorted(), expected.collect::<Vec<_>>());
    }
}

/// Moves one of the two window executors to slot 2.
fn one_moved() -> Place {
    Arc::new(|component, executor| Some(if component == "windows" { 1 + executor as usize } else { 0 }))
}

#[tokio::test(start_paused = true)]
async fn windows_stay_exact_while_their_task_waits_to_move() {
    let job = Job::default();
    let mut cluster = job.start().await;
    job.run_until(KEPT + 1).await;
    job.limit.store(55, SeqCst);
    cluster.change(&one_moved(), None).await;
    job.run_until(55).await;
    job.assert_exact(5);
    job.run_until(80).await;
    job.assert_exact(8);
}

#[tokio::test(start_paused = true)]
async fn event_time_continues_while_a_migration_is_prepared() {
    let job = Job::default();
    let mut cluster = job.start().await;
    cluster.begin_change(&one_moved(), None);
    cluster.start_missing().await;
    cluster.apply_all().await;
    job.run_until(25).await;
    job.assert_exact(2);
}

#[tokio::test(start_paused = true)]
async fn timers_fire_in_a_new_version_with_other_tasks() {
    let (job, step) = (Job::default(), Revision::new(1));
    let old = job.start().await;
    // The last window has all its rows, so only its inherited timers can close it.
    job.run_until(29).await;
    let mut new = old.beside(job.topology(3), &by_component(&[("s", 2), ("windows", 2), ("end", 2)])).await;
    for slot in old.slots.values() {
        slot.close_spouts().await;
        slot.keep(step);
    }
    new.slots[&2].inherit(step, vec![(slot_id(1), address(1))]).await.unwrap();
    new.switch_change();
    new.apply_all().await;
    new.all_done().await;
    job.time.store(30, SeqCst);
    job.run_until(31).await;
    assert_eq!(job.results.sorted()[2 * KEYS as usize..], (0..KEYS).map(|key| (30, key, 9)).collect::<Vec<_>>());
}

/// The next thing for a spout to say: a watermark, or `None` to go idle.
type Order = Arc<Mutex<Option<Option<Timestamp>>>>;

#[tokio::test(start_paused = true)]
async fn idleness_crosses_slots_and_survives_migrations() {
    let (orders, seen, mut topology) = (<[Order; 2]>::default(), Log::new(), TopologyBuilder::new("t"));
    for (name, order) in ["quiet", "busy"].into_iter().zip(orders.clone()) {
        let next = move |out: &mut SpoutCollector<'_, i64>| {
            match order.lock().unwrap().take() {
                Some(Some(to)) => out.watermark(to),
                Some(None) => out.idle(),
                None => {}
            }
            Ok(POLL)
        };
        topology.spout(name, from(&Fates::new(), ONE, next));
    }
    let log = |here: &Here<'_, Log<i64>>, event: Event<'_>, _: &mut Collector<'_>| {
        if let Event::Watermark(to) = event {
            here.log.push(to.micros());
        }
        Ok(())
    };
    topology.bolt("relay", || Pass).fields("quiet", ["n"]);
    topology.bolt("end", each_event(&seen, NONE, log)).global("relay").global("busy");
    let place = by_component(&[("quiet", 0), ("busy", 0), ("relay", 1), ("end", 0)]);
    let mut cluster = Cluster::start(topology, &simulated(), 2, &place).await;
    let say = async |spout: usize, what: Option<i64>| {
        *orders[spout].lock().unwrap() = Some(what.map(at));
        pass_seconds(1).await;
        seen.all().last().copied()
    };
    assert_eq!([say(1, Some(10)).await, say(0, None).await], [None, Some(10)]);
    cluster.change(&by_component(&[("quiet", 0), ("busy", 0), ("relay", 0), ("end", 1)]), None).await;
    assert_eq!(say(1, Some(20)).await, Some(20), "the new lanes have learned that the spout is idle");
    assert_eq!([say(0, Some(5)).await, say(1, Some(40)).await, say(0, Some(30)).await], [20, 20, 30].map(Some));
    assert_eq!([say(0, None).await, say(1, Some(i64::MAX)).await], [Some(40); 2], "an idle spout has not finished");
    assert_eq!(say(0, Some(i64::MAX)).await, Some(i64::MAX));
    assert!(seen.all().is_sorted());
}

/// Logs its floor and peak with each row and watermark.
struct Bounds(Arc<Log<[Option<Timestamp>; 2]>>);

impl Bolt for Bounds {
    fn declare(&self, streams: &mut Declarer) {
        streams.value_state::<i64>("rows");
    }

    fn execute(&mut self, _: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        self.watermark(Timestamp::MIN, out)
    }

    fn watermark(&mut self, _: Timestamp, out: &mut Collector<'_>) -> Result {
        self.0.push([out.watermark_floor(), out.watermark_peak()]);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_that_moves_while_a_split_is_idle_keeps_its_floor_and_peak() {
    use squall::{EventTime, OnLate, SourceSettings};

    use crate::connectors::memory::{Topic, row};

    let (topic, seen, mut topology) = (Topic::live([0..10, 0..100]), Log::new(), TopologyBuilder::new("t"));
    let time = EventTime::new("at", Duration::ZERO).on_late(OnLate::Forward).idle_after(Duration::from_secs(1));
    let log = seen.clone();
    topology.source("in", SourceSettings::default().event_time(time.advance_when_idle(false)), topic.source());
    let relay = each(&Arc::new(()), ONE, |_, event, out| {
        out.emit((event.n(),));
        Ok(())
    });
    topology.bolt("relay", relay).fields("in", ["n"]);
    topology.bolt("bounds", move || Bounds(log.clone())).fields("relay", ["n"]);
    let place = |slot| -> Place { Arc::new(move |component, _| Some(if component == "in" { 0 } else { slot })) };
    let mut cluster = Cluster::start(topology, &simulated(), 3, &place(1)).await;
    for n in 100..110 {
        topic.append(1, [row(n)]);
        pass_seconds(1).await;
    }
    pass_seconds(10).await;
    let [floor, peak] = *seen.all().last().unwrap();
    assert!(floor.is_some() && floor < peak, "{floor:?} {peak:?}");
    let before = seen.all().len();
    cluster.change(&place(2), None).await;
    topic.append(1, [row(200)]);
    pass_seconds(10).await;
    let after = &seen.all()[before..];
    assert!(
        !after.is_empty() && after.iter().all(|it| it[0] == floor && it[1] >= Some(at(99_000_000))),
        "{floor:?} {peak:?} {after:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn sources_in_different_slots_that_pause_together_wait_for_the_oldest() {
    use squall::{EventTime, OnLate, SourceSettings};

    use crate::connectors::memory::{Topic, at, row};

    let mut topology = TopologyBuilder::new("t");
    let time = EventTime::new("at", Duration::ZERO).on_late(OnLate::Forward).advance_when_idle(false);
    let topics = [Topic::live([]), Topic::live([])];
    topics[0].append(0, [row(100)]);
    topics[1].append(0, [row(200)]);
    for (name, topic) in ["old", "new"].into_iter().zip(&topics) {
        topology.source(name, SourceSettings::default().event_time(time.clone()), topic.source());
    }

    let relay = each(&Arc::new(()), ONE, |_, event, out| {
        out.emit((event.n(),));
        Ok(())
    });
    topology.bolt("relay", relay).fields("old", ["n"]);
    let seen = Log::<Timestamp>::new();
    let watch = each_event(&seen, NONE, |here, event, _| {
        if let Event::Watermark(to) = event {
            here.log.push(to);
        }
        Ok(())
    });
    topology.bolt("watch", watch).global("relay").global("new");
    let peak = || seen.all().into_iter().max();

    let place = by_component(&[("old", 0), ("new", 1), ("relay", 1), ("watch", 2)]);
    let _cluster = Cluster::start(topology, &simulated(), 3, &place).await;
    pass_seconds(120).await;
    assert_eq!(peak(), Some(at(100)));

    // The newer source resumes first.
    for n in 201..=210 {
        topics[1].append(0, [row(n)]);
        pass_seconds(1).await;
    }
    topics[0].append(0, [row(101)]);
    pass_seconds(120).await;
    assert_eq!(peak(), Some(at(101)));

    topics[1].append(0, [row(211)]);
    pass_seconds(40).await;
    assert_eq!(peak(), Some(at(211)));
}
