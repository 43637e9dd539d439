//! Builds the topology: posts → hashtags → count → merge → show.

use std::process::ExitCode;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use squall::{Delivery, Replay, ReplayPolicy, TopologyBuilder};

use super::count::Count;
use super::hashtags::Hashtags;
use super::merge::Merge;
use super::settings::{Posts, Settings};
use super::show::Show;
use super::source::{Input, Source};

/// The name.
pub const NAME: &str = "trending";

/// How large it is, and what it promises.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Executors of each component that can have several.
    pub parallelism: u32,
    /// What it promises for each post.
    pub delivery: Delivery,
}

/// The topology. Posts that are read come from `input`, if it is open already.
pub fn trending(settings: &Settings, shape: Shape, input: Option<Input>) -> TopologyBuilder {
    let Shape { parallelism, delivery } = shape;
    let mut topology = TopologyBuilder::new(NAME);
    let (key, value) = settings.entry();
    topology.delivery(delivery).config(key, value);
    // Shared, so that a spout that starts anew reads on where the last one was.
    let input = Arc::new(Mutex::new(input));
    let posts = move || {
        let input = input.clone();
        // A post that fails is emitted again by its keeper: a file isn't asked for a line twice.
        Replay::new(move || Source::new(input.clone()), ReplayPolicy::default())
    };
    let posts = topology.spout("posts", posts);
    match settings.posts {
        Posts::MadeUp { .. } => posts.parallelism(parallelism),
        Posts::Read { .. } => posts.blocking(),
    };
    topology.bolt("hashtags", Hashtags::default).parallelism(parallelism).local_or_shuffle("posts");
    topology.bolt("count", Count::new).parallelism(parallelism).fields("hashtags", ["tag"]);
    topology.bolt("merge", Merge::default).global("count");
    topology.bolt("show", Show::default).shuffle("merge");
    topology
}

/// Runs the topology as the worker's daemon says that has started this process. What its components are told comes with it.
pub fn slot() -> ExitCode {
    let posts = Posts::MadeUp { seed: 1, rate: None };
    let minute = Duration::from_secs(60);
    match Settings::new(posts, minute, minute, 1) {
        Ok(settings) => {
            squall::main(trending(&settings, Shape { parallelism: 1, delivery: Delivery::AtLeastOnce }, None))
        }
        Err(_) => ExitCode::FAILURE,
    }
}
