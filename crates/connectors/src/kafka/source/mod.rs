//! The Kafka source.
//!
//! Each task has one consumer, which is assigned its partitions directly and joins no group. The [`reader`] thread
//! copies messages into chunks for the decoding pool. The [`monitor`] threads find partitions, measure lag and commit
//! offsets. The [`task`] passes their results to the runtime.
//!
//! A [`position`] identifies the log that it belongs to, so that a recreated topic or a truncated partition is noticed.
//! [`divergence`] finds the offset of a truncation.
//!
//! For a pattern, [`topics`] runs all this once for each topic that the [`listing`] finds.

mod divergence;
mod listing;
mod messages;
mod monitor;
mod position;
mod reader;
mod replay;
mod reporting;
mod task;
mod topics;

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall::{Column, DataType, SourceSettings, SpoutDeclarer, TopologyBuilder};
use squall_formats::{DecodeOptions, Decoder, Format, Pushdown, SchemaRegistryOptions, SourceOptions};
use squall_types::past::Past;

use self::listing::Pattern;
use self::messages::{Extra, Layout};
use self::task::KafkaSource;
use self::topics::{Factory, TopicsSource};
use super::ClientOptions;
use super::client::is_pattern;
use crate::OnLoss;
use crate::connector::{OptionError, SourceConnector, field_names, first_error};
use crate::facts::SourceFacts;

/// Reads a Kafka topic, or all that match a pattern. Each message is one record.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct KafkaSourceOptions {
    /// The topic and the connection.
    #[serde(flatten)]
    pub client: ClientOptions,
    /// The format of message values.
    #[serde(flatten)]
    pub decode: DecodeOptions,
    /// The registry's `url`, and optionally `username`, `password`, `ca_file`, `subject` and `count_map_entries`.
    #[schemars(extend("x-role" = "connection"))]
    pub schema_registry: Option<SchemaRegistryOptions>,
    /// The columns that identify a row. With them, the topic is read as a table: as upserts, or as Debezium's events.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub key: Vec<String>,
    /// Whether Debezium's events are those of a table without a `key`. They must then have the whole old row.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub keyless: bool,
    /// The first message to read if there is no saved position and no committed offset.
    #[serde(default)]
    #[schemars(extend("x-role" = "initial"))]
    pub start: Start,
    /// Replaces `start` with a time, or an age such as `"24h"`.
    #[serde(default, deserialize_with = "crate::start::deserialize")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "initial"))]
    pub start_at: Option<Past>,
    /// A consumer group to which acked offsets are committed. A new topology continues from them.
    #[schemars(extend("x-role" = "target"))]
    pub group: Option<String>,
    /// Stops at the end that each partition has when the source starts.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub bounded: bool,
    /// The action when messages were deleted before they were read, or the topic was recreated or truncated.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub on_loss: OnLoss,
    /// Adds a column with this name that holds the message's key.
    #[schemars(extend("x-role" = "shape"))]
    pub key_column: Option<String>,
    /// The type of `key_column`.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub key_type: KeyType,
    /// Adds a `timestamp` column that holds the message's timestamp.
    #[schemars(extend("x-role" = "shape"))]
    pub timestamp_column: Option<String>,
    /// Adds a `json` column that holds the headers, as an object of strings.
    #[schemars(extend("x-role" = "shape"))]
    pub headers_column: Option<String>,
    /// Makes `headers_column` a `map(bytes)`, which keeps binary values.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub binary_headers: bool,
    /// Adds a `text` column that holds the topic's name.
    #[schemars(extend("x-role" = "shape"))]
    pub topic_column: Option<String>,
    /// Adds an `int` column that holds the partition.
    #[schemars(extend("x-role" = "shape"))]
    pub partition_column: Option<String>,
    /// Adds an `int` column that holds the offset.
    #[schemars(extend("x-role" = "shape"))]
    pub offset_column: Option<String>,
    /// Adds a `bool` column that is true for a message with a null value. Without it, such messages are skipped.
    #[schemars(extend("x-role" = "shape"))]
    pub tombstone_column: Option<String>,
}

/// The first message to read in each partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Start {
    /// The oldest message that Kafka retains.
    #[default]
    Earliest,
    /// The next message that is written.
    Latest,
}

/// The type of message keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum KeyType {
    /// UTF-8 text. A message with another key is rejected.
    #[default]
    Text,
    /// Any bytes.
    Bytes,
}

impl KafkaSourceOptions {
    /// Creates options that read a topic from its beginning, without a group or extra columns.
    pub fn new(client: ClientOptions, decode: DecodeOptions) -> Self {
        Self {
            client,
            decode,
            schema_registry: None,
            key: Vec::new(),
            keyless: false,
            start: Start::default(),
            start_at: None,
            group: None,
            bounded: false,
            on_loss: OnLoss::default(),
            key_column: None,
            key_type: KeyType::default(),
            timestamp_column: None,
            headers_column: None,
            binary_headers: false,
            topic_column: None,
            partition_column: None,
            offset_column: None,
            tombstone_column: None,
        }
    }

    fn source<'a>(&'a self, registry: Option<&'a SchemaRegistryOptions>) -> SourceOptions<'a> {
        let mut source = SourceOptions::messages(registry).keyed_by(&self.key).with_message_keys();
        if is_pattern(&self.client.topic) {
            source = source.of_several_tables();
        }
        if self.keyless { source.keyless() } else { source }
    }

    /// Returns the way in which the messages of `topic` become rows with this many columns.
    fn layout(
        &self,
        topic: &str,
        columns: usize,
        settings: &SourceSettings,
        pushdown: &Pushdown,
    ) -> Result<Layout, OptionError> {
        let mut registry = self.schema_registry.clone();
        if let Some(registry) = &mut registry {
            registry.subject.get_or_insert_with(|| format!("{topic}-value"));
        }
        let source = self.source(registry.as_ref()).on_error(settings.explicit_on_error());
        let decoder = Decoder::for_source(&self.decode, source, pushdown).map_err(first_error)?;
        let is_used = |column: usize| {
            pushdown.used.as_ref().is_none_or(|used| used.contains(&column))
                || pushdown.filter.as_ref().is_some_and(|(columns, _)| columns.contains(&column))
                || pushdown.checked.contains(&column)
                || pushdown.event_time == Some(column)
        };
        let extras = self.extras().zip(columns - self.extras().count()..);
        let extras =
            extras.map(|((_, extra, _), column)| if is_used(column) { extra } else { Extra::Unused }).collect();
        let topic = topic.to_owned();
        let is_keyed = !self.key.is_empty();
        let has_upserts = is_keyed && !self.decode.format.is_some_and(Format::is_debezium);
        let keeps_tombstones = has_upserts || self.tombstone_column.is_some();
        let has_registry = registry.is_some();
        Ok(Layout {
            topic,
            decoder,
            extras,
            keeps_tombstones,
            is_keyed,
            has_registry,
            keeps_keys: is_keyed || settings.rejected_bytes,
            has_arrival_times: settings.arrival_field.is_some(),
        })
    }

    /// Returns the function that creates the source of each topic of a pattern.
    fn factory(self, columns: usize, settings: SourceSettings, pushdown: Pushdown) -> Factory {
        Arc::new(move |topic| {
            let mut options = self.clone();
            topic.clone_into(&mut options.client.topic);

            let layout = self.layout(topic, columns, &settings, &pushdown).map_err(|error| error.message)?;
            Ok(KafkaSource::new(Arc::new(options), Arc::new(layout), Vec::new()))
        })
    }

    /// Returns the option, content and declaration of each column that follows the decoded fields.
    fn extras(&self) -> impl Iterator<Item = (&'static str, Extra, Column)> {
        let (key, key_type) = match self.key_type {
            KeyType::Text => (Extra::TextKey, DataType::Text),
            KeyType::Bytes => (Extra::BytesKey, DataType::Bytes),
        };
        let (headers, headers_type) = match DataType::nested(squall_types::Shape::Map(DataType::Bytes)) {
            Ok(map) if self.binary_headers => (Extra::BytesHeaders, map),
            _ => (Extra::TextHeaders, DataType::Json),
        };

        [
            ("key_column", &self.key_column, key, key_type),
            ("timestamp_column", &self.timestamp_column, Extra::Timestamp, DataType::Timestamp),
            ("headers_column", &self.headers_column, headers, headers_type),
            ("topic_column", &self.topic_column, Extra::Topic, DataType::Text),
            ("partition_column", &self.partition_column, Extra::Partition, DataType::Int),
            ("offset_column", &self.offset_column, Extra::Offset, DataType::Int),
            ("tombstone_column", &self.tombstone_column, Extra::Tombstone, DataType::Bool),
        ]
        .into_iter()
        .filter_map(|(option, name, extra, data_type)| Some((option, extra, Column::new(name.as_ref()?, data_type))))
    }
}

impl SourceConnector for KafkaSourceOptions {
    const TYPE: &'static str = "kafka";

    fn facts(&self) -> SourceFacts {
        super::facts::source(self)
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        let mut errors = match Pattern::of(&self.client.topic) {
            Ok(None) => self.client.check(),
            Ok(Some(_)) => self.client.check_connection(),
            Err(error) => [error].into_iter().chain(self.client.check_connection()).collect(),
        };
        errors.extend(crate::start::check(self.start_at, self.start == Start::Latest));
        let mut columns = self.decode.check_for(self.source(self.schema_registry.as_ref())).unwrap_or_else(|invalid| {
            errors.extend(invalid.into_iter().map(|error| OptionError::new(error.key, error.message)));
            Vec::new()
        });
        for (option, extra, column) in self.extras() {
            if self.keyless && extra != Extra::Topic {
                let message = "a deletion could not repeat this column of its row; remove it, or declare a key";
                errors.push(OptionError::new(option, message));
            }
            if column.name.is_empty() || columns.iter().any(|other| other.name == column.name) {
                errors.push(OptionError::new(option, "choose a name that no other column of the source has"));
            }
            columns.push(column);
        }
        if !self.key.is_empty() && self.tombstone_column.is_some() {
            errors.push(OptionError::new(
                "tombstone_column",
                "with `key`, a tombstone is never a row; remove this option",
            ));
        }
        if self.group.as_ref().is_some_and(String::is_empty) {
            errors.push(OptionError::new("group", "the group's name is empty; set a name, or remove the option"));
        }
        if errors.is_empty() { Ok(columns) } else { Err(errors) }
    }

    fn is_bounded(&self) -> bool {
        self.bounded
    }

    fn is_replayable(&self) -> bool {
        true
    }

    fn change_key(&self) -> Option<&[String]> {
        (self.keyless || !self.key.is_empty()).then_some(&self.key[..])
    }

    fn precomputes(&self) -> bool {
        self.change_key().is_none()
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
        pushdown: &Pushdown,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        let columns = self.check().map_err(|mut errors| errors.swap_remove(0))?;
        let count = columns.len();
        let layout = Arc::new(self.layout(&self.client.topic, count, &settings, pushdown)?);
        let settings = settings.redecoder(layout.decoder.redecoder());
        let mut fields = field_names(columns, &self.key);
        fields.extend(self.keyless.then(|| squall::CHANGE.to_owned()));
        fields.extend(pushdown.precomputed_fields());

        let options = Arc::new(self.clone());
        let Some(pattern) = Pattern::of(&self.client.topic)? else {
            let create = move || KafkaSource::new(options.clone(), layout.clone(), fields.clone());
            return Ok(topology.source(id, settings, create));
        };

        let factory = self.clone().factory(count, settings.clone(), pushdown.clone());
        let width = layout.width();
        let create =
            move || TopicsSource::new(options.clone(), pattern.clone(), fields.clone(), width, factory.clone());
        Ok(topology.source(id, settings, create))
    }
}
