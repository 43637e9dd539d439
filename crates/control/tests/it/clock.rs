//! Tests rewinding the cluster time after a clock was ahead.

use std::time::Duration;

use squall_control::{Command, Lifecycle, State, Supported, UNUSED_BLOB_RETENTION};
use squall_types::cluster::UnixMillis;
use squall_types::codes;

use crate::common::{Log, START, blob, kill, name, register, store, submit, update, words, worker};

const DAY: u64 = 86_400;

/// Rewinds the cluster time and the fixture's clock to one second after the start.
fn rewind(log: &mut Log) -> UnixMillis {
    let to = UnixMillis::new(START + 1_000);
    assert_eq!(log.done(Command::RewindClock(to)), ["clock-rewound"]);
    assert!(log.state.was_just_rewound());
    assert_eq!(State::decode(&log.state.encode(), Supported::newest()).unwrap(), log.state);
    log.now = to.get();
    to
}

#[test]
fn new_requests_run_after_a_rewind_and_earlier_ones_never_run_twice() {
    let mut log = Log::at_level(7);
    log.done(submit("words"));
    let before = log.envelope(update("words", &words(3)));
    log.apply(&before).reply.unwrap();
    log.advance_secs(DAY);
    let during = log.envelope(update("words", &words(4)));
    log.apply(&during).reply.unwrap();
    let to = rewind(&mut log);
    assert_eq!(log.apply(&before).reply.unwrap_err().code(), codes::REQUEST_TOO_OLD);
    assert!(log.apply(&squall_control::Envelope { at: to, ..during.clone() }).repeated);
    log.done(submit("other"));
    assert!(!log.state.was_just_rewound());
    log.advance_secs(DAY);
    log.done(submit("third"));
    assert_eq!(log.apply(&during).reply.unwrap_err().code(), codes::REQUEST_TOO_OLD);
    assert_eq!(log.deployed("words").current().version.get(), 3);
}

#[test]
fn deadlines_keep_their_remaining_time() {
    let mut log = Log::at_level(7);
    log.done(register("w1", 1, 4));
    log.done(submit("words"));
    log.advance_secs(DAY);
    log.done(store(1, &[1]));
    let until = Some(UnixMillis::new(log.now + 60_003));
    log.done(Command::Quarantine { worker: worker("w1"), until, strikes: 1 });
    log.done(kill("words", 30_001));
    let to = rewind(&mut log);
    let after = |seconds| to.plus(Duration::from_secs(seconds));
    assert_eq!(log.state.topology(&name("words")).unwrap().lifecycle(), Lifecycle::Killed { stops_at: after(30) });
    assert_eq!(log.state.worker(&worker("w1")).unwrap().quarantine.unwrap().until, after(60));
    assert_eq!(log.state.blobs()[&blob(1)].collectable_at(), Some(to.plus(UNUSED_BLOB_RETENTION)));
}

#[test]
fn a_rewind_needs_level_7_and_never_moves_the_time_ahead() {
    let ahead = Command::RewindClock(UnixMillis::new(START + DAY * 1_000));
    assert_eq!(Log::at_level(6).refused(ahead.clone()).code(), codes::LEVEL_OUT_OF_REACH);
    let mut log = Log::at_level(7);
    assert_eq!((log.done(ahead), log.state.now().get()), (Vec::new(), log.now));
}
