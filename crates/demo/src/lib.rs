//! The trending-hashtags topology that `squall demo` runs.
//!
//! It extracts hashtags from posts, counts them over a sliding window and merges the most frequent. It uses only public
//! APIs, so it can serve as a template. Results are published as metrics, which works both locally and on a cluster.

mod count;
mod hashtags;
mod merge;
mod metrics;
mod results;
mod rows;
mod settings;
mod show;
mod source;
#[cfg(test)]
mod tests;
mod topology;
mod wave;

pub use metrics::Metrics;
pub use results::Results;
pub use settings::{End, Posts, Settings};
pub use show::Trend;
pub use source::{OpenError, check_input, is_piped, live_options};
pub use topology::{NAME, Shape, slot_topology, trending};
