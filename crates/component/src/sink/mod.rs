//! Sinks: the [`Sink`] trait, and the writer that drives one.
//!
//! A sink's lane takes whole batches from its inbox, keeps their anchors and queues the values for each task's
//! [`Writer`]. The writer runs on its own thread, so the lane stays responsive while the sink blocks.

mod api;
mod commit;
mod complete;
mod deferred;
mod findings;
mod machine;
mod outbox;
mod outputs;
mod parts;

mod reconcile;
mod restore;
mod staging;
mod standing;
mod transactional;
mod writer;

pub use api::{BackgroundCommit, Batching, CommitId, Rejects, Rows, Sink, SinkError};
pub use complete::{CompleteResult, ResultKeys};
pub use deferred::{DEFER_SETTING, WRITE_AFTER_CHECKPOINT};
pub use outbox::{Outbox, Page};
pub use outputs::StagedOutputs;
pub use parts::StagedParts;
pub use staging::{StagingArea, StagingFuture};
pub use standing::{Coupling, Standing};
pub use transactional::SinkCheckpoints;
pub use writer::{Chunk, DynSink, Link, Progress, SinkFactory, Writer};
