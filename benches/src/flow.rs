//! Components of the cluster benchmarks: a fixed-rate spout, a pass-through bolt and a sink that counts by key. The
//! sink measures latency from the time at which each event was due.
//!
//! Settings: `dir` (folder for the gauge files), `rate` (events per second per spout) and `keys` (number of keys). If
//! the folder has a file named `sum`, each sink reports the total in its keyed state.

use std::path::PathBuf;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use squall::{
    Bolt, BoltContext, Collector, Declarer, FailureKind, Next, Result, Spout, SpoutCollector, SpoutContext,
    StateHandle, Tuple,
};

use crate::gauge::{BUCKETS, Gauge, bucket};

/// Up to this rate, in events per second, a source is woken for each event.
const SINGLY: f64 = 10_000.0;
/// The wake-up interval at higher rates. Ten times as many wake-ups would saturate the machine at half its throughput.
const TOGETHER: Duration = Duration::from_millis(1);
/// The interval between writes of a gauge file. A sink needs ticks at this interval.
pub const PUBLISH: Duration = Duration::from_millis(10);

/// Returns the wall-clock time in nanoseconds, which all processes on a machine share.
fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

#[derive(Tuple)]
struct Event {
    key: i64,
    due: i64,
}

/// Emits at a fixed rate regardless of progress downstream, and replays failed events.
#[derive(Default)]
pub struct Source {
    rate: f64,
    keys: i64,
    began: i64,
    emitted: i64,
    again: Vec<(i64, i64)>,
    gauge: Option<Gauge>,
    published: i64,
    /// The thread that wakes the spout exits when this is dropped.
    alive: Arc<()>,
}

impl Source {
    fn due(&self, number: i64) -> i64 {
        self.began + (number as f64 / self.rate * 1e9) as i64
    }

    /// Returns the number and due time of the next event, if one is due.
    fn take(&mut self, now: i64) -> Option<(i64, i64)> {
        if let Some(again) = self.again.pop() {
            return Some(again);
        }
        let (number, due) = (self.emitted, self.due(self.emitted));
        (due <= now).then(|| {
            self.emitted += 1;
            (number, due)
        })
    }

    fn count(&mut self, number: usize) {
        self.gauge.as_mut().expect("open has set it").add(number, 1);
    }
}

impl Spout for Source {
    type Id = (i64, i64);

    fn declare(&self, streams: &mut Declarer) {
        streams.emits::<Event>();
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        let dir: PathBuf = context.required_setting("dir")?;
        (self.rate, self.keys) = (context.required_setting("rate")?, context.required_setting("keys")?);
        let name = format!("source-{}-{}", context.task(), now());
        self.gauge = Some(Gauge::create(&dir.join(name), 3)?);
        self.began = now();
        let (waker, alive) = (context.waker(), Arc::downgrade(&self.alive));
        let pause = if self.rate > SINGLY { TOGETHER } else { Duration::from_secs_f64(1.0 / self.rate) };
        let began = std::time::Instant::now();
        std::thread::Builder::new().name("source".to_owned()).spawn(move || {
            let mut number = 0;
            while alive.strong_count() > 0 {
                number += 1;
                sleep((pause * number).saturating_sub(began.elapsed()));
                waker.wake();
            }
        })?;
        Ok(())
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, (i64, i64)>) -> Result<Next> {
        let now = now();
        for _ in 0..out.capacity() {
            let Some((number, due)) = self.take(now) else { break };
            out.emit_with((number, due), Event { key: number % self.keys, due });
            self.count(0);
        }
        if now - self.published > PUBLISH.as_nanos() as i64 {
            self.published = now;
            self.gauge.as_ref().expect("open has set it").publish()?;
        }
        Ok(Next::Wait)
    }

    fn deactivate(&mut self) {
        // A failed write shows in the results, as fewer events emitted than received.
        let _ = self.gauge.as_ref().expect("open has set it").publish();
    }

    fn ack(&mut self, _: (i64, i64)) {
        self.count(1);
    }

    fn fail(&mut self, event: (i64, i64), _: FailureKind) {
        self.count(2);
        self.again.push(event);
    }
}

/// Forwards each event.
pub struct Pass;

impl Bolt for Pass {
    fn declare(&self, streams: &mut Declarer) {
        streams.emits::<Event>();
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        out.emit(tuple.read::<Event>()?);
        Ok(())
    }
}

/// Counts events by key, and records their latencies.
#[derive(Default)]
pub struct Sink {
    dir: PathBuf,
    task: u16,
    counts: Option<StateHandle<i64, i64>>,
    gauge: Option<Gauge>,
    told: bool,
}

impl Bolt for Sink {
    fn declare(&self, streams: &mut Declarer) {
        streams.keyed_state::<i64, i64>("counts");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.dir = context.required_setting("dir")?;
        self.task = context.task().get();
        self.counts = Some(context.keyed_state("counts")?);
        let name = format!("sink-{}-{}", self.task, now());
        self.gauge = Some(Gauge::create(&self.dir.join(name), 1 + BUCKETS)?);
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let Event { key, due } = tuple.read()?;
        *out.state(self.counts.as_ref().expect("prepare has set it")).get_or_default(&key) += 1;
        let gauge = self.gauge.as_mut().expect("prepare has set it");
        gauge.add(0, 1);
        gauge.add(1 + bucket(u64::try_from((now() - due) / 1_000).unwrap_or(0)), 1);
        Ok(())
    }

    fn tick(&mut self, out: &mut Collector<'_>) -> Result {
        self.gauge.as_ref().expect("prepare has set it").publish()?;
        let asked = self.dir.join("sum").exists();
        if asked && !self.told {
            let counts = self.counts.as_ref().expect("prepare has set it");
            let groups = out.state_groups(counts);
            let sum: i64 = groups.map(|group| group.iter().map(|(_, count)| *count).sum::<i64>()).sum();
            let mut told = Gauge::create(&self.dir.join(format!("told-{}", self.task)), 1)?;
            told.add(0, u64::try_from(sum).unwrap_or(0));
            told.publish()?;
        }
        self.told = asked;
        Ok(())
    }
}
