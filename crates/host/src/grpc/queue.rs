//! The send queue between a channel's frame writer and its flow-controlled HTTP/2 stream.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use hyper::body::{Body, Frame};
use parking_lot::Mutex;
use squall_runtime::transport::Lost;

/// The queued bytes at which the sender waits.
pub(super) const ROOM: usize = 128 << 10;
/// Small messages are merged into pieces of up to this size.
const PIECE: usize = 64 << 10;

#[derive(Default)]
struct State {
    pieces: VecDeque<BytesMut>,
    bytes: usize,
    /// The sender is gone.
    ended: bool,
    /// The receiver is gone.
    broken: bool,
    taker: Option<Waker>,
    sender: Option<Waker>,
}

type Shared = Arc<Mutex<State>>;

/// Creates an empty queue, and returns both ends.
pub(super) fn queue() -> (Sending, QueueBody) {
    let shared = Shared::default();
    (Sending(shared.clone()), QueueBody(shared))
}

/// The queue's sending end. Dropping it ends the stream after the queued messages.
pub(super) struct Sending(Shared);

impl Sending {
    /// Queues a message once there is space. An oversized message is queued alone.
    pub(super) async fn send(&mut self, message: BytesMut) -> Result<(), Lost> {
        poll_fn(|cx| self.poll_room(cx, message.len())).await?;
        let mut state = self.0.lock();
        state.bytes += message.len();
        match state.pieces.back_mut() {
            Some(last) if last.len() + message.len() <= PIECE => last.extend_from_slice(&message),
            _ => state.pieces.push_back(message),
        }
        let taker = state.taker.take();
        drop(state);
        if let Some(taker) = taker {
            taker.wake();
        }
        Ok(())
    }

    fn poll_room(&self, cx: &mut Context<'_>, bytes: usize) -> Poll<Result<(), Lost>> {
        let mut state = self.0.lock();
        if state.broken {
            return Poll::Ready(Err(Lost));
        }
        if state.bytes == 0 || state.bytes + bytes <= ROOM {
            return Poll::Ready(Ok(()));
        }
        state.sender = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Returns the queued bytes.
    #[cfg(test)]
    pub(super) fn waiting(&self) -> usize {
        self.0.lock().bytes
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.ended = true;
        let taker = state.taker.take();
        drop(state);
        if let Some(taker) = taker {
            taker.wake();
        }
    }
}

/// The queue's receiving end, which is the request's body. Dropping it makes the channel lost for the sender.
pub(super) struct QueueBody(Shared);

impl Body for QueueBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let mut state = self.0.lock();
        if let Some(piece) = state.pieces.pop_front() {
            state.bytes -= piece.len();
            let sender = state.sender.take();
            drop(state);
            if let Some(sender) = sender {
                sender.wake();
            }
            return Poll::Ready(Some(Ok(Frame::data(piece.freeze()))));
        }
        if state.ended {
            return Poll::Ready(None);
        }
        state.taker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for QueueBody {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.broken = true;
        state.pieces.clear();
        state.bytes = 0;
        let sender = state.sender.take();
        drop(state);
        if let Some(sender) = sender {
            sender.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn message(bytes: usize) -> BytesMut {
        BytesMut::zeroed(bytes)
    }

    fn take(taking: &mut QueueBody) -> Option<usize> {
        let taken = poll_fn(|cx| Pin::new(&mut *taking).poll_frame(cx)).now_or_never()?;
        Some(taken.map_or(0, |frame| frame.unwrap().into_data().unwrap().len()))
    }

    #[test]
    fn the_sender_waits_while_the_queue_is_full_and_resumes_when_it_drains() {
        let (mut sending, mut taking) = queue();
        for _ in 0..2 {
            assert_eq!(sending.send(message(PIECE)).now_or_never(), Some(Ok(())));
        }
        assert_eq!(sending.send(message(1)).now_or_never(), None);
        assert_eq!(sending.waiting(), ROOM);
        assert_eq!(take(&mut taking), Some(PIECE));
        assert_eq!(sending.send(message(1)).now_or_never(), Some(Ok(())));
    }

    #[test]
    fn small_messages_are_taken_together_and_large_ones_alone() {
        let (mut sending, mut taking) = queue();
        for bytes in [10, 20, PIECE, 5] {
            sending.send(message(bytes)).now_or_never().unwrap().unwrap();
        }
        assert_eq!([(); 4].map(|()| take(&mut taking)), [Some(30), Some(PIECE), Some(5), None]);
    }

    #[test]
    fn a_message_larger_than_the_queue_is_sent_alone() {
        let (mut sending, mut taking) = queue();
        assert_eq!(sending.send(message(10 * ROOM)).now_or_never(), Some(Ok(())));
        assert_eq!(sending.send(message(1)).now_or_never(), None);
        assert_eq!(take(&mut taking), Some(10 * ROOM));
    }

    #[test]
    fn the_stream_ends_after_the_queued_messages() {
        let (mut sending, mut taking) = queue();
        sending.send(message(3)).now_or_never().unwrap().unwrap();
        drop(sending);
        assert_eq!([take(&mut taking), take(&mut taking)], [Some(3), Some(0)]);
    }

    #[test]
    fn a_waiting_sender_learns_that_the_stream_is_gone() {
        let (mut sending, taking) = queue();
        sending.send(message(ROOM)).now_or_never().unwrap().unwrap();
        drop(taking);
        assert_eq!(sending.send(message(1)).now_or_never(), Some(Err(Lost)));
    }
}
