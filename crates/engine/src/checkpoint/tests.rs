//! Unit tests of the coordinator and of alignment.

use super::{Action, Alignment, Coordinator, Ended, Event};

/// Returns a coordinator of two participants that started at time 0, after checkpoint 4, with an interval of 100.
fn started() -> Coordinator {
    let mut coordinator = Coordinator::new(2, 4, 100);
    coordinator.report(0, Event::Ready);
    assert_eq!(coordinator.poll(0), None, "sources wait for every participant");
    coordinator.report(1, Event::Ready);
    assert_eq!(coordinator.poll(0), Some(Action::Start));
    coordinator
}

fn all(coordinator: &mut Coordinator, event: Event) {
    assert!(coordinator.report(0, event) && coordinator.report(1, event));
}

/// Completes a checkpoint whose barrier has been sent.
fn complete(coordinator: &mut Coordinator, checkpoint: u64, pause_ns: u64) {
    all(coordinator, Event::Saved { checkpoint, pause_ns });
    assert_eq!(coordinator.poll(0), Some(Action::Publish(checkpoint)));
    assert_eq!(coordinator.poll(u64::MAX), None, "nothing commits before the swap");
    coordinator.published();
    assert_eq!(coordinator.poll(0), Some(Action::Commit(checkpoint)));
    assert_eq!(coordinator.poll(u64::MAX), None, "the next checkpoint waits for the commits");
    all(coordinator, Event::Committed(checkpoint));
}

fn barrier(checkpoint: u64, last: bool) -> Option<Action> {
    Some(Action::Barrier { checkpoint, last })
}

#[test]
fn checkpoints_follow_the_interval_unless_two_pauses_are_long() {
    let mut coordinator = started();
    assert_eq!((coordinator.poll(99), coordinator.poll(100)), (None, barrier(5, false)));
    assert_eq!(coordinator.deadline_ns(), None);
    complete(&mut coordinator, 5, 1);
    assert_eq!((coordinator.poll(150), coordinator.poll(200)), (None, barrier(6, false)));
    complete(&mut coordinator, 6, 30);
    assert_eq!((coordinator.poll(250), coordinator.deadline_ns()), (None, Some(300)));
    coordinator.report(1, Event::Request);
    assert_eq!(coordinator.poll(250), barrier(7, false));
    complete(&mut coordinator, 7, 40);
    assert_eq!((coordinator.poll(300), coordinator.deadline_ns()), (None, Some(850)));
}

#[test]
fn stale_and_repeated_reports_do_not_complete_a_checkpoint() {
    let mut coordinator = started();
    coordinator.poll(100);
    let saved = |checkpoint| Event::Saved { checkpoint, pause_ns: 0 };
    assert!(coordinator.report(0, saved(5)));
    for (participant, event) in
        [(0, saved(5)), (1, saved(4)), (1, Event::Committed(5)), (1, Event::Ready), (2, saved(5))]
    {
        assert!(!coordinator.report(participant, event));
    }
    coordinator.published();
    assert_eq!((coordinator.poll(1_000), coordinator.awaited().collect()), (None, vec![1]));
}

#[test]
fn the_end_of_input_needs_a_barrier_that_follows_it() {
    let mut coordinator = started();
    coordinator.report(0, Event::Finished);
    assert_eq!((coordinator.poll(50), coordinator.poll(100)), (None, barrier(5, false)));
    coordinator.report(1, Event::Finished);
    complete(&mut coordinator, 5, 0);
    assert_eq!(coordinator.poll(101), barrier(6, true));
    coordinator.report(0, Event::Request);
    complete(&mut coordinator, 6, 0);
    assert_eq!(coordinator.poll(102), barrier(7, true));
    complete(&mut coordinator, 7, 0);
    assert_eq!((coordinator.poll(103), coordinator.poll(999)), (Some(Action::Close(Ended::Finished)), None));
    all(&mut coordinator, Event::Closed);
    assert_eq!((coordinator.poll(103), coordinator.poll(999)), (Some(Action::End(Ended::Finished)), None));
}

#[test]
fn a_stop_during_the_restore_starts_no_source() {
    let mut coordinator = Coordinator::new(2, 0, 100);
    coordinator.stop();
    all(&mut coordinator, Event::Ready);
    assert_eq!(coordinator.poll(0), barrier(1, true));
    complete(&mut coordinator, 1, 0);
    assert_eq!(coordinator.poll(0), Some(Action::Close(Ended::Stopped)));
}

#[test]
fn a_sender_is_blocked_after_its_barrier_until_all_barriers_have_arrived() {
    let mut alignment = Alignment::of(2);
    assert!(!alignment.arrive((0, 1)) && !alignment.arrive((0, 1)));
    assert!(alignment.holds((0, 1)) && !alignment.holds((1, 1)));
    assert!(alignment.arrive((1, 1)) && !alignment.holds((0, 1)));
    let mut open_ended = Alignment::default();
    assert!(!open_ended.arrive((0, 0)) && open_ended.holds((0, 0)));
    open_ended.release();
    assert!(!open_ended.holds((0, 0)));
}

/// Returns a coordinator that has been idle since checkpoint 6 began at time 200. Its idle interval is 10,000.
fn idle() -> Coordinator {
    let mut coordinator = started().with_idle_interval(10_000);
    for (now, checkpoint) in [(100, 5), (200, 6)] {
        assert_eq!(coordinator.poll(now), barrier(checkpoint, false));
        complete(&mut coordinator, checkpoint, 0);
    }
    assert_eq!(coordinator.poll(5_000), None);
    coordinator
}

#[test]
fn a_change_in_any_participant_restores_the_interval_for_two_checkpoints() {
    let mut coordinator = idle();
    assert_eq!(coordinator.poll(10_200), barrier(7, false));

    // The checkpoint in progress may not cover this change.
    coordinator.report(1, Event::Changed);
    complete(&mut coordinator, 7, 0);
    for (now, checkpoint) in [(10_300, 8), (10_400, 9)] {
        assert_eq!((coordinator.poll(now - 1), coordinator.poll(now)), (None, barrier(checkpoint, false)));
        complete(&mut coordinator, checkpoint, 0);
    }
    assert_eq!((coordinator.poll(10_500), coordinator.deadline_ns()), (None, Some(20_400)));
}

#[test]
fn an_idle_coordinator_delays_no_change_request_or_end() {
    for (event, last) in [(Event::Changed, false), (Event::Request, false), (Event::Finished, true)] {
        let mut coordinator = idle();
        coordinator.report(0, event);
        coordinator.report(1, event);
        assert_eq!(coordinator.poll(5_000), barrier(7, last));
    }

    let mut coordinator = idle();
    coordinator.stop();
    assert_eq!(coordinator.poll(5_000), barrier(7, true));
}

#[test]
fn waiting_output_brings_a_cheap_checkpoint_forward() {
    const MS: u64 = 1_000_000;

    // The store's interval, the bytes, the pause and the duration.
    for (cost, expected) in [
        ([25, 1_000, 1, 20], 100),
        ([250, 1_000, 1, 20], 250),
        ([25, 800_000, 1, 20], 400),
        ([25, 1_000, 15, 20], 300),
        ([25, 1_000, 1, 90], 180),
        ([25, 9_000_000, 1, 20], 1_000),
    ] {
        let [least, bytes, pause, duration] = cost;
        let mut coordinator = Coordinator::new(2, 0, 1_000 * MS);
        all(&mut coordinator, Event::Ready);
        assert_eq!(coordinator.poll(0), Some(Action::Start));
        coordinator.output_waits();
        assert_eq!(coordinator.deadline_ns(), Some(1_000 * MS), "the store has allowed nothing");

        coordinator.report(0, Event::Request);
        assert_eq!(coordinator.poll(0), barrier(1, false));
        coordinator.allow_early(least * MS, bytes, pause * MS);
        complete(&mut coordinator, 1, 0);
        assert_eq!(coordinator.poll(duration * MS), None);
        assert_eq!(coordinator.deadline_ns(), Some(1_000 * MS), "no output waits");

        coordinator.output_waits();
        assert_eq!(coordinator.deadline_ns(), Some(expected * MS), "{cost:?}");

        coordinator.stretch(5_000 * MS);
        assert_eq!(coordinator.deadline_ns(), Some(5_000 * MS), "the store is busy");
    }
}
