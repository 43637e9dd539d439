//! Connects to a slot process over the Unix socket in its directory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use squall_proto::internal::slot_client::SlotClient;
use squall_proto::internal::{DaemonHello, FromSlot, SlotHello, ToSlot, from_slot, to_slot};
use squall_proto::slot;
use squall_types::cluster::checkpoint_files::MAX_LARGE_FILE_BYTES;
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tonic::Streaming;
use tonic::transport::Endpoint;

/// How long a process may take to complete the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// The capacity of the queue to a slot.
pub(super) const SEND_QUEUE_CAPACITY: usize = 32;
/// The size limit of a message from a slot. The largest has a checkpoint file.
const MAX_MESSAGE_BYTES: usize = 2 * MAX_LARGE_FILE_BYTES;

/// A stream to a process that has completed the handshake.
pub(super) struct Attached {
    pub down: mpsc::Sender<ToSlot>,
    pub up: Streaming<FromSlot>,
    pub hello: SlotHello,
}

/// An error connecting to a slot process.
#[derive(Debug, thiserror::Error)]
pub(super) enum AttachError {
    /// No process listens on the socket.
    #[error("no process is listening on the slot's socket")]
    NotListening(#[source] io::Error),
    /// A process accepted the connection but did not complete the handshake.
    #[error("process {pid} is not responding")]
    Silent { pid: u32 },
}

/// Connects to the process in a slot's directory. Also returns its pid, from the socket's peer credentials.
pub(super) async fn attach(folder: &Path) -> Result<(Attached, u32), AttachError> {
    let socket = UnixStream::connect(folder.join(slot::SOCKET)).await.map_err(AttachError::NotListening)?;
    let credentials = socket.peer_cred().map_err(AttachError::NotListening)?;
    let pid = credentials.pid().and_then(|pid| u32::try_from(pid).ok()).unwrap_or(0);
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake(socket)).await {
        Ok(Some(attached)) => Ok((attached, pid)),
        Ok(None) | Err(_) => Err(AttachError::Silent { pid }),
    }
}

async fn handshake(socket: UnixStream) -> Option<Attached> {
    // Never reconnect: a later listener on this path would be a different process.
    let socket = Arc::new(OnceLock::from(parking_lot::Mutex::new(Some(socket))));
    let connector = tower::service_fn(move |_| {
        let socket = socket.get().and_then(|it| it.lock().take());
        async move { socket.map(TokioIo::new).ok_or_else(|| io::Error::from(io::ErrorKind::BrokenPipe)) }
    });
    let endpoint = Endpoint::from_static("http://slot").max_frame_size(squall_proto::FRAME_BYTES);
    let channel = endpoint.connect_with_connector(connector).await.ok()?;
    let (down, downward) = mpsc::channel(SEND_QUEUE_CAPACITY);
    let hello = DaemonHello { level: slot::LEVEL };
    down.try_send(ToSlot { kind: Some(to_slot::Kind::Hello(hello)) }).ok()?;
    let downward = tokio_stream::wrappers::ReceiverStream::new(downward);
    let mut client = SlotClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let mut up = client.attach(downward).await.ok()?.into_inner();
    match up.message().await.ok()??.kind? {
        from_slot::Kind::Hello(hello) => Some(Attached { down, up, hello }),
        from_slot::Kind::Beat(_) | from_slot::Kind::Stats(_) | from_slot::Kind::Cell(_) => None,
    }
}

/// Connects to a new process, retrying until it listens.
pub(super) async fn attach_with_retry(folder: PathBuf, pid: u32) -> Attached {
    const RETRY_INTERVAL: Duration = Duration::from_millis(10);
    loop {
        match attach(&folder).await {
            Ok((attached, found)) if found == pid => return attached,
            // The socket may belong to an earlier process. The new one will replace it.
            Ok(_) | Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}
