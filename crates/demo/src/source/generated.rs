//! A spout that emits generated posts at a configured rate, for runs without checkpoints.

use std::time::Duration;

use squall::{Declarer, Next, Result, Spout, SpoutCollector, SpoutContext, Timestamp, WindowSpec};

use super::generator::Generator;
use super::{MAX_WAIT, last_watermark};
use crate::rows::Post;
use crate::settings::{End, Posts, SettingsContext as _};

/// The shortest wait, so that posts are emitted in batches.
const MIN_WAIT: Duration = Duration::from_millis(1);

/// Emits posts with the current time, evenly spaced.
#[derive(Default)]
pub struct Generated(Option<Running>);

struct Running {
    /// Posts per second for this task.
    rate: Option<f64>,
    window: WindowSpec,
    /// The end of the current slide. A watermark is sent only when this changes.
    slide_end: Option<Timestamp>,
    end: Option<End>,
    generator: Generator,
    start: Timestamp,
    text: String,
    emitted: u64,
}

impl Spout for Generated {
    /// The spout has no IDs of its own, because [`squall::Replay`] assigns them.
    type Id = ();

    fn declare(&self, streams: &mut Declarer) {
        streams.emits::<Post>();
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        let settings = context.settings()?;
        let Posts::MadeUp { seed, rate } = settings.posts else {
            return Err("the settings name an input file, but the topology generates posts".into());
        };
        self.0 = Some(Running {
            rate: rate.map(|rate| rate / context.tasks() as f64),
            window: settings.window()?,
            slide_end: None,
            end: settings.end,
            generator: Generator::new(seed, context.task_index() as u64),
            start: context.now(),
            text: String::new(),
            emitted: 0,
        });
        Ok(())
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, ()>) -> Result<Next> {
        Ok(self.0.as_mut().expect("`open` is called first").next(out))
    }
}

/// Returns the number of posts that are due after `seconds`, and the wait until the next one. Without a rate, `room`
/// posts are due.
pub fn due(rate: Option<f64>, emitted: u64, seconds: f64, room: usize) -> (u64, Duration) {
    let Some(rate) = rate else {
        return (room as u64, Duration::ZERO);
    };
    let due = ((seconds * rate) as u64).saturating_sub(emitted);
    let wait = ((emitted + due + 1) as f64 / rate - seconds).clamp(0.0, MAX_WAIT.as_secs_f64());
    (due, Duration::from_secs_f64(wait).max(MIN_WAIT))
}

impl Running {
    fn next(&mut self, out: &mut SpoutCollector<'_, ()>) -> Next {
        let now = out.now();
        if self.end.is_some_and(|end| end.has_come(self.start, now)) {
            self.slide_end.into_iter().for_each(|end| out.watermark(last_watermark(end)));
            return Next::Done;
        }
        let seconds = now.since(self.start).as_secs_f64();
        let (due, wait) = due(self.rate, self.emitted, seconds, out.capacity());
        let posts = due.min(out.capacity() as u64);
        for _ in 0..posts {
            self.generator.write(seconds, &mut self.text);
            out.emit_with((), Post { text: &self.text, at: now, emitted: now });
        }
        self.emitted += posts;
        let slide_end = Some(self.window.end_of(now));
        if self.slide_end < slide_end && std::mem::replace(&mut self.slide_end, slide_end).is_some() {
            out.watermark(now);
        }
        if posts < due || wait.is_zero() { Next::More } else { Next::WaitFor(wait) }
    }
}
