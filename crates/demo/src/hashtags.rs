//! The bolt that extracts hashtags from posts.

use std::num::NonZeroU64;

use squall::{Bolt, BoltContext, Collector, Declarer, Result, Tuple};
use squall_sql::hashtags;

use super::rows::{Post, Tagged};
use super::settings::SettingsContext as _;
use super::wave;

/// Emits each distinct hashtag of a post.
#[derive(Default)]
pub struct Hashtags {
    /// The task panics after this many posts. Its replacement counts from zero.
    panics_after: Option<NonZeroU64>,
    taken: u64,
    /// Whether each post takes [`wave::DELAY`].
    is_slow: bool,
}

impl Hashtags {
    fn panic_if_asked(&mut self) {
        self.taken += 1;
        if self.panics_after.is_some_and(|posts| self.taken > posts.get()) {
            panic!("panic injected by --panic-every");
        }
    }
}

impl Bolt for Hashtags {
    fn declare(&self, streams: &mut Declarer) {
        streams.emits::<Tagged>();
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let settings = context.settings()?;
        (self.panics_after, self.is_slow) = (settings.panic_every, settings.wave.is_some());
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        self.panic_if_asked();
        if self.is_slow {
            std::thread::sleep(wave::DELAY);
        }
        let post: Post = tuple.read()?;
        for tag in &hashtags(post.text) {
            out.emit(Tagged { tag, at: post.at, emitted: post.emitted });
        }
        Ok(())
    }
}
