//! Pulls messages from a durable JetStream consumer.
//!
//! Each read is one pull, which ends before the read returns. No message therefore waits in the client, where its lease
//! would not be renewed, and no pull outlives its connection.

use std::cell::Cell;
use std::time::Duration;

use async_nats::jetstream::consumer::pull::{BatchConfig, Config};
use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, PullConsumer};
use async_nats::jetstream::stream::ConsumerErrorKind;
use async_nats::{Message, StatusCode, Subject, jetstream};
use bytes::Bytes;
use futures_util::StreamExt;
use squall::Timestamp;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::link::{Link, closed, failed};
use super::{NatsSourceOptions, Start};
use crate::broker::{Chunk, IDLE, Session, Task};
use crate::outage::Fault;

const DEFAULT_ACK_WAIT: Duration = Duration::from_secs(10);
/// A pull is over if the server sends nothing for this long. It does not always report the end.
const PULL_SILENCE: Duration = Duration::from_secs(2);
/// The pause after a pull that the server ended at once, because other pulls wait for the same messages.
const BUSY_PAUSE: Duration = Duration::from_millis(10);
/// [`Watch`](crate::broker::Watch) gives up on a request before the client does.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Puller {
    link: Link,
    consumer: PullConsumer,
    inbox: Subject,
    messages: Mutex<async_nats::Subscriber>,
    /// The time before which nothing is pulled.
    hold: Cell<Option<Instant>>,
}

async fn get_or_create_consumer(link: &Link, options: &NatsSourceOptions) -> Result<PullConsumer, Fault> {
    let (stream, name) =
        (options.stream.as_deref().unwrap_or_default(), options.consumer.as_deref().unwrap_or_default());
    let config = Config {
        durable_name: Some(name.to_owned()),
        filter_subject: options.subject.clone().unwrap_or_default(),
        deliver_policy: if options.start == Some(Start::Latest) { DeliverPolicy::New } else { DeliverPolicy::All },
        ack_policy: AckPolicy::Explicit,
        ack_wait: options.ack_wait.unwrap_or(DEFAULT_ACK_WAIT),
        // Each task limits its own messages. The server's default of 1,000 would throttle it.
        max_ack_pending: -1,
        ..Config::default()
    };
    let mut context = jetstream::new(link.client.clone());
    context.set_timeout(REQUEST_TIMEOUT);
    let handle = context.get_stream_no_info(stream).await.map_err(failed)?;
    let consumer = Box::pin(handle.get_or_create_consumer(name, config)).await.map_err(|error| {
        let is_setup = match error.kind() {
            ConsumerErrorKind::JetStream(error) => error.code() == 400,
            kind => kind == ConsumerErrorKind::InvalidConsumerType,
        };
        Fault { message: format!("cannot use the consumer `{name}` of the stream `{stream}`: {error}"), is_setup }
    })?;
    let found = &consumer.cached_info().config;
    let flaw = if found.ack_policy != AckPolicy::Explicit {
        "does not use explicit acks"
    } else if options.subject.as_ref().is_some_and(|subject| *subject != found.filter_subject) {
        "has a filter other than `subject`"
    } else {
        return Ok(consumer);
    };
    Err(Fault::setup(format!("the consumer `{name}` {flaw}; change it, or choose a new name for `consumer`")))
}

/// Returns the time at which a message was stored. Its reply subject holds it, in a short or a long form.
fn stored_at(reply: &str) -> Option<Timestamp> {
    let is_short = reply.bytes().filter(|byte| *byte == b'.').count() == 8;
    let nanos: i64 = if is_short { reply.rsplit('.').nth(1) } else { reply.split('.').nth(9) }?.parse().ok()?;
    Some(Timestamp::from_micros(nanos / 1_000))
}

/// Checks the status with which the server has ended a pull.
fn check_status(status: StatusCode, description: &str) -> Result<(), Fault> {
    let is_full = description.contains("Exceeds MaxBytes") || description.contains("Batch Completed");
    if matches!(status, StatusCode::NOT_FOUND | StatusCode::TIMEOUT) || is_full {
        return Ok(());
    }
    Err(Fault::outage(format!("the server refused to deliver messages: {status} {description}")))
}

impl Puller {
    async fn pull(&self, task: &Task, chunk: &mut Chunk) -> Result<Vec<Subject>, Fault> {
        let limits = &self.consumer.cached_info().config;
        let limit =
            |own: usize, theirs: i64| usize::try_from(theirs).ok().filter(|it| *it > 0).map_or(own, |it| it.min(own));
        let request = BatchConfig {
            batch: limit(Chunk::MESSAGES, limits.max_batch),
            // The largest message must fit.
            max_bytes: limit(Chunk::BYTES + self.link.client.max_payload(), limits.max_bytes),
            // With both, the server waits for a first message, and ends the pull when it has no more.
            no_wait: true,
            expires: Some(IDLE),
            ..BatchConfig::default()
        };
        let (mut messages, mut replies, count) = (self.messages.lock().await, Vec::new(), request.batch);
        self.consumer.request_batch(request, self.inbox.clone()).await.map_err(failed)?;
        while replies.len() < count {
            let Ok(message) = timeout(PULL_SILENCE, messages.next()).await else {
                // This tells a lost pull from a server that has stopped answering.
                task.watch.answer(self.lag()).await?;
                break;
            };
            match message.ok_or_else(closed)? {
                Message { reply: Some(reply), subject, payload, .. } => {
                    chunk.push(&payload, &subject, stored_at(&reply).unwrap_or_else(|| task.clock.now()));
                    replies.push(reply);
                }
                Message { status, description, .. } => {
                    check_status(status.unwrap_or(StatusCode::OK), &description.unwrap_or_default())?;
                    break;
                }
            }
        }
        Ok(replies)
    }

    /// Sends `kind` to the reply subject of each message.
    async fn reply(&self, replies: &[Subject], kind: &'static [u8]) -> Result<(), Fault> {
        let send = async {
            for reply in replies {
                self.link.client.publish(reply.clone(), Bytes::from_static(kind)).await.map_err(failed)?;
            }
            Ok(())
        };
        self.link.guard(send).await
    }
}

impl Session for Puller {
    type Options = NatsSourceOptions;
    /// The message's reply subject.
    type Receipt = Subject;

    fn server(options: &NatsSourceOptions) -> String {
        options.client.server()
    }

    async fn connect(options: &NatsSourceOptions, task: &Task) -> Result<Self, Fault> {
        let link = Link::connect(&options.client).await?;
        let consumer = link.guard(get_or_create_consumer(&link, options)).await?;
        let inbox = Subject::from(link.client.new_inbox());
        let messages = Mutex::new(link.client.subscribe(inbox.clone()).await.map_err(failed)?);
        // Newer messages would overtake those of a task that has died, and make them late.
        let info = consumer.cached_info();
        let must_wait = task.has_event_time && info.num_ack_pending > 0;
        let hold = Cell::new(must_wait.then(|| Instant::now() + info.config.ack_wait + IDLE));
        Ok(Self { link, consumer, inbox, messages, hold })
    }

    async fn read(&self, task: &Task, chunk: &mut Chunk) -> Result<Vec<Subject>, Fault> {
        if let Some(until) = self.hold.take() {
            sleep_until(until).await;
        }
        let replies = self.link.guard(self.pull(task, chunk)).await?;
        if replies.is_empty() {
            sleep(BUSY_PAUSE).await;
        }
        Ok(replies)
    }

    async fn ack(&self, replies: &[Subject]) -> Result<(), Fault> {
        self.reply(replies, b"").await
    }

    async fn lag(&self) -> Result<u64, Fault> {
        self.link.guard(async { Ok(Box::pin(self.consumer.get_info()).await.map_err(failed)?.num_pending) }).await
    }

    fn lease(&self) -> Option<Duration> {
        Some(self.consumer.cached_info().config.ack_wait.max(IDLE))
    }

    async fn renew(&self, replies: &[Subject]) -> Result<(), Fault> {
        self.reply(replies, b"+WPI").await
    }

    async fn close(self, unprocessed: &[Subject]) -> Result<(), Fault> {
        // An open pull would receive the messages that are handed back.
        self.messages.lock().await.unsubscribe().await.map_err(failed)?;
        self.reply(unprocessed, b"-NAK").await?;
        self.lag().await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_a_reply_subject_hold_the_time() {
        let time = Some(Timestamp::from_micros(1_700_000_000_123_456));
        assert_eq!(stored_at("$JS.ACK.stream.consumer.1.7.7.1700000000123456789.0"), time);
        assert_eq!(stored_at("$JS.ACK._.account.stream.consumer.1.7.7.1700000000123456789.0"), time);
        assert_eq!(stored_at("$JS.ACK._.account.stream.consumer.1.7.7.1700000000123456789.0.token"), time);
        assert_eq!(stored_at("_INBOX.1"), None);
    }
}
