//! The options of the NATS source.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall::{Column, Rewind, SourceSettings, SpoutDeclarer, TopologyBuilder};
use squall_formats::{DecodeOptions, Pushdown, SchemaRegistryOptions};
use squall_types::past::Past;

use super::jetstream::Puller;
use super::subscriber::Subscriber;
use super::{ClientOptions, MAX_SUBJECT, is_token};
use crate::OnLoss;
use crate::broker::{Columns, add_source};
use crate::connector::{OptionError, SourceConnector};
use crate::facts::SourceFacts;

/// Reads a JetStream stream, or subscribes to a subject of core NATS. Each message is one record.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct NatsSourceOptions {
    /// The connection.
    #[serde(flatten)]
    pub client: ClientOptions,
    /// The format of messages.
    #[serde(flatten)]
    pub decode: DecodeOptions,
    /// The registry's `url`, and optionally `username`, `password`, `ca_file`, `subject` and `count_map_entries`.
    #[schemars(extend("x-role" = "connection"))]
    pub schema_registry: Option<SchemaRegistryOptions>,
    /// For Debezium's events: the columns that identify a row of the table.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub key: Vec<String>,
    /// The JetStream stream. Without it, the source uses core NATS, which loses messages while the source is down.
    #[schemars(extend("x-role" = "target"))]
    pub stream: Option<String>,
    /// The stream's durable pull consumer, which is created if it does not exist. Required with `stream`.
    #[schemars(extend("x-role" = "target"))]
    pub consumer: Option<String>,
    /// The subject, which may have wildcards. Required without `stream`.
    #[schemars(extend("x-role" = "target"))]
    pub subject: Option<String>,
    /// The first message that a new consumer reads. Defaults to `earliest`.
    #[schemars(extend("x-role" = "initial"))]
    pub start: Option<Start>,
    /// Replaces `start` with a time, or an age such as `"24h"`.
    #[serde(default, deserialize_with = "crate::start::deserialize")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "initial"))]
    pub start_at: Option<Past>,
    /// The time after which a new consumer redelivers the messages of a task that has died. Defaults to `"10s"`.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "initial"))]
    pub ack_wait: Option<Duration>,
    /// A queue group of core NATS, whose members share the messages. Without it, the source has one task.
    #[schemars(extend("x-role" = "tuning"))]
    pub queue_group: Option<String>,
    /// The action when messages were removed or dropped before they were read, or the consumer was deleted.
    #[serde(default = "crate::broker::skip")]
    #[schemars(extend("x-role" = "tuning"))]
    pub on_loss: OnLoss,
    /// Adds a `text` column that holds the message's subject.
    #[schemars(extend("x-role" = "shape"))]
    pub subject_column: Option<String>,
    /// Adds a `timestamp` column that holds the time at which the stream stored the message, or the source received it.
    #[schemars(extend("x-role" = "shape"))]
    pub timestamp_column: Option<String>,
}

/// The first message that a new consumer reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Start {
    /// The oldest message of the stream.
    Earliest,
    /// The next message that is published.
    Latest,
}

impl NatsSourceOptions {
    /// Creates options without extra columns. Set either `stream` and `consumer`, or `subject`.
    pub fn new(client: ClientOptions, decode: DecodeOptions) -> Self {
        Self {
            client,
            decode,
            schema_registry: None,
            key: Vec::new(),
            stream: None,
            consumer: None,
            subject: None,
            start: None,
            start_at: None,
            ack_wait: None,
            queue_group: None,
            on_loss: OnLoss::Skip,
            subject_column: None,
            timestamp_column: None,
        }
    }

    fn columns(&self) -> Columns<'_> {
        let name = ("subject_column", self.subject_column.as_deref());
        Columns {
            decode: &self.decode,
            registry: self.schema_registry.as_ref(),
            key: &self.key,
            name,
            timestamp: self.timestamp_column.as_deref(),
        }
    }
}

fn is_filter(subject: &str) -> bool {
    let is_valid = |token: &str| token == "*" || is_token(token);
    subject.len() <= MAX_SUBJECT
        && (subject == ">" || subject.strip_suffix(".>").unwrap_or(subject).split('.').all(is_valid))
}

impl SourceConnector for NatsSourceOptions {
    const TYPE: &'static str = "nats";

    fn facts(&self) -> SourceFacts {
        super::facts::source(self)
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        let mut errors = self.client.check();
        errors.extend(crate::start::check(self.start_at, self.start == Some(Start::Latest)));
        let mut refuse = |is_wrong: bool, option: &str, message: &str| {
            errors.extend(is_wrong.then(|| OptionError::new(option, message)));
        };
        for (option, name) in
            [("stream", &self.stream), ("consumer", &self.consumer), ("queue_group", &self.queue_group)]
        {
            let is_wrong = name.as_ref().is_some_and(|it| !is_token(it) || it.len() > 255 || it.contains(['/', '\\']));
            refuse(is_wrong, option, "a name has 1 to 255 bytes, and no spaces, slashes, `.`, `*` or `>`");
        }
        let message = "a subject consists of tokens without spaces, separated by `.`; `>` may only be the last token";
        refuse(self.subject.as_ref().is_some_and(|subject| !is_filter(subject)), "subject", message);
        refuse(self.ack_wait.is_some_and(|wait| wait.as_secs() == 0), "ack_wait", "set at least 1s");
        if self.stream.is_some() {
            refuse(self.consumer.is_none(), "stream", "set `consumer` to a name under which NATS tracks the progress");
            refuse(self.queue_group.is_some(), "queue_group", "remove the option; tasks share a stream's consumer");
        } else {
            refuse(self.subject.is_none(), "subject", "set `stream` for JetStream, or `subject` for core NATS");
            let used =
                [self.consumer.is_some(), self.start.is_some(), self.start_at.is_some(), self.ack_wait.is_some()];
            for (option, is_set) in ["consumer", "start", "start_at", "ack_wait"].into_iter().zip(used) {
                refuse(is_set, option, "this option applies only to JetStream; remove it, or set `stream`");
            }
        }
        self.columns().check(errors)
    }

    fn is_bounded(&self) -> bool {
        false
    }

    fn is_replayable(&self) -> bool {
        self.stream.is_some()
    }

    fn is_acked(&self) -> bool {
        self.stream.is_some()
    }

    fn is_single_task(&self) -> bool {
        // Only one task keeps the changes of a key in order.
        self.stream.is_none() && self.queue_group.is_none() || !self.key.is_empty()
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
        let (options, columns, single) = (self.clone(), &self.columns(), self.is_single_task());
        if self.stream.is_some() {
            add_source::<Puller>(topology, id, settings.rewind(Rewind::Replayable), options, columns, pushdown, single)
        } else {
            add_source::<Subscriber>(topology, id, settings.rewind(Rewind::Never), options, columns, pushdown, single)
        }
    }
}
