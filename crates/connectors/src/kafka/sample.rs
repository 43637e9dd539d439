//! Infers the options of a source from the messages of its topic.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::{Message as _, Offset, TopicPartitionList};
use squall_formats::{Hints, Messages, Sample, infer_messages};

use super::client::Detached;
use super::link::Link;
use super::{KafkaSourceOptions, Start};

const SETTINGS: &[(&str, &str)] = &[
    // librdkafka needs a group name even if it never commits.
    ("group.id", "squall"),
    ("enable.auto.commit", "false"),
    ("enable.partition.eof", "true"),
    ("auto.offset.reset", "earliest"),
    ("fetch.wait.max.ms", "50"),
    ("fetch.queue.backoff.ms", "10"),
];
/// The newest messages of each partition that are sampled if the source does not start at the beginning.
const TAIL: i64 = 1_000;
/// The longest wait for the next message of a partition that has more.
const PATIENCE: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(100);

/// The values of a topic's messages, up to its end.
struct Values<'a> {
    consumer: Detached<BaseConsumer<Link>>,
    topic: &'a str,
    start: Offset,
    /// The partitions whose end has not been reached.
    open: BTreeSet<i32>,
    proceed: &'a dyn Fn(u64) -> bool,
    count: u64,
    bytes: u64,
    failure: Option<String>,
}

impl Messages for Values<'_> {
    fn rewind(&mut self) {
        self.count = 0;
        self.bytes = 0;
        match assign(&self.consumer, self.topic, self.start) {
            Ok(partitions) => self.open = partitions,
            Err(failure) => self.failure = Some(failure),
        }
    }

    fn next_value(&mut self) -> Option<Vec<u8>> {
        let mut deadline = Instant::now() + PATIENCE;
        let mut code = None;
        while self.failure.is_none() && !self.open.is_empty() && (self.proceed)(self.bytes) {
            match self.consumer.poll(POLL) {
                Some(Ok(message)) => {
                    if let Some(value) = message.payload().filter(|value| !value.is_empty()) {
                        self.count += 1;
                        self.bytes += value.len() as u64;
                        return Some(value.to_vec());
                    }
                    deadline = Instant::now() + PATIENCE;
                }
                Some(Err(KafkaError::PartitionEOF(partition))) => _ = self.open.remove(&partition),
                Some(Err(error)) => code = error.rdkafka_error_code(),
                None => {}
            }
            if Instant::now() > deadline {
                self.failure = Some(self.consumer.context().fault(self.topic, code).message);
            }
        }
        None
    }
}

pub(crate) fn sample(
    options: &KafkaSourceOptions,
    hints: &Hints,
    proceed: &dyn Fn(u64) -> bool,
) -> Result<Sample, String> {
    let topic = options.client.topic.as_str();
    if let Some(error) = options.client.check().into_iter().next() {
        return Err(error.message);
    }

    let consumer = Detached::new(options.client.create_auxiliary(SETTINGS).map_err(|fault| fault.message)?);
    let is_tail = options.start == Start::Latest || options.start_at.is_some();
    let start = if is_tail { Offset::OffsetTail(TAIL) } else { Offset::Beginning };
    let open = assign(&consumer, topic, start)?;
    let partitions = open.len();
    let mut messages = Values { consumer, topic, start, open, proceed, count: 0, bytes: 0, failure: None };

    let mut registry = options.schema_registry.clone();
    if let Some(registry) = &mut registry {
        registry.subject.get_or_insert_with(|| format!("{topic}-value"));
    }
    let sample = infer_messages(&mut messages, topic, registry.as_ref(), hints);
    if let Some(failure) = messages.failure {
        return Err(failure);
    }

    let mut sample = sample.map_err(|error| error.to_string())?;
    sample.is_complete = options.bounded && !is_tail && messages.open.is_empty();
    // The sample interleaves the partitions, each of which has its own watermark.
    sample.disorder.take_if(|_| partitions > 1);
    if !sample.is_complete {
        let count = messages.count;
        sample.notes.push(format!("the fields are inferred from {count} message(s); keys that they lack are not read"));
    }
    Ok(sample)
}

/// Assigns all partitions, and returns their numbers.
fn assign(consumer: &BaseConsumer<Link>, topic: &str, from: Offset) -> Result<BTreeSet<i32>, String> {
    let link = consumer.context();
    link.drain(consumer);
    let count = link.count_partitions(consumer.client(), topic).map_err(|fault| {
        // The cause of a failed connection arrives as an event.
        link.drain(consumer);
        if link.has_failed() { link.unreachable().message } else { fault.message }
    })?;

    let partitions = BTreeSet::from_iter((0..).take(count));
    let mut list = TopicPartitionList::new();
    let listed = partitions.iter().try_for_each(|partition| list.add_partition_offset(topic, *partition, from));
    listed
        .and_then(|()| consumer.assign(&list))
        .map_err(|error| format!("cannot read the topic `{topic}`: {error}"))?;
    Ok(partitions)
}
