//! Sinks: the [`Sink`] trait, and the writer that drives one.
//!
//! A sink's lane takes whole batches from its inbox, keeps their anchors and queues the values for each task's
//! [`Writer`]. The writer runs on its own thread, so the lane stays responsive while the sink blocks.

mod api;
mod deferred;
mod parts;
mod transactional;
mod writer;

pub use api::{BackgroundCommit, Batching, CommitId, Rejects, Rows, Sink, SinkError};
pub use deferred::DEFER_SETTING;
pub use parts::StagedParts;
pub(crate) use transactional::SinkCheckpoints;
pub(crate) use writer::{Chunk, Link, Progress, Rejected, SinkFactory, Writer};
