//! Wraps the file, standard input or Bluesky source to pace its posts, end it on time and report its bad lines.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall::metrics::{Counter, Gauge, Text};
use squall::{
    Discovery, EventTime, HealthReporter, Next, OnLate, RecordBatch, Result, Source, SourceCollector, SourceEvent,
    SourceSettings, Split, SplitHandle, SpoutContext, Timestamp, Value,
};

use super::post::Post;
use super::{MAX_WAIT, last_watermark};
use crate::settings::{Posts, Settings};

/// The counter of lines that are not posts. With checkpoints, a gauge of this name omits those that were rolled back.
pub const BAD_LINES: &str = "bad_lines";
/// The number of posts, without replays: a gauge with checkpoints, and otherwise a counter.
pub const DISTINCT_POSTS: &str = "distinct_posts";
/// The text metric that holds warnings for the user, as a JSON list.
pub const NOTES: &str = "notes";
/// The text metric that holds the time until the next post, if that is a second or more.
pub const NEXT_POST: &str = "next_post";

/// The number of bad lines that are shown. The others are only counted.
const SHOWN: u64 = 5;
/// A post that is further ahead of the clock than this counts as a bad line. It would otherwise close the windows of
/// all later posts.
const MAX_FUTURE: Duration = Duration::from_secs(3_600);
/// The maximum number of windows that may end within [`MAX_WAIT`]. One watermark closes all of them at once, so this
/// limit bounds memory.
const MAX_WINDOWS: u32 = 100_000;

/// Returns the settings for a [`Replayed`] source.
///
/// The watermark follows the field `newest`, which never decreases. So the runtime diverts no post as late, and a post
/// that is out of order still counts in its open windows and in the overall ranking.
pub fn source_settings(settings: &Settings) -> SourceSettings {
    // Turn off `max_future`: `Replayed` checks the times itself, and its last watermark can be up to one slide after
    // the newest post.
    let event_time = EventTime::new("newest", Duration::ZERO).max_future(Duration::MAX).on_late(OnLate::Divert);
    // Replaying the posts after a failed one would count them twice.
    SourceSettings::default().event_time(event_time).replay_in_order(settings.panic_every.is_none())
}

/// The progress of a replay. Posts are emitted one by one, while the inner source has a position only for each batch.
#[derive(Clone, Serialize, Deserialize)]
pub struct Position<P> {
    inner: P,
    /// The bad lines before `inner`.
    bad: BadLines,
    /// The number of posts after `inner` that have been emitted.
    skip: u64,
    /// The number of all posts that have been emitted.
    posts: u64,
    newest_us: Option<i64>,
    has_ended: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct BadLines {
    count: u64,
    notes: Vec<String>,
}

/// Emits the posts of `inner`, which must have one split, in their order.
///
/// Without checkpoints, the counts are lost with their process, so a new process reads the input from its start.
pub struct Replayed<S: Source> {
    inner: S,
    settings: Settings,
    reports: Option<Reports>,
    opened: Timestamp,
    /// The name of the inner source's split.
    name: String,
    split: Option<(SplitHandle, Position<S::Position>)>,
    /// The inner source's position after the last post in `queue`.
    read: Option<S::Position>,
    /// The bad lines up to the end of `queue`.
    bad: BadLines,
    /// The number of posts that are still to be dropped, because they were emitted before a restore.
    repeated: u64,
    /// The posts that have been read but not emitted.
    queue: VecDeque<Post>,
    inner_finished: bool,
    /// The clock when the first post was emitted, and that post's time.
    start: Option<(Timestamp, Timestamp)>,
    newest: Option<Timestamp>,
    /// Limits how fast windows close: a time on the clock, and the span of event time that may still pass through
    /// windows until then.
    allowance: (Timestamp, Duration),
}

struct Reports {
    posts: Counter,
    bad_lines: Counter,
    /// The gauges of posts and of bad lines, if there are checkpoints.
    exact: Option<(Gauge, Gauge)>,
    notes: Text,
    next_post: Text,
    health: HealthReporter,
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
            read: None,
            bad: BadLines::default(),
            repeated: 0,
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

    fn bad_line(&mut self, note: impl FnOnce() -> String) {
        self.reports().bad_lines.increment();
        self.bad.count += 1;
        if self.bad.count <= SHOWN {
            let rest = if self.bad.count == SHOWN { "; further bad lines are counted but not shown" } else { "" };
            self.bad.notes.push(note() + rest);
            self.reports().notes.set(&serde_json::json!(self.bad.notes).to_string());
        }
    }

    /// Tells the user, once, why the ranking has stopped.
    fn disconnected(&mut self) {
        let note = "lost the connection to Bluesky; the ranking pauses whenever the demo reconnects".to_owned();
        if !self.bad.notes.contains(&note) {
            self.bad.notes.push(note);
            self.reports().notes.set(&serde_json::json!(self.bad.notes).to_string());
        }
    }

    /// Records that `emitted` more posts have left the queue, and returns the position after them.
    fn advance(&mut self, mut position: Position<S::Position>, emitted: u64) -> Position<S::Position> {
        position.posts += emitted;
        position.skip += emitted;
        position.newest_us = self.newest.map(Timestamp::micros);
        if let Some(read) = self.read.take_if(|_| self.queue.is_empty()) {
            (position.inner, position.bad, position.skip) = (read, self.bad.clone(), self.repeated);
        }
        match &self.reports().exact {
            Some((posts, bad_lines)) => {
                posts.set(position.posts.cast_signed());
                bad_lines.set(self.bad.count.cast_signed());
            }
            None => self.reports().posts.add(emitted),
        }
        position
    }

    /// Queues the posts of a batch, and reports its bad lines.
    fn accept(&mut self, batch: &RecordBatch, now: Timestamp) {
        for bad in batch.rejected() {
            let line = bad.position.rsplit([':', ' ']).next().unwrap_or_default();
            // The decoder's advice after the semicolon names options that the demo does not have.
            let reason = bad.reason.rsplit_once("; ").map_or(&*bad.reason, |(cause, _)| cause);
            self.bad_line(|| format!("line {line} skipped: {reason}"));
        }
        for post in batch.rows().filter_map(Post::of) {
            if post.at > now + MAX_FUTURE {
                self.bad_line(|| format!("a post dated {} was skipped: it is in the future", post.at));
            } else if self.repeated > 0 {
                self.repeated -= 1;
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
    type Position = Position<S::Position>;

    fn fields(&self) -> Vec<String> {
        ["text", "at", "emitted", "newest"].map(String::from).into()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        self.opened = context.now();
        self.reports = Some(Reports {
            posts: context.counter(DISTINCT_POSTS),
            bad_lines: context.counter(BAD_LINES),
            exact: self.settings.checkpoints.then(|| (context.gauge(DISTINCT_POSTS), context.gauge(BAD_LINES))),
            notes: context.text(NOTES),
            next_post: context.text(NEXT_POST),
            health: context.health(),
        });
        self.inner.open(context)
    }

    fn discover(&mut self) -> Result<Discovery<Self::Position>> {
        let mut splits = self.inner.discover()?.splits;
        if splits.len() > 1 {
            self.reports().health.fatal("the input must be one file");
            splits.clear();
        }
        let Some(split) = splits.pop() else {
            return Ok(Discovery::pending());
        };
        self.name = split.id;
        // Without checkpoints, use a new split ID for each run, so that no saved position or event time applies.
        let id =
            if self.settings.checkpoints { "posts".to_owned() } else { format!("posts read from {}", self.opened) };
        let start = Position {
            inner: split.start,
            bad: BadLines::default(),
            skip: 0,
            posts: 0,
            newest_us: None,
            has_ended: false,
        };
        Ok(Discovery::complete(vec![Split::new(id, start)]))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, from: Self::Position) -> Result {
        (self.bad, self.repeated) = (from.bad.clone(), from.skip);
        self.newest = from.newest_us.map(Timestamp::from_micros);
        self.reports().notes.set(&serde_json::json!(self.bad.notes).to_string());
        self.inner.assign(split, &self.name, from.inner.clone())?;
        self.split = Some((split, self.advance(from, 0)));
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, Self::Position>) -> Result<Next> {
        let Some((split, position)) = self.split.clone() else {
            return Ok(Next::Wait);
        };
        let (now, mut batch) = (out.now(), RecordBatch::new(4));
        let time_is_up = self.settings.end.is_some_and(|end| end.has_come(self.opened, now));
        if position.has_ended || time_is_up || self.inner_finished && self.queue.is_empty() {
            let window = self.settings.window()?;
            batch.skip(self.newest.map(|newest| last_watermark(window.end_of(newest))));
            out.batch(split, Position { has_ended: true, ..self.advance(position, 0) }, batch);
            return Ok(Next::Done);
        }
        let mut has_changes = !self.queue.is_empty();
        if !has_changes {
            let (result, events) = out.poll_wrapped(&mut self.inner);
            for (_, event) in events {
                match event {
                    SourceEvent::Batch(after, batch) => {
                        self.accept(&batch, now);
                        self.read = Some(after);
                    }
                    SourceEvent::Finished => self.inner_finished = true,
                    SourceEvent::Behind if matches!(self.settings.posts, Posts::Live { .. }) => self.disconnected(),
                    _ => continue,
                }
                has_changes = true;
            }
            result?;
        }
        let wait = self.release(&mut batch, now);
        let seconds = wait.map(|wait| wait.as_secs()).filter(|seconds| *seconds > 0);
        self.reports().next_post.set(&seconds.map_or_default(|seconds| format!("{seconds} s")));
        let position = self.advance(position, batch.len() as u64);
        self.split = Some((split, position.clone()));
        if batch.records() > 0 {
            out.batch(split, position, batch);
        }
        Ok(match wait {
            None if has_changes => Next::More,
            wait => Next::WaitFor(wait.unwrap_or(MAX_WAIT).min(MAX_WAIT)),
        })
    }

    fn close(&mut self) {
        self.inner.close();
    }
}
