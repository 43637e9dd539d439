//! Tests that both ends of a channel detect its loss.

use std::time::Duration;

use squall_runtime::transport::{Channel, Lost, Outgoing};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::fake::{LANES, Slot, open, rows, send, try_connect};
use super::line::Line;
use super::soon;
use crate::grpc::{GrpcTransport, Security, Settings};

#[tokio::test]
async fn both_ends_detect_a_silent_connection_within_the_keepalive() {
    // The keepalive is too slow to expire on the real clock while the sockets connect.
    let settings = Settings { silence: Duration::from_secs(5), patience: Duration::from_secs(10), ..Settings::DEFAULT };
    let mut peer = Slot::with(Security::Plain, settings).await;
    let line = Line::to(peer.address).await;
    let transport = GrpcTransport::new(settings, Security::Plain, Handle::current());
    let (connection, _) = try_connect(&transport, line.address).await.unwrap();
    let mut lane = open(&connection, LANES[0]).await;
    let _acks = open(&connection, Channel::Acks).await;
    send(&mut lane, &rows(1, 1)).await;
    peer.comes(LANES[0]).await;
    line.silence();
    tokio::time::pause();
    let silent = Instant::now();
    soon(connection.lost()).await;
    // A ping may already have been in flight, and timers round up.
    let expected = settings.patience / 2..settings.silence + settings.patience + Duration::from_millis(10);
    assert!(expected.contains(&silent.elapsed()), "{:?}", silent.elapsed());
    assert_eq!(soon(lane.send(Outgoing::Rows(&rows(1, 1)))).await, Err(Lost));
    assert!(soon(connection.open(LANES[1])).await.is_err());
    // The two ends may notice in either order.
    for _ in 0..2 {
        assert!(matches!(peer.event().await, super::fake::Event::Dropped(_)));
    }
}

#[tokio::test]
async fn a_blocked_sender_and_receiver_detect_a_broken_connection_at_once() {
    let mut peer = Slot::start().await;
    peer.fake.row_cost_ns.store(1, std::sync::atomic::Ordering::Relaxed);
    peer.fake.gates[0].forget_permits(tokio::sync::Semaphore::MAX_PERMITS);
    let line = Line::to(peer.address).await;
    let (connection, _) = try_connect(&super::fake::transport(), line.address).await.unwrap();
    let mut lane = open(&connection, LANES[0]).await;
    let batch = rows(500, 100);
    let sending = async { while lane.send(Outgoing::Rows(&batch)).await.is_ok() {} };
    let cutting = async {
        // Once the window is full, bytes no longer pass.
        while line.carried() < 500_000 {
            tokio::task::yield_now().await;
        }
        line.cut();
    };
    soon(async { tokio::join!(sending, cutting) }).await;
    soon(connection.lost()).await;
    peer.dropped(LANES[0]).await;
}

#[tokio::test]
async fn a_dropped_connection_closes_once_its_channels_have_ended() {
    let mut peer = Slot::start().await;
    let line = Line::to(peer.address).await;
    let (connection, _) = try_connect(&super::fake::transport(), line.address).await.unwrap();
    let mut lane = open(&connection, LANES[0]).await;
    drop(connection);
    send(&mut lane, &rows(1, 1)).await;
    peer.comes(LANES[0]).await;
    drop(lane);
    peer.dropped(LANES[0]).await;
}
