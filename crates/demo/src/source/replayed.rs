//! Replays posts from a file or standard input.

use std::time::Duration;

use squall::metrics::{Counter, Text};
use squall::{Next, SpoutCollector, SpoutContext, Timestamp};

use super::lines::{self, Input};
use super::post::{self, BadLine, Post};
use super::{LOOK, Slides};
use crate::rows;
use crate::settings::End;

/// The counter of lines that are no posts.
pub const BAD_LINES: &str = "bad_lines";

/// The text that holds what the user should know, as a JSON list.
pub const NOTES: &str = "notes";
/// The text that says how long the next post is away, where that is long enough to wonder.
pub const NEXT_POST: &str = "next_post";
/// The text that says why the input ends early.
pub const READ_FAILED: &str = "read_failed";

/// Emits posts in the order of the lines.
///
/// The watermark is the time of the newest post. One that was written earlier but comes later still counts in the windows that are
/// open then, and over all.
pub struct Replayed {
    input: Input,
    /// How much faster than the posts were written; `None`: as fast as they are taken.
    speed: Option<f64>,
    /// The input ends here, if not before.
    end: Option<End>,
    slides: Slides,
    opened: Timestamp,
    /// Read, but not due yet.
    held: Option<Post>,
    /// When the first post was emitted, and when it was written.
    start: Option<(Timestamp, Timestamp)>,
    /// In how many seconds the next post comes, as it was said last.
    announced: Option<u64>,
    bad: Counter,
    notes: Text,
    next_post: Text,
    read_failed: Text,
}

/// What comes next.
enum Step {
    Emit(Post),
    /// A line without a post.
    Skip,
    /// No line has come.
    Look,
    Wait(Duration),
    /// Event time has come to another slide: the watermark goes out before the next post.
    Mark(Timestamp),
    End,
}

impl Replayed {
    /// Bad lines that are shown; the others are only counted.
    const SHOWN: u64 = 5;

    /// Posts from an input, whoever has read of it before.
    pub fn new(input: Input, speed: Option<f64>, end: Option<End>, slides: Slides, context: &SpoutContext<'_>) -> Self {
        Self {
            input,
            speed,
            end,
            slides,
            opened: context.now(),
            held: None,
            start: None,
            announced: None,
            bad: context.counter(BAD_LINES),
            notes: context.text(NOTES),
            next_post: context.text(NEXT_POST),
            read_failed: context.text(READ_FAILED),
        }
    }

    fn step(&mut self, now: Timestamp) -> Step {
        let step = self.held.take().map_or_else(|| self.read(), Step::Emit);
        let Step::Emit(post) = step else { return step };
        let at = post.at;
        if let Some(away) = self.away(at, now) {
            self.held = Some(post);
            return Step::Wait(away);
        }
        if self.slides.crosses(at) {
            self.held = Some(post);
            return Step::Mark(at);
        }
        Step::Emit(post)
    }

    fn read(&self) -> Step {
        let mut lines = self.input.lock();
        let (number, line) = match lines.next(LOOK) {
            Ok(lines::Next::Line(number, line)) => (number, line),
            Ok(lines::Next::Nothing) => return Step::Look,
            Ok(lines::Next::End) => return Step::End,
            Err(error) => {
                self.read_failed.set(&error.to_string());
                return Step::End;
            }
        };
        match line.and_then(post::parse) {
            Ok(Some(post)) => return Step::Emit(post),
            Ok(None) => {}
            Err(why) => {
                self.bad.increment();
                if self.bad.get() <= Self::SHOWN {
                    self.note(number, &why);
                }
            }
        }
        Step::Skip
    }

    /// Says what is wrong with a line.
    fn note(&self, number: u64, why: &BadLine) {
        let rest = if self.bad.get() == Self::SHOWN { "; further bad lines are counted but not shown" } else { "" };
        let mut notes: Vec<String> = serde_json::from_str(&self.notes.get()).unwrap_or_default();
        notes.push(format!("line {number} skipped: {why}{rest}"));
        self.notes.set(&serde_json::json!(notes).to_string());
    }

    /// How long a post is away, if it isn't due.
    fn away(&mut self, at: Timestamp, now: Timestamp) -> Option<Duration> {
        let (start, first) = *self.start.get_or_insert((now, at));
        let due = start + Duration::try_from_secs_f64(at.since(first).as_secs_f64() / self.speed?).ok()?;
        Some(due.since(now)).filter(|away| !away.is_zero())
    }

    /// Says when the next post is due: a wait for years between two posts looks like a fault.
    fn announce(&mut self, away: Option<Duration>) {
        let seconds = away.map(|away| away.as_secs()).filter(|seconds| *seconds > 0);
        if seconds != self.announced {
            self.next_post.set(&seconds.map(|seconds| format!("{seconds} s")).unwrap_or_default());
            self.announced = seconds;
        }
    }

    /// How far the replay has come in event time, while it waits for a post.
    fn event_time(&self, now: Timestamp) -> Option<Timestamp> {
        let ((start, first), speed) = self.start.zip(self.speed)?;
        let post = self.held.as_ref()?;
        let passed = Duration::try_from_secs_f64(now.since(start).as_secs_f64() * speed).ok()?;
        Some((first + passed).min(post.at))
    }

    /// The input has ended, and with it the last window.
    fn end(&self, out: &mut SpoutCollector<'_, ()>) -> Next {
        self.slides.last().into_iter().for_each(|last| out.watermark(last));
        Next::Done
    }

    /// Emits what is due.
    pub fn next(&mut self, out: &mut SpoutCollector<'_, ()>) -> Next {
        let is_over = self.end.is_some_and(|end| end.has_come(self.opened, out.now()));
        if is_over {
            return self.end(out);
        }
        while out.capacity() > 0 {
            match self.step(out.now()) {
                Step::Skip => {}
                Step::Look => return Next::More,
                Step::Emit(post) => {
                    self.announce(None);
                    out.emit(rows::Post { text: &post.text, at: post.at, emitted: out.now() });
                }
                Step::Mark(at) => {
                    out.watermark(at);
                    return Next::More;
                }
                Step::Wait(away) => {
                    self.announce(Some(away));
                    self.event_time(out.now()).into_iter().for_each(|at| out.watermark(at));
                    return Next::WaitFor(away.min(LOOK));
                }
                Step::End => return self.end(out),
            }
            if self.held.is_none() && !self.input.lock().is_ready() {
                break;
            }
        }
        Next::More
    }
}
