//! Emits generated posts at a configured rate.

use std::time::Duration;

use squall::{Next, SpoutCollector, SpoutContext, Timestamp};

use super::generator::Generator;
use super::{LOOK, Slides};
use crate::rows::Post;
use crate::settings::End;

/// Emits posts of now, evenly over time.
pub struct Generated {
    /// Posts a second of this task.
    rate: Option<f64>,
    slides: Slides,
    end: Option<End>,
    generator: Generator,
    start: Timestamp,
    text: String,
    emitted: u64,
}

impl Generated {
    /// Waits are at least so long, so that posts go in batches.
    const PAUSE: Duration = Duration::from_millis(1);

    /// `rate` is in posts a second, over all tasks.
    pub fn new(seed: u64, rate: Option<f64>, end: Option<End>, slides: Slides, context: &SpoutContext<'_>) -> Self {
        let rate = rate.map(|rate| rate / context.tasks() as f64);
        let generator = Generator::new(seed, context.task_index() as u64);
        Self { rate, slides, end, generator, start: context.now(), text: String::new(), emitted: 0 }
    }

    /// How many posts are due after so many seconds, and how long the next one is away.
    fn due(&self, seconds: f64, room: usize) -> (u64, Duration) {
        let Some(rate) = self.rate else { return (room as u64, Duration::ZERO) };
        let due = ((seconds * rate) as u64).saturating_sub(self.emitted);
        let away = ((self.emitted + due + 1) as f64 / rate - seconds).clamp(0.0, LOOK.as_secs_f64());
        (due, Duration::from_secs_f64(away).max(Self::PAUSE))
    }

    /// Emits what is due. Posts need no names: who keeps them until they are acked tells them apart.
    pub fn next(&mut self, out: &mut SpoutCollector<'_, ()>) -> Next {
        let now = out.now();
        if self.end.is_some_and(|end| end.has_come(self.start, now)) {
            self.slides.last().into_iter().for_each(|last| out.watermark(last));
            return Next::Done;
        }
        let seconds = now.since(self.start).as_secs_f64();
        let (due, away) = self.due(seconds, out.capacity());
        let posts = due.min(out.capacity() as u64);
        for _ in 0..posts {
            self.generator.write(seconds, &mut self.text);
            out.emit_with((), Post { text: &self.text, at: now, emitted: now });
        }
        self.emitted += posts;
        if self.slides.crosses(now) {
            out.watermark(now);
        }
        if posts < due || away.is_zero() { Next::More } else { Next::WaitFor(away) }
    }
}
