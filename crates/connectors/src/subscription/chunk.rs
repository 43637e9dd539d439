//! Copies consecutive messages, and decodes them into rows on another thread.

use std::ops::Range;

use squall::{RecordBatch, Value};
use squall_formats::Decoder;

const MAX_MESSAGES: usize = 2_048;
const MAX_BYTES: usize = 256 << 10;

/// Consecutive messages of a stream.
#[derive(Default)]
pub(crate) struct Chunk {
    data: Vec<u8>,
    /// Each message's place in `data`, or the reason why it could not be read.
    messages: Vec<Result<Range<usize>, &'static str>>,
}

impl Chunk {
    pub fn push(&mut self, message: &[u8]) {
        self.data.extend_from_slice(message);
        self.messages.push(Ok(self.data.len() - message.len()..self.data.len()));
    }

    /// Appends a message that was discarded because of its size. It is rejected.
    pub fn push_oversized(&mut self) {
        self.messages
            .push(Err("the message is larger than `max_record_size`; raise that option to read such messages"));
    }

    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.messages.len() >= MAX_MESSAGES || self.data.len() >= MAX_BYTES
    }

    /// Estimates the memory of the chunk and of its rows.
    pub(super) fn memory(&self, decoder: &Decoder) -> usize {
        let trees: usize =
            (0..self.len()).filter_map(|index| self.message(index)).map(|it| decoder.json_memory(it)).sum();
        self.data.capacity() + trees + self.messages.len() * (decoder.width() + 1) * size_of::<Value>()
    }

    pub(super) fn message(&self, index: usize) -> Option<&[u8]> {
        self.messages[index].clone().ok().map(|range| &self.data[range])
    }

    /// Decodes the messages. `before` is the number of messages that the task has read before them.
    pub(super) fn decode(self, decoder: &mut Decoder, before: u64) -> RecordBatch {
        let mut batch = RecordBatch::with_capacity(decoder.width(), self.messages.len());
        for (message, number) in self.messages.into_iter().zip(before + 1..) {
            let position = || format!("message {number}");
            match message {
                Ok(range) => decoder.message(&self.data[range], &[], position, &mut batch),
                Err(reason) => batch.reject(&[], position(), reason.to_owned()),
            }
        }
        batch
    }
}
