//! The outbound streams to workers. Sending never waits, so a slow worker cannot delay the leader.

use std::collections::BTreeMap;

use prost::Message as _;
use squall_proto::v1;
use squall_proto::v1::master_message::Kind;
use squall_types::cluster::WorkerName;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::handle::Link;
use crate::api::convert::link::message;

/// A desired state of this size is announced, so that the worker does not mistake its transfer for silence.
const LARGE_BYTES: usize = 256 << 10;

struct Stream {
    number: u64,
    outbound: mpsc::Sender<v1::MasterMessage>,
    ticket: String,
    /// The latest desired state, if the queue had no room for it.
    unsent: Option<v1::DesiredState>,
    /// Ends the stream's handler when the stream is replaced or removed, so that the worker reconnects.
    _handler: DropGuard,
}

impl Stream {
    fn flush(&mut self) {
        let Some(bytes) = self.unsent.as_ref().map(v1::DesiredState::encoded_len) else { return };
        let is_large = bytes >= LARGE_BYTES;
        let Ok(permits) = self.outbound.try_reserve_many(1 + usize::from(is_large)) else { return };
        let notice = v1::MasterHeartbeat { next_bytes: bytes as u64, ..v1::MasterHeartbeat::default() };
        let messages =
            is_large.then_some(Kind::Heartbeat(notice)).into_iter().chain(self.unsent.take().map(Kind::Desired));
        permits.zip(messages).for_each(|(permit, kind)| permit.send(message(kind)));
    }
}

/// The newest stream of each connected worker.
#[derive(Default)]
pub(super) struct Streams {
    streams: BTreeMap<WorkerName, Stream>,
    opened: u64,
}

impl Streams {
    /// Adds a stream, replacing the worker's previous one. The token is cancelled when the stream becomes invalid.
    pub fn open(
        &mut self,
        worker: WorkerName,
        outbound: mpsc::Sender<v1::MasterMessage>,
        ticket: String,
    ) -> (Link, CancellationToken) {
        self.opened += 1;
        let (number, invalid) = (self.opened, CancellationToken::new());
        let stream = Stream { number, outbound, ticket, unsent: None, _handler: invalid.clone().drop_guard() };
        self.streams.insert(worker.clone(), stream);
        (Link { worker, number }, invalid)
    }

    pub fn remove(&mut self, worker: &WorkerName) {
        self.streams.remove(worker);
    }

    pub fn is_current(&self, link: &Link) -> bool {
        self.streams.get(&link.worker).is_some_and(|stream| stream.number == link.number)
    }

    pub fn contains(&self, worker: &WorkerName) -> bool {
        self.streams.contains_key(worker)
    }

    /// Returns the workers whose stream handler was dropped. Such a handler cannot report that its stream has closed.
    pub fn closed(&self) -> Vec<WorkerName> {
        self.streams.iter().filter(|(_, it)| it.outbound.is_closed()).map(|(name, _)| name.clone()).collect()
    }

    pub fn tickets(&self) -> BTreeMap<WorkerName, String> {
        self.streams.iter().map(|(name, it)| (name.clone(), it.ticket.clone())).collect()
    }

    /// Sends a desired state, or keeps it for [`flush`](Self::flush) if the queue is full.
    pub fn send_desired(&mut self, worker: &WorkerName, desired: v1::DesiredState) {
        if let Some(stream) = self.streams.get_mut(worker) {
            stream.unsent = Some(desired);
            stream.flush();
        }
    }

    /// Retries the desired states that are still unsent.
    pub fn flush(&mut self) {
        self.streams.values_mut().for_each(Stream::flush);
    }

    /// Asks a worker to probe another. If the queue is full, the request is dropped, which does not count as a failed
    /// probe.
    pub fn send_probe(&self, worker: &WorkerName, probe: Kind) {
        if let Some(stream) = self.streams.get(worker) {
            let _ = stream.outbound.try_send(message(probe));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::worker;

    #[test]
    fn a_slow_worker_gets_the_latest_desired_state_and_a_large_one_is_announced() {
        let (mut streams, w, (outbound, mut received)) = (Streams::default(), worker("w"), mpsc::channel(2));
        streams.open(w.clone(), outbound, String::new());
        let desired =
            |revision, bytes| v1::DesiredState { revision, finished: vec!["x".repeat(bytes)], ..Default::default() };
        for (revision, bytes) in [(1, 1), (2, LARGE_BYTES), (3, LARGE_BYTES)] {
            streams.send_desired(&w, desired(revision, bytes));
        }
        let mut drain = || Vec::from_iter(std::iter::from_fn(|| received.try_recv().ok()?.kind));
        assert_eq!(drain(), [Kind::Desired(desired(1, 1))], "a notice never takes the last place in the queue");
        streams.flush();
        let [Kind::Heartbeat(notice), Kind::Desired(latest)] = &drain()[..] else { panic!("expected two messages") };
        assert_eq!((notice.next_bytes, latest.revision), (latest.encoded_len() as u64, 3));
    }
}
