//! Copies consecutive messages, and decodes them into rows on another thread.

use std::ops::Range;

use squall::RecordBatch;
use squall_formats::Decoder;

use crate::message_buffer::MessageBuffer;

const MAX_BYTES: usize = 256 << 10;

/// Consecutive messages of a stream.
#[derive(Default)]
pub(crate) struct Chunk {
    /// Each entry is a message's range, or the reason why it could not be read.
    messages: MessageBuffer<Result<Range<usize>, &'static str>>,
}

impl Chunk {
    pub fn push(&mut self, message: &[u8]) {
        let range = self.messages.copy(message);
        self.messages.entries.push(Ok(range));
    }

    /// Appends a message that was discarded because of its size. It is rejected.
    pub fn push_oversized(&mut self) {
        let reason = "the message is larger than `max_record_size`; raise that option to read such messages";
        self.messages.entries.push(Err(reason));
    }

    pub(super) fn len(&self) -> usize {
        self.messages.entries.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.messages.is_full(MAX_BYTES)
    }

    /// Estimates the memory of the chunk and of its rows.
    pub(super) fn memory(&self, decoder: &Decoder) -> usize {
        let trees: usize =
            (0..self.len()).filter_map(|index| self.message(index)).map(|it| decoder.json_memory(it)).sum();
        self.messages.memory(decoder.width() + 1) + trees
    }

    pub(super) fn message(&self, index: usize) -> Option<&[u8]> {
        self.messages.entries[index].as_ref().ok().map(|range| self.messages.get(range))
    }

    /// Decodes the messages. `before` is the number of messages that the task has read before them.
    pub(super) fn decode(self, decoder: &mut Decoder, before: u64) -> RecordBatch {
        let mut batch = RecordBatch::with_capacity(decoder.width(), self.len());
        for (message, number) in self.messages.entries.iter().zip(before + 1..) {
            let position = || format!("message {number}");
            match message {
                Ok(range) => decoder.message(self.messages.get(range), &[], position, &mut batch),
                Err(reason) => batch.reject(&[], position(), (*reason).to_owned()),
            }
        }
        batch
    }
}
