//! The Unix socket on which the worker connects to the slot.

use std::io;
use std::path::Path;
use std::pin::Pin;

use futures_util::{Stream, StreamExt as _};
use squall_proto::internal::slot_live_server::SlotLiveServer;
use squall_proto::internal::slot_server::{Slot, SlotServer};
use squall_proto::internal::{FromSlot, ToSlot};
use tokio::net::UnixListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::{ReceiverStream, UnixListenerStream};
use tonic::{Request, Response, Status, Streaming};

use crate::LiveSlot;

/// A daemon that has attached.
pub(super) struct Attached {
    pub down: Streaming<ToSlot>,
    pub up: mpsc::Sender<FromSlot>,
}

/// The number of messages that can be queued for a slow daemon.
const UP: usize = 64;

/// Listens at `path`, and returns the daemons that attach.
pub(super) fn listen(path: &Path, live: LiveSlot) -> io::Result<mpsc::Receiver<Attached>> {
    // Removes the socket of an earlier process, which has exited because this one holds the lock.
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let incoming = UnixListenerStream::new(UnixListener::bind(path)?);
    let (attached, receiver) = mpsc::channel(4);
    // Orders repeat what the masters sent to the worker, so they have the same limit.
    let service = SlotServer::new(Service { attached }).max_decoding_message_size(squall_proto::MAX_RESPONSE_BYTES);
    let server = tonic::transport::Server::builder().add_service(service).add_service(SlotLiveServer::new(live));
    // The task ends with the process, so the socket is the last thing that a slot releases.
    tokio::spawn(async move {
        if let Err(error) = server.serve_with_incoming(incoming).await {
            tracing::error!(error = error.to_string(), "the control socket for the worker daemon failed");
        }
    });
    Ok(receiver)
}

struct Service {
    attached: mpsc::Sender<Attached>,
}

type Up = Pin<Box<dyn Stream<Item = Result<FromSlot, Status>> + Send>>;

#[tonic::async_trait]
impl Slot for Service {
    type AttachStream = Up;

    async fn attach(&self, request: Request<Streaming<ToSlot>>) -> Result<Response<Up>, Status> {
        let (up, upward) = mpsc::channel(UP);
        let attached = Attached { down: request.into_inner(), up };
        self.attached.send(attached).await.map_err(|_| Status::unavailable("the slot ends"))?;
        Ok(Response::new(Box::pin(ReceiverStream::new(upward).map(Ok))))
    }
}
