//! The Redis sink.

use std::time::Duration;

use redis::Pipeline;
use redis::aio::{ConnectionLike, MultiplexedConnection};
use schemars::JsonSchema;
use serde::Deserialize;
use squall::{BoltContext, BoltDeclarer, Column, OnError, SinkError, TopologyBuilder};
use squall_component::sink::CompleteResult;
use squall_formats::EncodeOptions;
use squall_types::topology::rebuild::DROPPED_COLUMNS;

use super::command::Commands;
use super::{ClientOptions, failed, refused, stale};
use crate::broker::{Delivery, Outcome, Publisher, Watch, add_sink};
use crate::connector::{Commits, OptionError, SinkConnector};
use crate::facts::SinkFacts;
use crate::outage::Fault;

/// Writes rows to a Redis stream, to hashes or to sorted sets. Set one of `stream`, `hash` and `sorted_set`.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RedisSinkOptions {
    /// The connection.
    #[serde(flatten)]
    pub client: ClientOptions,
    /// The format of `payload_field`.
    #[serde(flatten)]
    pub encode: EncodeOptions,
    /// Adds each row as an entry to the stream with this key.
    #[schemars(extend("x-role" = "target"))]
    pub stream: Option<String>,
    /// Writes each row's columns to the hash with this key.
    #[schemars(extend("x-role" = "target"))]
    pub hash: Option<String>,
    /// Sets the score of each row's member in the sorted set with this key.
    #[schemars(extend("x-role" = "target"))]
    pub sorted_set: Option<String>,
    /// The columns whose values are appended to the key, each after a `:`.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub key: Vec<String>,
    /// The columns of an entry or a hash. The default is all.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub value: Vec<String>,
    /// Writes these columns as one field with this name, in `format`. By default, each column is a field.
    #[schemars(extend("x-role" = "shape"))]
    pub payload_field: Option<String>,
    /// Trims a stream to about this many entries, even if they have not been read.
    #[schemars(extend("x-role" = "tuning"))]
    pub max_len: Option<u64>,
    /// The column that holds the member of a sorted set.
    #[schemars(extend("x-role" = "shape"))]
    pub member: Option<String>,
    /// The `int` or `float` column that holds the member's score. Null removes the member.
    #[schemars(extend("x-role" = "shape"))]
    pub score: Option<String>,
    /// Makes a key expire this long after its last write.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "tuning"))]
    pub ttl: Option<Duration>,
}

impl RedisSinkOptions {
    /// Creates options without a target. Set `stream`, `hash` or `sorted_set`.
    pub fn new(client: ClientOptions) -> Self {
        Self {
            client,
            encode: EncodeOptions::default(),
            stream: None,
            hash: None,
            sorted_set: None,
            key: Vec::new(),
            value: Vec::new(),
            payload_field: None,
            max_len: None,
            member: None,
            score: None,
            ttl: None,
        }
    }
}

impl SinkConnector for RedisSinkOptions {
    const TYPE: &'static str = "redis";

    fn facts(&self) -> SinkFacts {
        super::facts::sink(self)
    }

    fn check(&self, input: &[Column]) -> Vec<OptionError> {
        let mut errors = self.client.check();
        errors.extend(Commands::new(self, input).err().into_iter().flatten());
        errors
    }

    fn key(&self) -> &[String] {
        if self.member.is_some() { self.member.as_slice() } else { &self.key }
    }

    fn is_idempotent(&self) -> bool {
        self.stream.is_none()
    }

    fn can_delete(&self) -> bool {
        if self.key.is_empty() { self.sorted_set.is_some() } else { self.hash.is_some() }
    }

    fn is_fenced(&self) -> bool {
        self.is_idempotent()
    }

    fn commits(&self) -> Commits {
        Commits::Immediately("the sink does not wait for checkpoints")
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        on_error: OnError,
        input: &[Column],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        self.client.check().into_iter().next().map_or(Ok(()), Err)?;
        let commands = Commands::new(self, input).map_err(|mut errors| errors.swap_remove(0))?;
        let publisher = RedisPublisher { client: self.client.clone(), commands, overwrites: self.is_idempotent() };
        Ok(add_sink(topology, id, on_error, publisher, input))
    }
}

#[derive(Clone)]
struct RedisPublisher {
    client: ClientOptions,
    commands: Commands,
    overwrites: bool,
}

impl Publisher for RedisPublisher {
    type Connection = MultiplexedConnection;

    fn server(&self) -> String {
        self.client.name()
    }

    fn prepare(&mut self, context: &BoltContext<'_>) {
        self.commands.remove_fields(DROPPED_COLUMNS.get(context.config()).unwrap_or_default());
    }

    async fn connect(&self, _: usize) -> Result<MultiplexedConnection, Fault> {
        self.client.connect().await
    }

    fn overwrites(&self) -> bool {
        self.overwrites
    }

    async fn reconcile(&self, result: &CompleteResult, width: usize, watch: &Watch) -> Result<u64, SinkError> {
        stale::reconcile(&self.client, &self.commands, result, width, watch).await
    }

    async fn publish(
        &self,
        connection: &mut MultiplexedConnection,
        part: &mut [Delivery<'_>],
        watch: &Watch,
    ) -> Result<(), Fault> {
        let (mut pipeline, mut buffers) = (Pipeline::with_capacity(part.len()), Default::default());
        // Each row that has commands, and their place in the pipeline.
        let mut sent = Vec::with_capacity(part.len());
        for delivery in part {
            let start = pipeline.len();
            match self.commands.add(delivery.row, &mut buffers, &mut pipeline) {
                Ok(()) => sent.push((delivery, start..pipeline.len())),
                Err(reason) => *delivery.outcome = Outcome::Refused(reason),
            }
        }
        if pipeline.is_empty() {
            return Ok(());
        }
        let request = async { connection.req_packed_commands(&pipeline, 0, pipeline.len()).await.map_err(failed) };
        let (answers, mut failure) = (watch.answer(request).await?, None);
        for (delivery, commands) in sent {
            let answers = answers.get(commands).ok_or_else(|| Fault::outage("an answer is missing".to_owned()))?;
            let error = answers.iter().enumerate().find_map(|(index, answer)| match answer {
                redis::Value::ServerError(error) => Some((index, error)),
                _ => None,
            });
            *delivery.outcome = match error {
                None => Outcome::Confirmed,
                // If all rows share the key, its type is a mistake in the setup.
                Some((_, error)) if error.code() == "WRONGTYPE" && self.commands.has_key_columns => {
                    Outcome::Refused("the row's Redis key holds a value of another type".to_owned())
                }
                Some((index, error)) => {
                    failure.get_or_insert_with(|| refused(error.code(), error.details()));
                    // A stream has the entry even if its expiry has failed.
                    if index > 0 && !self.overwrites { Outcome::Confirmed } else { Outcome::Unconfirmed }
                }
            };
        }
        failure.map_or(Ok(()), Err)
    }
}
