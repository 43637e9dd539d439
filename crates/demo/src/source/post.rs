//! Declares where the supported JSON layouts keep a post's time and text.

use std::sync::Arc;

use squall::{Str, Timestamp, Value};
use squall_formats::{DecodeOptions, Field, FieldType, Fields, Format, Pushdown, TimeUnit};

/// The paths at which a post's time may be found. The first one that a record has is used. Jetstream's own time is
/// preferred, because clients can set `createdAt` freely.
const TIME_PATHS: [&str; 4] = ["created_at", "tweet.created_at", "time_us", "payload.time"];
/// The paths at which a post's text may be found. The full forms come first, because Twitter truncates `text` in long
/// tweets and retweets.
const TEXT_PATHS: [&str; 11] = [
    "retweeted_status.extended_tweet.full_text",
    "retweeted_status.full_text",
    "retweeted_status.text",
    "extended_tweet.full_text",
    "full_text",
    "text",
    "tweet.full_text",
    "commit.record.text",
    "payload.record.text",
    "reblog.content",
    "content",
];
/// The paths of Mastodon's text, which is HTML.
const HTML_PATHS: [&str; 2] = ["reblog.content", "content"];
/// These paths mark Jetstream events and the control messages of Twitter's stream.
const EVENT_PATHS: [&str; 5] = ["time_us", "payload.seq", "delete.status", "limit.track", "scrub_geo"];

/// The positions of the fields that tell posts from other events.
const EVENT_COLUMNS: [usize; 3] = [3, 4, 5];

/// Returns the decoder's options. A record without a time or a text is rejected.
pub fn decode_options() -> DecodeOptions {
    let optional = |paths: &[&str]| Field::new(FieldType::Json).paths(paths.iter().copied()).optional();
    let fields = Fields::new()
        .with("created_at", Field::new(FieldType::Timestamp).paths(TIME_PATHS).unit(TimeUnit::Micros).required())
        .with("text", Field::new(FieldType::Text).paths(TEXT_PATHS).required())
        .with("html", optional(&HTML_PATHS))
        .with("event", optional(&EVENT_PATHS))
        .with("collection", optional(&["commit.collection", "payload.collection"]))
        .with("operation", optional(&["commit.operation", "payload.operation"]));
    DecodeOptions::new(Format::Json, fields)
}

/// Returns a filter that drops events other than new posts, such as likes and deletions. They are not bad lines.
pub fn only_posts() -> Pushdown {
    let is_post = |row: &[Value]| {
        let [event, collection, operation] = EVENT_COLUMNS.map(|column| &row[column]);
        event.is_null() || collection.as_str() == Some("app.bsky.feed.post") && operation.as_str() == Some("create")
    };
    Pushdown { filter: Some((EVENT_COLUMNS.into(), Arc::new(is_post))), ..Pushdown::default() }
}

/// A decoded post.
pub struct Post {
    pub at: Timestamp,
    pub text: Str,
}

impl Post {
    /// Reads a row that was decoded with [`decode_options`].
    pub fn of(row: &[Value]) -> Option<Self> {
        let [Value::Timestamp(at), Value::Str(text), html, ..] = row else {
            return None;
        };
        let text = if html.as_str() == Some(text) { strip_tags(text).into() } else { text.clone() };
        Some(Self { at: *at, text })
    }
}

/// Replaces HTML tags with spaces. `span` tags are removed without a space, because Mastodon puts them inside hashtags
/// and URLs.
fn strip_tags(html: &str) -> String {
    let (mut text, mut rest) = (String::with_capacity(html.len()), html);
    while let Some((before, tag)) = rest.split_once('<')
        && let Some((tag, after)) = tag.split_once('>')
    {
        text.push_str(before);
        if !tag.trim_start_matches('/').starts_with("span") {
            text.push(' ');
        }
        rest = after;
    }
    text + rest
}
