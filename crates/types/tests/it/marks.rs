//! Combining the event-time marks of several senders.

use squall_types::{Mark, Timestamp};

const FINISHED: Mark = Mark::Watermark(Timestamp::MAX);

fn active(millis: i64) -> Mark {
    Mark::Watermark(Timestamp::from_millis(millis))
}

fn idle(millis: i64) -> Mark {
    Mark::Idle(Some(Timestamp::from_millis(millis)))
}

fn combine<const N: usize>(marks: [Mark; N]) -> Option<Mark> {
    Mark::combine(marks.map(Some))
}

#[test]
fn the_slowest_active_sender_sets_the_watermark() {
    assert_eq!(combine([active(5), active(3), FINISHED]), Some(active(3)));
    assert_eq!(combine([idle(1), active(3), idle(9), Mark::Idle(None)]), Some(active(3)));
}

#[test]
fn a_sender_without_a_mark_holds_everything_back() {
    assert_eq!(Mark::combine([Some(active(5)), None]), None);
    assert_eq!(Mark::combine([None, Some(FINISHED)]), None);
}

#[test]
fn input_ends_only_when_every_sender_has_finished() {
    assert_eq!(combine([FINISHED, FINISHED]), Some(FINISHED));
    assert_eq!(combine([idle(4), FINISHED, idle(2)]), Some(idle(4)));
    assert_eq!(combine([FINISHED, Mark::Idle(None)]), Some(Mark::Idle(None)));
}

#[test]
fn a_senders_watermark_never_goes_back() {
    assert_eq!(active(3).after(None), active(3));
    assert_eq!(active(3).after(Some(active(5))), active(5));
    assert_eq!(active(3).after(Some(idle(5))), active(5));
    assert_eq!(idle(7).after(Some(active(5))), idle(7));
    assert_eq!(Mark::Idle(None).after(Some(active(5))), idle(5));
}

#[test]
fn a_barrier_carries_no_event_time() {
    assert_eq!(Mark::Barrier(1).watermark(), None);
    assert_eq!(Mark::Barrier(1).after(Some(active(5))), Mark::Barrier(1));
}
