//! Runs a topology, or one slot's part of it, inside a process.
//!
//! Executors are spread over cores. The tasks of one component on one core form a *lane*, with one inbox, one tokio
//! task and shared output buffers. A bolt whose input can stay on the core is *chained*: it reads its parent's output
//! in place. Pure decisions live in the engine, and the components' traits and buffers in [`squall_component`]. This
//! crate has the run loop, threads, the coordinator of checkpoints and the [`transport`] interface between slots.
//!
//! A full inbox blocks its senders, back to the spout and across slots. Rows are lost only with a slot, and their roots
//! then fail. A panic in user code restarts only its task. The [`Slot`] owns every thread and reports those that fail
//! to stop.

pub mod checkpoint;
mod control;
pub mod harness;
#[cfg(target_os = "linux")]
pub mod huge_pages;
mod lane;
pub mod live;
mod slot;
pub mod transport;
pub mod wire;

pub use lane::FAILED_SNAPSHOT;
pub use slot::{
    Applied, DeliveryStats, Membership, Misread, Monitor, MonitorExt, Options, PEER_LOST, STATE_MEMORY_SETTING, Slot,
    SlotActivity, SlotExt, Traffic, parse_state_memory,
};
pub use squall_component::health::{Health, Issue};
pub use squall_component::output::AckBatch;
pub use squall_component::program::{Code, Fault, GroupingFactory, InjectedFault, Injector};
pub use squall_component::source::declare_source;
pub use squall_component::tap::Tap;
pub use squall_component::task::TaskInfo;
pub use squall_component::{
    AsyncBolt, AsyncCollector, BackgroundCommit, Batching, Bolt, BoltContext, CHANGE, Change, Clock, Collector,
    CommitId, ComponentIssue, ContextError, CustomGrouping, DEFER_SETTING, DeadLetter, Declarer, Discovery, EmitError,
    Emitter, EventTime, Failure, Fencing, FencingToken, HealthReporter, LATE, LATE_SETTING, LEAD_SETTING, LateRows,
    Logger, Next, OnError, OnLate, Program, REJECTED, RecordBatch, RejectedRecord, Rejects, Replay, Result, Rewind,
    RouteError, Rows, Severity, Sink, SinkError, Source, SourceCollector, SourceEvent, SourceSettings, Split,
    SplitHandle, Spout, SpoutCollector, SpoutContext, SpoutWaker, StagedParts, StartError, StreamHandle, Token,
    Undelivered, Work, inbox, key_of_each_group, metrics, rejected_columns, store,
};
