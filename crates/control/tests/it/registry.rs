//! Tests of secrets, runtimes and join tokens in the replicated state.

use std::time::Duration;

use serde_json::json;
use squall_control::registry::{
    Admission, Daemons, JoinToken, LogLevel, Node, RegistryCommand, RegistryRefusal, Runtime, SecretKeyId, SlotAddress,
};
use squall_control::{Command, Line, Refusal, SecretHash, State, Submit, Supported};
use squall_types::cluster::{Fingerprint, UnixMillis};

use crate::common::{Log, blob, name, register, slot, store, submission, words, worker};

const KEY: SecretKeyId = SecretKeyId(7);

fn set(value: u8, topologies: &[&str]) -> Command {
    let topologies = topologies.iter().copied().map(name).collect();
    RegistryCommand::SetSecret { name: "db".parse().unwrap(), key: KEY, sealed: vec![value], topologies }.into()
}

fn runtime(package: u8, platform: &str) -> Command {
    let runtime = Runtime {
        package: blob(package),
        release: Line::lossy("1"),
        platform: Line::lossy(platform),
        is_trusted: true,
    };
    RegistryCommand::RegisterRuntime(runtime).into()
}

fn token(secret: u8, expires_at: UnixMillis) -> Command {
    let token = JoinToken { admits_master: false, expires_at, used_by: None };
    RegistryCommand::CreateJoinToken(SecretHash::from_bytes([secret; 32]), token).into()
}

fn join(secret: u8, name: &str, key: u8, master_key: Option<u8>) -> Command {
    let fingerprint = |byte| Fingerprint::from_bytes([byte; 32]);
    let node =
        Node { host: Line::lossy("host"), worker_key: Some(fingerprint(key)), master_key: master_key.map(fingerprint) };
    let token = SecretHash::from_bytes([secret; 32]);
    RegistryCommand::AdmitNode(Admission { token, name: worker(name), node, is_founder: false }).into()
}

/// Returns a sample of each command of the registry.
pub fn samples() -> Vec<Command> {
    vec![
        RegistryCommand::UseSecretKey(KEY).into(),
        set(1, &["words"]),
        RegistryCommand::DeleteSecret("db".parse().unwrap()).into(),
        RegistryCommand::Restart(name("words")).into(),
        RegistryCommand::SetLogLevel(name("words"), Some(LogLevel::Debug)).into(),
        runtime(1, "linux-x86_64"),
        token(1, UnixMillis::new(u64::MAX)),
        join(1, "w", 1, None),
        RegistryCommand::RevokeNode(worker("w"), Daemons::Both).into(),
        RegistryCommand::DeleteKilledCheckpoint(7, squall_control::registry::Deletion::Expired).into(),
        record_address("w", "w:7501"),
    ]
}

/// Returns a sample of each command and step of a secret's roll-out.
pub fn rollout_samples() -> Vec<Command> {
    use squall_control::registry::SecretStep::{Defer, Fail, Pass, Skip, Try, Withdraw};
    use squall_control::registry::{NewSecret, SecretSteps};

    let topologies = [name("words")].into();
    let secret =
        NewSecret { name: "db".parse().unwrap(), key: KEY, sealed: vec![2], topologies, erases_previous: true };

    let steps = [Try, Pass, Defer, Fail("denied".parse().unwrap()), Withdraw, Skip].into_iter().enumerate();
    let steps = steps.map(|(index, step)| (format!("s{index}").parse().unwrap(), step)).collect();
    let steps =
        SecretSteps { topology: name("words"), seen: squall_types::cluster::Revision::new(7), steps, restarts: true };

    vec![RegistryCommand::RollOutSecret(secret).into(), RegistryCommand::StepSecrets(steps).into()]
}

fn record_address(worker: &str, address: &str) -> Command {
    let certificate = Some(Fingerprint::from_bytes([7; 32]));
    let address = SlotAddress { address: address.parse().unwrap(), certificate };

    RegistryCommand::RecordSlotAddresses([(slot(worker, 0), address)].into()).into()
}

#[test]
fn a_slots_address_lasts_while_the_slot_is_assigned() {
    let address = |log: &Log, worker| log.state.slot_address(&slot(worker, 0)).map(|it| it.address.to_string());
    let mut log = Log::at_level(9);
    log.done(crate::common::register("w1", 1, 4));
    log.done(crate::common::register("w2", 1, 4));
    log.done(crate::common::submit("words"));
    log.assign("words", &[slot("w1", 0)]).reply.unwrap();

    log.done(record_address("w1", "w1:1"));
    log.done(record_address("w1", "w1:2"));
    log.done(record_address("w2", "w2:1"));
    assert_eq!(address(&log, "w1").as_deref(), Some("w1:2"));
    assert_eq!(State::decode(&log.state.encode(), Supported::newest()).unwrap(), log.state);

    log.assign("words", &[slot("w2", 0)]).reply.unwrap();
    assert_eq!([address(&log, "w1"), address(&log, "w2")], [None, None]);
}

#[test]
fn the_registry_needs_level_9_and_survives_a_snapshot() {
    let mut old = Log::at_level(8);
    let mut log = Log::at_level(9);
    log.done(store(1, &[1]));
    log.done(crate::common::submit("words"));

    for command in samples() {
        assert!(matches!(old.refused(command.clone()), Refusal::NeedsHigherLevel { .. }));
        log.done(command);
        assert_eq!(State::decode(&log.state.encode(), Supported::newest()).unwrap(), log.state);
    }
}

#[test]
fn without_checkpoints_only_a_missing_secret_restarts_a_pipeline() {
    let mut log = Log::at_level(9);
    for (topology, secrets) in [("user", json!(["db"])), ("other", json!([]))] {
        let mut description = serde_json::to_value(words(2)).unwrap();
        description["pipeline"] = json!({ "secrets": secrets });
        log.done(Command::Submit(Box::new(Submit {
            description: description.to_string().into(),
            ..submission(topology)
        })));
    }
    log.done(RegistryCommand::UseSecretKey(KEY).into());

    assert_eq!(log.done(set(1, &["other", "user"])), ["secret-set", "secret-granted", "topology-restarted"]);
    assert_eq!(log.done(set(1, &["other", "user"])), [""; 0]);
    assert_eq!(log.done(set(2, &["user"])), ["secret-set"]);

    assert!(matches!(log.refused(set(2, &["other"])), Refusal::Registry(RegistryRefusal::SecretInUse(..))));
    assert_eq!(
        log.refused(RegistryCommand::UseSecretKey(SecretKeyId(8)).into()),
        RegistryRefusal::OtherSecretKey.into()
    );
}

#[test]
fn only_the_newest_runtime_of_each_platform_is_kept_while_unused() {
    let mut log = Log::at_level(9);
    for (package, platform) in [(1, "linux-x86_64"), (2, "linux-aarch64"), (3, "linux-x86_64")] {
        log.done(store(package, &[1]));
        log.done(runtime(package, platform));
    }

    log.advance_secs(3_601);
    log.done(Command::CollectBlobs([blob(1)].into()));
    assert_eq!(log.state.collectable_blobs(log.state.now()).count(), 0);
    assert_eq!(Vec::from_iter(log.state.runtimes().iter().map(|it| it.package)), [blob(2), blob(3)]);
}

#[test]
fn a_join_token_works_once_within_its_hour_and_a_forgotten_key_never_again() {
    let mut log = Log::at_level(9);
    let in_an_hour = log.state.now().plus(Duration::from_secs(3_600));
    let invalid = Refusal::from(RegistryRefusal::InvalidJoinToken);
    log.done(token(1, in_an_hour));
    log.done(token(2, in_an_hour));

    assert_eq!(log.refused(join(1, "w", 1, Some(2))), invalid);
    assert_eq!(log.done(join(1, "w", 1, None)), ["node-admitted"]);
    assert_eq!(log.done(join(1, "w", 1, None)), [""; 0]);
    assert_eq!(log.refused(join(1, "w", 2, None)), invalid);
    assert_eq!(log.refused(join(2, "w", 2, None)), RegistryRefusal::NodeNameTaken(worker("w")).into());
    assert_eq!(log.refused(join(2, "x", 1, None)), RegistryRefusal::NodeKeyUnusable.into());

    log.done(register("w", 1, 4));
    assert_eq!(log.refused(join(1, "w", 1, None)), invalid);
    assert_eq!(log.done(Command::ForgetWorker(worker("w"))), ["worker-forgotten", "node-revoked"]);
    assert_eq!(log.refused(join(2, "w", 1, None)), RegistryRefusal::NodeKeyUnusable.into());

    log.advance_secs(3_600);
    assert_eq!(log.refused(join(2, "w", 2, None)), invalid);
}
