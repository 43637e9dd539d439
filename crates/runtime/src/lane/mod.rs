//! Lanes. A lane runs one component's tasks on one core, together with the bolts chained behind them.
//!
//! [`Lane`] is the run loop. Its [`Head`] supplies the work: spouts, a synchronous bolt or an asynchronous bolt.

mod async_bolt;
mod blocking_cost;
mod bolt;
mod callbacks;
mod calls;
mod chain;
mod checkpoint;
mod driver;
mod expiry;
mod gather;
mod input;
mod mailbox;
mod marks;
mod node;
mod pace;
mod prefetch;
mod rebuild;
mod resend;
mod sink;
mod sink_backlog;
mod sink_barrier;
mod sink_rows;
mod spacing;
mod spout;
mod spout_acks;
mod spout_barrier;
#[cfg(test)]
mod tests;
mod transfer;

pub(crate) use async_bolt::AsyncHead;
pub(crate) use bolt::BoltHead;
pub(crate) use chain::{Chain, Intake, Step};
pub(crate) use checkpoint::LaneCheckpoints;
pub(crate) use driver::{Head, Lane, Tick};
pub(crate) use input::BatchInput;
pub(crate) use mailbox::{LaneCommand, LaneEvent, Mailbox, SnapshotRequest};
pub(crate) use marks::{Marks, WatermarkSources};
pub(crate) use node::{Node, TaskCell};
pub(crate) use sink::{SinkHead, SinkParts};
pub(crate) use spout::{SpoutHead, TREES};
pub use transfer::FAILED_SNAPSHOT;
pub(crate) use transfer::{STATE_NOT_MOVABLE, Transfer};
