//! The columns of a broker's source, and how its messages fill them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use squall::{Column, DataType, HealthReporter, RecordBatch, SourceSettings, Timestamp, Value};
use squall_formats::{DecodeOptions, Decoder, Pushdown, SchemaRegistryOptions, SourceOptions};

use super::counted::Span;
use crate::chunk::{self, Keys, MAX_MESSAGES, Message};
use crate::connector::{OptionError, field_names, first_error};
use crate::outage::Fault;

/// The pause after a schema could not be fetched.
const REGISTRY_PAUSE: Duration = Duration::from_secs(1);

/// The options that decide a source's columns.
pub(crate) struct Columns<'a> {
    pub decode: &'a DecodeOptions,
    pub registry: Option<&'a SchemaRegistryOptions>,
    pub key: &'a [String],
    /// The option that adds a column for a message's topic, subject or ID, and its value.
    pub name: (&'static str, Option<&'a str>),
    pub timestamp: Option<&'a str>,
}

impl Columns<'_> {
    fn source(&self) -> SourceOptions<'_> {
        SourceOptions::messages(self.registry).keyed_by(self.key)
    }

    /// Returns the source's columns, or else `errors` and those of these options.
    pub(crate) fn check(&self, mut errors: Vec<OptionError>) -> Result<Vec<Column>, Vec<OptionError>> {
        let mut columns = self.decode.check_for(self.source()).unwrap_or_else(|invalid| {
            errors.extend(invalid.into_iter().map(|error| OptionError::new(error.key, error.message)));
            Vec::new()
        });
        for ((option, name), data_type) in
            [(self.name, DataType::Text), (("timestamp_column", self.timestamp), DataType::Timestamp)]
        {
            let Some(name) = name else { continue };
            if name.is_empty() || columns.iter().any(|other| other.name == name) {
                errors.push(OptionError::new(option, "choose a name that no other column of the source has"));
            }
            columns.push(Column::new(name, data_type));
        }
        if errors.is_empty() { Ok(columns) } else { Err(errors) }
    }

    pub(super) fn layout(&self, settings: &SourceSettings, pushdown: &Pushdown) -> Result<Layout, OptionError> {
        let columns = self.check(Vec::new()).map_err(|mut errors| errors.swap_remove(0))?;
        Ok(Layout {
            fields: field_names(columns, self.key),
            decoder: Decoder::for_source(self.decode, self.source().on_error(settings.explicit_on_error()), pushdown)
                .map_err(first_error)?,
            max_record_size: usize::try_from(self.decode.max_record_size.0).unwrap_or(usize::MAX),
            has_name: self.name.1.is_some(),
            has_timestamp: self.timestamp.is_some(),
            has_arrival_times: settings.arrival_field.is_some(),
        })
    }
}

/// The way messages become rows.
pub(super) struct Layout {
    pub fields: Vec<String>,
    pub decoder: Decoder,
    max_record_size: usize,
    has_name: bool,
    has_timestamp: bool,
    /// Whether the runtime adds an arrival time to each row.
    pub has_arrival_times: bool,
}

/// Consecutive messages.
pub(crate) struct Chunk {
    layout: Arc<Layout>,
    /// The origin of each message is the place of its name in `names`.
    messages: chunk::Chunk<Range<usize>>,
    names: String,
    /// The IDs of each message, if the broker has any.
    pub(super) spans: Vec<Option<Span>>,
    /// Whether the times of the next messages are those at which the server stored them.
    pub(crate) has_append_times: bool,
}

impl Chunk {
    /// The number of messages that a session should read at once.
    pub(crate) const MESSAGES: usize = MAX_MESSAGES;
    /// The number of bytes that a session should read at once.
    pub(crate) const BYTES: usize = 512 << 10;

    pub(super) fn new(layout: Arc<Layout>) -> Self {
        Self {
            layout,
            messages: chunk::Chunk::default(),
            names: String::new(),
            spans: Vec::new(),
            has_append_times: false,
        }
    }

    /// Adds a message. `name` is its topic, subject or ID, which is also its position if it is rejected.
    pub(crate) fn push(&mut self, payload: &[u8], name: &str, time: Timestamp) {
        self.add(payload, name, time, None);
    }

    /// Adds a message that must be rejected.
    #[cfg(feature = "redis")]
    pub(crate) fn reject(&mut self, payload: &[u8], name: &str, reason: &'static str) {
        self.add(payload, name, Timestamp::MIN, Some(reason));
    }

    /// Records the IDs that the last message stands for: its own, and lower ones that are in this chunk or that the
    /// source can never receive.
    #[cfg(any(feature = "nats", feature = "redis"))]
    pub(crate) fn identify(&mut self, span: Span) {
        self.spans.resize(self.messages.messages().len() - 1, None);
        self.spans.push(Some(span));
    }

    /// Returns `true` if the chunk has the message with this ID.
    #[cfg(feature = "nats")]
    pub(crate) fn contains(&self, id: super::MessageId) -> bool {
        self.spans.iter().flatten().any(|span| span.contains(id))
    }

    fn add(&mut self, payload: &[u8], name: &str, time: Timestamp, invalid: Option<&'static str>) {
        if self.layout.has_name {
            self.messages.add_extra(Value::Str(name.into()));
        }
        if self.layout.has_timestamp {
            self.messages.add_extra(Value::Timestamp(time));
        }

        self.messages.extra_bytes += name.len() + self.layout.decoder.json_memory(payload);
        // One byte beyond the limit is enough for the decoder to reject the message.
        let value = self.messages.copy(&payload[..payload.len().min(self.layout.max_record_size.saturating_add(1))]);
        self.names.push_str(name);

        let origin = self.names.len() - name.len()..self.names.len();
        let appended_at = (self.has_append_times && invalid.is_none()).then_some(time);
        self.messages.add(Message { origin, value: Some(value), key: None, appended_at, invalid });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.messages().is_empty()
    }

    /// Returns `true` if the chunk has messages, but is far from full.
    pub(super) fn is_small(&self) -> bool {
        !self.is_empty() && self.messages.messages().len() < Self::MESSAGES / 8 && self.bytes() < Self::BYTES / 8
    }

    #[cfg(any(feature = "mqtt", feature = "nats"))]
    pub(crate) fn is_full(&self) -> bool {
        self.messages.is_full(Self::BYTES)
    }

    /// Estimates the memory of the chunk or of its rows, whichever is larger.
    pub(crate) fn bytes(&self) -> usize {
        self.messages.memory(self.layout.fields.len())
    }

    /// Fetches the schemas that [`decode`](Self::decode) needs, and retries until it has them.
    pub(super) async fn prepared(mut self, health: &HealthReporter) -> Result<Self, Fault> {
        let mut has_failed = false;
        while self.layout.decoder.needs_preparing() && !self.is_empty() {
            let load = move || (self.messages.prepare(&self.layout.decoder, Keys::default()), self);
            let loaded = tokio::task::spawn_blocking(load).await;
            let (result, returned) = loaded.map_err(|error| Fault::local(error.to_string()))?;
            self = returned;

            match result {
                Ok(()) => {
                    health.prove();
                    break;
                }
                Err(error) => Fault::from(error).report(health),
            }
            has_failed = true;
            tokio::time::sleep(REGISTRY_PAUSE).await;
        }

        if has_failed {
            health.clear();
        }
        Ok(self)
    }

    /// Returns the decoder of this chunk. Call this for a task's chunks in their order.
    pub(super) fn decoder(&self, task: usize) -> Decoder {
        self.messages.decoder(&self.layout.decoder, task as u64)
    }

    /// Returns the records, and the [steps](super::position::Steps::spans) through them.
    pub(super) fn decode(self, mut decoder: Decoder) -> (RecordBatch, Vec<(usize, Span)>) {
        let name = |index: usize| self.names[self.messages.messages()[index].origin.clone()].to_owned();

        let mut spans = self.spans.iter();
        let mut steps = Vec::with_capacity(self.spans.len());
        let batch = self.messages.decode(&mut decoder, Keys::default(), name, |_, records| {
            if let Some(Some(span)) = spans.next() {
                steps.push((records, *span));
            }
        });
        (batch, steps)
    }
}
