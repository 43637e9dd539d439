//! Reads a stream's history through an ephemeral consumer that needs no acknowledgements.
//!
//! The requests use JSON, because the client's types leave out some of a consumer's configuration.

use std::time::Duration;

use async_nats::jetstream::{self, Context};
use async_nats::{Message, StatusCode, Subscriber};
use futures_util::StreamExt;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use squall::Timestamp;
use tokio::time::timeout;

use super::NatsSourceOptions;
use super::cursor::Cursor;
use super::delivery::{Delivery, check_status, selection};
use super::link::{Link, STREAM_INFO, closed, failed};
use super::retention::Progress;
use crate::broker::{Chunk, Feed, IDLE, MessageId, Replay, Span, Watch, with_next_step};
use crate::outage::{Fault, SLOW};

pub(super) const OPTION: &str = "consumer";

/// The server deletes the consumer of a replay that has died, or that back-pressure has held for this long.
const INACTIVE: Duration = Duration::from_secs(60);
/// The most deleted sequences that a check lists.
const MAX_DELETED: u64 = 100_000;

/// The messages of a stream.
#[derive(Debug, Default, Deserialize)]
struct Contents {
    messages: u64,
    first_seq: u64,
    last_seq: u64,
    /// The missing sequences after the first, if they were requested.
    #[serde(default)]
    deleted: Vec<u64>,
}

impl Contents {
    /// Counts the missing sequences after the first.
    fn missing(&self) -> u64 {
        (self.last_seq + 1).saturating_sub(self.first_seq).saturating_sub(self.messages)
    }

    /// Describes why the stream may lack messages from `first` to `last`.
    fn find_gap(&self, first: u64, last: u64) -> Option<String> {
        if self.last_seq < last {
            return Some("was replaced, or has lost its end".to_owned());
        }
        if self.first_seq > first {
            return Some(format!("no longer has its messages {first} to {}", self.first_seq - 1));
        }
        if (self.deleted.len() as u64) < self.missing() {
            return Some(format!("has deleted {} messages, which the source may have read", self.missing()));
        }

        // The subject of a deleted message is unknown, so a filter does not help.
        let deleted = self.deleted.iter().find(|sequence| (first..=last).contains(sequence))?;
        Some(format!("has deleted its message {deleted}, which the source may have read"))
    }
}

fn sequence(id: MessageId) -> u64 {
    id.0.try_into().unwrap_or(u64::MAX)
}

/// One connection of a replay.
pub(super) struct Archive<'a> {
    link: Link,
    context: Context,
    stream: &'a str,
    durable: &'a str,
}

impl<'a> Archive<'a> {
    pub(super) async fn connect(options: &'a NatsSourceOptions) -> Result<Self, Fault> {
        let link = Link::connect(&options.client).await?;
        Ok(Self {
            context: jetstream::new(link.client.clone()),
            link,
            stream: options.stream.as_deref().unwrap_or_default(),
            durable: options.consumer.as_deref().unwrap_or_default(),
        })
    }

    fn refusal(&self, cause: &str) -> Fault {
        Fault::setup(with_next_step(&format!("the stream `{}` {cause}", self.stream), OPTION))
    }

    async fn request(&self, subject: String, body: Json) -> Result<Json, Fault> {
        let request = async { Box::pin(self.context.request(subject, &body)).await.map_err(failed) };
        let answer: Json = self.link.guard(request).await?;

        let error = &answer["error"];
        let cause = error["description"].as_str().unwrap_or_default();
        match error["code"].as_u64() {
            None => Ok(answer),
            Some(404) => Err(self.refusal(&format!("or its consumer `{}` was deleted", self.durable))),
            Some(400) => Err(self.refusal(&format!("cannot be read again ({cause})"))),
            Some(_) => Err(Fault::outage(cause.to_owned())),
        }
    }

    async fn stream_info(&self, lists_deleted: bool) -> Result<(Json, Contents), Fault> {
        let request = self.request(format!("STREAM.INFO.{}", self.stream), json!({ "deleted_details": lists_deleted }));
        let denied = || Fault::setup(format!("a rebuild needs the permission to publish to `{STREAM_INFO}.>`"));

        let mut info = self.link.if_permitted(request).await.ok_or_else(denied)??;
        let contents = Contents::deserialize(&info["state"]).map_err(failed)?;
        Ok((info["config"].take(), contents))
    }

    /// Checks that the stream has all messages of `range`, and returns its configuration.
    async fn check_range(&self, range: Span) -> Result<Json, Fault> {
        let (config, mut contents) = self.stream_info(false).await?;
        if config["retention"] != "limits" {
            return Err(self.refusal("is a work queue or an interest stream, so it removes acknowledged messages"));
        }

        if (1..=MAX_DELETED).contains(&contents.missing()) {
            (_, contents) = self.stream_info(true).await?;
        }
        match contents.find_gap(sequence(range.first), sequence(range.last)) {
            Some(cause) => Err(self.refusal(&cause)),
            None => Ok(config),
        }
    }

    /// Checks that the stream and the filter are those of the old version, and that no remaining message is missing.
    ///
    /// Returns the configuration of a consumer that reads them, or `None` if there are none.
    pub(super) async fn check(&self, replay: &Replay) -> Result<Option<Json>, Fault> {
        let Some(range) = replay.range() else { return Ok(None) };
        let durable = self.durable;
        let info = self.request(format!("CONSUMER.INFO.{}.{durable}", self.stream), json!({})).await?;

        let created = info["created"].as_str().and_then(|time| time.parse::<Timestamp>().ok());
        let deliveries = info["delivered"]["consumer_seq"].as_u64().unwrap_or_default();
        let progress = Progress { sequence: 0, deliveries, pending: 0 };
        for cursor in replay.cursors.iter().filter_map(|cursor| Cursor::deserialize(cursor).ok()) {
            let is_same =
                created.is_some_and(|time| time.micros().unsigned_abs().abs_diff(cursor.created / 1_000) <= 1);
            if !progress.continues(cursor.progress, is_same) {
                return Err(self.refusal(&format!("or its consumer `{durable}` was replaced")));
            }
        }

        let theirs = &info["config"];
        if selection(theirs) != replay.selection {
            return Err(self.refusal(&format!("was read through another filter than `{durable}` has now")));
        }
        if theirs["deliver_policy"] == "last_per_subject" {
            return Err(self.refusal("was read from the last message of each subject, which a replay cannot repeat"));
        }

        let stream = self.check_range(range).await?;
        let limit = stream["consumer_limits"]["inactive_threshold"].as_u64().filter(|nanos| *nanos > 0);
        let mut config = json!({
            "description": format!("squall: a replay of {durable}"),
            "deliver_policy": "by_start_sequence",
            "opt_start_seq": sequence(range.first),
            "ack_policy": "none",
            "inactive_threshold": limit.unwrap_or(u64::MAX).min(INACTIVE.as_nanos() as u64),
            "mem_storage": true,
            "num_replicas": 1,
        });
        for key in ["filter_subject", "filter_subjects", "headers_only"] {
            if let Some(value) = theirs.get(key) {
                config[key] = value.clone();
            }
        }
        Ok(Some(config))
    }

    /// Reads the remaining messages through the ephemeral `consumer`.
    async fn read_all(&self, consumer: &str, feed: &Feed) -> Result<(), Fault> {
        let client = &self.link.client;
        let inbox = client.new_inbox();
        let messages = client.subscribe(inbox.clone()).await.map_err(failed)?;
        let mut pulls = Pulls { messages, received: 0 };

        while let Some((mut chunk, range)) = feed.next_chunk().await {
            let count = (sequence(range.last) - sequence(range.first) + 1).min(Chunk::MESSAGES as u64);
            let request = json!({
                "batch": count,
                // The largest message must fit.
                "max_bytes": Chunk::BYTES + client.max_payload(),
                "no_wait": true,
                "expires": IDLE.as_nanos() as u64,
            });
            let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{}.{consumer}", self.stream);
            client.publish_with_reply(subject, inbox.clone(), request.to_string().into()).await.map_err(failed)?;
            let last = self.link.guard(pulls.receive(count, range.last, feed, &mut chunk)).await?;

            // Only a check after the read shows that the read has missed nothing.
            feed.watch.answer(self.check_range(range)).await?;
            let undelivered = || Fault::outage(format!("the server does not deliver message {}", range.last.0));
            feed.submit(chunk, last.ok_or_else(undelivered)?).await?;
        }
        Ok(())
    }
}

/// The answers to the pulls of one consumer.
struct Pulls {
    messages: Subscriber,
    /// The number of the last delivery.
    received: u64,
}

impl Pulls {
    /// Adds the wanted ones among at most `count` messages to `chunk`. Returns the ID of the last message.
    async fn receive(
        &mut self,
        count: u64,
        end: MessageId,
        feed: &Feed,
        chunk: &mut Chunk,
    ) -> Result<Option<MessageId>, Fault> {
        let mut last = None;
        let full = self.received + count;
        chunk.has_append_times = true;

        while self.received < full && last < Some(end) {
            // The server does not always report the end of a pull.
            let Ok(message) = timeout(SLOW, self.messages.next()).await else { break };
            let Message { reply, subject, payload, status, description, .. } = message.ok_or_else(closed)?;

            let Some(delivery) = reply.as_deref().and_then(Delivery::parse) else {
                check_status(status.unwrap_or(StatusCode::OK), &description.unwrap_or_default())?;
                // A pull that has delivered nothing ends with a timeout. Any other status is from the pull before.
                if last.is_some() || status == Some(StatusCode::TIMEOUT) {
                    break;
                }
                continue;
            };

            // Without acknowledgements, nothing else shows that a message was dropped on the way.
            self.received += 1;
            if delivery.number != self.received {
                return Err(Fault::outage("a message of the replay did not arrive".to_owned()));
            }

            last = Some(delivery.id());
            if let Some(span) = feed.span_of(delivery.id()) {
                chunk.push(&payload, &subject, delivery.time());
                chunk.identify(span);
            }
        }
        Ok(last)
    }
}

/// Passes the remaining messages to `feed`.
pub(super) async fn read(options: &NatsSourceOptions, feed: &Feed) -> Result<(), Fault> {
    let archive = Watch::connect(Archive::connect(options)).await?;
    let Some(config) = feed.watch.answer(archive.check(&feed.replay())).await? else { return Ok(()) };

    let stream = archive.stream;
    let create = json!({ "stream_name": stream, "config": config });
    let created = feed.watch.answer(archive.request(format!("CONSUMER.CREATE.{stream}"), create)).await?;
    let consumer = created["name"].as_str().unwrap_or_default();

    let result = Box::pin(archive.read_all(consumer, feed)).await;

    // A stream can limit its consumers, so the next replay must not find this one.
    if let Err(fault) = archive.request(format!("CONSUMER.DELETE.{stream}.{consumer}"), json!({})).await {
        tracing::debug!("the consumer {stream}.{consumer} stays until it expires: {}", fault.message);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_removals_within_the_range_are_a_gap() {
        let gap = |first_seq, last_seq, missing: u64, deleted: &[u64]| {
            let messages = last_seq + 1 - first_seq - missing;
            Contents { messages, first_seq, last_seq, deleted: deleted.to_vec() }.find_gap(20, 30).unwrap_or_default()
        };

        assert_eq!(gap(20, 30, 0, &[]), "");
        assert_eq!(gap(10, 40, 2, &[19, 31]), "");
        assert!(gap(21, 30, 0, &[]).contains("messages 20 to 20"));
        assert!(gap(10, 40, 2, &[19, 30]).contains("message 30"));
        assert!(gap(10, 40, 2, &[19]).contains("2 messages"));
        assert!(gap(10, 29, 0, &[]).contains("lost its end"));
    }
}
