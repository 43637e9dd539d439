//! Wraps the file or standard input source to pace its posts, end it on time and report its bad lines.

use std::collections::VecDeque;
use std::time::Duration;

use squall::metrics::{Counter, Text};
use squall::{
    Discovery, EventTime, HealthReporter, Next, RecordBatch, Result, Source, SourceCollector, SourceEvent,
    SourceSettings, Split, SplitHandle, SpoutContext, Timestamp, Value,
};

use super::post::Post;
use super::{MAX_WAIT, last_watermark};
use crate::settings::{Posts, Settings};

/// The counter of lines that are not posts.
pub const BAD_LINES: &str = "bad_lines";
/// The counter of posts, without replays.
pub const DISTINCT_POSTS: &str = "distinct_posts";
/// The text metric that holds warnings for the user, as a JSON list.
pub const NOTES: &str = "notes";
/// The text metric that holds the time until the next post, if that is a second or more.
pub const NEXT_POST: &str = "next_post";

/// The number of bad lines that are shown. The others are only counted.
const SHOWN: u64 = 5;
/// A post further ahead of the clock is a bad line. It would otherwise close the windows of all posts after it.
const MAX_FUTURE: Duration = Duration::from_secs(3_600);
/// The most windows that may end within [`MAX_WAIT`]. A watermark closes them all at once, so this bounds memory.
const MAX_WINDOWS: u32 = 100_000;

/// Returns the settings for a [`Replayed`] source.
///
/// The watermark follows the field `newest`, which never decreases. So the runtime diverts no post as late, and a post
/// that is out of order still counts in its open windows and in the overall ranking.
pub fn source_settings(settings: &Settings) -> SourceSettings {
    // `Replayed` checks the times itself, and ends with a watermark up to one slide after the newest post.
    let event_time = EventTime::new("newest", Duration::ZERO).max_future(Duration::MAX);
    // Replaying the posts after a failed one would count them twice.
    SourceSettings::default().event_time(event_time).replay_in_order(settings.panic_every.is_none())
}

/// Emits the posts of `inner`, which must have one split, in their order.
///
/// The counts are lost with their process, so a new process reads the input from its start.
pub struct Replayed<S: Source> {
    inner: S,
    settings: Settings,
    reports: Option<Reports>,
    opened: Timestamp,
    /// The name of the inner source's split.
    name: String,
    split: Option<(SplitHandle, S::Position)>,
    /// The posts that have been read but not emitted.
    queue: VecDeque<Post>,
    inner_finished: bool,
    /// The clock when the first post was emitted, and that post's time.
    start: Option<(Timestamp, Timestamp)>,
    newest: Option<Timestamp>,
    /// Until the clock reaches the first value, event time may advance through windows for at most the second.
    allowance: (Timestamp, Duration),
}

struct Reports {
    posts: Counter,
    bad_lines: Counter,
    notes: Text,
    next_post: Text,
    health: HealthReporter,
}

impl Reports {
    fn bad_line(&self, note: impl FnOnce() -> String) {
        self.bad_lines.increment();
        if self.bad_lines.get() <= SHOWN {
            let rest = if self.bad_lines.get() == SHOWN { "; further bad lines are counted but not shown" } else { "" };
            let mut notes: Vec<String> = serde_json::from_str(&self.notes.get()).unwrap_or_default();
            notes.push(note() + rest);
            self.notes.set(&serde_json::json!(notes).to_string());
        }
    }
}

impl<S: Source> Replayed<S> {
    pub fn new(inner: S, settings: Settings) -> Self {
        Self {
            inner,
            settings,
            reports: None,
            opened: Timestamp::MIN,
            name: String::new(),
            split: None,
            queue: VecDeque::new(),
            inner_finished: false,
            start: None,
            newest: None,
            allowance: (Timestamp::MIN, Duration::ZERO),
        }
    }

    fn reports(&self) -> &Reports {
        self.reports.as_ref().expect("`open` is called first")
    }

    /// Queues the posts of a batch, and reports its bad lines.
    fn accept(&mut self, batch: &RecordBatch, now: Timestamp) {
        for bad in batch.rejected() {
            let line = bad.position.rsplit(':').next().unwrap_or_default();
            // The decoder's advice after the semicolon names options that the demo does not have.
            let reason = bad.reason.rsplit_once("; ").map_or(&*bad.reason, |(cause, _)| cause);
            self.reports().bad_line(|| format!("line {line} skipped: {reason}"));
        }
        for post in batch.rows().filter_map(Post::of) {
            if post.at > now + MAX_FUTURE {
                self.reports().bad_line(|| format!("a post dated {} was skipped: it is in the future", post.at));
            } else {
                self.queue.push_back(post);
            }
        }
    }

    /// Returns the event time that a paced replay has reached, and the wait until a post at `at` is due.
    fn wait_for(&mut self, at: Timestamp, now: Timestamp) -> Option<(Timestamp, Duration)> {
        let Posts::Read { speed: Some(speed), .. } = self.settings.posts else {
            return None;
        };
        let (start, first) = *self.start.get_or_insert((now, at));
        let scale = |time: Duration, by| Duration::try_from_secs_f64(time.as_secs_f64() * by).unwrap_or(Duration::MAX);
        let reached = first + scale(now.since(start), speed);
        (reached < at).then(|| (reached, scale(at.since(reached), speed.recip())))
    }

    /// Moves the posts that are due into `batch`. Returns the wait until the next one, if there is one.
    fn release(&mut self, batch: &mut RecordBatch, now: Timestamp) -> Option<Duration> {
        if now >= self.allowance.0 {
            self.allowance = (now + MAX_WAIT, self.settings.slide.saturating_mul(MAX_WINDOWS));
        }
        while let Some(at) = self.queue.front().map(|post| post.at) {
            if let Some((reached, wait)) = self.wait_for(at, now) {
                batch.skip(Some(reached));
                return Some(wait);
            }
            let before = self.newest.unwrap_or(at);
            let Some(left) = self.allowance.1.checked_sub(at.since(before).min(self.settings.window)) else {
                return Some(self.allowance.0.since(now));
            };
            self.allowance.1 = left;
            let newest = *self.newest.insert(before.max(at));
            let text = Value::Str(self.queue.pop_front()?.text);
            batch.push([text, Value::Timestamp(at), Value::Timestamp(now), Value::Timestamp(newest)]);
        }
        None
    }
}

impl<S: Source> Source for Replayed<S> {
    type Position = S::Position;

    fn fields(&self) -> Vec<String> {
        ["text", "at", "emitted", "newest"].map(String::from).into()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        self.opened = context.now();
        self.reports = Some(Reports {
            posts: context.counter(DISTINCT_POSTS),
            bad_lines: context.counter(BAD_LINES),
            notes: context.text(NOTES),
            next_post: context.text(NEXT_POST),
            health: context.health(),
        });
        self.inner.open(context)
    }

    fn discover(&mut self) -> Result<Discovery<S::Position>> {
        let mut splits = self.inner.discover()?.splits;
        if splits.len() > 1 {
            self.reports().health.fatal("the input must be one file");
            splits.clear();
        }
        let Some(split) = splits.pop() else {
            return Ok(Discovery::pending());
        };
        self.name = split.id;
        // A new ID has no saved position or event time.
        Ok(Discovery::complete(vec![Split::new(format!("posts read from {}", self.opened), split.start)]))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, from: S::Position) -> Result {
        self.split = Some((split, from.clone()));
        self.inner.assign(split, &self.name, from)
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, S::Position>) -> Result<Next> {
        let Some((split, start)) = self.split.clone() else {
            return Ok(Next::Wait);
        };
        let (now, mut batch) = (out.now(), RecordBatch::new(4));
        let time_is_up = self.settings.end.is_some_and(|end| end.has_come(self.opened, now));
        if time_is_up || self.inner_finished && self.queue.is_empty() {
            let window = self.settings.window()?;
            batch.skip(self.newest.map(|newest| last_watermark(window.end_of(newest))));
            out.batch(split, start, batch);
            return Ok(Next::Done);
        }
        let mut has_news = !self.queue.is_empty();
        if !has_news {
            self.inner.poll(out)?;
            for (_, event) in out.take_events() {
                match event {
                    SourceEvent::Batch(_, batch) => self.accept(&batch, now),
                    SourceEvent::Finished => self.inner_finished = true,
                    _ => continue,
                }
                has_news = true;
            }
        }
        let wait = self.release(&mut batch, now);
        let seconds = wait.map(|wait| wait.as_secs()).filter(|seconds| *seconds > 0);
        self.reports().next_post.set(&seconds.map(|seconds| format!("{seconds} s")).unwrap_or_default());
        if batch.records() > 0 {
            self.reports().posts.add(batch.len() as u64);
            out.batch(split, start, batch);
        }
        Ok(match wait {
            None if has_news => Next::More,
            wait => Next::WaitFor(wait.unwrap_or(MAX_WAIT).min(MAX_WAIT)),
        })
    }

    fn close(&mut self) {
        self.inner.close();
    }
}
