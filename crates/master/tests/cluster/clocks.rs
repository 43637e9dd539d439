//! Tests that a leader with a wrong clock affects only the calls made while it leads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use squall_master::{Clock, Env, Node, Secured};
use squall_proto::v1::blobs_client::BlobsClient;
use squall_proto::{Failure, v1};
use squall_types::cluster::{RequestId, UnixMillis};
use tempfile::TempDir;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

use crate::packages::{package, put};
use crate::support::{Master, Worker, config, header, hello, mutation, submission, submit, within};

/// The machine's clock, so many milliseconds ahead.
#[derive(Clone)]
struct Ahead(Arc<AtomicU64>);

impl Clock for Ahead {
    fn now(&self) -> UnixMillis {
        Env::machine().clock.now().plus(Duration::from_millis(self.0.load(Relaxed)))
    }
}

async fn start(disk: &TempDir, ahead: Duration) -> Master {
    start_by(disk, Ahead(Arc::new(AtomicU64::new(u64::try_from(ahead.as_millis()).unwrap())))).await
}

async fn start_by(disk: &TempDir, clock: Ahead) -> Master {
    let mut config = config(disk);
    config.name = Some("m1".parse().unwrap());
    let env = Env { clock: Arc::new(clock), ..Env::machine() };
    let node = Node::start(config, Secured::plain(), env).await.unwrap();
    within(node.ready()).await;
    Master { node }
}

#[tokio::test]
async fn what_a_leader_with_a_clock_a_year_ahead_does_leaves_the_next_one_s_requests_young_enough() {
    let disk = tempfile::tempdir().unwrap();
    let master = start(&disk, Duration::ZERO).await;
    submit(&master, "words", 1).await.unwrap();
    within(master.node.shutdown()).await.unwrap();

    let wrong = start(&disk, Duration::from_secs(365 * 24 * 3_600)).await;
    // Whatever is asked of it, and whatever it decides by itself: a worker comes, and gets work.
    let mut worker = Worker::attach(&wrong, hello("w1")).await.unwrap();
    worker.told(|desired| !desired.slots.is_empty()).await;
    let kill = v1::KillRequest { mutation: mutation(), name: "words".to_owned(), wait_ms: Some(600_000) };
    within(wrong.topologies().kill(kill)).await.unwrap();
    within(wrong.node.shutdown()).await.unwrap();

    let right = start(&disk, Duration::ZERO).await;
    submit(&right, "other", 1).await.unwrap_or_else(|status| panic!("{:?}", Failure::from_status(&status)));
    assert!(right.get("words").await.is_ok(), "its ten minutes are not over");
}

#[tokio::test]
async fn a_package_may_take_longer_to_come_than_request_ids_are_good_for() {
    use v1::put_blob_request::Part;
    let (disk, clock) = (tempfile::tempdir().unwrap(), Ahead(Arc::default()));
    let master = start_by(&disk, clock.clone()).await;
    let (id, bytes) = package(1_000);
    let begins = v1::PutBlobHeader { id: id.clone(), size: 1_000, offset: 0 };
    let (parts, comes) = tokio::sync::mpsc::channel(1);
    let mut blobs = BlobsClient::new(master.channel());
    let arrives = tokio::spawn(async move { blobs.put(ReceiverStream::new(comes)).await });
    parts.send(v1::PutBlobRequest { part: Some(Part::Header(begins)) }).await.unwrap();
    let begun = async { while put(&master, &id, 1_000, 0, &[]).await.unwrap_err().code() != Code::Aborted {} };
    within(begun).await;
    // Three minutes on, as others see to.
    clock.0.store(180_000, Relaxed);
    let late = RequestId::new(clock.now(), 1).to_string();
    let late = v1::Mutation { request_id: late, expected_revision: None };
    let header = v1::SubmitHeader { mutation: Some(late), ..header("words", 1) };
    within(master.topologies().submit(submission(header))).await.unwrap();
    parts.send(v1::PutBlobRequest { part: Some(Part::Chunk(bytes.into())) }).await.unwrap();
    drop(parts);
    assert_eq!(within(arrives).await.unwrap().unwrap().into_inner().received, 1_000);
}
