//! Crashes, zombies and outages in simulated time, with the real runtime.

use std::sync::Arc;
use std::time::Duration;

use squall::testing::{EPOCH, simulate};
use squall::{Checkpoints, OnError, Options, Program, SourceSettings, Value};
use squall_component::program::ProgramExt as _;
use squall_engine::edges::EdgeIds;
use squall_runtime::checkpoint::{Ended, LocalRun};
use squall_types::topology::rebuild::BACKLOG_LIMIT;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::parts::{SlowStore, Target, expected, windows};
use crate::connectors::memory::{Record, Topic, reading, row};

const MINUTE: Duration = Duration::from_secs(60);

async fn start(program: &Program) -> LocalRun {
    let options = Options { one_thread: true, seed: Some(1), epoch: Some(EPOCH), ..Options::default() };
    LocalRun::start(program, &options, Duration::ZERO).await.unwrap()
}

/// Runs a generation for `time`, and kills it.
async fn crash_after(mut run: LocalRun, time: Duration) {
    assert!(timeout(time, &mut run.ended).await.is_err(), "the generation ended early");
    run.slot.kill().await;
}

/// Returns a program that copies a topic to a target.
fn copying(topic: &Topic, settings: SourceSettings, target: &Target, interval: Duration) -> Program {
    let mut topology = reading(topic, settings);
    topology.checkpoints(Checkpoints::new(interval));
    topology.sink("out", OnError::Reject, target.sink()).global("in");
    topology.build().unwrap().with_default_store()
}

fn numbers(target: &Target) -> Vec<i64> {
    target.sorted().iter().map(|row| row[0].as_i64().unwrap()).collect()
}

/// Runs generations of random lengths and parallelisms until one finishes. Some live on as zombies.
async fn history(seed: u64, target: &Target, letters: &Target) {
    let mut random = EdgeIds::new(seed);
    let mut draw = move |below: u64| (random.next().to_bits() >> 32) % below;
    let (topic, store) = (Topic::bounded([0..300, 0..300, 0..300]), Arc::new(SlowStore::default()));
    let mut zombies = JoinSet::new();
    for generation in 0.. {
        let mut topology = windows(&topic, Some(1_500.0), target, 1 + draw(3) as u32, Arc::new(|_| Ok(())));
        topology.sink("letters", OnError::Reject, letters.sink()).global(("out", "rejected"));
        let mut run = start(&topology.build().unwrap().with_store(store.clone())).await;
        let life = if generation < 25 { Duration::from_millis(draw(220)) } else { MINUTE };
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
fn output_and_dead_letters_are_exactly_once_wherever_a_generation_ends() {
    let mut repeated = 0;
    for seed in 0..40 {
        let (target, letters) = (Target::default(), Target::default());
        // The last window's rejects need a checkpoint after the final one.
        let refused = Value::Int(if seed % 2 == 0 { 100 } else { 300 });
        target.state().refused = Some(refused.clone());
        simulate(|| history(seed, &target, &letters));
        let (bad, good): (Vec<_>, Vec<_>) = expected(3, 300).into_iter().partition(|row| row[0] == refused);
        assert_eq!(target.sorted(), good, "seed {seed}");
        let mut distinct = letters.sorted();
        distinct.dedup();
        assert_eq!((letters.state().rows.len(), distinct.len()), (bad.len(), bad.len()), "seed {seed}");
        repeated += target.state().repeated;
    }
    assert!(repeated > 0, "no history repeated a commit");
}

#[test]
fn no_row_overtakes_the_output_that_a_task_owes_from_before_a_rescale() {
    for (before, after) in [(1, 2), (2, 3), (3, 2)] {
        let topic = Topic::live([0..0, 0..0]);
        let target = Target::default();
        let store = Arc::new(SlowStore::default());

        let run_with = async |tasks: u32, rows: std::ops::Range<i64>| {
            let mut topology = reading(&topic, SourceSettings::default());
            topology.checkpoints(Checkpoints::new(Duration::from_millis(50)));
            let sink = topology.sink("out", OnError::Reject, target.sink());
            sink.parallelism(tasks).set(&BACKLOG_LIMIT, 1 << 20).fields("in", ["n"]);

            topic.append(0, rows.map(row));
            let mut run = start(&topology.build().unwrap().with_store(store.clone())).await;
            assert!(timeout(MINUTE, &mut run.ended).await.is_err());
            assert!(topic.is_committed(), "checkpoints must go on");
            run
        };

        simulate(|| async {
            target.state().is_down = true;
            run_with(before, 0..20).await.slot.kill().await;

            // Only the first task still fails. The second run shows that a checkpoint remembers the rescale.
            target.state().is_down = false;
            target.state().cut_off_task = Some(0);
            run_with(after, 20..40).await.slot.kill().await;
            let run = run_with(after, 40..60).await;
            assert!(numbers(&target).iter().all(|n| *n < 20), "{before} to {after}: {:?}", numbers(&target));

            target.state().cut_off_task = None;
            crash_after(run, MINUTE).await;
        });
        assert_eq!(numbers(&target), Vec::from_iter(0..60), "{before} to {after}");
    }
}

#[test]
fn a_source_that_starts_at_the_latest_record_keeps_that_start_without_a_checkpoint() {
    let (topic, target) = (Topic::live([0..5, 0..0]), Target::default());
    topic.state().latest = true;
    let program = copying(&topic, SourceSettings::default(), &target, MINUTE);
    simulate(|| async {
        crash_after(start(&program).await, Duration::from_secs(1)).await;
        topic.append(0, (5..8).map(row));
        topic.append(2, (8..10).map(row));
        crash_after(start(&program).await, MINUTE * 3 / 2).await;
    });
    assert_eq!(numbers(&target), [5, 6, 7, 8, 9]);
}

#[test]
fn a_checkpoint_in_the_middle_of_a_batch_resumes_at_the_next_record() {
    let records = (0..60).map(|n| if n % 4 == 1 { Record::Bad } else { row(n) });
    let (topic, target) = (Topic::of(records), Target::default());
    let program = copying(&topic, SourceSettings::default().rate(10.0), &target, Duration::from_secs(1));
    simulate(|| async {
        for _ in 0..3 {
            crash_after(start(&program).await, Duration::from_millis(1_500)).await;
        }
        assert!(target.state().rows.len() >= 20 && topic.state().committed.is_empty(), "{:?}", numbers(&target));
        start(&program).await.ended.await.unwrap();
    });
    assert_eq!(numbers(&target), (0..60).filter(|n| n % 4 != 1).collect::<Vec<_>>());
}

#[test]
fn a_sink_outage_makes_the_checkpoint_late_and_names_the_task() {
    let (topic, target) = (Topic::bounded([0..10, 10..20]), Target::default());
    target.state().is_down = true;
    let program = copying(&topic, SourceSettings::default(), &target, Duration::from_secs(1));
    simulate(|| async {
        let mut run = start(&program).await;
        assert!(timeout(MINUTE, &mut run.ended).await.is_err());
        let issue = &run.coordinator.stats().issues()[0];
        assert_eq!(issue.cause, "checkpoint 1 is late: task 2 of out has not committed its output");
        target.state().is_down = false;
        (&mut run.ended).await.unwrap();
        assert_eq!(run.coordinator.stats().issues(), []);
    });
    assert_eq!((numbers(&target), target.state().finished), ((0..20).collect(), 1));
}

#[test]
fn a_failed_background_commit_is_repeated_in_the_foreground() {
    let (topic, target) = (Topic::bounded([0..20_000, 20_000..40_000]), Target::default());
    target.state().max_bytes = Some(10_000);
    target.state().background_commits = Some(0);
    let program = copying(&topic, SourceSettings::default(), &target, MINUTE * 60);
    simulate(|| async { timeout(MINUTE, start(&program).await.ended).await.unwrap().unwrap() });
    assert_eq!(numbers(&target), (0..40_000).collect::<Vec<_>>());
    assert!(target.state().background_commits > Some(3));
}

#[test]
fn a_sink_with_too_much_output_gets_a_checkpoint_early() {
    let (topic, target) = (Topic::bounded([0..20_000, 20_000..40_000]), Target::default());
    target.state().max_bytes = Some(10_000);
    let program = copying(&topic, SourceSettings::default(), &target, MINUTE * 60);
    simulate(|| async { timeout(MINUTE, start(&program).await.ended).await.unwrap().unwrap() });
    assert_eq!(numbers(&target), (0..40_000).collect::<Vec<_>>());
    assert!(target.state().largest_commit < 10_000, "{} rows in one commit", target.state().largest_commit);
}
