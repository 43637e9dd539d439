//! Tests that wrong clocks are reported, and do no harm once they are corrected.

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
use crate::support::{
    Master, Worker, config, header, hello, mutation, now, submission, submit, until, within, worker_message,
};
use crate::three::Three;

/// A clock that runs a number of milliseconds ahead.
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
async fn a_leader_whose_clock_is_a_year_ahead_does_not_expire_later_requests() {
    let disk = tempfile::tempdir().unwrap();
    let master = start(&disk, Duration::ZERO).await;
    submit(&master, "words", 1).await.unwrap();
    within(master.node.shutdown()).await.unwrap();

    let wrong = start(&disk, Duration::from_secs(365 * 24 * 3_600)).await;
    // Cover both client requests and the leader's own commands: a worker registers and gets work.
    let mut worker = Worker::attach(&wrong, hello("w1")).await.unwrap();
    worker.wait_for_desired(|desired| !desired.slots.is_empty()).await;
    let kill = v1::KillRequest { mutation: mutation(), name: "words".to_owned(), wait_ms: Some(600_000) };
    within(wrong.topologies().kill(kill)).await.unwrap();
    within(wrong.node.shutdown()).await.unwrap();

    let right = start(&disk, Duration::ZERO).await;
    submit(&right, "other", 1).await.unwrap_or_else(|status| panic!("{:?}", Failure::from_status(&status)));
    assert!(right.get("words").await.is_ok(), "its ten minutes are not over");
}

#[tokio::test]
async fn an_upload_may_outlast_the_lifetime_of_its_request_id() {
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
    // Three minutes pass, and another request advances the state's time.
    clock.0.store(180_000, Relaxed);
    let late = RequestId::new(clock.now(), 1).to_string();
    let late = v1::Mutation { request_id: late, expected_revision: None };
    let header = v1::SubmitHeader { mutation: Some(late), ..header("words", 1) };
    within(master.topologies().submit(submission(header))).await.unwrap();
    parts.send(v1::PutBlobRequest { part: Some(Part::Chunk(bytes.into())) }).await.unwrap();
    drop(parts);
    assert_eq!(within(arrives).await.unwrap().unwrap().into_inner().received, 1_000);
}

const DAY_MS: u64 = 86_400_000;

/// Submits a topology from a client that has this clock.
async fn submit_by(master: &Master, name: &str, clock: &Ahead) -> Result<(), tonic::Status> {
    let mutation = v1::Mutation { request_id: RequestId::new(clock.now(), 1).to_string(), expected_revision: None };
    let header = v1::SubmitHeader { mutation: Some(mutation), ..header(name, 1) };
    within(master.topologies().submit(submission(header))).await.map(drop)
}

async fn clock_issues(master: &Master) -> Vec<String> {
    let issues = master.status().await.concerns.into_iter().filter(|it| it.code == "SQ6530");
    issues.map(|it| format!("{}: {}", it.subject, it.cause)).collect()
}

#[tokio::test]
async fn changes_work_again_after_a_master_and_its_client_were_a_day_ahead() {
    for restarts in [false, true] {
        let (disk, clock) = (tempfile::tempdir().unwrap(), Ahead(Arc::default()));
        let mut master = start_by(&disk, clock.clone()).await;
        clock.0.store(DAY_MS, Relaxed);
        submit_by(&master, "ahead", &clock).await.unwrap();
        clock.0.store(0, Relaxed);
        if restarts {
            within(master.node.shutdown()).await.unwrap();
            master = start_by(&disk, clock.clone()).await;
        }
        let issues = clock_issues(&master).await;
        assert!(issues.len() == 1 && issues[0].ends_with("behind the cluster time"), "{issues:?}");
        submit(&master, "words", 1).await.unwrap();
        assert!(master.get("words").await.unwrap().summary.unwrap().submitted_at_ms <= now().get() + 30_000);
        assert_eq!(clock_issues(&master).await, [""; 0]);
        let kill = v1::KillRequest { mutation: mutation(), name: "ahead".to_owned(), wait_ms: Some(1) };
        within(master.topologies().kill(kill)).await.unwrap();
        until(async || master.get("ahead").await.is_err()).await;
    }
}

#[tokio::test]
async fn a_loss_of_state_after_an_outage_is_still_reported_after_the_next_change() {
    let disk = tempfile::tempdir().unwrap();
    let master = start(&disk, Duration::ZERO).await;
    submit(&master, "words", 1).await.unwrap();
    within(master.node.shutdown()).await.unwrap();

    // All clocks have advanced by a day when the master returns.
    let clock = Ahead(Arc::new(AtomicU64::new(DAY_MS)));
    let master = start_by(&disk, clock.clone()).await;
    let mut worker = Worker::attach(&master, hello("w1")).await.unwrap();
    worker.wait_for_desired(|desired| !desired.slots.is_empty()).await;

    let beat = v1::Heartbeat { now_ms: clock.now().get(), ..v1::Heartbeat::default() };
    worker.up.send(worker_message(v1::worker_message::Kind::Heartbeat(beat))).await.unwrap();
    worker.up.send(worker_message(v1::worker_message::Kind::Goodbye(v1::Goodbye {}))).await.unwrap();
    let reports_loss = async || master.get("words").await.unwrap().concerns.iter().any(|it| it.code == "SQ8013");
    until(reports_loss).await;

    submit_by(&master, "other", &clock).await.unwrap();
    assert!(reports_loss().await);
}

#[tokio::test]
async fn three_masters_outvote_a_wrong_clock_and_rewind_after_all_were_wrong() {
    let (mut three, clocks) = (Three::new(), [(); 3].map(|()| Ahead(Arc::default())));
    for (number, clock) in clocks.iter().enumerate() {
        let env = Env { clock: Arc::new(clock.clone()), ..Env::machine() };
        let node = Node::start(three.configs[number].clone(), Secured::plain(), env).await.unwrap();
        three.nodes[number] = Some(Master { node });
    }
    let leader = three.leader().await;
    let master = three.get(leader);
    clocks[leader].0.store(DAY_MS, Relaxed);
    let is_named = |issue: &String| issue.starts_with(&format!("master m{leader}: ")) && issue.contains("ahead of");
    until(async || clock_issues(master).await.iter().any(is_named)).await;
    let refused = submit_by(master, "ahead", &clocks[leader]).await.unwrap_err();
    assert_eq!(Failure::from_status(&refused).unwrap().code.to_string(), "SQ5005");
    submit(master, "words", 1).await.unwrap();

    clocks.iter().for_each(|clock| clock.0.store(DAY_MS, Relaxed));
    until(async || submit_by(master, "ahead", &clocks[leader]).await.is_ok()).await;
    clocks.iter().for_each(|clock| clock.0.store(0, Relaxed));
    // The leader sees the others' corrected clocks first, and then needs no client to repair the time.
    let events = v1::WatchRequest { from_oldest: true, ..v1::WatchRequest::default() };
    let mut events = within(master.cluster().watch(events)).await.unwrap().into_inner();
    while within(events.message()).await.unwrap().unwrap().kind != "clock-rewound" {}
    until(async || clock_issues(master).await.is_empty()).await;
    submit(master, "other", 1).await.unwrap();
}

#[tokio::test]
async fn a_workers_wrong_clock_is_reported_and_does_not_lock_its_name() {
    let disk = tempfile::tempdir().unwrap();
    let master = start(&disk, Duration::ZERO).await;
    let started = |at| v1::Hello { incarnation: at, started_ms: at, ..hello("w1") };
    let ahead = now().get() + DAY_MS;
    let first = Worker::attach(&master, started(ahead)).await.unwrap();
    until(async || {
        let beat = v1::Heartbeat { now_ms: now().get() + DAY_MS, ..v1::Heartbeat::default() };
        first.up.send(worker_message(v1::worker_message::Kind::Heartbeat(beat))).await.unwrap();
        clock_issues(&master).await.concat().starts_with("worker w1: the clock is ")
    })
    .await;
    first.up.send(worker_message(v1::worker_message::Kind::Goodbye(v1::Goodbye {}))).await.unwrap();
    // The worker's successor has a correct clock and an empty disk.
    until(async || {
        let hello = tokio_stream::once(worker_message(v1::worker_message::Kind::Hello(started(now().get()))));
        let mut link = v1::worker_link_client::WorkerLinkClient::new(master.channel());
        let answer = link.link(hello).await.unwrap().into_inner().message().await.ok().flatten();
        let Some(v1::master_message::Kind::Welcome(welcome)) = answer.and_then(|it| it.kind) else { return false };
        welcome.next_incarnation == ahead + 1
    })
    .await;
    assert!(Worker::attach(&master, v1::Hello { incarnation: ahead + 1, ..started(now().get()) }).await.is_ok());
}
