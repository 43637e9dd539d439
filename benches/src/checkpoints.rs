//! The time and memory that a checkpoint and a restore of large keyed state take, in a state directory.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use squall::{
    Bolt, BoltContext, Checkpoints, Collector, Declarer, Discovery, Next, Outcome, Progress, RecordBatch, Result,
    Runner, Source, SourceCollector, SourceSettings, Split, SplitHandle, SpoutContext, StateHandle, Timestamp,
    TopologyBuilder, Tuple, Value,
};

use crate::error::Error;
use crate::harness::{Figures, figures};
use crate::meter::rss_mb;
use crate::tally::Tally;

const BATCH: i64 = 1_024;
/// The interval at which memory is sampled.
const SAMPLE: Duration = Duration::from_millis(10);
const PATIENCE: Duration = Duration::from_secs(600);

/// Emits each key once. It ends only in a run that has restored all keys.
struct Keys {
    count: i64,
    split: Option<(SplitHandle, i64)>,
    is_restored: bool,
    first_poll: Arc<OnceLock<Instant>>,
}

impl Source for Keys {
    type Position = i64;

    fn fields(&self) -> Vec<String> {
        vec!["key".to_owned()]
    }

    fn open(&mut self, _: &mut SpoutContext<'_>) -> Result {
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<i64>> {
        Ok(Discovery::complete(vec![Split::new("keys", 0)]))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, from: i64) -> Result {
        (self.split, self.is_restored) = (Some((split, from)), from == self.count);
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, i64>) -> Result<Next> {
        self.first_poll.get_or_init(Instant::now);
        let Some((split, next)) = self.split.as_mut().filter(|(_, next)| *next < self.count) else {
            return Ok(if self.is_restored { Next::Done } else { Next::Wait });
        };
        let (mut batch, end) = (RecordBatch::new(1), self.count.min(*next + BATCH));
        (*next..end).for_each(|key| batch.push([Value::Int(key)]));
        *next = end;
        out.batch(*split, end, batch);
        Ok(Next::More)
    }
}

struct Count(Tally, Option<StateHandle<i64, u64>>);

impl Bolt for Count {
    fn declare(&self, streams: &mut Declarer) {
        streams.keyed_state::<i64, u64>("counts");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.1 = Some(context.keyed_state("counts")?);
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (Some(counts), [Value::Int(key)]) = (&self.1, tuple.values()) else { return Err("not a key".into()) };
        *out.state(counts).get_or_default(key) += 1;
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        if let Some(counts) = self.1.as_ref().filter(|_| watermark == Timestamp::MAX) {
            self.0.taken(out.state_groups(counts).flat_map(|group| group.iter()).map(|(_, count)| count).sum());
        }
        Ok(())
    }
}

/// Runs a topology to its end or until it is stopped, and checks that it succeeds.
pub fn succeed(runner: Runner<'_>) -> Result<Outcome, Error> {
    let outcome = runner.without_signals().drain_timeout(PATIENCE).run();
    let outcome = outcome.map_err(|error| Error::Connector(error.to_string()))?;
    if outcome.is_success() { Ok(outcome) } else { Err(Error::Connector(outcome.report())) }
}

/// Returns a runner that takes only its last checkpoint, and the time of its source's first poll.
fn runner<'a>(keys: i64, folder: &Path, tally: &Tally) -> Result<(Runner<'a>, Arc<OnceLock<Instant>>), Error> {
    let (mut topology, first_poll, tally) =
        (TopologyBuilder::new("keys"), Arc::<OnceLock<_>>::default(), tally.clone());
    topology.checkpoints(Checkpoints::new(Duration::from_secs(3_600)));
    let shared = first_poll.clone();
    let source = move || Keys { count: keys, split: None, is_restored: false, first_poll: shared.clone() };
    topology.source("keys", SourceSettings::default(), source);
    topology.bolt("count", move || Count(tally.clone(), None)).parallelism(2).fields("keys", ["key"]);
    Ok((Runner::new(topology.build()?).state_dir(folder), first_poll))
}

fn measure(keys: i64) -> Result<Figures, Error> {
    let folder = tempfile::tempdir().map_err(|error| Error::System("a folder", error))?;
    let (tally, mut own_mb, mut peak_mb) = (Tally::default(), None, 0.0_f64);
    let (filling, _) = runner(keys, folder.path(), &tally)?;
    let stopper = filling.stopper();
    let watch = |progress: &Progress<'_>| {
        let counted = progress.snapshot.component("count").map_or(0, |it| it.total.executed);
        if counted == keys.unsigned_abs() {
            let now_mb = rss_mb().unwrap_or(f64::NAN);
            peak_mb = peak_mb.max(now_mb);
            own_mb.get_or_insert_with(|| {
                stopper.stop();
                now_mb
            });
        }
    };
    let checkpoint = succeed(filling.every(SAMPLE, watch))?.drained_in;

    let ((restoring, first_poll), began) = (runner(keys, folder.path(), &tally)?, Instant::now());
    succeed(restoring.every(SAMPLE, |_| peak_mb = peak_mb.max(rss_mb().unwrap_or(f64::NAN))))?;
    let restore = *first_poll.get().ok_or(Error::Shape("the restored source was never polled"))? - began;
    tally.sent(keys.unsigned_abs());
    tally.check("keys")?;
    let own_mb = own_mb.ok_or(Error::Shape("the run ended before all keys were counted"))?;
    Ok(figures([
        ("checkpoint_ms", checkpoint.as_secs_f64() * 1e3),
        ("restore_ms", restore.as_secs_f64() * 1e3),
        ("state_mb", own_mb),
        ("peak_over_state", peak_mb / own_mb),
    ]))
}

/// Compares 10 million integer keys with 1 million.
///
/// # Errors
/// Fails if a run fails, or the restored counts differ from the keys sent.
pub fn run(_: f64) -> Result<Figures, Error> {
    // The allocator keeps freed memory for a while, so the small state comes first.
    let base = measure(1_000_000)?;
    Ok(crate::words::compared(measure(10_000_000)?, base))
}
