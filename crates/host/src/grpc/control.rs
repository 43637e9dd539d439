//! Adapts the two directions of a `Generations.Coordinate` call to a [`Session`].

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use squall_proto::internal::ControlMessage;
use squall_runtime::transport::Session;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};

/// The largest control message. A manifest holds source positions and small state inline.
pub(super) const MAX_MESSAGE_BYTES: usize = 256 << 20;

/// Returns a session's sender, and the stream that carries its messages.
pub(super) fn outgoing() -> (mpsc::Sender<Bytes>, BoxStream<'static, ControlMessage>) {
    let (sender, receiver) = mpsc::channel(Session::CAPACITY);
    (sender, ReceiverStream::new(receiver).map(|data| ControlMessage { hello: None, data }).boxed())
}

/// Returns a session's receiver, which ends at the first error. `guard` lives as long as it does.
pub(super) fn incoming(messages: Streaming<ControlMessage>, guard: impl Send + 'static) -> BoxStream<'static, Bytes> {
    let next = |(mut messages, guard): (Streaming<ControlMessage>, _)| async move {
        match messages.message().await {
            Ok(message) => Some((message?.data, (messages, guard))),
            Err(status) if status.code() == Code::OutOfRange => {
                let limit = MAX_MESSAGE_BYTES >> 20;
                tracing::error!("a checkpoint's manifest exceeds {limit} MiB; use fewer tasks, or keep less state");
                None
            }
            Err(_) => None,
        }
    };
    stream::unfold((messages, guard), next).fuse().boxed()
}
