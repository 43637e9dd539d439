//! Tests request deduplication under clock skew, and expected revisions.

use crate::common::{Log, START, kill, name, parallel, raft_id, store, submit, token, update, with_package, words};
use squall_control::{Command, Line, Outcome, Refusal, Reply, State, Subject, Supported, WINDOW};
use squall_types::cluster::{FeatureLevel, RequestId, Revision, TopologyVersion, UnixMillis};
use squall_types::codes;

const WINDOW_MS: u64 = WINDOW.as_millis() as u64;

fn code(outcome: Outcome) -> String {
    outcome.reply.unwrap_err().code().to_string()
}

#[test]
fn a_retry_gets_the_cached_response_and_changes_nothing() {
    let mut log = Log::with_words();
    let envelope = log.envelope(update("words", &words(2)));
    let first = log.apply(&envelope);
    log.done(update("words", &words(3)));
    let retry = log.apply(&envelope);
    assert_eq!(retry.reply, Ok(Reply::Version(TopologyVersion::new(2))));
    assert_eq!((retry.revision, retry.events.len(), retry.repeated), (first.revision, 0, true));
    assert_eq!(log.deployed("words").current().version, TopologyVersion::new(3));
}

#[test]
fn a_retry_gets_the_cached_refusal_even_if_it_would_now_succeed() {
    let mut log = Log::new();
    let envelope = log.envelope(Command::Activate(name("words")));
    let first = log.apply(&envelope).reply;
    log.done(submit("words"));
    let retry = log.apply(&envelope);
    assert_eq!((retry.reply, retry.repeated), (first, true));
}

#[test]
fn a_retryable_refusal_does_not_consume_the_request_id() {
    let mut log = Log::with_words();
    log.done(kill("words", 10_000));
    let mut finish = log.envelope(Command::FinishKill(name("words")));
    assert_eq!(code(log.apply(&finish)), codes::WAIT_NOT_OVER.to_string());
    finish.at = finish.at.plus(std::time::Duration::from_secs(11));
    assert_eq!(log.apply(&finish).reply, Ok(Reply::Done));
}

#[test]
fn a_response_is_cached_for_two_minutes_and_later_retries_are_refused() {
    let mut log = Log::new();
    let envelope = log.envelope(submit("words"));
    log.apply(&envelope).reply.unwrap();
    log.now += WINDOW_MS - 1;
    log.done(submit("other"));
    assert!(log.apply(&envelope).repeated, "at two minutes to the millisecond");
    log.done(submit("third"));
    let late = log.apply(&envelope);
    assert_eq!((code(late.clone()), late.repeated), (codes::REQUEST_TOO_OLD.to_string(), false));
    assert_eq!(log.state.topologies().len(), 3);
}

#[test]
fn an_old_request_that_was_never_seen_is_not_run() {
    let mut log = Log::new();
    let envelope = log.envelope(submit("words"));
    log.now += WINDOW_MS;
    log.done(submit("other"));
    let late = log.apply(&envelope);
    assert!(
        late.reply.clone().unwrap_err().to_string().contains("created 120 s before the cluster's current time"),
        "{late:?}"
    );
    assert!(log.state.topology(&name("words")).is_none());
}

#[test]
fn a_request_from_too_far_in_the_future_is_not_run_yet() {
    let mut log = Log::new();
    let mut envelope = log.envelope(submit("words"));
    envelope.request = RequestId::new(UnixMillis::new(log.now + WINDOW_MS + 1), 1);
    assert_eq!(code(log.apply(&envelope)), codes::REQUEST_FROM_THE_FUTURE.to_string());
    envelope.at = envelope.at.plus(std::time::Duration::from_millis(1));
    assert!(log.apply(&envelope).reply.is_ok());
}

#[test]
fn a_request_from_a_fast_clock_is_cached_until_its_id_expires() {
    let mut log = Log::new();
    let mut fast = log.envelope(submit("words"));
    fast.request = RequestId::new(UnixMillis::new(log.now + WINDOW_MS), 1);
    log.apply(&fast).reply.unwrap();
    // After two minutes the cached response has expired, but the ID is still inside the window.
    log.now += WINDOW_MS + 10;
    log.done(submit("other"));
    assert_eq!(code(log.apply(&fast)), codes::REQUEST_TOO_OLD.to_string());
    log.now += WINDOW_MS + 10;
    log.done(submit("third"));
    assert_eq!(code(log.apply(&fast)), codes::REQUEST_TOO_OLD.to_string());
}

#[test]
fn an_older_timestamp_does_not_move_the_cluster_time_back() {
    let mut log = Log::new();
    log.advance_secs(60);
    log.done(submit("words"));
    let (high, behind) = (log.state.now(), UnixMillis::new(START));
    let mut envelope = log.envelope(submit("other"));
    envelope.at = behind;
    let outcome = log.apply(&envelope);
    assert_eq!((log.state.now(), outcome.events[0].at), (high, high));
}

#[test]
fn a_fast_leader_clock_is_capped_by_the_request_time() {
    const YEAR: u64 = 365 * 24 * 3_600_000;
    let mut log = Log::at_level(3);
    log.done(submit("words"));
    for round in 0..5 {
        let mut envelope = log.envelope(submit(&format!("t{round}")));
        envelope.at = UnixMillis::new(envelope.at.get() + YEAR);
        assert!(log.apply(&envelope).reply.is_ok(), "the request is recent by the client's clock");
    }
    assert!(log.state.now() <= UnixMillis::new(log.now + WINDOW_MS));
    // The next leader's clock is correct, and new requests are still inside the window.
    log.advance_secs(1);
    log.done(submit("other"));

    // After an idle year both clocks agree, so the cluster time advances.
    log.now += YEAR;
    log.done(submit("next-year"));
    assert!(log.state.now() >= UnixMillis::new(START + YEAR));
}

#[test]
fn expired_responses_are_evicted() {
    let mut log = Log::new();
    for number in 0..50 {
        log.done(submit(&format!("t{number}")));
    }
    assert_eq!(log.state.counts().requests, 50);
    log.advance_secs(121);
    log.done(submit("last"));
    assert_eq!(log.state.counts().requests, 1);
}

#[test]
fn a_master_restored_from_a_snapshot_answers_the_same_retries() {
    let mut log = Log::new();
    let envelope = log.envelope(submit("words"));
    let first = log.apply(&envelope);
    log.state = State::decode(&log.state.encode(), Supported::newest()).unwrap();
    let retry = log.apply(&envelope);
    assert_eq!((retry.revision, retry.reply, retry.repeated), (first.revision, first.reply, true));
}

#[test]
fn a_revision_is_applied_only_once() {
    let mut log = Log::new();
    log.done(submit("words"));
    let before = log.state.digest();
    let envelope = log.envelope(submit("other"));
    for revision in [0, 1] {
        let outcome = log.state.apply(Revision::new(revision), &envelope);
        assert_eq!(code(outcome), codes::NOT_NEWER.to_string());
    }
    assert_eq!(log.state.digest(), before);
}

#[test]
fn a_stale_expected_revision_is_refused() {
    let mut log = Log::with_words();
    let seen = log.deployed("words").revision();
    log.done(parallel("words", "count", 3));
    let actual = log.deployed("words").revision();
    let mut envelope = log.envelope(Command::Deactivate(name("words")));
    envelope.expected = Some(seen);
    let refusal = log.apply(&envelope).reply.unwrap_err();
    assert_eq!(refusal.code(), codes::NOT_AS_EXPECTED);
    assert_eq!(
        refusal,
        Refusal::RevisionMismatch { subject: Subject::Topology(name("words")), expected: seen, actual }
    );
    let mut again = log.envelope(Command::Deactivate(name("words")));
    again.expected = Some(actual);
    assert!(log.apply(&again).reply.is_ok());
}

#[test]
fn expected_revision_zero_requires_that_the_subject_does_not_exist() {
    let mut log = Log::new();
    let mut first = log.envelope(submit("words"));
    first.expected = Some(Revision::ZERO);
    assert!(log.apply(&first).reply.is_ok());
    let mut second = log.envelope(update("words", &words(2)));
    second.expected = Some(Revision::ZERO);
    assert_eq!(code(log.apply(&second)), codes::NOT_AS_EXPECTED.to_string());
}

#[test]
fn an_update_with_an_expected_revision_does_not_recreate_a_missing_topology() {
    let mut log = Log::new();
    let mut envelope = log.envelope(update("words", &words(2)));
    envelope.expected = Some(Revision::new(9));
    let refusal = log.apply(&envelope).reply.unwrap_err();
    assert_eq!(refusal.to_string(), "topology words was last changed at revision 0, not 9");
}

#[test]
fn a_missing_topology_is_unknown_regardless_of_the_expected_revision() {
    let mut log = Log::new();
    for expected in [0, 3] {
        let mut envelope = log.envelope(kill("words", 0));
        envelope.expected = Some(Revision::new(expected));
        assert_eq!(code(log.apply(&envelope)), codes::UNKNOWN_TOPOLOGY.to_string());
    }
}

#[test]
fn workers_tokens_and_packages_are_compared_by_their_own_revisions() {
    let mut log = Log::with_words();
    log.done(store(1, &[1]));
    log.done(Command::CreateToken(token(1, 1)));
    let commands = [
        Command::Drain(crate::common::worker("w1")),
        Command::ForgetWorker(crate::common::worker("w2")),
        store(1, &[2]),
        Command::RevokeToken(token(1, 1).id),
    ];
    for command in commands {
        let subject = command.subject().unwrap();
        let seen = log.state.changed_at(&subject).unwrap();
        for (expected, ok) in [(seen.next(), false), (seen, true)] {
            let mut envelope = log.envelope(command.clone());
            envelope.expected = Some(expected);
            let outcome = log.apply(&envelope);
            assert_eq!(outcome.reply.is_ok(), ok, "{subject}");
        }
    }
}

#[test]
fn a_command_without_a_subject_ignores_the_expected_revision() {
    let mut log = Log::new();
    let report = Command::ReportMember {
        raft_id: raft_id(1),
        name: "a".parse().unwrap(),
        address: Line::lossy("a:1"),
        level: FeatureLevel::new(2),
    };
    let mut envelope = log.envelope(report);
    envelope.expected = Some(Revision::new(77));
    assert!(log.apply(&envelope).reply.is_ok());
    log.done(store(1, &[1]));
    log.done(with_package("words", 1, false));
}
