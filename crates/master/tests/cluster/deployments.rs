//! Tests optional request ids, placement by platform, and large desired states.

use squall_proto::{Failure, v1};

use crate::support::{Master, Worker, alone, header, hello, submission, until, within};
use crate::three::Three;

/// Submits a topology whose description has one more key.
async fn submit_with(master: &Master, name: &str, key: &str, value: serde_json::Value) -> Result<(), Failure> {
    let mut header = header(name, 2);
    let mut description: serde_json::Value = serde_json::from_str(&header.description).unwrap();
    description[key] = value;
    header.description = description.to_string();
    header.options = Some(v1::SubmitOptions { update: true, max_slots: 1, ..v1::SubmitOptions::default() });
    let answer = within(master.topologies().submit(submission(header))).await;
    answer.map(drop).map_err(|status| Failure::from_status(&status).unwrap())
}

#[tokio::test]
async fn a_change_without_a_request_id_gets_one_from_any_master() {
    let three = Three::formed().await;
    let leader = three.get(three.leader().await);
    let header = v1::SubmitHeader { mutation: None, ..header("words", 1) };
    let submitted = within(three.get(three.follower()).topologies().submit(submission(header))).await.unwrap();
    let revision = submitted.into_inner().applied.unwrap().revision;
    let deactivate = |mutation| v1::DeactivateRequest { mutation, name: "words".to_owned() };
    let expecting = Some(v1::Mutation { request_id: String::new(), expected_revision: Some(revision) });
    within(leader.topologies().deactivate(deactivate(expecting.clone()))).await.unwrap();
    let stale = within(leader.topologies().deactivate(deactivate(expecting))).await.unwrap_err();
    assert_eq!(Failure::from_status(&stale).unwrap().code.to_string(), "SQ5004");
    for number in 0..3 {
        let applied = within(three.get(number).topologies().deactivate(deactivate(None))).await.unwrap();
        assert!(!applied.into_inner().repeated);
    }
}

#[tokio::test]
async fn a_topology_is_placed_only_on_workers_that_can_run_its_program() {
    let master = alone().await;
    let worker =
        |name, platform: &str| Worker::attach(&master, v1::Hello { platform: platform.to_owned(), ..hello(name) });
    let _intel = worker("intel", "linux-x86_64").await.unwrap();
    submit_with(&master, "words", "platform", "linux-aarch64".into()).await.unwrap();
    let is_explained =
        |it: &v1::Concern| it.health() == v1::Health::Red && it.cause.contains("built for linux-aarch64");
    until(async || master.status().await.concerns.iter().any(is_explained)).await;
    let _arm = worker("arm", "linux-aarch64").await.unwrap();
    let is_on_arm = |it: &v1::Executor| it.slot.as_ref().is_some_and(|slot| slot.worker == "arm");
    until(async || master.get("words").await.unwrap().executors.iter().all(is_on_arm)).await;

    let refused = submit_with(&master, "words", "platform", "macos-aarch64".into()).await.unwrap_err();
    assert_eq!(
        refused.cause,
        "the program is built for macos-aarch64, but the workers run linux-aarch64, linux-x86_64"
    );
    let invalid = submit_with(&master, "words", "platform", 7.into()).await.unwrap_err();
    assert_eq!([refused.code.to_string(), invalid.code.to_string()], ["SQ8028", "SQ6503"]);
    let workers = within(master.cluster().workers(v1::WorkersRequest {})).await.unwrap().into_inner().workers;
    assert_eq!((&*workers[0].platform, workers[0].tags.len()), ("linux-aarch64", 0));
}

#[tokio::test]
async fn a_large_desired_state_is_announced_before_it_is_sent() {
    use v1::master_message::Kind;
    let master = alone().await;
    let mut worker = Worker::attach(&master, hello("w1")).await.unwrap();
    submit_with(&master, "words", "config", serde_json::json!({ "table": "x".repeat(900_000) })).await.unwrap();
    let mut announced = 0;
    loop {
        match within(worker.down.message()).await.unwrap().unwrap().kind.unwrap() {
            Kind::Heartbeat(beat) => announced = beat.next_bytes,
            Kind::Desired(desired) if !desired.slots.is_empty() => break,
            _ => {}
        }
    }
    assert!(announced > 900_000, "{announced}");
}
