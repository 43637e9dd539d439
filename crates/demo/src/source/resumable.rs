//! A source of generated posts that continues from a checkpoint.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall::metrics::Gauge;
use squall::{
    Discovery, EventTime, Next, OnLate, RecordBatch, Result, Source, SourceCollector, SourceSettings, Split,
    SplitHandle, SpoutContext, Timestamp, Value,
};

use super::generated::due;
use super::generator::Generator;
use super::{DISTINCT_POSTS, MAX_WAIT, last_watermark};
use crate::settings::{Posts, Settings};
use crate::wave;

/// The most posts in one batch.
const MAX_BATCH: usize = 1_024;
/// The maximum batch size while the rate follows a wave. Small batches keep the lag up to date under back-pressure.
const WAVE_BATCH: u64 = 32;
/// The wait between polls while the rate follows a wave.
const WAVE_WAIT: Duration = Duration::from_millis(10);

/// Returns the settings for a [`Resumable`] source.
pub fn source_settings() -> SourceSettings {
    // Turn off `max_future`, because the last watermark can be up to one slide ahead of the clock.
    SourceSettings::default()
        .event_time(EventTime::new("at", Duration::ZERO).max_future(Duration::MAX).on_late(OnLate::Divert))
}

/// The progress of one stream of posts.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Position {
    /// The time of the first poll. The rate and the time limit are measured from it, even after a recovery.
    start_us: Option<i64>,
    /// The newest event time. It never decreases, even on a machine whose clock is behind.
    newest_us: i64,
    emitted: u64,
    /// The generator's state, or `None` before the first post.
    random: Option<u64>,
    has_ended: bool,
}

/// Emits posts with the current time, evenly spaced. Each task has one split.
pub struct Resumable {
    settings: Settings,
    tasks: usize,
    generator: Option<Generator>,
    split: Option<(SplitHandle, Position)>,
    posts: Gauge,
    text: String,
}

impl Resumable {
    pub fn new(settings: Settings) -> Self {
        Self { settings, tasks: 1, generator: None, split: None, posts: Gauge::default(), text: String::new() }
    }
}

impl Source for Resumable {
    type Position = Position;

    fn fields(&self) -> Vec<String> {
        ["text", "at", "emitted"].map(String::from).into()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        let Posts::MadeUp { seed, .. } = self.settings.posts else {
            return Err("the settings name an input file, but the topology generates posts".into());
        };
        (self.tasks, self.posts) = (context.tasks(), context.summed_gauge(DISTINCT_POSTS));
        self.generator = Some(Generator::new(seed, context.task_index() as u64));
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<Position>> {
        let split = |task: u32| Split::new(format!("stream {task}"), Position::default()).ordinal(task);
        Ok(Discovery::complete((0..self.tasks as u32).map(split).collect()))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, from: Position) -> Result {
        if let Some((generator, state)) = self.generator.as_mut().zip(from.random) {
            generator.resume(state);
        }
        self.posts.set(from.emitted.cast_signed());
        self.split = Some((split, from));
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, Position>) -> Result<Next> {
        let (Some((split, position)), Some(generator), Posts::MadeUp { rate, .. }) =
            (&mut self.split, &mut self.generator, &self.settings.posts)
        else {
            return Ok(Next::Wait);
        };
        if position.has_ended {
            return Ok(Next::Done);
        }
        let now = out.now();
        let start = Timestamp::from_micros(*position.start_us.get_or_insert(now.micros()));
        let newest = Timestamp::from_micros(position.newest_us);
        if self.settings.end.is_some_and(|end| end.has_elapsed(start, now)) {
            let mut batch = RecordBatch::new(3);
            batch.skip(Some(last_watermark(self.settings.window()?.end_of(newest))));
            position.has_ended = true;
            out.batch(*split, *position, batch);
            return Ok(Next::Done);
        }
        let (at, seconds) = (now.max(newest), now.since(start).as_secs_f64());
        let (due, wait) = match self.settings.wave {
            Some(period) => (wave::arrived(period, seconds).saturating_sub(position.emitted), WAVE_WAIT),
            None => due(rate.map(|rate| rate / self.tasks as f64), position.emitted, seconds, MAX_BATCH),
        };
        let posts = due.min(if self.settings.wave.is_some() { WAVE_BATCH } else { MAX_BATCH as u64 });
        if self.settings.wave.is_some() {
            out.lag(*split, due - posts);
        }
        let mut batch = RecordBatch::with_capacity(3, posts as usize);
        for _ in 0..posts {
            generator.write(seconds, &mut self.text);
            batch.push([Value::from(self.text.as_str()), Value::Timestamp(at), Value::Timestamp(now)]);
        }
        if posts == 0 {
            if at.since(newest) < MAX_WAIT {
                return Ok(Next::WaitFor(wait));
            }
            // Advance event time even without a post, so that windows close on time.
            batch.skip(Some(at));
        }
        (position.newest_us, position.random) = (at.micros(), Some(generator.state()));
        position.emitted += posts;
        self.posts.set(position.emitted.cast_signed());
        out.batch(*split, *position, batch);
        Ok(if posts < due || wait.is_zero() { Next::More } else { Next::WaitFor(wait) })
    }
}
