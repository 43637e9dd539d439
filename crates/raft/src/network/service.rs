//! Receives messages from peers, and rejects invalid or misaddressed ones before Raft sees them.

use std::pin::Pin;

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt};
use squall_proto::internal::raft_server::{Raft, RaftServer};
use squall_proto::internal::{Envelope, Notice, SnapshotChunk, SnapshotHeader, SnapshotResult, snapshot_chunk};
use squall_types::cluster::{ClusterId, RaftId};
use tokio::sync::{mpsc, oneshot, watch};
use tonic::{Request, Response, Status, Streaming};
use xxhash_rust::xxh3::xxh3_64;

use super::MAX_MESSAGE_BYTES;
use crate::host::Input;
use crate::status::Status as HostStatus;
use crate::wire::from_wire;

const MAX_SNAPSHOT_BYTES: u64 = 1 << 30;

/// The gRPC service through which a host receives Raft messages.
pub struct RaftService<R> {
    pub(crate) own_id: RaftId,
    pub(crate) cluster: ClusterId,
    pub(crate) inputs: mpsc::Sender<Input<R>>,
    pub(crate) status: watch::Receiver<HostStatus>,
}

impl<R> Clone for RaftService<R> {
    fn clone(&self) -> Self {
        Self { own_id: self.own_id, cluster: self.cluster, inputs: self.inputs.clone(), status: self.status.clone() }
    }
}

impl<R: Send + 'static> RaftService<R> {
    /// Wraps the service for a tonic server.
    pub fn into_server(self) -> RaftServer<Self> {
        RaftServer::new(self).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// Checks that an envelope is addressed to this cluster and master, and returns its sender.
    fn admit(&self, envelope: &Envelope) -> Result<Sender, Status> {
        let from = RaftId::new(envelope.from).ok_or_else(|| Status::invalid_argument("missing Raft id"))?;
        if envelope.cluster_id != self.cluster.get() {
            return Err(Status::failed_precondition("cluster id mismatch"));
        }
        // Check this before the recipient: after disaster recovery, old members address this master by its old id, and
        // must still learn that they were removed.
        if self.status.borrow().members.was_removed(from) {
            return Ok(Sender::Removed);
        }
        if envelope.to != self.own_id.get() {
            return Err(Status::not_found("the master at this address has a different Raft id"));
        }
        Ok(Sender::Peer(from))
    }

    async fn forward(
        &self,
        from: RaftId,
        envelope: Envelope,
        address: Option<String>,
        snapshot: Option<(Bytes, oneshot::Sender<bool>)>,
    ) -> Result<(), Status> {
        let message = envelope.message.ok_or_else(|| Status::invalid_argument("missing message"))?;
        let mut message = from_wire(envelope.from, envelope.to, message)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let stored = snapshot.map(|(data, stored)| {
            message.mut_snapshot().data = data;
            stored
        });
        if let Some(address) = address.filter(|address| !address.is_empty()) {
            self.input(Input::Address { id: from, address }).await?;
        }
        self.input(Input::Peer { message, stored }).await
    }

    async fn input(&self, input: Input<R>) -> Result<(), Status> {
        self.inputs.send(input).await.map_err(|_| Status::unavailable("this master's Raft log has stopped"))
    }
}

enum Sender {
    Peer(RaftId),
    Removed,
}

type Notices = Pin<Box<dyn Stream<Item = Result<Notice, Status>> + Send>>;

#[tonic::async_trait]
impl<R: Send + 'static> Raft for RaftService<R> {
    type MessagesStream = Notices;

    async fn messages(&self, request: Request<Streaming<Envelope>>) -> Result<Response<Notices>, Status> {
        let (service, incoming) = (self.clone(), request.into_inner());
        // The response stream drives the call, so the call ends with the connection.
        let notices = futures_util::stream::unfold(Some((service, incoming, true)), |state| async move {
            let (service, mut incoming, mut is_first) = state?;
            loop {
                let envelope = match incoming.next().await? {
                    Ok(envelope) => envelope,
                    Err(error) => return Some((Err(error), None)),
                };
                let from = match service.admit(&envelope) {
                    Ok(Sender::Peer(from)) => from,
                    Ok(Sender::Removed) => return Some((Ok(Notice { removed: envelope.from }), None)),
                    Err(refused) => return Some((Err(refused), None)),
                };
                // Pass the sender's address on only once, because it cannot change during a connection.
                let address = std::mem::take(&mut is_first).then(|| envelope.address.clone());
                if let Err(refused) = service.forward(from, envelope, address, None).await {
                    return Some((Err(refused), None));
                }
            }
        });
        Ok(Response::new(Box::pin(notices)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<SnapshotResult>, Status> {
        let mut chunks = request.into_inner();
        let first = chunks.message().await?.and_then(|chunk| chunk.part);
        let Some(snapshot_chunk::Part::Header(header)) = first else {
            return Err(Status::invalid_argument("a snapshot must begin with a header"));
        };
        let envelope = header.envelope.clone().unwrap_or_default();
        let Sender::Peer(from) = self.admit(&envelope)? else {
            return Err(Status::permission_denied("the sender is no longer a member"));
        };
        let data = collect(&header, &mut chunks).await?;
        let (stored, durable) = oneshot::channel();
        let address = Some(envelope.address.clone());
        self.forward(from, envelope, address, Some((data, stored))).await?;
        // The channel is dropped if the host refuses the snapshot.
        let stored = durable.await.unwrap_or(false);
        let reason = if stored { "" } else { "snapshot rejected" }.to_owned();
        Ok(Response::new(SnapshotResult { stored, reason }))
    }
}

async fn collect(header: &SnapshotHeader, chunks: &mut Streaming<SnapshotChunk>) -> Result<Bytes, Status> {
    let mut snapshot = IncomingSnapshot::new(header)?;
    while let Some(chunk) = chunks.message().await? {
        snapshot.take(chunk)?;
    }
    snapshot.end()
}

/// Reassembles a snapshot from its chunks.
struct IncomingSnapshot {
    size: usize,
    checksum: u64,
    /// The data received so far. It grows as chunks arrive, because the size in the header is untrusted.
    data: BytesMut,
}

impl IncomingSnapshot {
    fn new(header: &SnapshotHeader) -> Result<Self, Status> {
        let size =
            usize::try_from(header.size.min(MAX_SNAPSHOT_BYTES + 1)).ok().filter(|_| header.size <= MAX_SNAPSHOT_BYTES);
        let size = size.ok_or_else(|| Status::out_of_range("the snapshot is too large"))?;
        Ok(Self { size, checksum: header.checksum, data: BytesMut::new() })
    }

    fn take(&mut self, chunk: SnapshotChunk) -> Result<(), Status> {
        let Some(snapshot_chunk::Part::Data(bytes)) = chunk.part else {
            return Err(Status::invalid_argument("duplicate snapshot header"));
        };
        if self.data.len() + bytes.len() > self.size {
            return Err(Status::invalid_argument("the snapshot exceeds the size in its header"));
        }
        self.data.extend_from_slice(&bytes);
        Ok(())
    }

    fn end(self) -> Result<Bytes, Status> {
        if self.data.len() != self.size || xxh3_64(&self.data) != self.checksum {
            return Err(Status::data_loss("snapshot size or checksum mismatch"));
        }
        Ok(self.data.freeze())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::collection::vec;
    use proptest::prelude::*;
    use squall_types::cluster::{Revision, Term};
    use tonic::Code;

    use super::*;
    use crate::status::{Health, Role};

    fn service() -> RaftService<()> {
        let (own_id, cluster) = (RaftId::new(1).unwrap(), ClusterId::new(7).unwrap());
        let status = HostStatus {
            id: own_id,
            cluster,
            role: Role::Follower,
            term: Term::new(1),
            leader: None,
            established: None,
            commit: Revision::ZERO,
            applied: Revision::ZERO,
            last: Revision::ZERO,
            members: Arc::default(),
            announced_addresses: Arc::default(),
            progress: [].into(),
            health: Health::Running,
        };
        RaftService { own_id, cluster, inputs: mpsc::channel(1).0, status: watch::channel(status).1 }
    }

    #[test]
    fn misaddressed_envelopes_are_rejected() {
        let from = |cluster_id, from, to| {
            let envelope = Envelope { cluster_id, from, to, ..Envelope::default() };
            service().admit(&envelope).map(drop).map_err(|refused| refused.code())
        };
        assert_eq!(from(7, 2, 1), Ok(()));
        assert_eq!(from(8, 2, 1), Err(Code::FailedPrecondition), "from another cluster");
        assert_eq!(from(7, 2, 3), Err(Code::NotFound), "addressed to an earlier Raft id");
        assert_eq!(from(7, 0, 1), Err(Code::InvalidArgument));
    }

    proptest! {
        #[test]
        fn a_snapshot_is_accepted_only_if_intact(
            sent in vec(vec(any::<u8>(), 0..9), 0..5),
            overrides: (Option<u64>, Option<u64>),
            second_header in prop::bool::weighted(0.1),
        ) {
            let whole = sent.concat();
            let header = SnapshotHeader {
                size: overrides.0.unwrap_or(whole.len() as u64),
                checksum: overrides.1.unwrap_or_else(|| xxh3_64(&whole)),
                ..SnapshotHeader::default()
            };
            let again = second_header.then(|| snapshot_chunk::Part::Header(header.clone()));
            let parts = sent.into_iter().map(|piece| snapshot_chunk::Part::Data(piece.into())).chain(again);
            let taken = IncomingSnapshot::new(&header).and_then(|mut snapshot| {
                parts.into_iter().try_for_each(|part| snapshot.take(SnapshotChunk { part: Some(part) }))?;
                snapshot.end()
            });
            let is_valid = !second_header && overrides == (None, None);
            prop_assert_eq!(taken.ok().map(|it| it.to_vec()), is_valid.then_some(whole));
        }
    }
}
