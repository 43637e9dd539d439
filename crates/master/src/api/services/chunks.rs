//! Splits bytes into a stream of messages.

use std::pin::Pin;

use bytes::Bytes;
use futures_util::Stream;
use tonic::Status;

/// The largest payload of one message.
pub(crate) const CHUNK: usize = 1 << 20;

pub(crate) type Chunks<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Splits bytes into at least one message.
pub(crate) fn of<T: Send + 'static>(bytes: Bytes, message: impl Fn(Bytes) -> T + Send + 'static) -> Chunks<T> {
    let count = bytes.len().div_ceil(CHUNK).max(1);
    let cut = move |number: usize| Ok(message(bytes.slice(number * CHUNK..bytes.len().min((number + 1) * CHUNK))));
    Box::pin(futures_util::stream::iter((0..count).map(cut)))
}
