//! Tests that attachments are checked at submission and retained while a kept version lists them.

use serde_json::{Value, json};
use squall_control::{
    Command, MAX_RETAINED_VERSIONS, Refusal, RollbackReason, State, Submit, Supported, Target, UpgradeStep,
};

use crate::cells::{raise_level, running, upgrade};
use crate::common::{Log, blob, kill, name, store, submission, update, words};

fn listing(attachments: Value) -> Submit {
    let mut description = serde_json::to_value(words(2)).unwrap();
    description["attachments"] = attachments;
    Submit { description: description.to_string().into(), update: true, ..submission("words") }
}

fn attaching(byte: u8) -> Submit {
    listing(json!({ "a.csv": blob(byte).to_string(), "copy.csv": blob(byte).to_string() }))
}

fn users(log: &Log) -> Vec<u64> {
    let blob = &log.state.blobs()[&blob(1)];
    assert_eq!(blob.unused_since.is_some(), blob.used_by.is_empty());
    blob.used_by.iter().map(|(_, version)| version.get()).collect()
}

#[test]
fn an_attachment_must_be_stored_and_have_a_safe_name() {
    let mut log = running(6);
    assert_eq!(log.refused(Command::Submit(Box::new(attaching(1)))), Refusal::UnknownBlob(blob(1)));
    log.done(store(1, &[1]));
    let escaping = listing(json!({ "../a": blob(1).to_string() }));
    assert_eq!(log.refused(Command::Submit(Box::new(escaping))), Refusal::InvalidAttachments(name("words")));
}

#[test]
fn an_attachment_is_retained_until_its_last_version_is_dropped() {
    let mut log = running(6);
    log.done(store(1, &[1]));
    log.done(Command::Submit(Box::new(attaching(1))));
    log.done(update("words", &words(2)));
    log.done(Command::Rollback { name: name("words"), to: None });
    assert_eq!(users(&log), [2, 4]);
    for _ in 1..MAX_RETAINED_VERSIONS {
        log.done(update("words", &words(2)));
    }
    assert_eq!(users(&log), [4]);
    log.done(kill("words", 0));
    log.done(Command::FinishKill(name("words")));
    assert!(users(&log).is_empty());
}

#[test]
fn an_upgrade_retains_its_attachments_unless_it_is_undone() {
    for (steps, expected) in [(vec![], vec![2]), (vec![UpgradeStep::Undo(RollbackReason::Manual)], vec![])] {
        let mut log = running(6);
        log.done(store(1, &[1]));
        upgrade(&mut log, Target::Submitted(attaching(1)), &steps);
        assert_eq!(users(&log), expected);
    }
}

#[test]
fn level_5_ignores_the_key_as_older_masters_do() {
    let mut log = running(5);
    log.done(store(1, &[1]));
    log.done(Command::Submit(Box::new(attaching(1))));
    assert!(users(&log).is_empty());
    log.done(Command::Submit(Box::new(listing(json!(7)))));
    raise_level(&mut log);
    assert_eq!(State::decode(&log.state.encode(), Supported::newest()).unwrap(), log.state);
}

#[test]
fn a_description_without_attachments_reaches_workers_unchanged() {
    let shape = running(6).deployed("words").shape().clone();
    assert_eq!(shape.describe(shape.checked()), shape.checked().describe().to_string());
}
