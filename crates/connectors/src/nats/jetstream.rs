//! Pulls messages from a durable JetStream consumer.
//!
//! Each read is one pull, which ends before the read returns. No message therefore waits in the client, where its lease
//! would not be renewed, and no pull outlives its connection.

use std::cell::Cell;
use std::time::{Duration, SystemTime};

use async_nats::jetstream::consumer::pull::{BatchConfig, Config};
use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, Info, PullConsumer};
use async_nats::jetstream::stream::{ConsumerErrorKind, RetentionPolicy, Stream};
use async_nats::{Message, StatusCode, Subject, jetstream};
use bytes::Bytes;
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use squall::Timestamp;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::link::{Link, STREAM_INFO, closed, failed};
use super::owners::Owners;
use super::retention::{Lost, Observation, Progress, StreamState};
use super::{NatsSourceOptions, Start};
use crate::OnLoss;
use crate::broker::{Backlog, Chunk, IDLE, Session, Task};
use crate::outage::Fault;

const DEFAULT_ACK_WAIT: Duration = Duration::from_secs(10);
/// A pull is over if the server sends nothing for this long. It does not always report the end.
const PULL_SILENCE: Duration = Duration::from_secs(2);
/// The pause after a pull that the server ended at once, because other pulls wait for the same messages.
const BUSY_PAUSE: Duration = Duration::from_millis(10);
/// [`Watch`](crate::broker::Watch) gives up on a request before the client does.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// JetStream's error code for a consumer that its stream does not have.
const CONSUMER_NOT_FOUND: u64 = 10_014;

/// The consumer as the task last saw it. Times are in nanoseconds since 1970.
#[derive(Serialize, Deserialize)]
struct Cursor {
    /// The names of the stream and the consumer.
    name: String,
    created: u64,
    progress: Progress,
    /// The time at which the newest message that the task has read was stored.
    newest: Option<u64>,
}

pub(super) struct Puller {
    link: Link,
    stream: Stream<()>,
    consumer: PullConsumer,
    /// See [`Cursor::name`].
    name: String,
    is_filtered: bool,
    inbox: Subject,
    messages: Mutex<async_nats::Subscriber>,
    /// The time before which nothing is pulled.
    hold: Cell<Option<Instant>>,
    /// `None` outside a cluster.
    owners: Option<Owners>,
}

/// Returns the start of a new consumer. One that replaces a deleted consumer continues after the messages already read.
fn deliver_policy(options: &NatsSourceOptions, deleted: Option<&Cursor>) -> Result<DeliverPolicy, Fault> {
    let is_latest = options.start == Some(Start::Latest);
    let resumed = deleted.and_then(|it| it.newest.map(|newest| newest + 1).or(is_latest.then_some(it.created)));

    // An age counts from the creation of the first consumer.
    let now = deleted
        .map_or_else(|| squall::Clock::system().now(), |it| Timestamp::from_micros((it.created / 1_000).cast_signed()));
    let since = crate::start::time(options.start_at, now);

    Ok(match resumed.or(since.map(|time| time.micros().unsigned_abs() * 1_000)) {
        Some(nanos) => {
            let start_time = async_nats::datetime::from_nanos(nanos.into());
            DeliverPolicy::ByStartTime { start_time: start_time.map_err(|error| Fault::outage(error.to_string()))? }
        }
        None if is_latest => DeliverPolicy::New,
        None => DeliverPolicy::All,
    })
}

async fn get_or_create_consumer(
    handle: &Stream<()>,
    options: &NatsSourceOptions,
    deliver_policy: DeliverPolicy,
) -> Result<PullConsumer, Fault> {
    let (stream, name) =
        (options.stream.as_deref().unwrap_or_default(), options.consumer.as_deref().unwrap_or_default());
    let config = Config {
        durable_name: Some(name.to_owned()),
        filter_subject: options.subject.clone().unwrap_or_default(),
        deliver_policy,
        ack_policy: AckPolicy::Explicit,
        ack_wait: options.ack_wait.unwrap_or(DEFAULT_ACK_WAIT),
        // Each task limits its own messages. The server's default of 1,000 would throttle it.
        max_ack_pending: -1,
        ..Config::default()
    };
    let consumer = Box::pin(handle.get_or_create_consumer(name, config)).await.map_err(|error| {
        let is_setup = match error.kind() {
            ConsumerErrorKind::JetStream(error) => error.code() == 400,
            kind => kind == ConsumerErrorKind::InvalidConsumerType,
        };
        Fault {
            is_setup,
            ..Fault::outage(format!("cannot use the consumer `{name}` of the stream `{stream}`: {error}"))
        }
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

/// Returns the time in nanoseconds at which a message was stored. Its reply subject holds it, in a short or a long form.
fn stored_at(reply: &str) -> Option<u64> {
    let is_short = reply.bytes().filter(|byte| *byte == b'.').count() == 8;
    if is_short { reply.rsplit('.').nth(1) } else { reply.split('.').nth(9) }?.parse().ok()
}

fn progress_of(info: &Info) -> Progress {
    let delivered = &info.delivered;
    Progress { sequence: delivered.stream_sequence, deliveries: delivered.consumer_sequence, pending: info.num_pending }
}

fn replaced(name: &str) -> String {
    format!("the consumer {name} or its stream was deleted, so its unread messages may be lost")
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
    async fn info(&self) -> Result<Info, Fault> {
        self.link.guard(async { Box::pin(self.consumer.get_info()).await.map_err(failed) }).await
    }

    /// Looks for a loss since the last call, and updates the cursor. Also returns `false` if the user may not see the
    /// state of the stream.
    async fn check_losses(&self, task: &Task) -> Result<(Info, bool), Fault> {
        let stream = self.link.if_permitted(Box::pin(self.stream.get_info()));
        let stream = self.link.guard(async { stream.await.transpose().map_err(failed) }).await?;
        let info = self.info().await?;
        let consumer = progress_of(&info);
        let state = stream.as_ref().map(|it| StreamState {
            removed: it.state.first_sequence.saturating_sub(1),
            last: it.state.last_sequence,
            removes_acked: it.config.retention != RetentionPolicy::Limits,
        });
        let observation = Observation { stream: state, consumer, is_filtered: self.is_filtered };
        let created = SystemTime::from(info.created).duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let (name, created) = (self.name.clone(), created.as_nanos() as u64);

        let known = task.cursor::<Cursor>().filter(|it| it.name == name);
        let mut before = consumer;
        if let Some(known) = &known {
            if consumer.continues(known.progress, known.created == created) {
                before = known.progress;
            } else {
                task.lose(&replaced(&name), 0)?;
            }
        }
        if let Lost { at_least, at_most: count @ 1.. } = observation.lost_since(before) {
            let bound = if at_least < count { "up to " } else { "" };
            task.lose(&format!("{bound}{count} messages were removed before the consumer {name} read them"), at_least)?;
        }
        let newest = known.and_then(|it| it.newest);
        task.set_cursor(&Cursor { name, created, progress: observation.progress(), newest });
        Ok((info, stream.is_some()))
    }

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
        let mut newest = None;
        chunk.has_append_times = true;
        self.consumer.request_batch(request, self.inbox.clone()).await.map_err(failed)?;
        while replies.len() < count {
            let Ok(message) = timeout(PULL_SILENCE, messages.next()).await else {
                // This tells a lost pull from a server that has stopped answering.
                task.watch.answer(self.info()).await?;
                break;
            };
            match message.ok_or_else(closed)? {
                Message { reply: Some(reply), subject, payload, .. } => {
                    let nanos = stored_at(&reply);
                    let time = nanos.map(|nanos| Timestamp::from_micros((nanos / 1_000).cast_signed()));
                    chunk.push(&payload, &subject, time.unwrap_or_else(|| task.clock.now()));
                    newest = newest.max(nanos);
                    replies.push(reply);
                }
                Message { status, description, .. } => {
                    check_status(status.unwrap_or(StatusCode::OK), &description.unwrap_or_default())?;
                    break;
                }
            }
        }
        if let Some(cursor) = task.cursor::<Cursor>().filter(|cursor| cursor.newest < newest) {
            task.set_cursor(&Cursor { newest, ..cursor });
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

    fn on_loss(options: &NatsSourceOptions) -> OnLoss {
        options.on_loss
    }

    async fn connect(options: &NatsSourceOptions, task: &Task) -> Result<Self, Fault> {
        let link = Link::connect(&options.client).await?;
        let mut context = jetstream::new(link.client.clone());
        context.set_timeout(REQUEST_TIMEOUT);
        let stream = options.stream.as_deref().unwrap_or_default();
        let name = format!("{stream}.{}", options.consumer.as_deref().unwrap_or_default());
        let stream = context.get_stream_no_info(stream).await.map_err(failed)?;
        // The client's types leave out `filter_subjects`.
        let request = async {
            Box::pin(context.request(format!("CONSUMER.INFO.{name}"), &Json::Object(Default::default())))
                .await
                .map_err(failed)
        };
        let found: Json = link.guard(request).await?;
        let is_missing = found["error"]["err_code"] == CONSUMER_NOT_FOUND;
        let deleted = task.cursor::<Cursor>().filter(|it| is_missing && it.name == name);
        if deleted.is_some() {
            task.lose(&replaced(&name), 0)?;
        }
        let policy = deliver_policy(options, deleted.as_ref())?;
        let consumer = link.guard(get_or_create_consumer(&stream, options, policy)).await?;
        if let Some(cursor) = deleted {
            // The new consumer is no further loss.
            task.set_cursor(&Cursor { progress: progress_of(consumer.cached_info()), ..cursor });
        }
        let has_filters = found["config"]["filter_subjects"].is_array();
        let is_filtered = has_filters || !consumer.cached_info().config.filter_subject.is_empty();
        let inbox = Subject::from(link.client.new_inbox());
        let messages = Mutex::new(link.client.subscribe(inbox.clone()).await.map_err(failed)?);
        // Newer messages would overtake those of a task that has died, and make them late.
        let info = consumer.cached_info();
        let must_wait = task.has_event_time && info.num_ack_pending > 0;
        let hold = Cell::new(must_wait.then(|| Instant::now() + info.config.ack_wait + IDLE));
        let owners = match &task.ownership {
            Some(ownership) => Some(Owners::subscribe(&link.client, ownership, &name).await?),
            None => None,
        };
        let puller = Self { link, stream, consumer, name, is_filtered, inbox, messages, hold, owners };
        if !Box::pin(puller.check_losses(task)).await?.1 {
            let advice =
                format!("to notice every message that expires unread, allow the user to publish to {STREAM_INFO}.>");
            if options.on_loss == OnLoss::Fail {
                return Err(Fault::setup(format!("`on_loss = \"fail\"` needs the state of the stream; {advice}")));
            }
            task.logger.warn(&advice);
        }
        Ok(puller)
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

    async fn backlog(&self, task: &Task) -> Result<Backlog, Fault> {
        if let Some((owners, ownership)) = self.owners.as_ref().zip(task.ownership.as_ref()) {
            self.link.guard(owners.announce(&self.link.client, ownership)).await?;
        }

        let (info, _) = Box::pin(self.check_losses(task)).await?;
        Ok(Backlog { unread: info.num_pending, unacked: info.num_ack_pending as u64 })
    }

    async fn check_at_stop(&self, task: &Task) -> Result<(), Fault> {
        Box::pin(self.check_losses(task)).await.map(drop)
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
        self.info().await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_a_reply_subject_hold_the_time() {
        let time = Some(1_700_000_000_123_456_789);
        assert_eq!(stored_at("$JS.ACK.stream.consumer.1.7.7.1700000000123456789.0"), time);
        assert_eq!(stored_at("$JS.ACK._.account.stream.consumer.1.7.7.1700000000123456789.0"), time);
        assert_eq!(stored_at("$JS.ACK._.account.stream.consumer.1.7.7.1700000000123456789.0.token"), time);
        assert_eq!(stored_at("_INBOX.1"), None);
    }
}
