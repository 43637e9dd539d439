//! The `posts` component, which generates posts, or reads them from a file, a pipe or Bluesky's firehose.

mod generated;
mod generator;
mod input;
mod post;
mod replayed;
mod resumable;

use std::path::Path;
use std::time::Duration;

use squall::{Replay, ReplayPolicy, Secret, Timestamp, TopologyBuilder};
use squall_connectors::bluesky::{BlueskyOptions, OnLoss};
use squall_connectors::file::FileSourceOptions;
use squall_connectors::stdio::StdinOptions;

use self::generated::Generated;
pub use self::input::{OpenError, check_input, is_piped};
pub use self::replayed::{BAD_LINES, DISTINCT_POSTS, NEXT_POST, NOTES};
use self::replayed::{Replayed, source_settings};
use self::resumable::Resumable;
use crate::settings::{Posts, Settings};

/// The component's name.
pub const POSTS: &str = "posts";
/// The longest wait before the clock is checked again.
const MAX_WAIT: Duration = Duration::from_millis(100);

/// Adds the component that `settings` ask for.
pub fn add(topology: &mut TopologyBuilder, settings: &Settings, parallelism: u32) {
    const VALID: &str = "the options are constant, the path is UTF-8 and the URL has been checked";
    let (source, settings) = (source_settings(settings), settings.clone());
    match &settings.posts {
        Posts::MadeUp { .. } if settings.checkpoints => {
            let make = move || Resumable::new(settings.clone());
            topology.source(POSTS, resumable::source_settings(), make).parallelism(parallelism);
        }
        Posts::MadeUp { .. } => {
            topology.spout(POSTS, || Replay::new(Generated::default, ReplayPolicy::default())).parallelism(parallelism);
        }
        Posts::Read { path, .. } if is_piped(path) => {
            let mut options = StdinOptions::new(post::decode_options());
            options.pipe = (path != Path::new("-")).then(|| path.clone());
            let make = move || Replayed::new(options.source(&post::only_posts()).expect(VALID), settings.clone());
            topology.source(POSTS, source, make).tasks(1);
        }
        Posts::Read { path, .. } => {
            let options = FileSourceOptions::new(path, post::decode_options());
            let make = move || Replayed::new(options.source(&post::only_posts()).expect(VALID), settings.clone());
            topology.source(POSTS, source, make).tasks(1);
        }
        Posts::Live { url } => {
            let options = live_options(url);
            let make = move || Replayed::new(options.source(&post::only_posts()).expect(VALID), settings.clone());
            topology.source(POSTS, source, make).tasks(1);
        }
    }
}

/// Returns the options of the source that reads posts from the Jetstream server at `url`.
pub fn live_options(url: &str) -> BlueskyOptions {
    let mut options = BlueskyOptions::default();
    options.url = Some(Secret::literal(url));
    options.collections = vec!["app.bsky.feed.post".to_owned()];
    options.fields = post::decode_options().fields;
    options.on_loss = OnLoss::Skip;
    options
}

/// Returns the watermark that closes the window ending at `end`, but no later window.
fn last_watermark(end: Timestamp) -> Timestamp {
    end + Duration::from_micros(1)
}
