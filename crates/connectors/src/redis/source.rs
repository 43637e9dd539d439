//! The options of the Redis source.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall::{Column, Rewind, SourceSettings, SpoutDeclarer, TopologyBuilder};
use squall_formats::{DecodeOptions, Format, Pushdown, SchemaRegistryOptions};
use squall_types::past::Past;

use super::ClientOptions;
use super::consumer::Consumer;
use crate::OnLoss;
use crate::broker::{Columns, add_source};
use crate::connector::{OptionError, SourceConnector};
use crate::facts::SourceFacts;

/// Reads a Redis stream as a consumer group. Each entry is one record.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RedisSourceOptions {
    /// The connection.
    #[serde(flatten)]
    pub client: ClientOptions,
    /// The format of records.
    #[serde(flatten)]
    pub decode: DecodeOptions,
    /// The registry's `url`, and optionally `username`, `password`, `ca_file`, `subject` and `count_map_entries`.
    #[schemars(extend("x-role" = "connection"))]
    pub schema_registry: Option<SchemaRegistryOptions>,
    /// For Debezium's events: the columns that identify a row of the table.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub key: Vec<String>,
    /// The key of the stream.
    #[schemars(extend("x-role" = "target"))]
    pub stream: String,
    /// The consumer group, which is created if it does not exist. No other source may use it.
    #[schemars(extend("x-role" = "target"))]
    pub group: String,
    /// The first entry that a new group reads.
    #[serde(default)]
    #[schemars(extend("x-role" = "initial"))]
    pub start: Start,
    /// Replaces `start` with a time, or an age such as `"24h"`.
    #[serde(default, deserialize_with = "crate::start::deserialize")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "initial"))]
    pub start_at: Option<Past>,
    /// The field of an entry that holds the record, in `format`. By default, the entry's fields are the record's.
    #[schemars(extend("x-role" = "shape"))]
    pub payload_field: Option<String>,
    /// The time after which a task takes over the entries of a consumer that has stopped. Defaults to `"10s"`.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "tuning"))]
    pub claim_after: Option<Duration>,
    /// The action when entries were trimmed before they were read, or the stream or the group was deleted.
    #[serde(default = "crate::broker::skip")]
    #[schemars(extend("x-role" = "tuning"))]
    pub on_loss: OnLoss,
    /// Adds a `text` column that holds the entry's ID.
    #[schemars(extend("x-role" = "shape"))]
    pub id_column: Option<String>,
    /// Adds a `timestamp` column that holds the time in the entry's ID.
    #[schemars(extend("x-role" = "shape"))]
    pub timestamp_column: Option<String>,
}

/// The first entry that a new group reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Start {
    /// The oldest entry of the stream.
    #[default]
    Earliest,
    /// The next entry that is added.
    Latest,
}

impl RedisSourceOptions {
    /// Creates options that read a stream from its beginning, without extra columns.
    pub fn new(
        client: ClientOptions,
        stream: impl Into<String>,
        group: impl Into<String>,
        decode: DecodeOptions,
    ) -> Self {
        Self {
            client,
            decode,
            schema_registry: None,
            key: Vec::new(),
            stream: stream.into(),
            group: group.into(),
            start: Start::default(),
            start_at: None,
            payload_field: None,
            claim_after: None,
            on_loss: OnLoss::Skip,
            id_column: None,
            timestamp_column: None,
        }
    }

    fn columns(&self) -> Columns<'_> {
        let name = ("id_column", self.id_column.as_deref());
        Columns {
            decode: &self.decode,
            registry: self.schema_registry.as_ref(),
            key: &self.key,
            name,
            timestamp: self.timestamp_column.as_deref(),
        }
    }
}

impl SourceConnector for RedisSourceOptions {
    const TYPE: &'static str = "redis";

    fn facts(&self) -> SourceFacts {
        super::facts::source(self)
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        let mut errors = self.client.check();
        errors.extend(crate::start::check(self.start_at, self.start == Start::Latest));
        let empty = [("stream", &self.stream), ("group", &self.group)].into_iter().filter(|(_, name)| name.is_empty());
        errors.extend(empty.map(|(option, _)| OptionError::new(option, "the name must not be empty")));
        if self.claim_after.is_some_and(|time| time.as_secs() == 0) {
            errors.push(OptionError::new("claim_after", "set at least 1s"));
        }
        let has_format = self.decode.format.is_some_and(|format| format != Format::Json);
        for (option, is_set) in [("format", has_format), ("encoding", self.decode.encoding.is_some())] {
            if is_set && self.payload_field.is_none() {
                errors.push(OptionError::new(option, "set `payload_field` to the field that holds the record"));
            }
        }
        self.columns().check(errors)
    }

    fn is_bounded(&self) -> bool {
        false
    }

    fn is_replayable(&self) -> bool {
        true
    }

    fn is_acked(&self) -> bool {
        true
    }

    /// Only one task keeps the changes of a key in order.
    fn is_single_task(&self) -> bool {
        !self.key.is_empty()
    }

    fn change_key(&self) -> Option<&[String]> {
        (!self.key.is_empty()).then_some(&self.key[..])
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
        pushdown: &Pushdown,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        self.check().map_err(|mut errors| errors.swap_remove(0))?;
        let settings = settings.rewind(Rewind::Replayable);
        add_source::<Consumer>(topology, id, settings, self.clone(), &self.columns(), pushdown, self.is_single_task())
    }
}
