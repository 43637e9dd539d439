//! The MQTT sink.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use bytes::{Bytes, BytesMut};
use schemars::JsonSchema;
use serde::Deserialize;
use squall::{BoltDeclarer, Column, OnError, TopologyBuilder, Value};
use squall_formats::{EncodeOptions, Size};

use super::connection::{Receiver, Sender, connect};
use super::packet::{Accepted, Incoming, Outgoing, PacketId, Verdict, too_large, unexpected};
use super::{ClientOptions, MAX_TOPIC, is_allowed};
use crate::broker::{Delivery, Destination, Outcome, Payload, Publisher, Watch, add_sink};
use crate::connector::{Commits, OptionError, SinkConnector};
use crate::facts::SinkFacts;
use crate::outage::Fault;

/// The most messages that await the broker's answer. Their answers fit in the socket's buffer.
const MAX_WINDOW: u16 = 1_024;
/// The number of bytes at which encoded messages are sent.
const SEND_BYTES: usize = 64 << 10;

/// Publishes each row as one MQTT message with QoS 1.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MqttSinkOptions {
    /// The connection.
    #[serde(flatten)]
    pub client: ClientOptions,
    /// The format of messages.
    #[serde(flatten)]
    pub encode: EncodeOptions,
    /// The topic.
    #[schemars(extend("x-role" = "target"))]
    pub topic: String,
    /// The columns whose values are appended to `topic`, each as one level.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub key: Vec<String>,
    /// The columns of the message. The default is all.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub value: Vec<String>,
    /// Makes the broker keep each topic's last message for future subscribers.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub retain: bool,
    /// The client ID of the first task. The others append `-1`, `-2` and so on. The default is random.
    #[schemars(extend("x-role" = "connection"))]
    pub client_id: Option<String>,
    /// The size of a packet above which its row is rejected. It must not exceed the limit of an MQTT 3.1.1 broker.
    #[serde(default = "default_max_packet_size")]
    #[schemars(extend("x-role" = "tuning"))]
    pub max_packet_size: Size,
}

fn default_max_packet_size() -> Size {
    Size(1 << 20)
}

impl MqttSinkOptions {
    /// Creates options that publish all columns as JSON.
    pub fn new(client: ClientOptions, topic: impl Into<String>) -> Self {
        Self {
            client,
            encode: EncodeOptions::default(),
            topic: topic.into(),
            key: Vec::new(),
            value: Vec::new(),
            retain: false,
            client_id: None,
            max_packet_size: default_max_packet_size(),
        }
    }

    fn publisher(&self, input: &[Column]) -> Result<MqttPublisher, Vec<OptionError>> {
        let mut errors = self.client.check(self.client_id.as_deref());
        if !(1..=MAX_TOPIC).contains(&self.topic.len()) || !self.topic.split('/').all(is_level) {
            errors.push(OptionError::new("topic", "a topic is not empty, and has no `+`, `#` or control characters"));
        }
        let topic = Destination::new(&self.topic, b'/', &self.key, input).map_err(|error| errors.push(error));
        let payload = Payload::new(&self.encode, &self.value, input).map_err(|error| errors.push(error));
        match (topic, payload) {
            (Ok(topic), Ok(payload)) if errors.is_empty() => {
                Ok(MqttPublisher { options: self.clone(), topic, payload })
            }
            _ => Err(errors),
        }
    }
}

fn is_level(text: &str) -> bool {
    text.chars().all(|letter| is_allowed(letter) && !matches!(letter, '/' | '+' | '#'))
}

impl SinkConnector for MqttSinkOptions {
    const TYPE: &'static str = "mqtt";

    fn facts(&self) -> SinkFacts {
        SinkFacts::appending_to(&self.topic)
    }

    fn check(&self, input: &[Column]) -> Vec<OptionError> {
        self.publisher(input).err().unwrap_or_default()
    }

    fn key(&self) -> &[String] {
        &self.key
    }

    fn is_fenced(&self) -> bool {
        self.retain
    }

    fn commits(&self) -> Commits {
        Commits::Immediately("MQTT has no transactions")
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
struct MqttPublisher {
    options: MqttSinkOptions,
    topic: Destination,
    payload: Payload,
}

impl MqttPublisher {
    /// Appends the packet of a row to `out`, or returns the reason to reject the row.
    fn encode(&self, row: &[Value], id: PacketId, max_size: u64, out: &mut BytesMut) -> Result<(), String> {
        let mut bytes = Vec::with_capacity(256);
        self.topic.write(row, &mut bytes, |_, level, _| {
            (!str::from_utf8(level).is_ok_and(is_level)).then_some("contain `/`, `+`, `#` or control characters")
        })?;
        let topic_size = bytes.len();
        if topic_size > MAX_TOPIC {
            return Err(format!("the topic is longer than {MAX_TOPIC} bytes"));
        }
        self.payload.write(row, &mut bytes)?;
        let (start, mut payload) = (out.len(), Bytes::from(bytes));
        let packet =
            Outgoing::Publish { id, topic: payload.split_to(topic_size), payload, retain: self.options.retain };
        let result = self.options.client.protocol.encode(packet, out).and_then(|()| match out.len() - start {
            size if size as u64 > max_size => Err(format!(
                "the message is too large: it needs {size} bytes, and `max_packet_size` and the broker allow {max_size}"
            )),
            _ => Ok(()),
        });
        result.inspect_err(|_| out.truncate(start))
    }
}

impl Publisher for MqttPublisher {
    type Connection = (Sender, Receiver, Accepted);

    fn server(&self) -> String {
        self.options.client.server()
    }

    async fn connect(&self, task: usize) -> Result<Self::Connection, Fault> {
        let client_id = match (&self.options.client_id, task) {
            (Some(id), 0) => id.clone(),
            (Some(id), _) => format!("{id}-{task}"),
            // Every broker accepts up to 23 letters and digits.
            (None, _) => format!("squall{:016x}", RandomState::new().hash_one(task)),
        };
        connect(&self.options.client, &client_id, None).await
    }

    fn overwrites(&self) -> bool {
        self.options.retain
    }

    async fn publish(
        &self,
        (sender, receiver, accepted): &mut Self::Connection,
        part: &mut [Delivery<'_>],
        watch: &Watch,
    ) -> Result<(), Fault> {
        let window = usize::from(accepted.window.clamp(1, MAX_WINDOW));
        let max_size = self.options.max_packet_size.0.min(accepted.max_packet_size.map_or(u64::MAX, u64::from));
        // The index and the size of each message, by its ID.
        let (mut in_flight, mut out) = (HashMap::new(), BytesMut::new());
        // A part has fewer rows than there are IDs, and none of an earlier part is in flight.
        let mut unsent = (1..=u16::MAX).zip(0..part.len()).peekable();
        // After a failure, nothing more is sent, but the answers to the messages in flight still count.
        let mut failure = None;
        while failure.is_none() && unsent.peek().is_some() || !in_flight.is_empty() {
            while failure.is_none()
                && in_flight.len() < window
                && out.len() < SEND_BYTES
                && let Some((id, index)) = unsent.next()
            {
                let start = out.len();
                match self.encode(part[index].row, PacketId(id), max_size, &mut out) {
                    Ok(()) => _ = in_flight.insert(id, (index, out.len() - start)),
                    Err(reason) => *part[index].outcome = Outcome::Refused(reason),
                }
            }
            if !out.is_empty() {
                watch.answer(sender.send_encoded(out.split().freeze())).await?;
            } else if !in_flight.is_empty() {
                watch.answer(receiver.fill()).await?;
            }
            while let Some(packet) = receiver.buffered()? {
                let is_closed = matches!(packet, Incoming::TooLarge);
                let (id, verdict) = match packet {
                    Incoming::PubAck(id, verdict) => (Some(id.0), verdict),
                    // If any message in flight is too large, the largest one is.
                    Incoming::TooLarge => (in_flight.iter().max_by_key(|(_, it)| it.1).map(|(id, _)| *id), too_large()),
                    Incoming::Pong => continue,
                    _ => return Err(unexpected()),
                };
                let (index, _) = id.and_then(|id| in_flight.remove(&id)).ok_or_else(unexpected)?;
                match verdict {
                    Verdict::Accepted => *part[index].outcome = Outcome::Confirmed,
                    Verdict::Rejected(reason) => *part[index].outcome = Outcome::Refused(reason),
                    Verdict::Failed(fault) => _ = failure.get_or_insert(fault),
                }
                if is_closed {
                    return Err(Fault::outage("the broker closed the connection over a large message".to_owned()));
                }
            }
        }
        failure.map_or(Ok(()), Err)
    }
}
