//! Tests that a stalled lane blocks only its own senders, and that flow-control windows bound its queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use futures_util::FutureExt as _;
use squall_runtime::transport::Outgoing;
use tokio::sync::Semaphore;

use super::fake::{Event, LANES, Slot, connect, open, rows, send};
use crate::grpc::Settings;
use crate::grpc::queue::ROOM;

const ROWS: u32 = 500;
const BYTES: usize = 100;
const BATCH: usize = ROWS as usize * BYTES;
const BATCHES: usize = 400;

#[tokio::test]
async fn a_stalled_lane_blocks_only_its_own_sender_and_loses_nothing() {
    let mut peer = Slot::start().await;
    peer.fake.row_cost_ns.store(1, Relaxed);
    let gate = peer.fake.gates[0].clone();
    gate.forget_permits(Semaphore::MAX_PERMITS);
    let connection = connect(peer.address).await;
    let mut stalled = open(&connection, LANES[0]).await;
    let mut free = open(&connection, LANES[1]).await;
    let sent = Arc::new(AtomicUsize::new(0));
    let counted = sent.clone();
    let sender = tokio::spawn(async move {
        let batch = rows(ROWS, BYTES);
        for _ in 0..BATCHES {
            stalled.send(Outgoing::Rows(&batch)).await.unwrap();
            counted.fetch_add(BATCH, Relaxed);
        }
    });
    let batch = rows(ROWS, BYTES);
    for _ in 0..BATCHES {
        send(&mut free, &batch).await;
        assert!(matches!(peer.event().await, Event::Came(lane, _) if lane == LANES[1]));
    }
    let queued = sent.load(Relaxed) - peer.fake.taken[0].load(Relaxed);
    // The window, the sender's queue, and the frames held by the sender, both HTTP/2 ends and the receiver.
    let most = Settings::DEFAULT.window as usize + ROOM + 6 * BATCH;
    assert!(queued <= most, "{queued} bytes are queued, of at most {most}");
    assert!(queued >= Settings::DEFAULT.window as usize / 2, "{queued} bytes are queued: the window isn't used");
    gate.add_permits(BATCHES);
    for _ in 0..BATCHES {
        assert!(matches!(peer.event().await, Event::Came(lane, _) if lane == LANES[0]));
    }
    sender.await.unwrap();
    assert_eq!(peer.fake.taken[0].load(Relaxed), BATCHES * BATCH);
}

#[tokio::test]
async fn stalled_lanes_of_several_peers_leave_the_others_their_whole_windows() {
    let mut peer = Slot::start().await;
    peer.fake.row_cost_ns.store(1, Relaxed);
    peer.fake.gates[0].forget_permits(Semaphore::MAX_PERMITS);
    let mut stalled = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let connection = connect(peer.address).await;
        let mut full = open(&connection, LANES[0]).await;
        stalled.spawn(async move {
            let batch = rows(ROWS, BYTES);
            while full.send(Outgoing::Rows(&batch)).await.is_ok() {}
        });
        let mut free = open(&connection, LANES[1]).await;
        for _ in 0..40 {
            send(&mut free, &rows(ROWS, BYTES)).await;
            assert!(matches!(peer.event().await, Event::Came(lane, _) if lane == LANES[1]));
        }
        drop(free);
        peer.dropped(LANES[1]).await;
    }
    assert_eq!(stalled.len(), 8);
}

#[tokio::test]
async fn the_channel_of_a_slow_lane_holds_few_rows() {
    let mut peer = Slot::start().await;
    peer.fake.row_cost_ns.store(10_000_000, Relaxed);
    peer.fake.gates[0].forget_permits(Semaphore::MAX_PERMITS);
    let connection = connect(peer.address).await;
    let mut lane = open(&connection, LANES[0]).await;

    let batch = rows(100, 1);
    for _ in 0..5 {
        send(&mut lane, &batch).await;
        assert!(lane.send(Outgoing::Rows(&batch)).now_or_never().is_none());

        peer.fake.gates[0].add_permits(1);
        assert!(matches!(peer.event().await, Event::Came(..)));
    }
}
