//! Tests of the cluster's bucket in the replicated state.

use squall_control::registry::{BucketCommand, BucketCredentials, BucketSettings, RegistryCommand, SecretKeyId};
use squall_control::{Command, State, Supported};
use squall_types::cluster::Revision;

use crate::common::{Log, name};

fn change(command: BucketCommand) -> Command {
    RegistryCommand::Bucket(command).into()
}

fn set(credentials: BucketCredentials) -> Command {
    let endpoint = Some("http://s3:8333".to_owned());
    change(BucketCommand::Set(BucketSettings { url: "s3://b/p".to_owned(), endpoint, region: None, credentials }))
}

/// Returns a sample of each command and each kind of credentials.
pub fn samples() -> Vec<Command> {
    vec![
        set(BucketCredentials::Key { id: "id".to_owned(), sealed: vec![1], sealed_with: SecretKeyId(7) }),
        set(BucketCredentials::Instance),
        set(BucketCredentials::Discarded),
        change(BucketCommand::Mark(name("words"), 3)),
        change(BucketCommand::BeginRemoval),
        change(BucketCommand::EndRemoval(Revision::new(9))),
        change(BucketCommand::Abandon),
        change(BucketCommand::Prune),
    ]
}

#[test]
fn the_end_of_a_cancelled_removal_leaves_the_bucket() {
    let removing_since = |log: &Log| log.state.bucket().unwrap().removing_since.unwrap();
    let mut log = Log::at_level(11);
    log.refused(change(BucketCommand::BeginRemoval));

    log.done(set(BucketCredentials::Instance));
    log.done(change(BucketCommand::Mark(name("words"), 3)));
    log.done(change(BucketCommand::BeginRemoval));
    let cancelled = removing_since(&log);
    assert_eq!(State::decode(&log.state.encode(), Supported::newest()).unwrap(), log.state);

    log.done(set(BucketCredentials::Instance));
    log.done(change(BucketCommand::BeginRemoval));
    log.done(change(BucketCommand::EndRemoval(cancelled)));
    log.done(change(BucketCommand::EndRemoval(removing_since(&log))));
    assert_eq!(log.state.bucket(), None);
}

#[test]
fn a_cluster_of_level_10_has_no_bucket() {
    Log::at_level(10).refused(set(BucketCredentials::Instance));
}
