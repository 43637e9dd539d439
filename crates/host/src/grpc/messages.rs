//! Reassembles gRPC messages from HTTP/2 chunks. A message in a single chunk is not copied.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use hyper::body::{Body as _, Incoming};
use parking_lot::Mutex;
use prost::Message as _;
use squall_proto::internal::Frame;
use tonic::Status;

/// The size of a gRPC message's prefix: a compression flag and a length.
const PREFIX_BYTES: usize = 5;
/// The maximum space reserved for a message that arrives in several chunks.
const MAX_RESERVED_BYTES: usize = 256 << 10;

/// Holds a request's body so that the service can read it directly. Reading it through tonic would copy each chunk.
#[derive(Clone)]
pub(super) struct RawBody(Arc<Mutex<Option<Incoming>>>);

impl RawBody {
    pub(super) fn new(body: Incoming) -> Self {
        Self(Arc::new(Mutex::new(Some(body))))
    }

    /// Takes the body. Later calls return `None`.
    pub(super) fn take(&self) -> Option<Incoming> {
        self.0.lock().take()
    }
}

/// The messages that a peer sends on a channel.
pub(super) struct Messages {
    body: Incoming,
    reassembler: Reassembler,
}

impl Messages {
    /// Reads messages of at most `max_bytes` bytes each.
    pub(super) fn new(body: Incoming, max_bytes: usize) -> Self {
        Self { body, reassembler: Reassembler { max_bytes, chunk: Bytes::new(), partial: BytesMut::new() } }
    }

    /// Polls for the next message's frame. Returns `None` at the end of the stream.
    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        loop {
            if let Some(message) = self.reassembler.next()? {
                let frame = Frame::decode(message).map_err(|error| Status::internal(error.to_string()))?;
                return Poll::Ready(Ok(Some(frame.data)));
            }
            match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) => self.reassembler.chunk = frame.into_data().unwrap_or_default(),
                Some(Err(error)) => return Poll::Ready(Err(Status::cancelled(error.to_string()))),
                None if self.reassembler.partial.is_empty() => return Poll::Ready(Ok(None)),
                None => return Poll::Ready(Err(Status::internal("the stream ended inside a message"))),
            }
        }
    }
}

/// Reassembles messages from chunks that are split at arbitrary points.
struct Reassembler {
    /// The size limit of a message.
    max_bytes: usize,
    /// The unread rest of the latest chunk.
    chunk: Bytes,
    /// The start of a message that began in earlier chunks.
    partial: BytesMut,
}

impl Reassembler {
    /// Returns the next complete message. If there is none, buffers the rest of the current chunk and returns `None`.
    fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if self.partial.is_empty() {
            match self.end(&self.chunk)? {
                Some(end) if end <= self.chunk.len() => {
                    let mut message = self.chunk.split_to(end);
                    message.advance(PREFIX_BYTES);
                    return Ok(Some(message));
                }
                Some(end) => self.partial.reserve(end.min(MAX_RESERVED_BYTES)),
                None => {}
            }
        }
        while !self.chunk.is_empty() {
            let end = self.end(&self.partial)?;
            let missing = end.unwrap_or(PREFIX_BYTES) - self.partial.len();
            self.partial.extend_from_slice(&self.chunk.split_to(missing.min(self.chunk.len())));
            if self.end(&self.partial)? == Some(self.partial.len()) {
                let mut message = self.partial.split().freeze();
                message.advance(PREFIX_BYTES);
                return Ok(Some(message));
            }
        }
        Ok(None)
    }

    /// Returns the end offset of a message, once its prefix has arrived.
    fn end(&self, message: &[u8]) -> Result<Option<usize>, Status> {
        let Some(&[compressed, ref length @ ..]) = message.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        match compressed {
            0 if length <= self.max_bytes => Ok(Some(PREFIX_BYTES + length)),
            0 => {
                Err(Status::out_of_range(format!("message of {length} bytes exceeds the limit of {}", self.max_bytes)))
            }
            _ => Err(Status::unimplemented("compression was not negotiated")),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn reassembler(max_bytes: usize) -> Reassembler {
        Reassembler { max_bytes, chunk: Bytes::new(), partial: BytesMut::new() }
    }

    fn with_prefix(message: &[u8]) -> Vec<u8> {
        [&[0], &u32::try_from(message.len()).unwrap().to_be_bytes()[..], message].concat()
    }

    proptest! {
        #[test]
        fn messages_are_reassembled_however_they_are_cut(
            messages in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..30), 0..10),
            cuts in prop::collection::vec(1_usize..40, 1..20),
        ) {
            let mut rest = Bytes::from(messages.iter().flat_map(|message| with_prefix(message)).collect::<Vec<_>>());
            let (mut reassembler, mut received) = (reassembler(30), Vec::new());
            for cut in cuts.iter().cycle() {
                if rest.is_empty() {
                    break;
                }
                reassembler.chunk = rest.split_to(rest.len().min(*cut));
                while let Some(message) = reassembler.next().unwrap() {
                    received.push(message.to_vec());
                }
                prop_assert!(reassembler.chunk.is_empty());
            }
            prop_assert_eq!(received, messages);
            prop_assert!(reassembler.partial.is_empty());
        }

        #[test]
        fn arbitrary_bytes_never_panic(cut in prop::collection::vec(prop::collection::vec(0_u8..3, 0..20), 0..20)) {
            let mut reassembler = reassembler(1 << 20);
            for chunk in cut {
                reassembler.chunk = chunk.into();
                while let Ok(Some(_)) = reassembler.next() {}
                prop_assert!(reassembler.partial.capacity() <= 2 * MAX_RESERVED_BYTES);
            }
        }
    }

    #[test]
    fn a_message_in_one_chunk_is_not_copied() {
        let chunk = Bytes::from([with_prefix(b"one"), with_prefix(b"two")].concat());
        let mut reassembler = reassembler(10);
        reassembler.chunk = chunk.clone();
        assert_eq!(reassembler.next().unwrap().unwrap().as_ptr(), chunk[PREFIX_BYTES..].as_ptr());
        assert_eq!(reassembler.next().unwrap().unwrap(), &b"two"[..]);
    }

    #[test]
    fn an_oversized_message_is_refused_by_its_prefix() {
        let mut reassembler = reassembler(2);
        reassembler.chunk = Bytes::from_static(&[0, 0, 0, 0, 3]);
        assert_eq!(reassembler.next().unwrap_err().code(), tonic::Code::OutOfRange);
    }
}
