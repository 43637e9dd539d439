//! Checkpoints of state in the state store.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use squall::store::Store as _;
use squall::testing::{EPOCH, simulate};
use squall::{
    Bolt, BoltContext, Checkpoints, Collector, Declarer, EventTime, MapState, OnError, Options, Program, Result,
    Runner, STATE_MEMORY_SETTING, SortKey, SourceSettings, StoredTimers, TimeDomain, Timer, TopologyBuilder, Tuple,
    Value, ValueState,
};
use squall_engine::edges::EdgeIds;
use squall_runtime::checkpoint::{Ended, LocalRun};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::parts::{SlowStore, Target};
use crate::connectors::memory::{Record, Topic, at};

const MINUTE: Duration = Duration::from_secs(60);

/// Keeps every copy of each number. At the end of the input, emits the number, its count and its stored copies.
#[derive(Default)]
struct Copies(Option<(ValueState<i64>, MapState<String>, StoredTimers)>);

impl Bolt for Copies {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["n", "count", "copies"]);
        streams.value_state::<i64>("counts").map_state::<String>("copies").stored_timers("end", TimeDomain::Event);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.0 = Some((context.value_state("counts")?, context.map_state("copies")?, context.stored_timers("end")?));
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let ((counts, copies, timers), key) = (self.0.unwrap(), &tuple.values()[..1]);
        let count = counts.get_or_insert_with(out, key, || 0)?;
        *count += 1;
        let sort = SortKey::new().int(*count);
        copies.insert(out, key, &sort, &"x".repeat(400))?;
        Ok(timers.set(out, key, at(1_000_000))?)
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let (counts, copies, timers) = self.0.unwrap();
        let key = timers.key(timer).ok_or("another handle")?;
        let count = counts.remove(out, key)?.ok_or("a timer fired twice")?;
        let copies = copies.scan(out, key, .., usize::MAX)?.len() as i64;
        out.emit((key[0].clone(), count, copies));
        Ok(())
    }
}

fn program(topic: &Topic, rate: Option<f64>, target: &Target, tasks: u32, memory: &str) -> Program {
    let mut settings = SourceSettings::default().event_time(EventTime::new("at", Duration::from_secs(1)));
    settings.rate = rate;
    let mut topology = TopologyBuilder::new("t");
    topology.key_groups(16).checkpoints(Checkpoints::new(Duration::from_millis(50)));
    topology.config(STATE_MEMORY_SETTING, memory);
    topology.source("in", settings, topic.source());
    topology.bolt("copies", Copies::default).parallelism(tasks).fields("in", ["n"]);
    topology.sink("out", OnError::Reject, target.sink()).global("copies");
    topology.build().unwrap()
}

fn expected(rows: i64, copies: i64) -> Vec<Vec<Value>> {
    (0..rows).map(|n| vec![n.into(), copies.into(), copies.into()]).collect()
}

async fn start(program: &Program) -> LocalRun {
    let options = Options { one_thread: true, seed: Some(1), epoch: Some(EPOCH), ..Options::default() };
    LocalRun::start(program, &options, Duration::ZERO).await.unwrap()
}

/// Runs generations of random lengths and parallelisms until one finishes. Some live on as zombies.
async fn history(seed: u64, target: &Target) {
    let mut random = EdgeIds::new(seed);
    let mut draw = move |below: u64| (random.next().to_bits() >> 32) % below;
    let (topic, store) = (Topic::bounded([0..300, 0..300, 0..300]), Arc::new(SlowStore::default()));
    let mut zombies = JoinSet::new();
    for generation in 0.. {
        let memory = ["100KiB", "1GiB"][draw(2) as usize];
        let mut run =
            start(&program(&topic, Some(1_000.0), target, 1 + draw(3) as u32, memory).with_store(store.clone())).await;
        let life = if generation < 25 { Duration::from_millis(draw(260)) } else { MINUTE };
        match timeout(life, &mut run.ended).await {
            Ok(ended) => return assert_eq!(ended.unwrap(), Ended::Finished, "seed {seed}"),
            Err(_) if life == MINUTE => panic!("seed {seed} hangs: {:?}", run.coordinator.stats()),
            Err(_) if draw(3) > 0 => drop(run.slot.kill().await),
            Err(_) => {
                let frozen = Duration::from_millis(draw(2) * 150);
                zombies.spawn(async move {
                    sleep(frozen).await;
                    let _ = (&mut run.ended).await;
                    run.slot.kill().await;
                });
            }
        }
    }
}

#[test]
fn stored_state_is_exact_wherever_a_generation_ends() {
    for seed in 0..15 {
        let target = Target::default();
        simulate(|| history(seed, &target));
        assert!(target.sorted() == expected(300, 3), "seed {seed}");
    }
}

#[test]
fn a_full_store_pauses_the_sources_until_it_has_room() {
    // With the first rate, only the manifest needs a file.
    for (rate, rows) in [(10.0, 600), (1_000.0, 6_000)] {
        let (topic, target, store) =
            (Topic::bounded([0..rows, 0..0]), Target::default(), Arc::new(SlowStore::default()));
        store.is_full.store(true, Relaxed);
        simulate(|| async {
            let mut run = start(&program(&topic, Some(rate), &target, 1, "1GiB").with_store(store.clone())).await;
            assert!(timeout(MINUTE, &mut run.ended).await.is_err());
            let cause = &run.coordinator.stats().issues()[0].cause;
            assert_eq!(
                cause,
                "checkpoint 1 is late, but all earlier output is committed: the sources are paused until the store has \
                 room: no space left"
            );
            let executed = run.slot.monitor().snapshot().component("copies").unwrap().total.executed;
            assert!(executed < rows as u64 / 2, "{executed} rows");
            store.is_full.store(false, Relaxed);
            (&mut run.ended).await.unwrap();
        });
        assert!(target.sorted() == expected(rows, 1));
    }
}

#[test]
fn a_generation_that_begins_with_a_full_store_reports_that_its_output_is_committed() {
    let (topic, target, store) = (Topic::live([0..9_000, 0..0]), Target::default(), Arc::new(SlowStore::default()));
    let program = program(&topic, Some(4_000.0), &target, 1, "1GiB").with_store(store.clone());
    simulate(|| async {
        let mut run = start(&program).await;
        assert!(timeout(Duration::from_secs(1), &mut run.ended).await.is_err());
        assert!(run.coordinator.stats().checkpoint > 0);
        run.slot.kill().await;
        store.is_full.store(true, Relaxed);
        let mut run = start(&program).await;
        assert!(timeout(MINUTE, &mut run.ended).await.is_err());
        let stats = run.coordinator.stats();
        assert!(
            stats.completed == 0 && stats.issues()[0].cause.contains("all earlier output is committed"),
            "{stats:?}"
        );
    });
}

#[test]
fn runs_that_the_store_has_lost_are_uploaded_again() {
    let (topic, target, store) = (Topic::live([0..300, 0..300]), Target::default(), Arc::new(SlowStore::default()));
    let program = program(&topic, None, &target, 2, "1GiB").with_store(store.clone());
    simulate(|| async {
        let mut run = start(&program).await;
        assert!(timeout(Duration::from_secs(2), &mut run.ended).await.is_err());
        let mut lost = store.list_files().await.unwrap();
        lost.retain(|name| name.contains("-run"));
        assert!(!lost.is_empty());
        // The deletion applies even if its answer is lost.
        let _ = store.delete_files(&lost).await;
        assert!(timeout(Duration::from_secs(2), &mut run.ended).await.is_err());
        run.slot.kill().await;
        topic.state().bounded = true;
        start(&program).await.ended.await.unwrap();
    });
    assert!(target.sorted() == expected(300, 2));
}

/// Runs with real threads until the bolt has received `rows` rows, or to the end of the input.
fn run(program: Program, folder: &Path, rows: u64) -> squall::Outcome {
    let runner = Runner::new(program).options(Options { cores: 2, ..Options::default() }).state_dir(folder);
    let (stopper, mut is_stopped) = (runner.stopper(), false);
    let stop_when_read = move |progress: &squall::Progress<'_>| {
        let executed = progress.snapshot.component("copies").map_or(0, |it| it.total.executed);
        if executed >= rows && !std::mem::replace(&mut is_stopped, true) {
            stopper.stop();
        }
    };
    let runner = runner.without_signals().drain_timeout(MINUTE * 2).every(Duration::from_millis(5), stop_when_read);
    let outcome = runner.run().unwrap();
    assert!(outcome.is_success(), "{outcome}\n{}", outcome.report());
    outcome
}

/// Replaces a file with a damaged copy, because the checkpoint may share the original. Returns `false` if it is gone or
/// still too short, because it belongs to a background merge that has outlived the run.
fn flip_a_bit(path: &Path) -> bool {
    let flip = || {
        let mut bytes = std::fs::read(path)?;
        *bytes.get_mut(1_000).ok_or(ErrorKind::UnexpectedEof)? ^= 1;
        std::fs::remove_file(path)?;
        std::fs::write(path, bytes)
    };

    match flip() {
        Ok(()) => true,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => false,
        Err(error) => panic!("cannot damage {}: {error}", path.display()),
    }
}

#[test]
fn state_beyond_memory_resumes_from_its_local_files_even_if_they_are_damaged() {
    let (topic, target) = (Topic::live([0..10_000, 0..0]), Target::default());
    let folder = tempfile::tempdir().unwrap();
    let first = run(program(&topic, None, &target, 2, "4MiB"), folder.path(), 10_000);
    let metrics = &first.last.component("copies").unwrap().user;
    assert!(metrics.gauges["state_keys"] == 20_000 && metrics.gauges["state_disk_bytes"] > 1 << 20, "{metrics:?}");
    assert!(metrics.counters["state_uploaded_bytes"] > 4_000_000, "{metrics:?}");

    let files = folder.path().join("runs").read_dir().unwrap();
    let damaged = files.filter(|entry| flip_a_bit(&entry.as_ref().unwrap().path())).count();
    assert!(damaged > 0);

    topic.append(0, (0..10_000).map(|n| Record::Row(n, Some(at(10_000 + n)))));
    topic.state().bounded = true;
    run(program(&topic, None, &target, 3, "4MiB"), folder.path(), u64::MAX);
    let rows = target.sorted();
    assert!(rows == expected(10_000, 2), "{} rows from {:?}", rows.len(), rows.first());
}
