//! A control session: an ordered, two-way message stream between the coordinator of checkpoints and one slot.

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// One end of a control session. Messages arrive in order, or the session ends. Dropping either end ends it.
pub struct Session {
    /// Sends messages to the other end.
    pub sender: mpsc::Sender<Bytes>,
    /// Yields the other end's messages until the session ends.
    pub receiver: BoxStream<'static, Bytes>,
}

impl Session {
    /// The number of messages that can wait to be sent.
    pub const CAPACITY: usize = 16;

    /// Creates both ends of a session within one process.
    pub fn pair() -> (Self, Self) {
        let ((to_one, at_one), (to_other, at_other)) = (mpsc::channel(Self::CAPACITY), mpsc::channel(Self::CAPACITY));
        let end = |sender, receiver| Self { sender, receiver: ReceiverStream::new(receiver).boxed() };
        (end(to_other, at_one), end(to_one, at_other))
    }
}
