//! The NATS sink.

use std::error::Error;

use async_nats::header::NATS_MESSAGE_ID;
use async_nats::jetstream::context::{PublishError, PublishErrorKind};
use async_nats::jetstream::{self, Context, ErrorCode};
use async_nats::{HeaderMap, Subject, Subscriber};
use bytes::Bytes;
use futures_util::StreamExt;
use schemars::JsonSchema;
use serde::Deserialize;
use squall::{BoltDeclarer, Column, OnError, TopologyBuilder, Value};
use squall_formats::EncodeOptions;

use super::jetstream::REQUEST_TIMEOUT;
use super::link::{Link, closed, failed};
use super::{ClientOptions, MAX_SUBJECT, is_token};
use crate::broker::{Delivery, Destination, Outcome, Payload, Publisher, Watch, add_sink};
use crate::connector::{Commits, OptionError, SinkConnector};
use crate::facts::SinkFacts;
use crate::outage::Fault;

/// The size of the header block with a message's ID. It counts towards the server's limit.
const HEADER_BYTES: usize = "NATS/1.0\r\nNats-Msg-Id: \r\n\r\n".len() + 32;

/// Publishes each row as one NATS message.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct NatsSinkOptions {
    /// The connection.
    #[serde(flatten)]
    pub client: ClientOptions,
    /// The format of messages.
    #[serde(flatten)]
    pub encode: EncodeOptions,
    /// The subject.
    #[schemars(extend("x-role" = "target"))]
    pub subject: String,
    /// The columns whose values are appended to `subject`, each as one token.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub key: Vec<String>,
    /// The columns of the message. The default is all.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub value: Vec<String>,
    /// Waits until a JetStream stream has stored each message. With `false`, the sink uses core NATS.
    #[serde(default = "enabled")]
    #[schemars(extend("x-role" = "tuning"))]
    pub jetstream: bool,
}

fn enabled() -> bool {
    true
}

impl NatsSinkOptions {
    /// Creates options that publish all columns as JSON to JetStream.
    pub fn new(client: ClientOptions, subject: impl Into<String>) -> Self {
        let (encode, key, value) = Default::default();
        Self { client, encode, subject: subject.into(), key, value, jetstream: true }
    }

    fn publisher(&self, input: &[Column]) -> Result<NatsPublisher, Vec<OptionError>> {
        let mut errors = self.client.check();
        if self.subject.len() > MAX_SUBJECT || !self.subject.split('.').all(is_token) {
            let message = "a subject consists of tokens without spaces or wildcards, separated by `.`";
            errors.push(OptionError::new("subject", message));
        }
        let subject = Destination::new(&self.subject, b'.', &self.key, input).map_err(|error| errors.push(error));
        let payload = Payload::new(&self.encode, &self.value, input).map_err(|error| errors.push(error));
        match (subject, payload) {
            (Ok(subject), Ok(payload)) if errors.is_empty() => {
                Ok(NatsPublisher { options: self.clone(), subject, payload })
            }
            _ => Err(errors),
        }
    }
}

impl NatsSinkOptions {
    /// Returns `true` if the subject is in a key-value bucket, where a message replaces the value of its key.
    fn writes_bucket(&self) -> bool {
        self.subject.starts_with("$KV.")
    }
}

impl SinkConnector for NatsSinkOptions {
    const TYPE: &'static str = "nats";

    fn facts(&self) -> SinkFacts {
        SinkFacts::appending_to(&self.subject)
    }

    fn check(&self, input: &[Column]) -> Vec<OptionError> {
        self.publisher(input).err().unwrap_or_default()
    }

    fn key(&self) -> &[String] {
        &self.key
    }

    fn is_fenced(&self) -> bool {
        self.writes_bucket()
    }

    fn commits(&self) -> Commits {
        Commits::Immediately(match self.jetstream {
            true => "NATS has no transactions",
            false => "core NATS delivers a message only to the subscribers that are connected",
        })
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        on_error: OnError,
        input: &[Column],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        let publisher = self.publisher(input).map_err(|mut errors| errors.swap_remove(0))?;
        Ok(add_sink(topology, id, on_error, publisher, input))
    }
}

#[derive(Clone)]
struct NatsPublisher {
    options: NatsSinkOptions,
    subject: Destination,
    payload: Payload,
}

/// The way in which the server confirms messages.
enum Confirmation {
    JetStream(Context),
    /// Core NATS handles a connection's messages in order, so the echo of a later one confirms them.
    Echo(Subject, Subscriber),
}

/// A row, its subject and its payload.
type Message<'a, 'row> = (&'a mut Delivery<'row>, Subject, Bytes);

impl NatsPublisher {
    /// Returns the subject and the payload of a row, or the reason to reject it.
    fn encode(&self, row: &[Value], max_size: usize, buffer: &mut Vec<u8>) -> Result<(Subject, Bytes), String> {
        self.subject.write(row, buffer, |_, token, _| {
            (!str::from_utf8(token).is_ok_and(is_token)).then_some("be empty, or contain spaces, `.`, `*` or `>`")
        })?;
        if buffer.len() > MAX_SUBJECT {
            return Err(format!("the subject is longer than {MAX_SUBJECT} bytes"));
        }
        let subject = Subject::from(String::from_utf8_lossy(buffer).into_owned());
        buffer.clear();
        self.payload.write(row, buffer)?;
        match buffer.len() {
            size if size > max_size => {
                Err(format!("the message is too large: it has {size} bytes, and the server allows {max_size}"))
            }
            _ => Ok((subject, Bytes::copy_from_slice(buffer))),
        }
    }

    /// Publishes to JetStream, which drops a repeated message within the stream's `duplicate_window`.
    async fn store(&self, context: &Context, messages: Vec<Message<'_, '_>>, watch: &Watch) -> Result<(), Fault> {
        let send = async {
            let mut acks = Vec::with_capacity(messages.len());
            for (delivery, subject, payload) in messages {
                let mut headers = HeaderMap::new();
                headers.insert(NATS_MESSAGE_ID, format!("{:032x}", delivery.id));
                acks.push((delivery, context.publish_with_headers(subject, headers, payload).await.map_err(failed)?));
            }
            Ok(acks)
        };
        let mut failure = None;
        for (delivery, ack) in watch.answer(send).await? {
            let fault = match watch.answer(async { Ok(ack.await) }).await? {
                // A cluster has noted the ID of an earlier attempt, but has not stored that message.
                Ok(ack) if ack.sequence == 0 => Fault::outage("the stream has not stored a message yet".to_owned()),
                Ok(_) => {
                    *delivery.outcome = Outcome::Confirmed;
                    continue;
                }
                Err(error) if is_too_large(&error) => {
                    let reason = "the message is too large for the stream's `max_msg_size`";
                    *delivery.outcome = Outcome::Refused(reason.to_owned());
                    continue;
                }
                Err(error) if error.kind() == PublishErrorKind::StreamNotFound => Fault::outage(format!(
                    "no stream stores the subject `{}`; create one, or set `jetstream = false`",
                    self.options.subject.clone() + &".*".repeat(self.options.key.len())
                )),
                Err(error) => failed(error),
            };
            failure.get_or_insert(fault);
        }
        failure.map_or(Ok(()), Err)
    }
}

fn is_too_large(error: &PublishError) -> bool {
    let answer = error.source().and_then(|source| source.downcast_ref::<jetstream::Error>());
    answer.is_some_and(|answer| answer.error_code() == ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM)
}

impl Publisher for NatsPublisher {
    type Connection = (Link, Confirmation);

    fn server(&self) -> String {
        self.options.client.server()
    }

    async fn connect(&self, _: usize) -> Result<Self::Connection, Fault> {
        let link = Link::connect(&self.options.client).await?;
        let confirmation = if self.options.jetstream {
            let mut context = jetstream::new(link.client.clone());
            context.set_timeout(REQUEST_TIMEOUT);
            Confirmation::JetStream(context)
        } else {
            let inbox = Subject::from(link.client.new_inbox());
            Confirmation::Echo(inbox.clone(), link.client.subscribe(inbox).await.map_err(failed)?)
        };
        Ok((link, confirmation))
    }

    fn overwrites(&self) -> bool {
        self.options.writes_bucket()
    }

    async fn publish(
        &self,
        (link, confirmation): &mut Self::Connection,
        part: &mut [Delivery<'_>],
        watch: &Watch,
    ) -> Result<(), Fault> {
        let max_size = link.client.max_payload().saturating_sub(if self.options.jetstream { HEADER_BYTES } else { 0 });
        let (mut messages, mut buffer) = (Vec::with_capacity(part.len()), Vec::new());
        for delivery in part {
            match self.encode(delivery.row, max_size, &mut buffer) {
                Ok((subject, payload)) => messages.push((delivery, subject, payload)),
                Err(reason) => *delivery.outcome = Outcome::Refused(reason),
            }
        }
        match confirmation {
            Confirmation::JetStream(context) => link.guard(self.store(context, messages, watch)).await,
            Confirmation::Echo(inbox, echoes) => {
                let send = async {
                    for (_, subject, payload) in &mut messages {
                        link.client.publish(subject.clone(), std::mem::take(payload)).await.map_err(failed)?;
                    }
                    link.client.publish(inbox.clone(), Bytes::new()).await.map_err(failed)?;
                    echoes.next().await.ok_or_else(closed)?;
                    // The report of a refused message precedes the echo, but passes through another task.
                    tokio::task::yield_now().await;
                    Ok(())
                };
                watch.answer(link.guard(send)).await?;
                messages.into_iter().for_each(|(delivery, ..)| *delivery.outcome = Outcome::Confirmed);
                Ok(())
            }
        }
    }
}
