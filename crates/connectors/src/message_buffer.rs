//! The buffer in which a reader collects messages before another thread decodes them.

use std::ops::Range;

use squall::Value;

/// The number of messages in a full buffer.
pub(crate) const MAX_MESSAGES: usize = 2_048;

/// Consecutive messages, whose bytes share one allocation. `E` holds a message's ranges and metadata.
pub(crate) struct MessageBuffer<E> {
    data: Vec<u8>,
    /// One entry for each message.
    pub entries: Vec<E>,
    /// The memory that the messages need in addition to their bytes, such as that of decoded `json` fields.
    pub extra_bytes: usize,
}

impl<E> Default for MessageBuffer<E> {
    fn default() -> Self {
        Self { data: Vec::new(), entries: Vec::new(), extra_bytes: 0 }
    }
}

impl<E> MessageBuffer<E> {
    /// Copies bytes into the buffer, and returns their range for [`get`](Self::get).
    pub(crate) fn copy(&mut self, bytes: &[u8]) -> Range<usize> {
        self.data.extend_from_slice(bytes);
        self.data.len() - bytes.len()..self.data.len()
    }

    pub(crate) fn get(&self, range: &Range<usize>) -> &[u8] {
        &self.data[range.clone()]
    }

    /// Returns `true` once the buffer has [`MAX_MESSAGES`] messages, or they take `max_bytes`.
    #[cfg(any(feature = "kafka", feature = "mqtt", feature = "nats", feature = "sse", feature = "websocket"))]
    pub(crate) fn is_full(&self, max_bytes: usize) -> bool {
        self.entries.len() >= MAX_MESSAGES || self.data.len() + self.extra_bytes >= max_bytes
    }

    /// Estimates the memory of the messages, or of their rows of `width` values if that is larger.
    pub(crate) fn memory(&self, width: usize) -> usize {
        self.data.len() + self.extra_bytes + self.entries.len() * size_of::<E>().max(width * size_of::<Value>())
    }
}
