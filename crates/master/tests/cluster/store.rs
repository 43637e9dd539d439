//! Tests the `Store` service and attachments.

use serde_json::{Value, json};
use squall_proto::internal::store_client::StoreClient;
use squall_proto::internal::{AccessRequest, CellOperation, CellResult, CellSwap};
use squall_proto::{Failure, v1};
use squall_types::{Code, codes};
use tonic::transport::Channel;

use crate::support::{Worker, alone, header, hello, submission, submit, within};

/// Reads a cell of the cluster's first topology, `words`, or swaps it if `swap` has a version and a value.
pub async fn access(channel: Channel, worker: &str, swap: Option<(u64, &'static str)>) -> Result<CellResult, Code> {
    let swap = swap.map(|(expected, value)| CellSwap { expected, value: value.into() });
    let operation = Some(CellOperation { key: "key".to_owned(), swap });
    let request = AccessRequest { worker: worker.to_owned(), topology: "words".to_owned(), store_id: 0, operation };
    within(StoreClient::new(channel).access(request)).await.map(tonic::Response::into_inner).map_err(code)
}

fn code(status: tonic::Status) -> Code {
    Failure::from_status(&status).unwrap().code
}

#[tokio::test]
async fn only_one_of_two_swaps_wins_and_refusals_stay_out_of_the_log() {
    let master = alone().await;
    let mut worker = Worker::attach(&master, hello("w1")).await.unwrap();
    submit(&master, "words", 1).await.unwrap();
    worker.wait_for_desired(|desired| !desired.slots.is_empty()).await;
    let call = |worker, swap| access(master.channel(), worker, swap);
    assert_eq!(call("w1", None).await, Ok(CellResult::default()));
    let (a, b) = tokio::join!(call("w1", Some((0, "a"))), call("w1", Some((0, "b"))));
    let (a, b) = (a.unwrap().version, b.unwrap().version);
    assert!((a == 0) != (b == 0), "{a} {b}");
    let winner = CellResult { version: a.max(b), value: if a > 0 { "a" } else { "b" }.into() };
    let before = master.status().await.revision;
    for _ in 0..20 {
        assert_eq!(call("w1", Some((0, "c"))).await, Ok(CellResult::default()));
        assert_eq!(call("w2", Some((winner.version, "c"))).await, Err(codes::ROLE_TOO_WEAK));
    }
    assert!(master.status().await.revision < before + 20);
    assert_eq!(call("w1", None).await, Ok(winner));
}

fn attaching(name: &str) -> v1::SubmitHeader {
    let header = header("words", 1);
    let mut description: Value = serde_json::from_str(&header.description).unwrap();
    description["attachments"] = json!({ name: "ab".repeat(32) });
    v1::SubmitHeader { description: description.to_string(), ..header }
}

#[tokio::test]
async fn a_submission_needs_valid_stored_attachments() {
    let master = alone().await;
    for (name, expected) in [("../a", codes::BAD_REQUEST), ("a", codes::UNKNOWN_BLOB)] {
        let refused = within(master.topologies().submit(submission(attaching(name)))).await.unwrap_err();
        assert_eq!(code(refused), expected);
    }
}
