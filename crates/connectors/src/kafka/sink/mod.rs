//! The Kafka sink.

mod client;
mod markers;
mod message;
mod outcome;
mod partitioner;
mod producer;
mod task;
mod transaction;
mod watchdog;

use std::path::PathBuf;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall::{BoltDeclarer, Column, OnError, TopologyBuilder};
use squall_formats::{EncodeOptions, SchemaRegistryOptions};

use self::message::Layout;
use super::ClientOptions;
use crate::connector::{Commits, OptionError, SinkConnector};
use crate::facts::SinkFacts;

/// Writes each row as one message to a Kafka topic.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[schemars(transform = list_formats)]
#[non_exhaustive]
pub struct KafkaSinkOptions {
    /// The topic and the connection.
    #[serde(flatten)]
    pub client: ClientOptions,
    /// The format of message values.
    #[serde(flatten)]
    pub encode: EncodeOptions,
    /// For `avro` and `protobuf`: the `.avsc` or `.proto` file that has the schema.
    #[schemars(extend("x-role" = "tuning"))]
    pub schema_file: Option<PathBuf>,
    /// For `protobuf`: the name of the message, if the schema has several.
    #[schemars(extend("x-role" = "tuning"))]
    pub message_type: Option<String>,
    /// The registry's `url`, and optionally `username`, `password`, `ca_file`, `subject` and `count_map_entries`.
    #[schemars(extend("x-role" = "connection"))]
    pub schema_registry: Option<SchemaRegistryOptions>,
    /// The columns of the message key. One column is written as plain text or bytes, and several as a JSON object.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub key: Vec<String>,
    /// The columns of the message value. The default is all but `headers_column` and `tombstone_column`.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub value: Vec<String>,
    /// A `timestamp` column that sets the message's timestamp. The default is the time of sending.
    #[schemars(extend("x-role" = "tuning"))]
    pub timestamp_column: Option<String>,
    /// A `json` or `map` column that holds the headers. Text and bytes are written as they are, and other values as JSON.
    #[schemars(extend("x-role" = "tuning"))]
    pub headers_column: Option<String>,
    /// An `int` column that chooses the partition. The default follows from the key, as in the Java client.
    #[schemars(extend("x-role" = "tuning"))]
    pub partition_column: Option<String>,
    /// A `bool` column. If it is true, the message has a null value.
    #[schemars(extend("x-role" = "tuning"))]
    pub tombstone_column: Option<String>,
    /// The compression of message batches.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub compression: Compression,
    /// With checkpoints, commits rows in a transaction after each checkpoint. With `false`, rows are sent at once,
    /// and a rollback sends them again.
    #[serde(default = "crate::marker::enabled")]
    #[schemars(extend("x-role" = "tuning"))]
    pub exactly_once: bool,
}

/// Replaces the formats that other sinks write.
fn list_formats(schema: &mut schemars::Schema) {
    if let Some(format) = schema.get_mut("properties").and_then(|properties| properties.get_mut("format")) {
        format["enum"] = serde_json::json!(["json", "csv", "text", "bytes", "avro", "protobuf", "debezium-json"]);
        format["description"] = "The format of message values. The default is `json`.".into();
    }
}

/// A compression codec.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// gzip.
    Gzip,
    /// Snappy.
    Snappy,
    /// LZ4.
    Lz4,
    /// Zstandard.
    Zstd,
}

impl KafkaSinkOptions {
    /// Creates options that write all columns as JSON, without a key.
    pub fn new(client: ClientOptions) -> Self {
        Self {
            client,
            encode: EncodeOptions::default(),
            schema_file: None,
            message_type: None,
            schema_registry: None,
            key: Vec::new(),
            value: Vec::new(),
            timestamp_column: None,
            headers_column: None,
            partition_column: None,
            tombstone_column: None,
            compression: Compression::default(),
            exactly_once: true,
        }
    }
}

impl SinkConnector for KafkaSinkOptions {
    const TYPE: &'static str = "kafka";

    fn facts(&self) -> SinkFacts {
        SinkFacts::appending_to(&self.client.topic)
    }

    fn check(&self, input: &[Column]) -> Vec<OptionError> {
        let mut errors = self.client.check();
        errors.extend(Layout::new(self, input).err().into_iter().flatten());
        errors
    }

    fn key(&self) -> &[String] {
        &self.key
    }

    fn can_delete(&self) -> bool {
        !self.key.is_empty() && self.tombstone_column.is_none()
    }

    fn commits(&self) -> Commits {
        if self.exactly_once {
            Commits::AfterCheckpoints("consumers with isolation.level = read_committed see rows after each checkpoint")
        } else {
            Commits::Immediately("`exactly_once` is off")
        }
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        on_error: OnError,
        input: &[Column],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        self.client.check().into_iter().next().map_or(Ok(()), Err)?;
        let layout = Arc::new(Layout::new(self, input).map_err(|mut errors| errors.swap_remove(0))?);
        let options = Arc::new(self.clone());
        Ok(topology.sink(id, on_error, move || task::KafkaSink::new(options.clone(), layout.clone(), on_error)))
    }
}
