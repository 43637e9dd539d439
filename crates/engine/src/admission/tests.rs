//! Tests of admission control.

use super::*;

const SECOND: u64 = 1_000_000_000;

fn admission() -> Admission {
    Admission::new(30 * SECOND, 1_000, 1)
}

#[test]
fn the_limit_doubles_per_fast_round_up_to_the_ceiling() {
    let mut admission = admission();
    for (round, limit) in (0..).zip([16, 32, 64, 128, 256, 512, 1_000, 1_000]) {
        assert_eq!(admission.capacity(0), limit);
        admission.opened(limit, round * 10);
        (0..limit).for_each(|_| admission.completed(round * 10));
        admission.update(0, round * 10 + 5);
    }
}

#[test]
fn silence_raises_the_limit_only_on_demand() {
    let mut admission = admission();
    admission.opened(16, 0);
    admission.update(16, SECOND);
    assert_eq!((admission.capacity(16), admission.next_probe(16)), (0, None));
    admission.demand();
    assert_eq!((admission.next_probe(15), admission.next_probe(16)), (None, Some(PROBE_NS)));
    admission.update(16, SECOND);
    assert_eq!((admission.capacity(16), admission.next_probe(64)), (16, None));
}

#[test]
fn an_overdue_completion_defers_only_later_roots_and_only_for_a_while() {
    let mut admission = admission();
    admission.completed(2 * SECOND);
    admission.update(100, 29 * SECOND);
    assert_eq!([31, 32, 50].map(|at| admission.expires_at(at * SECOND) / SECOND), [31, 44, 50]);
    assert_eq!(admission.expired_up_to(43 * SECOND), 32 * SECOND - 1);
    assert_eq!(admission.expired_up_to(44 * SECOND), 44 * SECOND);
}

#[test]
fn a_timely_completion_defers_nothing() {
    let mut admission = admission();
    admission.completed(0);
    admission.update(100, 20 * SECOND);
    admission.late_acks(1, 29 * SECOND);
    assert_eq!(admission.expires_at(30 * SECOND), 30 * SECOND);
}

#[test]
fn timeouts_lower_the_limit_only_once_the_bolts_stop_asking_for_more() {
    let mut admission = admission();
    admission.opened(100, 0);
    admission.demand();
    admission.update(100, SECOND);

    admission.timed_out(0, 30 * SECOND);
    assert_eq!(admission.capacity(99), 101);

    admission.opened(150, 31 * SECOND);
    admission.timed_out(0, 32 * SECOND);
    assert_eq!(admission.capacity(149), 51);

    admission.timed_out(0, 37 * SECOND);
    assert_eq!((admission.capacity(148), admission.capacity(1)), (0, 15));
}
