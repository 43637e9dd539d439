//! Consecutive messages, which a reader copies and another thread decodes into rows.

use std::ops::Range;

use squall::{RecordBatch, Timestamp, Value};
use squall_formats::Decoder;
use squall_types::rejected::Origin;

/// The number of messages in a full chunk.
pub(crate) const MAX_MESSAGES: usize = 2_048;

/// Consecutive messages, whose bytes share one allocation. `O` says where a message came from.
pub(crate) struct Chunk<O> {
    data: Vec<u8>,
    messages: Vec<Message<O>>,
    /// The values of the columns that follow the decoded fields. Each message has the same number of them.
    extras: Vec<Value>,
    /// The memory that the messages need in addition to their bytes, such as that of decoded `json` fields.
    pub extra_bytes: usize,
}

/// A message in a [`Chunk`].
pub(crate) struct Message<O> {
    pub origin: O,
    /// The value's place in the chunk, or `None` for a tombstone.
    pub value: Option<Range<usize>>,
    /// The key's place in the chunk, if keys are kept.
    pub key: Option<Range<usize>>,
    /// The time at which the server stored the message, if it says.
    pub appended_at: Option<Timestamp>,
    /// The reason to reject the message without decoding it.
    pub invalid: Option<&'static str>,
}

/// The meaning of keys and tombstones. By default, keys are not decoded and tombstones are skipped.
#[derive(Clone, Copy, Default)]
pub(crate) struct Keys {
    /// Whether the messages are read as a table, for which the decoder needs their keys.
    pub is_table: bool,
    pub keeps_tombstones: bool,
}

impl<O> Default for Chunk<O> {
    fn default() -> Self {
        Self { data: Vec::new(), messages: Vec::new(), extras: Vec::new(), extra_bytes: 0 }
    }
}

impl<O> Chunk<O> {
    /// Copies bytes into the chunk, and returns their place.
    pub(crate) fn copy(&mut self, bytes: &[u8]) -> Range<usize> {
        self.data.extend_from_slice(bytes);
        self.data.len() - bytes.len()..self.data.len()
    }

    /// Adds the value of an extra column of the next message.
    #[cfg(any(feature = "kafka", feature = "mqtt", feature = "nats", feature = "redis"))]
    pub(crate) fn add_extra(&mut self, value: Value) {
        self.extra_bytes += value.heap_bytes();
        self.extras.push(value);
    }

    pub(crate) fn add(&mut self, message: Message<O>) {
        self.messages.push(message);
    }

    pub(crate) fn messages(&self) -> &[Message<O>] {
        &self.messages
    }

    pub(crate) fn get(&self, place: Option<&Range<usize>>) -> Option<&[u8]> {
        place.map(|place| &self.data[place.clone()])
    }

    /// Returns the value of a message that will be decoded.
    pub(crate) fn value(&self, index: usize) -> Option<&[u8]> {
        let message = &self.messages[index];
        self.get(message.value.as_ref().filter(|_| message.invalid.is_none()))
    }

    /// Returns `true` once the chunk has [`MAX_MESSAGES`] messages, or they take `max_bytes`.
    #[cfg(any(feature = "kafka", feature = "mqtt", feature = "nats", feature = "sse", feature = "websocket"))]
    pub(crate) fn is_full(&self, max_bytes: usize) -> bool {
        self.messages.len() >= MAX_MESSAGES || self.data.len() + self.extra_bytes >= max_bytes
    }

    /// Estimates the memory of the messages, or of their rows of `width` values if that is larger.
    pub(crate) fn memory(&self, width: usize) -> usize {
        let each = size_of::<Message<O>>().max(width * size_of::<Value>());
        self.data.len() + self.extra_bytes + self.messages.len() * each
    }

    /// Fetches the schemas that [`decode`](Self::decode) needs. Blocks. After an error, the chunk must be held.
    #[cfg(any(feature = "kafka", feature = "mqtt", feature = "nats", feature = "redis"))]
    pub(crate) fn prepare(&self, decoder: &Decoder, keys: Keys) -> Result<(), squall_formats::RegistryError> {
        let valid = self.messages.iter().filter(|message| message.invalid.is_none());
        decoder.prepare(valid.map(|message| {
            let key = message.key.as_ref().filter(|_| keys.is_table);
            (self.get(key), self.get(message.value.as_ref()))
        }))
    }

    /// Returns the decoder of this chunk. Call this for the chunks of one `stream` in their order.
    pub(crate) fn decoder(&self, decoder: &Decoder, stream: u64) -> Decoder {
        decoder.for_messages(stream, self.messages.len(), |index| self.value(index))
    }

    /// Decodes the messages.
    ///
    /// `position` describes a rejected message by its index. `decoded` is called after each message, with the number of
    /// records so far. A blank message may have no record.
    pub(crate) fn decode(
        &self,
        decoder: &mut Decoder,
        keys: Keys,
        position: impl Fn(usize) -> String,
        mut decoded: impl FnMut(&O, usize),
    ) -> RecordBatch {
        let extra_count = self.extras.len().checked_div(self.messages.len()).unwrap_or(0);
        let mut batch = decoder.batch(self.messages.len(), extra_count);

        for (index, message) in self.messages.iter().enumerate() {
            let extras = &self.extras[index * extra_count..][..extra_count];
            let position = || position(index);
            if let Some(time) = message.appended_at {
                batch.records.arrived_at(time);
            }

            let key = self.get(message.key.as_ref());
            let rejected = batch.records.rejected().len();
            match (self.get(message.value.as_ref()), message.invalid) {
                (None, _) if !keys.keeps_tombstones => batch.records.skip(None),
                (value, Some(reason)) => batch.records.reject(value.unwrap_or_default(), position(), reason.to_owned()),
                (value, None) if keys.is_table => decoder.upsert((key, value), extras, position, &mut batch),
                (None, None) => decoder.null_message(extras, &mut batch),
                (Some(value), None) => decoder.message(value, extras, position, &mut batch),
            }
            if batch.records.rejected().len() > rejected {
                if message.invalid.is_none() {
                    batch.records.set_rejected_origin(Origin::Message, extras);
                }
                if let Some(key) = key {
                    batch.records.set_rejected_key(key);
                }
            }

            decoded(&message.origin, batch.records.records());
        }
        batch.finish()
    }
}
