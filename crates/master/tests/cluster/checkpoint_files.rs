//! Tests the replication, repair and deletion of checkpoint files.

use std::path::PathBuf;
use std::time::Duration;

use squall_proto::files::Listing;
use squall_proto::internal::file_operation::Kind;
use squall_proto::internal::store_client::StoreClient;
use squall_proto::internal::{
    AccessFileRequest, AccessRequest, CellOperation, CellSwap, DeleteFiles, FileOperation, FileResult, ListFiles,
    PutFile,
};
use squall_proto::v1::checkpoints_client::CheckpointsClient;
use squall_proto::{Failure, v1};
use squall_types::cluster::checkpoint_files::HEAD_KEY;
use squall_types::{Code, codes};

use crate::support::{Master, Worker, alone, hello, mutation, submit, within};
use crate::three::Three;

fn code(status: tonic::Status) -> Code {
    Failure::from_status(&status).unwrap_or_else(|| panic!("{status}")).code
}

/// Submits `words` to the worker `w1`, and writes the cell that holds its checkpoint head.
async fn start(master: &Master) -> Worker {
    let mut worker = Worker::attach(master, hello("w1")).await.unwrap();
    submit(master, "words", 1).await.unwrap();
    worker.wait_for_desired(|desired| !desired.slots.is_empty()).await;
    let swap = Some(CellSwap { expected: 0, value: "head".into() });
    let operation = Some(CellOperation { key: HEAD_KEY.to_owned(), swap });
    let request = AccessRequest { worker: "w1".to_owned(), topology: "words".to_owned(), store_id: 0, operation };
    within(StoreClient::new(master.channel()).access(request)).await.unwrap();
    worker
}

fn file_request(worker: &str, kind: Kind) -> AccessFileRequest {
    let operation = Some(FileOperation { kind: Some(kind) });
    AccessFileRequest { worker: worker.to_owned(), topology: "words".to_owned(), operation, ..Default::default() }
}

async fn access(master: &Master, worker: &str, kind: Kind) -> Result<FileResult, Code> {
    let request = file_request(worker, kind);
    within(StoreClient::new(master.channel()).access_file(request)).await.map(tonic::Response::into_inner).map_err(code)
}

fn first_page() -> ListFiles {
    ListFiles { paged: true, after: String::new() }
}

fn put(name: &str) -> Kind {
    Kind::Put(PutFile { name: name.to_owned(), data: "content".into() })
}

async fn read(master: &Master, name: &str) -> Result<Option<bytes::Bytes>, Code> {
    let request =
        v1::ReadCheckpointFileRequest { topology: "words".to_owned(), name: name.to_owned(), ..Default::default() };
    let response = within(CheckpointsClient::new(master.channel()).read_file(request)).await;
    response.map(|response| response.into_inner().data).map_err(code)
}

/// Returns the path of the file `a` on one master's disk, if it is there.
fn copy(three: &Three, number: usize) -> Option<PathBuf> {
    let folders = std::fs::read_dir(three.disks[number].path().join("checkpoints")).ok()?;
    folders.flatten().map(|folder| folder.path().join("a")).find(|path| path.exists())
}

async fn until(what: &str, is: impl Fn() -> bool) {
    let wait = async {
        while !is() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.unwrap_or_else(|_| panic!("timed out: {what}"));
}

#[tokio::test]
async fn workers_access_only_their_topologies_and_clients_write_only_holds() {
    let master = alone().await;
    let _worker = start(&master).await;
    assert_eq!(access(&master, "w2", put("a")).await, Err(codes::ROLE_TOO_WEAK));
    assert_eq!(access(&master, "w1", put("../a")).await, Err(codes::BAD_REQUEST));
    for name in ["a", "b"] {
        access(&master, "w1", put(name)).await.unwrap();
    }
    access(&master, "w1", Kind::Delete(DeleteFiles { names: vec!["b".to_owned()] })).await.unwrap();
    assert_eq!((read(&master, "a").await, read(&master, "b").await), (Ok(Some("content".into())), Ok(None)));

    let mut client = CheckpointsClient::new(master.channel());
    for (name, release, expected) in [("hold-1-2", false, Ok(())), ("a", true, Err(codes::BAD_REQUEST))] {
        let request = v1::SetCheckpointHoldRequest { topology: "words".to_owned(), name: name.to_owned(), release };
        assert_eq!(within(client.set_hold(request)).await.map(drop).map_err(code), expected);
    }
    assert_eq!(access(&master, "w1", Kind::List(ListFiles::default())).await.unwrap().names, ["a", "hold-1-2"]);
    for (topology, expected) in [("words", Ok(Some("head".into()))), ("other", Err(codes::UNKNOWN_TOPOLOGY))] {
        let response = within(client.get(v1::GetCheckpointsRequest { topology: topology.to_owned() })).await;
        assert_eq!(response.map(|response| response.into_inner().head).map_err(code), expected);
    }
}

#[tokio::test]
async fn a_listing_of_over_4_mib_comes_in_pages_or_whole_but_never_cut_short() {
    let mut three = Three::formed().await;
    let leader = three.leader().await;
    let _worker = start(three.get(leader)).await;
    access(three.get(leader), "w1", put("a")).await.unwrap();

    // Only one follower has the files, so their names must pass from master to master.
    let holder = (0..3).find(|number| *number != leader && copy(&three, *number).is_some()).unwrap();
    three.kill(holder).await;
    let original = copy(&three, holder).unwrap();
    let mut expected: Vec<_> = (0..33_000).map(|number| format!("{number:0128}")).collect();
    for name in &expected {
        std::fs::hard_link(&original, original.with_file_name(name)).unwrap();
    }
    expected.push("a".to_owned());

    // Without the third master, every listing waits for that follower.
    three.start(holder).await;
    within(three.get(holder).node.ready()).await;
    three.kill(3 - leader - holder).await;
    let master = three.get(leader);
    crate::support::until(async || access(master, "w1", Kind::List(first_page())).await.is_ok()).await;

    let mut listing = Listing::default();
    while let Some(request) = listing.next_request() {
        listing.add(access(master, "w1", Kind::List(request)).await.unwrap());
    }
    assert!(listing.into_names() == expected, "the pages differ from the files");

    // A worker of release 0.4 sets no field, and accepts 4 MiB.
    let request = file_request("w1", Kind::List(ListFiles::default()));
    let mut client = StoreClient::new(master.channel());
    let refused = within(client.access_file(request.clone())).await.map(drop).unwrap_err();
    assert_eq!(refused.code(), tonic::Code::OutOfRange, "{refused}");

    // A program of that release gets the whole list through a newer worker.
    let mut client = client.max_decoding_message_size(squall_proto::MAX_RESPONSE_BYTES);
    let whole = within(client.access_file(request)).await.unwrap().into_inner();
    assert!(whole.names == expected && whole.next_after.is_empty(), "the list has {} names", whole.names.len());
}

#[tokio::test]
async fn a_follower_that_cannot_delete_a_file_is_amber_until_it_can() {
    let three = Three::formed().await;
    let master = three.get(three.leader().await);
    let follower = three.follower();
    let _worker = start(master).await;
    access(master, "w1", put("a")).await.unwrap();
    until("the follower has the file", || copy(&three, follower).is_some()).await;

    // Not even root can delete a folder as if it were a file.
    let path = copy(&three, follower).unwrap();
    std::fs::remove_file(&path).unwrap();
    std::fs::create_dir(&path).unwrap();

    // The deletions succeed, because a majority performs them.
    let concern_after_deletion = async || {
        access(master, "w1", Kind::Delete(DeleteFiles { names: vec!["a".to_owned()] })).await.unwrap();
        let concerns = master.status().await.concerns;
        concerns.into_iter().find(|concern| concern.code.parse() == Ok(codes::CHECKPOINT_CLEANUP_FAILED))
    };
    crate::support::until(async || concern_after_deletion().await.is_some()).await;

    let concern = concern_after_deletion().await.unwrap();
    assert_eq!(concern.health(), v1::Health::Amber);
    assert_eq!(concern.subject, format!("master m{follower}"));
    assert!(concern.cause.contains(path.to_str().unwrap()), "{concern:?}");

    std::fs::remove_dir(&path).unwrap();
    crate::support::until(async || concern_after_deletion().await.is_none()).await;
}

#[tokio::test]
async fn a_file_survives_a_lost_and_a_damaged_disk_and_is_deleted_with_its_topology() {
    let mut three = Three::formed().await;
    let (leader, lost) = (three.leader().await, three.follower());
    let _worker = start(three.get(leader)).await;
    access(three.get(lost), "w1", put("a")).await.unwrap();
    assert!((0..3).filter_map(|number| copy(&three, number)).count() >= 2);

    three.kill(lost).await;
    assert_eq!(
        read(three.get(leader), "b").await,
        Err(codes::CHECKPOINT_STORE_FAILED),
        "only a lost master may have it"
    );
    three.wipe(lost);
    three.start(lost).await;
    three.waits(lost, "squall masters replace").await;
    let replace = v1::ReplaceMasterRequest { mutation: mutation(), name: format!("m{lost}") };
    within(three.get(three.leader().await).cluster().replace_master(replace)).await.unwrap();
    until("all masters have the file", || (0..3).all(|number| copy(&three, number).is_some())).await;

    let leader = three.leader().await;
    std::fs::write(copy(&three, leader).unwrap(), "damaged content").unwrap();
    assert_eq!(read(three.get(leader), "a").await, Ok(Some("content".into())));

    let kill = v1::KillRequest { mutation: mutation(), name: "words".to_owned(), wait_ms: Some(0) };
    within(three.get(leader).topologies().kill(kill)).await.unwrap();
    until("no master has the file", || (0..3).all(|number| copy(&three, number).is_none())).await;
}
