//! Defines the demo's settings, which reach every slot through the topology configuration.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall::{BoltContext, Config, ContextError, SpoutContext, Timestamp, WindowError, WindowSpec};

/// The topology's setting that holds all of them.
const KEY: &str = "demo";

/// Settings shared by the demo's components.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// Where posts come from.
    pub posts: Posts,
    /// How much time the window covers.
    pub(crate) window: Duration,
    /// By how much it moves.
    pub(crate) slide: Duration,
    /// How many hashtags are shown.
    pub top: usize,
    /// When the input ends, if it is to end before its own end.
    pub(crate) end: Option<End>,
    /// A task of `hashtags` panics each time it has taken so many posts.
    pub panic_every: Option<NonZeroU64>,
    /// Whether the topology takes checkpoints instead of using acks.
    #[serde(default)]
    pub checkpoints: bool,
}

/// Where posts come from.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Posts {
    /// Made up.
    MadeUp {
        /// What they depend on.
        seed: u64,
        /// Posts a second over all tasks; `None`: as many as the topology takes.
        rate: Option<f64>,
    },
    /// Read from a JSON file or a pipe.
    Read {
        /// On the machine where the spout runs.
        path: PathBuf,
        /// How much faster than they were written; `None`: as fast as the topology takes them.
        speed: Option<f64>,
    },
    /// Read from Bluesky's firehose.
    Live {
        /// The address of a Jetstream server.
        url: String,
    },
}

/// When an input ends.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct End {
    /// So long after the spout was opened.
    after: Duration,
    /// Whoever was opened when: a spout that is started anew ends with the others.
    latest: Timestamp,
}

impl End {
    /// How long a spout may take to be opened without ending the sooner for it.
    pub const OPENING: Duration = Duration::from_secs(10);

    /// The end of an input that is to last so long, if its topology is submitted now.
    #[must_use]
    pub fn new(after: Duration, now: Timestamp) -> Self {
        Self { after, latest: now + after + Self::OPENING }
    }

    /// Whether a spout has come to it.
    pub(crate) fn has_come(self, opened: Timestamp, now: Timestamp) -> bool {
        self.has_elapsed(opened, now) || now >= self.latest
    }

    /// Returns `true` if a source that remembers its first start has run long enough.
    pub(crate) fn has_elapsed(self, start: Timestamp, now: Timestamp) -> bool {
        now.since(start) >= self.after
    }
}

impl Settings {
    /// Posts, counted over a window that moves.
    ///
    /// # Errors
    /// The window can't be cut into slides.
    pub fn new(posts: Posts, window: Duration, slide: Duration, top: usize) -> Result<Self, WindowError> {
        WindowSpec::new(window, slide)?;
        Ok(Self { posts, window, slide, top, end: None, panic_every: None, checkpoints: false })
    }

    /// The same with another end.
    #[must_use]
    pub fn ending(self, end: Option<End>) -> Self {
        Self { end, ..self }
    }

    /// The window.
    ///
    /// # Errors
    /// It can't be cut into slides.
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
    /// The demo's.
    ///
    /// # Errors
    /// There are none, or other ones.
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
    fn a_spout_that_is_started_anew_ends_with_the_others() {
        let at = Timestamp::from_millis;
        let end = End::new(Duration::from_secs(10), at(0));
        let comes = |opened| (0..30_000).step_by(100).find(|now| end.has_come(at(opened), at(*now)));
        assert_eq!([comes(0), comes(8_500), comes(15_000)], [Some(10_000), Some(18_500), Some(20_000)]);
        assert!(!end.has_elapsed(at(25_000), at(34_000)), "a slow submit does not shorten a resumable source");
    }
}
