//! Tests that `Replay` buffers each row until it is acked, and accounts for every row.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use squall::testing::{SpoutHarness, simulate};
use squall::{Delivery, FailureKind, Replay, ReplayPolicy, Undelivered};

use crate::common::{run_on, simulated, start, until};
use crate::replay::kit::{Log, Numbers, Run, Shared, Source, lock, policy};

fn numbers(limit: i64) -> Vec<i64> {
    (0..limit).collect()
}

#[test]
fn rows_that_fail_twice_are_acked_at_the_third_try_and_the_inner_spout_hears_of_that_alone() {
    let run =
        Run::new(Source::new(1_000, policy(5)), |_, times, _| if times < 3 { Err("not yet".into()) } else { Ok(()) });
    let (outcome, log) = run.ends();
    let mut log = lock(&log);
    log.acked.sort_unstable();
    assert_eq!(log.acked, numbers(1_000));
    assert!(log.failed.is_empty() && log.letters.is_empty());
    assert!(log.seen.values().all(|times| *times == 3));
    let books = outcome.books;
    assert_eq!((books.emitted, books.acked, books.failed, books.left), (3_000, 1_000, 2_000, 0));
    assert_eq!(books.given_up, 0, "all that failed was emitted again");
}

#[test]
fn a_row_that_always_fails_goes_to_the_dead_letters_after_its_last_failure() {
    let work = |number, times, _: &mut squall::Collector<'_>| match number % 10 {
        7 if number == 97 && times == 3 => panic!("poison at try {times}"),
        7 => Err(format!("poison at try {times}").into()),
        _ => Ok(()),
    };
    for blocking in [false, true] {
        let (outcome, log) = Run::new(Source { blocking, ..Source::new(100, policy(3)) }, work).ends();
        let mut log = lock(&log);
        for (letter, error) in log.letters.iter().zip(&log.errors) {
            let error = error.as_deref().expect("the bolt returned one, or panicked");
            assert_eq!(error.starts_with("panicked: "), letter.0 == 97, "{error}");
            assert!(error.contains("poison at try 3"), "what the last failure said: {error}");
        }
        log.letters.sort_unstable_by_key(|letter| letter.0);
        log.failed.sort_unstable_by_key(|failed| failed.0);
        let poison = || (0..100).filter(|number| number % 10 == 7);
        let given_up = Undelivered::GivenUp(FailureKind::Failed);
        assert_eq!(log.letters, poison().map(|number| (number, 3, given_up)).collect::<Vec<_>>());
        assert_eq!(log.failed, poison().map(|number| (number, FailureKind::Failed)).collect::<Vec<_>>());
        assert_eq!((log.acked.len(), outcome.books.failed, outcome.books.given_up), (90, 30, 10));
    }
}

#[tokio::test(start_paused = true)]
async fn a_row_that_times_out_is_emitted_again() {
    let held = Arc::new(Mutex::new(Vec::new()));
    let hold = move |_, times, out: &mut squall::Collector<'_>| {
        if times == 1 {
            held.lock().unwrap().push(out.keep());
        }
        Ok(())
    };
    let mut run = Run::new(Source::new(20, policy(5)), hold);
    run.topology.message_timeout(Duration::from_millis(50));
    let (stats, _) = run_on(run.topology, &simulated()).await;
    assert_eq!((stats.timed_out, stats.acked), (20, 20));
    assert_eq!(lock(&run.log).acked.len(), 20);
}

/// Rows that fail wait for an hour.
fn patient() -> ReplayPolicy {
    let hour = Duration::from_secs(3_600);
    ReplayPolicy { base: hour, max: hour, ..policy(5) }
}

#[test]
fn a_drain_emits_rows_again_that_wait_for_it() {
    let work = |number, times, _: &mut squall::Collector<'_>| match (number % 2, times) {
        (0, 1) => Err("not yet".into()),
        _ => Ok(()),
    };
    for blocking in [false, true] {
        let source = Source { blocking, ..Source::new(100, patient()) };
        let (outcome, log) = Run::new(source, work).until(|log| log.seen.len() == 100);
        assert!(outcome.is_success(), "{outcome}");
        assert_eq!((outcome.books.failed, outcome.books.acked), (50, 100));
        let log = lock(&log);
        assert!(log.letters.is_empty() && log.failed.is_empty());
        assert_eq!(log.acked.len(), 100);
    }
}

#[test]
fn a_drain_accounts_for_rows_that_still_wait_when_its_time_is_over() {
    const DRAIN: Duration = Duration::from_millis(500);
    let work = |number, _, _: &mut squall::Collector<'_>| if number % 2 == 0 { Err("no".into()) } else { Ok(()) };
    let run = |blocking| Run { drain: DRAIN, ..Run::new(Source { blocking, ..Source::new(100, patient()) }, work) };
    let is_ready = |log: &Log| log.seen.len() == 100 && log.acked.len() == 50;
    let (stats, log) = simulate(|| async {
        let Run { topology, log, .. } = run(false);
        let slot = start(topology, &simulated()).await;
        until("every row was tried", || is_ready(&lock(&log))).await;
        (slot.drain(DRAIN).await, log)
    });
    assert_eq!(stats.left, 0);
    // A blocking spout needs the real clock, so its last attempts may still be in flight when the drain ends.
    let (outcome, blocking_log) = run(true).until(is_ready);
    assert!(!outcome.is_success(), "{outcome}");
    for (stats, log) in [(stats, log), (outcome.books, blocking_log)] {
        assert!(stats.cut_short && stats.given_up == 50, "{stats:?}");
        let log = lock(&log);
        assert_eq!(log.acked.len(), 50);
        assert!(log.letters.iter().map(|(number, ..)| *number).eq((0..100).step_by(2)), "{:?}", log.letters);
        assert!(log.letters.iter().all(|(_, times, why)| *times <= 2 && *why == Undelivered::Ended));
        assert!(log.failed.iter().all(|(_, kind)| *kind == FailureKind::Lost) && log.failed.len() == 50);
    }
}

#[test]
fn where_nothing_is_tracked_rows_are_passed_on_and_not_kept() {
    let mut run = Run::new(Source::new(1_000, policy(5)), |_, _, _| Ok(()));
    run.topology.delivery(Delivery::AtMostOnce);
    let (outcome, log) = run.ends();
    let log = lock(&log);
    assert_eq!((log.seen.len(), outcome.books.emitted), (1_000, 1_000));
    assert!(log.acked.is_empty() && log.letters.is_empty());
}

#[test]
fn a_blocking_spout_is_replayed_alike() {
    let source = Source { blocking: true, ..Source::new(1_000, policy(5)) };
    let run = Run::new(source, |_, times, _| if times < 3 { Err("not yet".into()) } else { Ok(()) });
    let (outcome, log) = run.ends();
    assert_eq!((outcome.books.acked, outcome.books.failed), (1_000, 2_000));
    assert_eq!(lock(&log).acked.len(), 1_000);
}

#[test]
fn the_inner_spout_is_asked_for_no_more_while_as_many_rows_wait_as_may() {
    let (next, log) = (Arc::new(Mutex::new(0)), Shared::default());
    let make = move || Numbers { next: next.clone(), limit: 100, log: log.clone(), before: |_| {} };
    let second = Duration::from_secs(1);
    let policy = ReplayPolicy { base: second, max: second, jitter: 0.0, max_failures: 5 };
    let mut spout = SpoutHarness::open(Replay::new(make, policy).max_queued(3)).unwrap();
    let mut call = || {
        let call = spout.call_with_capacity(1).unwrap();
        let number = call.rows.iter().map(|row| row.values()[0].clone()).next();
        if let Some(id) = call.ids.into_iter().flatten().next() {
            spout.fail(id, FailureKind::Failed);
        } else {
            spout.advance(second);
        }
        number
    };
    let calls: Vec<_> = (0..5).map(|_| call()).collect();
    assert_eq!(calls, [Some(0.into()), Some(1.into()), Some(2.into()), None, Some(0.into())]);
}
