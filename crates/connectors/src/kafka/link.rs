//! Collects what the callbacks of a client report: connection errors, deliveries, and the topic's ID and leader epochs.
//! Also supplies its OAuth tokens.
//!
//! A librdkafka request that fails reports only a timeout. The cause, such as a refused password, arrives separately
//! as an error event.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use rdkafka::client::{Client, OAuthToken};
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::DeliveryResult;
use rdkafka::producer::ProducerContext;
use rdkafka::{ClientContext, Message, Offset, TopicPartitionList};
use squall::ProblemKind;
use tokio::sync::Notify;

use super::oauth;
use super::sasl::Sasl;
use crate::outage::{Fault, SLOW, unreachable};

/// The ID that brokers before Kafka 2.8 give to every topic.
const NO_TOPIC_ID: &str = "AAAAAAAAAAAAAAAAAAAAAA";
/// The port of a bootstrap broker that has none.
const DEFAULT_PORT: u16 = 9092;

/// Returns the kind of a failed request. Brokers send the positive codes, and the others are librdkafka's own.
pub(super) fn kind_of(code: Option<RDKafkaErrorCode>) -> ProblemKind {
    use RDKafkaErrorCode as Code;
    match code {
        Some(
            Code::Authentication
            | Code::SSL
            | Code::UnknownTopic
            | Code::UnknownPartition
            | Code::Fenced
            | Code::BadCompression
            | Code::BadMessage
            | Code::WaitingForCoordinator,
        ) => ProblemKind::Refused,
        Some(code) if (code as i32) > 0 => ProblemKind::Refused,
        _ => ProblemKind::Silent,
    }
}

/// The state that a client's callbacks share with its owner.
#[derive(Clone)]
pub(super) struct Link(Arc<Inner>);

struct Inner {
    brokers: String,
    /// The last connection error since the last successful request.
    cause: Mutex<Option<(RDKafkaErrorCode, String)>>,
    has_connected: AtomicBool,
    on_down: Box<dyn Fn(Fault) + Send + Sync>,
    deliveries: Mutex<Deliveries>,
    /// Notified at a failed delivery, and at the last report of a round.
    reported: Notify,
    /// The number of log lines, statistics, errors and requests for a token that the client has passed on.
    events: AtomicU64,
    topic: Mutex<Topic>,
    oauth: OnceLock<Sasl>,
    /// The failure of the last request for a token.
    token_fault: Mutex<Option<Fault>>,
}

/// The topic and its cluster, as the brokers last described them.
#[derive(Default)]
struct Topic {
    brokers: usize,
    partitions: usize,
    /// The IDs that the name has had, oldest first.
    ids: Vec<String>,
    /// Whether the latest metadata describes an earlier topic with the same name.
    is_outdated: bool,
    /// The highest leader epoch of each partition. Brokers before Kafka 2.4 report none.
    epochs: BTreeMap<i32, i32>,
}

impl Topic {
    /// Takes the ID or a leader epoch from a debug line of librdkafka. A broker with outdated metadata can report
    /// earlier values again.
    ///
    /// No call of librdkafka returns the epochs in the metadata. `DescribeTopics` returns the ID, but from another
    /// response, so it cannot tell whether these epochs belong to an earlier topic with the same name.
    fn update(&mut self, line: &str) {
        if let Some((_, id)) = line.split_once(" changed id from ").and_then(|(_, ids)| ids.split_once(" to ")) {
            if id != NO_TOPIC_ID && !self.ids.iter().any(|known| known == id) {
                self.ids.push(id.to_owned());
                self.epochs.clear();
            }
            self.is_outdated = self.ids.last().is_some_and(|latest| latest != id);
        } else if let Some((number, epoch)) = parse_epoch(line).filter(|_| !self.is_outdated) {
            let highest = self.epochs.entry(number).or_insert(epoch);
            *highest = epoch.max(*highest);
        }
    }
}

/// Returns the partition and the epoch in a line such as `Topic readings [0] Leader 1 Epoch 4`.
fn parse_epoch(line: &str) -> Option<(i32, i32)> {
    let (before, after) = line.split_once("] Leader ")?;
    let (number, epoch) = (before.rsplit_once('[')?.1.parse().ok()?, after.split_once(" Epoch ")?.1.parse().ok()?);
    (epoch >= 0).then_some((number, epoch))
}

/// A message that a broker has accepted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Placed {
    pub row: usize,
    pub partition: i32,
    pub offset: i64,
}

/// The delivery reports of a producer's current round of messages.
#[derive(Default)]
struct Deliveries {
    /// Reports may arrive before their messages are counted, so this can be negative.
    outstanding: isize,
    failed: Vec<(usize, RDKafkaErrorCode)>,
    placed: Vec<Placed>,
    /// Whether the producer asks for no acknowledgements, so that no report has an offset.
    without_acks: bool,
    /// The number of reports in all rounds.
    reports: u64,
    is_abandoned: bool,
}

/// Returns the offsets in an answer. A partition without one is left out.
pub(super) fn offsets(answer: &TopicPartitionList) -> KafkaResult<BTreeMap<i32, i64>> {
    let mut offsets = BTreeMap::new();
    for partition in answer.elements() {
        partition.error()?;
        if let Offset::Offset(offset) = partition.offset() {
            offsets.insert(partition.partition(), offset);
        }
    }
    Ok(offsets)
}

impl Link {
    /// Creates the state. `on_down` is called when the client has lost all its connections.
    pub(super) fn new(brokers: &str, on_down: impl Fn(Fault) + Send + Sync + 'static) -> Self {
        Self(Arc::new(Inner {
            brokers: brokers.to_owned(),
            cause: Mutex::default(),
            has_connected: AtomicBool::new(false),
            on_down: Box::new(on_down),
            deliveries: Mutex::default(),
            reported: Notify::new(),
            events: AtomicU64::new(0),
            topic: Mutex::default(),
            oauth: OnceLock::new(),
            token_fault: Mutex::default(),
        }))
    }

    /// Sets the credentials with which the client gets its tokens.
    pub(super) fn use_tokens_of(&self, sasl: &Sasl) {
        self.0.oauth.get_or_init(|| sasl.clone());
    }

    /// Sets whether the producer runs with `acks = 0`.
    pub(super) fn set_without_acks(&self, without_acks: bool) {
        self.0.deliveries.lock().without_acks = without_acks;
    }

    /// Records a successful request.
    pub(super) fn succeeded(&self) {
        self.0.has_connected.store(true, Ordering::Relaxed);
        *self.0.cause.lock() = None;
    }

    /// Returns `true` if a connection has failed since the last successful request.
    pub(super) fn has_failed(&self) -> bool {
        self.0.cause.lock().is_some() || self.0.token_fault.lock().is_some()
    }

    /// Returns the numbers of brokers and of partitions that [`count_partitions`](Self::count_partitions) found.
    pub(super) fn counts(&self) -> (usize, usize) {
        let topic = self.0.topic.lock();
        (topic.brokers, topic.partitions)
    }

    /// Returns the topic's ID, if the client runs with `debug = topic` and the brokers have topic IDs.
    pub(super) fn topic_id(&self) -> Option<String> {
        self.0.topic.lock().ids.last().cloned()
    }

    /// Returns the leader epochs by partition, if the client runs with `debug = topic`.
    pub(super) fn leader_epochs(&self) -> BTreeMap<i32, i32> {
        self.0.topic.lock().epochs.clone()
    }

    /// Handles the events of a consumer that fetches nothing, and whose context this is. Call this before a request,
    /// because the consumer gets a token only here.
    pub(super) fn drain(&self, consumer: &BaseConsumer<Self>) {
        loop {
            let before = self.0.events.load(Ordering::Relaxed);
            // A poll without a timeout handles one event.
            consumer.poll(Duration::ZERO);
            if self.0.events.load(Ordering::Relaxed) == before {
                return;
            }
        }
    }

    /// Returns the messages that were delivered since the last call.
    pub(super) fn take_placed(&self) -> Vec<Placed> {
        std::mem::take(&mut self.0.deliveries.lock().placed)
    }

    /// Returns the number of delivery reports so far.
    pub(super) fn reports(&self) -> u64 {
        self.0.deliveries.lock().reports
    }

    /// Records that the client will not be used again, and ends the wait for its delivery reports.
    pub(super) fn abandon(&self) {
        self.0.deliveries.lock().is_abandoned = true;
        self.0.reported.notify_one();
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.0.deliveries.lock().is_abandoned
    }

    /// Describes an unanswered request. Refused credentials count as a wrong setup only if they have never worked.
    pub(super) fn unreachable(&self) -> Fault {
        let brokers = &self.0.brokers;
        if let Some(fault) = self.0.token_fault.lock().clone() {
            return Fault { is_setup: fault.is_setup && !self.0.has_connected.load(Ordering::Relaxed), ..fault };
        }
        let Some((code, cause)) = self.0.cause.lock().clone() else {
            let message = format!("Kafka at {brokers} has not answered; check the brokers and the network");
            return Fault::new(self.unreachable_kind(), message);
        };
        let is_refusal = matches!(code, RDKafkaErrorCode::Authentication | RDKafkaErrorCode::SSL);
        let is_setup = is_refusal && !self.0.has_connected.load(Ordering::Relaxed);
        let kind = if is_refusal { ProblemKind::Refused } else { self.unreachable_kind() };
        Fault { is_setup, ..Fault::new(kind, format!("cannot connect to Kafka at {brokers}: {cause}")) }
    }

    /// Returns the kind for brokers that do not answer, with the first bootstrap address.
    ///
    /// librdkafka's codes tell neither which broker has failed, nor whether its connection was open.
    pub(super) fn unreachable_kind(&self) -> ProblemKind {
        let first = self.0.brokers.split(',').next().unwrap_or_default().trim();
        match first.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?))) {
            Some((host, port)) => unreachable(host, port),
            None => unreachable(first, DEFAULT_PORT),
        }
    }

    /// Describes a failed request about a topic.
    pub(super) fn fault(&self, topic: &str, code: Option<RDKafkaErrorCode>) -> Fault {
        let brokers = &self.0.brokers;
        match code {
            Some(RDKafkaErrorCode::UnknownTopicOrPartition | RDKafkaErrorCode::UnknownTopic) => {
                Fault::outage(format!("the topic `{topic}` does not exist in Kafka at {brokers}; create it"))
            }
            Some(code) if (code as i32) > 0 => {
                Fault::outage(format!("Kafka at {brokers} refuses a request for the topic `{topic}`: {code}"))
            }
            _ => self.unreachable(),
        }
    }

    /// Returns the number of partitions of a topic. Blocks until the brokers answer, or for five seconds.
    pub(super) fn count_partitions(&self, client: &Client<Self>, topic: &str) -> Result<usize, Fault> {
        let metadata = client.fetch_metadata(Some(topic), SLOW);
        let metadata = metadata.map_err(|error| self.fault(topic, error.rdkafka_error_code()))?;
        self.succeeded();
        match metadata.topics().first().map(|found| (found.error(), found.partitions().len())) {
            Some((None, count)) if count > 0 => {
                let mut found = self.0.topic.lock();
                (found.brokers, found.partitions) = (metadata.brokers().len(), count);
                Ok(count)
            }
            Some((Some(error), _)) => Err(self.fault(topic, Some(error.into()))),
            _ => Err(self.fault(topic, Some(RDKafkaErrorCode::UnknownTopic))),
        }
    }

    /// Waits for the delivery reports of `sent` further messages, and returns the numbers of those that failed.
    ///
    /// The result is incomplete if the client is abandoned.
    pub(super) async fn delivered(&self, sent: usize) -> Vec<(usize, RDKafkaErrorCode)> {
        self.first_failure(sent).await;
        while self.is_awaiting_reports() {
            self.0.reported.notified().await;
        }
        std::mem::take(&mut self.0.deliveries.lock().failed)
    }

    /// Waits until `sent` further messages are delivered, or one has failed.
    pub(super) async fn first_failure(&self, sent: usize) {
        self.0.deliveries.lock().outstanding += sent.cast_signed();
        while self.is_awaiting_reports() && self.0.deliveries.lock().failed.is_empty() {
            self.0.reported.notified().await;
        }
    }

    pub(super) fn is_awaiting_reports(&self) -> bool {
        let deliveries = self.0.deliveries.lock();
        deliveries.outstanding != 0 && !deliveries.is_abandoned
    }
}

impl ClientContext for Link {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    /// librdkafka asks at the start, after four fifths of a token's lifetime, and ten seconds after a failure.
    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn std::error::Error>> {
        self.0.events.fetch_add(1, Ordering::Relaxed);
        let token = oauth::fetch(self.0.oauth.get().ok_or("OAUTHBEARER needs the option `sasl`")?);
        *self.0.token_fault.lock() = token.as_ref().err().cloned();
        token.map_err(|fault| fault.message.into())
    }

    fn log(&self, _: RDKafkaLogLevel, facility: &str, message: &str) {
        tracing::debug!(facility, "librdkafka: {message}");
        self.0.topic.lock().update(message);
        self.0.events.fetch_add(1, Ordering::Relaxed);
    }

    fn stats_raw(&self, _: &[u8]) {
        self.0.events.fetch_add(1, Ordering::Relaxed);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.0.events.fetch_add(1, Ordering::Relaxed);
        match error.rdkafka_error_code() {
            Some(RDKafkaErrorCode::AllBrokersDown) => (self.0.on_down)(self.unreachable()),
            // This repeats `token_fault`, which also tells an outage from a refusal.
            Some(RDKafkaErrorCode::Authentication) if reason.contains("cannot get a token") => {}
            Some(
                code @ (RDKafkaErrorCode::BrokerTransportFailure
                | RDKafkaErrorCode::Resolve
                | RDKafkaErrorCode::Authentication
                | RDKafkaErrorCode::SSL),
            ) => {
                // The suffix holds a duration, which would make each report look like a new problem.
                let reason = reason.rsplit_once(" (after ").map_or(reason, |(reason, _)| reason);
                *self.0.cause.lock() = Some((code, reason.to_owned()));
            }
            // The caller of `poll` receives the other errors too.
            _ => {}
        }
    }
}

impl ConsumerContext for Link {}

impl ProducerContext for Link {
    type DeliveryOpaque = usize;

    fn delivery(&self, report: &DeliveryResult<'_>, number: usize) {
        let mut deliveries = self.0.deliveries.lock();
        let failure = match report {
            // librdkafka reports a failed batch as delivered, without offsets, once a later one succeeds. That is wrong
            // for a producer's first batches in a partition, where a broker accepts any sequence number.
            Ok(message) if message.offset() < 0 && !deliveries.without_acks => {
                Some(RDKafkaErrorCode::OutOfOrderSequenceNumber)
            }
            Ok(message) => {
                deliveries.placed.push(Placed {
                    row: number,
                    partition: message.partition(),
                    offset: message.offset(),
                });
                None
            }
            Err((error, _)) => Some(error.rdkafka_error_code().unwrap_or(RDKafkaErrorCode::Unknown)),
        };
        deliveries.failed.extend(failure.map(|code| (number, code)));
        deliveries.outstanding -= 1;
        deliveries.reports += 1;
        if deliveries.outstanding == 0 || failure.is_some() {
            self.0.reported.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outdated_metadata_changes_no_epoch() {
        let mut topic = Topic::default();
        let mut describe = |id: &str, epoch: i32| {
            topic.update(&format!("[thrd:main]: Topic t changed id from {NO_TOPIC_ID} to {id}"));
            topic.update(&format!("[thrd:main]: Topic t [3] Leader 1 Epoch {epoch}"));
            topic.epochs.get(&3).copied()
        };
        assert_eq!([describe("old", -1), describe("old", 7), describe("old", 6)], [None, Some(7), Some(7)]);
        assert_eq!([describe("new", 0), describe("old", 7), describe("new", 1)], [Some(0), Some(0), Some(1)]);
    }
}
