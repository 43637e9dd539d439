//! Finds the topics whose names match a pattern.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crossbeam_channel::{RecvTimeoutError, Sender};
use parking_lot::Mutex;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::metadata::MetadataTopic;
use regex::Regex;
use squall::HealthReporter;

use super::KafkaSourceOptions;
use super::reporting::Reporting;
use crate::connector::OptionError;
use crate::kafka::client::{Detached, is_pattern};
use crate::kafka::link::Link;
use crate::outage::{Fault, SLOW};

/// Each topic has its own clients and threads in every task.
const MAX_TOPICS: usize = 64;
const MAX_PATTERN_BYTES: usize = 1_024;
/// Brokers describe all their topics in each answer.
const INTERVAL: Duration = Duration::from_secs(5);

/// A regular expression for the names of topics.
#[derive(Clone)]
pub(super) struct Pattern(Regex);

impl Pattern {
    /// Compiles the option `topic`. Returns `None` for a name.
    pub(super) fn of(topic: &str) -> Result<Option<Self>, OptionError> {
        if !is_pattern(topic) {
            return Ok(None);
        }
        if topic.len() > MAX_PATTERN_BYTES {
            return Err(OptionError::new("topic", format!("a pattern has at most {MAX_PATTERN_BYTES} bytes")));
        }

        let invalid = |error: regex::Error| {
            let text = error.to_string();
            let cause = text.lines().last().unwrap_or_default().trim_start_matches("error: ");
            OptionError::new("topic", format!("invalid regular expression: {cause}; write one such as \"^orders-.*\""))
        };
        Ok(Some(Self(Regex::new(topic).map_err(invalid)?)))
    }

    /// Kafka's internal topics never match.
    pub(super) fn matches(&self, topic: &str) -> bool {
        !topic.starts_with("__") && self.0.is_match(topic)
    }
}

/// The thread that lists the topics. It stops when this is dropped.
pub(super) struct Listing {
    topics: Arc<Mutex<Option<BTreeSet<String>>>>,
    _stop: Sender<()>,
}

impl Listing {
    /// Starts listing. A bounded source keeps its first list.
    pub(super) fn start(
        options: Arc<KafkaSourceOptions>,
        pattern: Pattern,
        reporting: &Reporting,
    ) -> std::io::Result<Self> {
        let (stop, stop_signal) = crossbeam_channel::bounded(0);
        let topics = Arc::default();
        let listing = Self { topics: Arc::clone(&topics), _stop: stop };
        let mut lister =
            Lister { options, pattern, client: None, health: reporting.health.sibling(), has_listed: false };

        thread::Builder::new().name("kafka-topics".to_owned()).spawn(move || {
            loop {
                if let Some(found) = lister.list() {
                    *topics.lock() = Some(found);
                    if lister.options.bounded {
                        return;
                    }
                }
                if stop_signal.recv_timeout(INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        })?;
        Ok(listing)
    }

    /// Returns the latest list, or `None` until the brokers have answered.
    pub(super) fn topics(&self) -> Option<BTreeSet<String>> {
        self.topics.lock().clone()
    }

    /// Returns `true` if the latest list lacks a topic.
    pub(super) fn lacks(&self, topic: &str) -> bool {
        self.topics.lock().as_ref().is_some_and(|topics| !topics.contains(topic))
    }
}

struct Lister {
    options: Arc<KafkaSourceOptions>,
    pattern: Pattern,
    client: Option<Detached<BaseConsumer<Link>>>,
    health: HealthReporter,
    has_listed: bool,
}

impl Lister {
    /// Lists the topics and reports any problem. Returns `None` if there is no usable list.
    fn list(&mut self) -> Option<BTreeSet<String>> {
        let topics = self.request().inspect_err(|fault| fault.report(&self.health)).ok()?;
        let pattern = &self.options.client.topic;

        if topics.len() > MAX_TOPICS {
            let count = topics.len();
            let message =
                format!("{count} topics match `{pattern}`, and the limit is {MAX_TOPICS}; narrow the pattern");
            // A source that is already reading continues with the topics that it has.
            let fault = if self.has_listed { Fault::outage(message) } else { Fault::setup(message) };
            fault.report(&self.health);
            return None;
        }
        if topics.is_empty() {
            let brokers = &self.options.client.brokers;
            let message =
                format!("no topic in Kafka at {brokers} matches `{pattern}`; create one, or edit the pattern");
            Fault::outage(message).report(&self.health);
            return (!self.options.bounded).then_some(topics);
        }

        self.has_listed = true;
        self.health.clear();
        Some(topics)
    }

    fn request(&mut self) -> Result<BTreeSet<String>, Fault> {
        let client = match &mut self.client {
            Some(client) => client,
            absent => absent.insert(Detached::new(self.options.client.create_auxiliary(&[])?)),
        };
        let link = client.context();

        link.drain(client);
        let metadata = client.fetch_metadata(None, SLOW);
        link.drain(client);
        let metadata = metadata.map_err(|_| link.unreachable())?;
        link.succeeded();

        let names = metadata.topics().iter().map(MetadataTopic::name);
        Ok(names.filter(|name| self.pattern.matches(name)).map(str::to_owned).collect())
    }
}
