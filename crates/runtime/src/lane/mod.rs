//! Lanes. A lane runs one component's tasks on one core, together with the bolts chained behind them.
//!
//! [`Lane`] is the run loop. Its [`Head`] supplies the work: spouts, a synchronous bolt or an asynchronous bolt.

mod async_bolt;
mod bolt;
mod callbacks;
mod calls;
mod chain;
mod checkpoint;
mod driver;
mod input;
mod mailbox;
mod marks;
mod node;
mod prefetch;
mod room;
mod sink;
mod sink_barrier;
mod spacing;
mod spout;
mod spout_barrier;
mod spout_cell;
mod spout_run;
mod spout_task;
mod start_error;
#[cfg(test)]
mod tests;
mod threaded_spout;
mod transfer;

pub(crate) use async_bolt::{AsyncFactory, AsyncHead};
pub(crate) use bolt::BoltHead;
pub(crate) use chain::{Chain, Intake, Step};
pub(crate) use checkpoint::LaneCheckpoints;
pub(crate) use driver::{Head, Lane, Tick};
pub(crate) use input::BatchInput;
pub(crate) use mailbox::{LaneCommand, LaneEvent, Mailbox, SnapshotRequest};
pub(crate) use marks::{Marks, WatermarkSources};
pub(crate) use node::{BoltFactory, Node, TaskCell};
pub(crate) use sink::{SinkHead, SinkParts};
pub(crate) use spout::{SpoutHead, TREES};
pub(crate) use spout_cell::{Due, SpoutCell};
pub(crate) use spout_task::{MakeSpout, RootIdSpace, SpoutParts, SpoutTask};
pub use start_error::StartError;
pub(crate) use threaded_spout::{Owner, ThreadedSpout};
pub(crate) use transfer::{FAILED_SNAPSHOT, STATE_NOT_MOVABLE, Transfer};
