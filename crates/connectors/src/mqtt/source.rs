//! The MQTT source.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall::{Column, Rewind, SourceSettings, SpoutDeclarer, TopologyBuilder};
use squall_formats::{DecodeOptions, Pushdown, SchemaRegistryOptions};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::connection::{Receiver, Sender, connect};
use super::packet::{Incoming, Outgoing, PacketId, unexpected};
use super::subscriptions::Subscriptions;
use super::{ClientOptions, MAX_TOPIC, Protocol, is_allowed};
use crate::OnLoss;
use crate::broker::{Backlog, Chunk, Columns, IDLE, Session, Task, add_source};
use crate::connector::{OptionError, SourceConnector};
use crate::facts::SourceFacts;
use crate::outage::Fault;

const DEFAULT_SESSION_EXPIRY: Duration = Duration::from_secs(7 * 24 * 3_600);
/// A broker that has been silent for this long is pinged.
const PING_AFTER: Duration = Duration::from_secs(2);
/// The time limit for removing a session. It is well below the limit for connecting, which includes it.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Each filter needs a packet ID, and so does each that it replaces.
const MAX_FILTERS: usize = 30_000;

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
    /// The registry's `url`, and optionally `username`, `password`, `ca_file`, `subject` and `count_map_entries`.
    #[schemars(extend("x-role" = "connection"))]
    pub schema_registry: Option<SchemaRegistryOptions>,
    /// For Debezium's events: the columns that identify a row of the table.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub key: Vec<String>,
    /// The topic filters, such as `["plant/+/temp"]`.
    #[schemars(extend("x-role" = "target"))]
    pub topics: Vec<String>,
    /// The name of the session that keeps messages while the source is down. No other client may use it.
    #[schemars(extend("x-role" = "target"))]
    pub client_id: String,
    /// The time for which an MQTT 5 broker keeps the session of a source that is down. Defaults to `"7d"`.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "tuning"))]
    pub session_expiry: Option<Duration>,
    /// The action when the broker has lost the session and its messages.
    #[serde(default = "crate::broker::skip")]
    #[schemars(extend("x-role" = "tuning"))]
    pub on_loss: OnLoss,
    /// Adds a `text` column that holds the message's topic.
    #[schemars(extend("x-role" = "shape"))]
    pub topic_column: Option<String>,
    /// Adds a `timestamp` column that holds the time at which the source received the message.
    #[schemars(extend("x-role" = "shape"))]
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
        let (client_id, on_loss) = (client_id.into(), OnLoss::Skip);
        Self {
            client,
            decode,
            schema_registry: None,
            key: Vec::new(),
            topics,
            client_id,
            session_expiry: None,
            on_loss,
            topic_column: None,
            timestamp_column: None,
        }
    }

    fn columns(&self) -> Columns<'_> {
        let name = ("topic_column", self.topic_column.as_deref());
        Columns {
            decode: &self.decode,
            registry: self.schema_registry.as_ref(),
            key: &self.key,
            name,
            timestamp: self.timestamp_column.as_deref(),
        }
    }
}

impl SourceConnector for MqttSourceOptions {
    const TYPE: &'static str = "mqtt";

    fn facts(&self) -> SourceFacts {
        super::facts::source(self)
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        let mut errors = self.client.check(Some(&self.client_id));
        if !(1..=MAX_FILTERS).contains(&self.topics.len()) {
            errors.push(OptionError::new("topics", format!("list 1 to {MAX_FILTERS} topic filters")));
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
        let settings = settings.rewind(Rewind::Acked);
        add_source::<Subscriber>(topology, id, settings, self.clone(), &self.columns(), pushdown, true)
    }
}

/// The session that the broker is known to have.
#[derive(Serialize, Deserialize)]
struct Cursor {
    broker: String,
    client_id: String,
    filters: Vec<String>,
}

/// Removes the source's session from the broker, by replacing it with a clean one.
async fn remove_session(options: &MqttSourceOptions) -> Result<(), Fault> {
    let (sender, _receiver, _) = connect(&options.client, &options.client_id, None).await?;
    sender.send([Outgoing::Disconnect]).await
}

struct Subscriber {
    sender: Sender,
    receiver: Mutex<Receiver>,
    subscriptions: RefCell<Subscriptions>,
    /// The session as it is once the broker has answered all requests to subscribe and unsubscribe.
    cursor: Cursor,
    unanswered: Cell<usize>,
    /// The last time at which bytes arrived.
    heard: Cell<Instant>,
}

impl Subscriber {
    /// Waits for more bytes. Returns `false` if a broker that is known to be alive sends none in time.
    async fn wait(&self, receiver: &mut Receiver, task: &Task) -> Result<bool, Fault> {
        if self.unanswered.get() == 0 && self.heard.get().elapsed() < PING_AFTER && !receiver.is_mid_packet() {
            let Ok(filled) = timeout(IDLE, receiver.fill()).await else { return Ok(false) };
            filled?;
        } else if receiver.is_mid_packet() {
            task.watch.answer(receiver.fill()).await?;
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

    /// Handles the answer to a request to subscribe or unsubscribe.
    fn answered(&self, task: &Task, refusal: Option<(PacketId, String)>) -> Result<(), Fault> {
        if let Some((id, reason)) = refusal {
            let subscriptions = self.subscriptions.borrow();
            let filter = &subscriptions.wanted.get(usize::from(id.0).wrapping_sub(1)).ok_or_else(unexpected)?.filter;
            return Err(Fault::setup(format!(
                "the broker refused a subscription to {filter:?} with QoS 1 ({reason}); check its access rules"
            )));
        }
        if self.unanswered.replace(self.unanswered.get().saturating_sub(1)) == 1 {
            task.set_cursor(&self.cursor);
        }
        Ok(())
    }
}

impl Session for Subscriber {
    type Options = MqttSourceOptions;
    type Receipt = PacketId;

    const IS_EXCLUSIVE: bool = true;

    fn server(options: &MqttSourceOptions) -> String {
        options.client.server()
    }

    fn on_loss(options: &MqttSourceOptions) -> OnLoss {
        options.on_loss
    }

    async fn connect(options: &MqttSourceOptions, task: &Task) -> Result<Self, Fault> {
        let (broker, client_id) = (options.client.broker.clone(), options.client_id.clone());
        let expiry = options.session_expiry.unwrap_or(DEFAULT_SESSION_EXPIRY).as_secs().try_into().unwrap_or(u32::MAX);
        let (sender, receiver, accepted) = connect(&options.client, &client_id, Some(expiry)).await?;
        if let Some(granted) = accepted.session_expiry.filter(|granted| *granted < expiry) {
            task.logger.warn(&format!(
                "the MQTT broker keeps the session for only {granted} s instead of {expiry} s, so a longer outage loses \
                 messages; raise the broker's limit, or lower `session_expiry`"
            ));
        }
        let known = task.cursor::<Cursor>().filter(|it| it.client_id == client_id);
        if !accepted.has_session && known.as_ref().is_some_and(|it| it.broker == broker) {
            // The new session hides the loss from later connections, so nothing may keep this one from reporting it.
            if options.on_loss == OnLoss::Fail {
                let removed = timeout(REMOVE_TIMEOUT, Box::pin(remove_session(options))).await;
                if !matches!(removed, Ok(Ok(()))) {
                    task.logger
                        .warn("cannot remove the new MQTT session, so the next run will continue after the loss");
                }
            }
            let cause = "the MQTT broker no longer has the source's session, so its messages are lost; enable \
                         persistence in the broker, or raise `session_expiry`";
            task.lose(cause, 0)?;
        }

        let subscriptions = Subscriptions::new(&options.topics);
        let filters = Vec::from_iter(subscriptions.wanted.iter().map(|it| it.filter.clone()));
        let earlier = known.iter().flat_map(|it| &it.filters).chain(&options.topics);
        let unwanted = BTreeSet::from_iter(earlier.filter(|filter| accepted.has_session && !filters.contains(filter)));
        let mut ids = (1..=u16::MAX).map(PacketId);
        let mut requests = Vec::from_iter(subscriptions.wanted.iter().zip(&mut ids).map(|(it, id)| {
            Outgoing::Subscribe { id, filter: &it.filter, label: accepted.has_labels.then_some(it.label) }
        }));
        // Subscribing first leaves no gap for the topics of a filter that another replaces.
        requests.extend(unwanted.into_iter().zip(ids).map(|(filter, id)| Outgoing::Unsubscribe { id, filter }));
        let unanswered = Cell::new(requests.len());
        // Stored messages can arrive before the answers, so `read` checks them.
        sender.send(requests).await?;
        Ok(Self {
            sender,
            receiver: Mutex::new(receiver),
            subscriptions: RefCell::new(subscriptions),
            cursor: Cursor { broker, client_id, filters },
            unanswered,
            heard: Cell::new(Instant::now()),
        })
    }

    async fn read(&self, task: &Task, chunk: &mut Chunk) -> Result<Vec<PacketId>, Fault> {
        let (mut receiver, mut ids, mut received) = (self.receiver.lock().await, Vec::new(), None);
        while !chunk.is_full() && ids.len() < Chunk::MESSAGES {
            match receiver.buffered()? {
                Some(Incoming::Publish(mut message)) => {
                    let (time, topic) = (*received.get_or_insert_with(|| task.clock.now()), message.topic.clone());
                    let topic = String::from_utf8_lossy(&topic);
                    if self.subscriptions.borrow_mut().admit(&mut message, &topic) {
                        chunk.push(&message.payload, &topic, time);
                    }
                    ids.extend(message.id);
                }
                Some(Incoming::SubAck(id, refusal)) => self.answered(task, refusal.map(|reason| (id, reason)))?,
                Some(Incoming::UnsubAck) => self.answered(task, None)?,
                Some(Incoming::Pong) => {}
                Some(Incoming::ConnAck(_) | Incoming::PubAck(..) | Incoming::TooLarge) => return Err(unexpected()),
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

    async fn backlog(&self, _: &Task) -> Result<Backlog, Fault> {
        self.sender.check().map(|()| Backlog::default())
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
