//! Runs a topology, or one slot's part of it, inside a process.
//!
//! Executors are spread over cores. The tasks of one component on one core form a *lane*, with one inbox, one tokio
//! task and shared output buffers. A bolt whose input can stay on the core is *chained*: it reads its parent's output
//! in place. Pure decisions live in the engine. This crate has the run loop, threads, metrics and the [`transport`]
//! between slots.
//!
//! A full inbox blocks its senders, back to the spout and across slots. Rows are lost only with a slot, and their roots
//! then fail. A panic in user code restarts only its task. The [`Slot`] owns every thread and reports those that fail
//! to stop.

mod api;
pub mod checkpoint;
mod clock;
mod control;
#[cfg(test)]
mod error_messages;
pub mod harness;
mod health;
#[cfg(unix)]
pub mod host;
#[cfg(target_os = "linux")]
mod huge_pages;
pub mod inbox;
mod lane;
pub mod live;
pub mod metrics;
mod output;
mod panics;
mod replay;
mod sink;
mod slot;
mod source;
pub mod store;
mod tap;
mod token;
pub mod transport;
pub mod wire;

#[doc(hidden)]
pub use api::reporter::FATAL_METRIC;
#[doc(hidden)]
pub use api::work::Work;
pub use api::{
    AsyncBolt, AsyncCollector, Bolt, BoltContext, Collector, ContextError, Declarer, EmitError, Emitter, Failure,
    Fencing, FencingToken, Logger, Next, Result, RouteError, Spout, SpoutCollector, SpoutContext, SpoutWaker,
    StreamHandle, TaskInfo,
};
pub use api::{ComponentIssue, HealthReporter, OnError, REJECTED, Severity, rejected_columns};
pub use api::{LATE, LATE_SETTING, LateRows};
pub use clock::Clock;
pub use health::{Health, Issue};
pub use lane::StartError;
pub use output::{AckBatch, CustomGrouping};
pub use replay::{DeadLetter, Replay, Undelivered};
pub use sink::{BackgroundCommit, StagedParts};
pub use sink::{Batching, CommitId, DEFER_SETTING, Rejects, Rows, Sink, SinkError};
pub use slot::{
    Applied, Code, DeliveryStats, Fault, GroupingFactory, InjectedFault, Injector, Membership, Misread, Monitor,
    Options, Program, Slot, SlotActivity, Traffic,
};
pub use slot::{STATE_MEMORY_SETTING, parse_state_memory};
pub use source::{CHANGE, Change, key_of_each_group};
pub use source::{
    Discovery, EventTime, LEAD_SETTING, OnLate, RecordBatch, RejectedRecord, Rewind, Source, SourceCollector,
    SourceEvent, SourceSettings, Split, SplitHandle, declare_source,
};
pub use tap::Tap;
pub use token::Token;
