//! Local runs with real threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use squall::{Cause, Checkpoints, Options, Outcome, Runner, SourceSettings, TopologyBuilder};

use super::parts::{Hook, Target, expected, windows};
use crate::connectors::memory::{Table, Topic, copying, row};

fn runner<'a>(topology: TopologyBuilder) -> Runner<'a> {
    let runner = Runner::new(topology.build().unwrap()).options(Options { cores: 2, ..Options::default() });
    runner.without_signals().drain_timeout(Duration::from_secs(120))
}

fn no_hook() -> Hook {
    Arc::new(|_| Ok(()))
}

#[test]
fn a_panic_after_a_state_change_rolls_back_and_counts_nothing_twice() {
    let (topic, target) = (Topic::bounded([0..20_000, 0..20_000, 0..20_000]), Target::default());
    let faults = [5_000, 15_000].map(|n| (n, AtomicBool::new(true)));
    let hook: Hook =
        Arc::new(move |n| match faults.iter().position(|(at, armed)| *at == n && armed.swap(false, Relaxed)) {
            Some(0) => panic!("on purpose"),
            Some(_) => Err("on purpose".into()),
            None => Ok(()),
        });
    let outcome = runner(windows(&topic, None, &target, 2, hook)).run().unwrap();
    assert!(outcome.is_success() && outcome.cause == Cause::Finished, "{outcome}\n{}", outcome.report());
    assert_eq!(target.sorted(), expected(3, 20_000));
    let books = &outcome.books;
    assert!(books.lost > 0 && books.emitted == books.acked + books.lost, "{outcome}");
    assert!(topic.is_committed());
}

#[test]
fn a_stop_closes_no_window_and_the_next_run_resumes_at_another_parallelism() {
    let (topic, target) = (Topic::live([0..120, 0..120]), Target::default());
    let (folder, seen) = (tempfile::tempdir().unwrap(), Arc::new(AtomicUsize::new(0)));
    let counter = seen.clone();
    let hook: Hook = Arc::new(move |_| Ok(_ = counter.fetch_add(1, Relaxed)));
    let first = runner(windows(&topic, None, &target, 2, hook)).state_dir(folder.path());
    let (stopper, mut stopped) = (first.stopper(), false);
    let stop_when_read = move |_: &squall::Progress<'_>| {
        if seen.load(Relaxed) == 240 && !std::mem::replace(&mut stopped, true) {
            stopper.stop();
        }
    };
    let outcome = first.every(Duration::from_millis(5), stop_when_read).run().unwrap();
    assert!(outcome.is_success() && outcome.cause == Cause::Stopped, "{outcome}\n{}", outcome.report());
    assert_eq!((outcome.books.acked, target.state().finished), (240, 0));
    assert!(target.sorted().iter().all(|row| row[0].as_i64() <= Some(100)));

    (0..2).for_each(|partition| topic.append(partition, (120..200).map(row)));
    topic.state().bounded = true;
    for (tasks, rows) in [(3, 160), (1, 0)] {
        let outcome = runner(windows(&topic, None, &target, tasks, no_hook())).state_dir(folder.path()).run().unwrap();
        assert!(outcome.is_success() && outcome.books.acked == rows, "{outcome}\n{}", outcome.report());
        assert_eq!(target.sorted(), expected(2, 200));
    }
}

/// Cleans up only once its flag is set.
struct HeldCleanup(Arc<AtomicBool>);

impl squall::Bolt for HeldCleanup {
    fn execute(&mut self, _: &squall::Tuple<'_>, _: &mut squall::Collector<'_>) -> squall::Result {
        Ok(())
    }

    fn cleanup(&mut self) {
        while !self.0.load(Relaxed) {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

#[test]
fn a_first_stop_request_does_not_cut_short_a_run_that_is_already_ending() {
    let (topic, target) = (Topic::bounded([0..120, 0..120]), Target::default());
    let released = Arc::new(AtomicBool::new(false));
    let (mut topology, flag) = (windows(&topic, None, &target, 1, no_hook()), released.clone());
    topology.bolt("held", move || HeldCleanup(flag.clone())).blocking().shuffle("window");
    let runner = runner(topology);
    let (stopper, mut reports) = (runner.stopper(), 0);
    let stop_while_draining = move |progress: &squall::Progress<'_>| {
        reports += u32::from(progress.draining);
        match reports {
            0 => {}
            1 => stopper.stop(),
            _ => released.store(true, Relaxed),
        }
    };
    let outcome = runner.every(Duration::from_millis(5), stop_while_draining).run().unwrap();
    assert!(outcome.is_success() && outcome.cause == Cause::Finished, "{outcome}\n{}", outcome.report());
    assert_eq!(target.sorted(), expected(2, 120));
}

#[test]
fn a_run_that_resumes_after_the_end_of_its_input_refuses_new_rows() {
    let (topic, target) = (Topic::bounded([0..120, 0..120]), Target::default());
    let folder = tempfile::tempdir().unwrap();
    let run = || runner(windows(&topic, None, &target, 2, no_hook())).state_dir(folder.path()).run().unwrap();
    assert!(run().is_success());
    topic.append(1, [row(500)]);
    // The second attempt shows that the first did not consume the row.
    for _ in 0..2 {
        let outcome = run();
        assert!(outcome.fatal().is_some_and(|cause| cause.contains("`follow = true`")), "{}", outcome.report());
    }
    assert_eq!((target.sorted(), topic.state().committed[&1]), (expected(2, 120), 120));
}

#[test]
fn a_row_that_always_fails_ends_the_run_and_names_its_task() {
    let (topic, target) = (Topic::bounded([0..10, 0..10]), Target::default());
    let outcome: Outcome = runner(windows(&topic, None, &target, 1, Arc::new(|_| Err("poison".into())))).run().unwrap();
    let fatal = outcome.fatal().unwrap();
    assert_eq!(fatal, "component window failed: SQ2902: task 3 of window failed: poison");
    assert!(!outcome.is_success() && target.sorted().is_empty() && topic.state().committed.is_empty());
}

#[test]
fn a_sink_that_is_not_transactional_has_every_row_before_the_source_commits() {
    let (topic, table) = (Topic::bounded([0..1_000, 1_000..2_000]), Table::default());
    topic.state().panic_at = Some(500);
    let mut topology = copying(&topic, SourceSettings::default(), &table);
    topology.checkpoints(Checkpoints::default());
    let outcome = runner(topology).run().unwrap();
    assert!(outcome.is_success() && topic.is_committed(), "{outcome}\n{}", outcome.report());
    let mut numbers = table.sorted();
    numbers.dedup();
    assert_eq!((numbers, table.state().calls.last()), ((0..2_000).collect(), Some(&"close")));
}
