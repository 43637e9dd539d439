//! Defines the demo's settings, which reach every slot through the topology configuration.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall::{BoltContext, Config, ContextError, SpoutContext, Timestamp, WindowError, WindowSpec};

/// The key of the topology setting that holds the demo's settings.
const KEY: &str = "demo";

/// Settings shared by the demo's components.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// The input.
    pub posts: Posts,
    /// The window's length.
    pub(crate) window: Duration,
    /// The window's slide.
    pub(crate) slide: Duration,
    /// The number of hashtags to show.
    pub top: usize,
    /// A time limit for the input.
    pub(crate) end: Option<End>,
    /// Each task of `hashtags` panics after this many posts, repeatedly.
    pub panic_every: Option<NonZeroU64>,
    /// Whether the topology takes checkpoints instead of using acks.
    #[serde(default)]
    pub checkpoints: bool,
    /// The period with which the rate of generated posts rises and falls, while `hashtags` scales automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wave: Option<Duration>,
}

/// The demo's input.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Posts {
    /// Generated posts.
    MadeUp {
        /// The generator's seed.
        seed: u64,
        /// Posts per second over all tasks, or `None` for no limit.
        rate: Option<f64>,
    },
    /// Read from a JSON file or a pipe.
    Read {
        /// The path on the machine where the spout runs.
        path: PathBuf,
        /// The replay speed relative to the posts' times, or `None` for no limit.
        speed: Option<f64>,
    },
    /// Read from Bluesky's firehose.
    Live {
        /// The address of a Jetstream server.
        url: String,
    },
}

/// A time limit for the input.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct End {
    /// The duration, counted from the spout's `open`.
    after: Duration,
    /// An absolute deadline, so that a restarted spout ends with the others.
    latest: Timestamp,
}

impl End {
    /// The time that a spout may take to open before the absolute deadline shortens its run.
    pub const OPENING: Duration = Duration::from_secs(10);

    /// Creates a limit of `after` for a topology that is submitted at `now`.
    #[must_use]
    pub fn new(after: Duration, now: Timestamp) -> Self {
        Self { after, latest: now + after + Self::OPENING }
    }

    /// Returns `true` if a spout that opened at `opened` has reached the limit.
    pub(crate) fn has_come(self, opened: Timestamp, now: Timestamp) -> bool {
        self.has_elapsed(opened, now) || now >= self.latest
    }

    /// Returns `true` if the limit has been reached, for a source that saves the time of its first start.
    pub(crate) fn has_elapsed(self, start: Timestamp, now: Timestamp) -> bool {
        now.since(start) >= self.after
    }
}

impl Settings {
    /// Creates settings for counting `posts` over a sliding window.
    ///
    /// # Errors
    /// Fails if `slide` does not divide `window`.
    pub fn new(posts: Posts, window: Duration, slide: Duration, top: usize) -> Result<Self, WindowError> {
        WindowSpec::new(window, slide)?;
        Ok(Self { posts, window, slide, top, end: None, panic_every: None, checkpoints: false, wave: None })
    }

    /// Sets the time limit.
    #[must_use]
    pub fn ending(self, end: Option<End>) -> Self {
        Self { end, ..self }
    }

    /// Returns the sliding window.
    ///
    /// # Errors
    /// Fails if the slide does not divide the window.
    pub(crate) fn window(&self) -> Result<WindowSpec, WindowError> {
        WindowSpec::new(self.window, self.slide)
    }

    /// Reads the settings from a topology's configuration.
    pub(crate) fn of(config: &Config) -> Result<Self, String> {
        let value = config.get(KEY).ok_or_else(|| format!("the topology has no setting `{KEY}`"))?;
        Self::deserialize(value).map_err(|error| format!("invalid setting `{KEY}`: {error}"))
    }

    /// Returns the key and value for the topology's configuration.
    pub(crate) fn entry(&self) -> (&'static str, serde_json::Value) {
        (KEY, serde_json::to_value(self).expect("numbers, texts and paths of the command line are JSON"))
    }
}

/// Reads the demo's settings from a component's context.
pub trait SettingsContext {
    /// Returns the demo's settings.
    ///
    /// # Errors
    /// Fails if they are missing or invalid.
    fn settings(&self) -> Result<Settings, ContextError>;
}

impl SettingsContext for BoltContext<'_> {
    fn settings(&self) -> Result<Settings, ContextError> {
        self.required_setting(KEY)
    }
}

impl SettingsContext for SpoutContext<'_> {
    fn settings(&self) -> Result<Settings, ContextError> {
        self.required_setting(KEY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_spout_ends_with_the_others() {
        let at = Timestamp::from_millis;
        let end = End::new(Duration::from_secs(10), at(0));
        let comes = |opened| (0..30_000).step_by(100).find(|now| end.has_come(at(opened), at(*now)));
        assert_eq!([comes(0), comes(8_500), comes(15_000)], [Some(10_000), Some(18_500), Some(20_000)]);
        assert!(!end.has_elapsed(at(25_000), at(34_000)), "a slow submit does not shorten a resumable source");
    }
}
