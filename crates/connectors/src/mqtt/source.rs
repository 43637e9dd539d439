//! The MQTT source.

use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use schemars::JsonSchema;
use serde::Deserialize;
use squall::{Column, Rewind, SourceSettings, SpoutDeclarer, TopologyBuilder};
use squall_formats::{DecodeOptions, Pushdown};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::connection::{Receiver, Sender, connect};
use super::packet::{Incoming, Outgoing, PacketId, unexpected};
use super::{ClientOptions, MAX_TOPIC, Protocol, is_allowed};
use crate::broker::{Chunk, Columns, IDLE, Session, Task, add_source};
use crate::outage::Fault;
use crate::registry::{OptionError, SourceConnector};

const DEFAULT_SESSION_EXPIRY: Duration = Duration::from_secs(7 * 24 * 3_600);
/// A broker that has been silent for this long is pinged.
const PING_AFTER: Duration = Duration::from_secs(2);

/// Subscribes to MQTT topics. Each message is one record.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MqttSourceOptions {
    /// The connection.
    #[serde(flatten)]
    pub client: ClientOptions,
    /// The format of messages.
    #[serde(flatten)]
    pub decode: DecodeOptions,
    /// The topic filters, such as `["plant/+/temp"]`.
    pub topics: Vec<String>,
    /// The name of the session that keeps messages while the source is down. No other client may use it.
    pub client_id: String,
    /// The time for which an MQTT 5 broker keeps the session of a source that is down. Defaults to `"7d"`.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    pub session_expiry: Option<Duration>,
    /// Adds a `text` column that holds the message's topic.
    pub topic_column: Option<String>,
    /// Adds a `timestamp` column that holds the time at which the source received the message.
    pub timestamp_column: Option<String>,
}

impl MqttSourceOptions {
    /// Creates options without extra columns.
    pub fn new(
        client: ClientOptions,
        client_id: impl Into<String>,
        topics: Vec<String>,
        decode: DecodeOptions,
    ) -> Self {
        let client_id = client_id.into();
        Self { client, decode, topics, client_id, session_expiry: None, topic_column: None, timestamp_column: None }
    }

    fn columns(&self) -> Columns<'_> {
        let name = ("topic_column", self.topic_column.as_deref());
        Columns { decode: &self.decode, name, timestamp: self.timestamp_column.as_deref() }
    }
}

impl SourceConnector for MqttSourceOptions {
    const TYPE: &'static str = "mqtt";

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        let mut errors = self.client.check(Some(&self.client_id));
        if self.topics.is_empty() {
            errors.push(OptionError::new("topics", "list at least one topic filter"));
        }
        let is_valid = |filter: &str| {
            (1..=MAX_TOPIC).contains(&filter.len())
                && filter.chars().all(is_allowed)
                && rumqttc_v4_next::valid_filter(filter)
        };
        for filter in self.topics.iter().filter(|filter| !is_valid(filter)) {
            let rule = "`+` must be a whole level, and `#` the whole last level";
            errors.push(OptionError::new("topics", format!("{filter:?} is not a topic filter; {rule}")));
        }
        match self.session_expiry {
            Some(_) if self.client.protocol == Protocol::V311 => {
                let message = "MQTT 3.1.1 has no session expiry; remove the option, and configure it in the broker";
                errors.push(OptionError::new("session_expiry", message));
            }
            Some(expiry) if expiry.as_secs() == 0 => errors.push(OptionError::new("session_expiry", "set at least 1s")),
            _ => {}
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

    /// With a session for each task, the session of a removed task would keep its share of the messages.
    fn is_single_task(&self) -> bool {
        true
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
        pushdown: &Pushdown,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        self.check().map_err(|mut errors| errors.swap_remove(0))?;
        let settings = settings.rewind(Rewind::Acked);
        add_source::<Subscriber>(topology, id, settings, self.clone(), &self.columns(), pushdown, true)
    }
}

struct Subscriber {
    sender: Sender,
    receiver: Mutex<Receiver>,
    topics: Vec<String>,
    /// The last time at which bytes arrived.
    heard: Cell<Instant>,
    is_subscribed: Cell<bool>,
}

impl Subscriber {
    /// Waits for more bytes. Returns `false` if a broker that is known to be alive sends none in time.
    async fn wait(&self, receiver: &mut Receiver, task: &Task) -> Result<bool, Fault> {
        if self.is_subscribed.get() && self.heard.get().elapsed() < PING_AFTER {
            let Ok(filled) = timeout(IDLE, receiver.fill()).await else { return Ok(false) };
            filled?;
        } else {
            let ping = async {
                self.sender.send([Outgoing::Ping]).await?;
                receiver.fill().await
            };
            task.watch.answer(ping).await?;
        }
        self.heard.set(Instant::now());
        Ok(true)
    }

    fn check_subscriptions(&self, refusals: &[Option<String>]) -> Result<(), Fault> {
        self.is_subscribed.set(true);
        match self.topics.iter().zip(refusals).find_map(|(filter, reason)| Some((filter, reason.as_ref()?))) {
            Some((filter, reason)) => Err(Fault::setup(format!(
                "the broker refused a subscription to {filter:?} with QoS 1 ({reason}); check its access rules"
            ))),
            None => Ok(()),
        }
    }
}

impl Session for Subscriber {
    type Options = MqttSourceOptions;
    type Receipt = PacketId;

    fn server(options: &MqttSourceOptions) -> String {
        options.client.server()
    }

    async fn connect(options: &MqttSourceOptions, task: &Task) -> Result<Self, Fault> {
        let expiry = options.session_expiry.unwrap_or(DEFAULT_SESSION_EXPIRY).as_secs().try_into().unwrap_or(u32::MAX);
        let (sender, receiver, accepted) = connect(&options.client, &options.client_id, Some(expiry)).await?;
        if !accepted.has_session && task.has_received.load(Ordering::Relaxed) {
            task.logger.warn(
                "the MQTT broker no longer has the source's session, so the messages that it held and those published \
                 since are lost; enable persistence in the broker, or raise `session_expiry`",
            );
        }
        // A session may lack the subscriptions. Its stored messages can arrive before the answer, so `read` checks it.
        sender.send([Outgoing::Subscribe(&options.topics)]).await?;
        let (receiver, topics) = (Mutex::new(receiver), options.topics.clone());
        Ok(Self { sender, receiver, topics, heard: Cell::new(Instant::now()), is_subscribed: Cell::new(false) })
    }

    async fn read(&self, task: &Task, chunk: &mut Chunk) -> Result<Vec<PacketId>, Fault> {
        let (mut receiver, mut ids, mut received) = (self.receiver.lock().await, Vec::new(), None);
        while !chunk.is_full() {
            match receiver.buffered()? {
                Some(Incoming::Publish { id, topic, payload }) => {
                    let time = *received.get_or_insert_with(|| task.clock.now());
                    chunk.push(&payload, &String::from_utf8_lossy(&topic), time);
                    ids.extend(id);
                }
                Some(Incoming::SubAck(refusals)) => self.check_subscriptions(&refusals)?,
                Some(Incoming::Pong) => {}
                Some(Incoming::ConnAck(_) | Incoming::PubAck(..)) => return Err(unexpected()),
                // The next read finds an error again, so the messages before it are kept.
                None if received.is_some() => match receiver.fill().now_or_never() {
                    Some(Ok(())) => self.heard.set(Instant::now()),
                    _ => break,
                },
                None if self.wait(&mut receiver, task).await? => {}
                None => break,
            }
        }
        Ok(ids)
    }

    async fn ack(&self, ids: &[PacketId]) -> Result<(), Fault> {
        self.sender.send(ids.iter().copied().map(Outgoing::PubAck)).await
    }

    async fn lag(&self) -> Result<u64, Fault> {
        self.sender.check().map(|()| 0)
    }

    fn lease(&self) -> Option<Duration> {
        None
    }

    async fn renew(&self, _: &[PacketId]) -> Result<(), Fault> {
        Ok(())
    }

    async fn close(self, _: &[PacketId]) -> Result<(), Fault> {
        self.sender.send([Outgoing::Disconnect]).await?;
        // Closing a socket with unread input resets it, and the broker could then miss the acknowledgements.
        self.receiver.into_inner().drain().await;
        Ok(())
    }
}
