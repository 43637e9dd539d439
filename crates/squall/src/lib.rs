//! The SDK of Squall, a distributed real-time stream processor.
//!
//! A *topology* is a graph of inputs ([`Source`] or [`Spout`]), operators ([`Bolt`] or [`AsyncBolt`]) and outputs
//! ([`Sink`]) connected by streams.
//! Declare one with a [`TopologyBuilder`] and pass it to [`main`], or embed it with a [`Runner`]. Test it with the
//! [`testing`] module. A topology needs no other Squall crate.
//!
//! # Terms
//!
//! - A *tuple*, or *row*, is one record of a stream, usually a struct that derives [`Tuple`](macro@Tuple).
//! - A *root* is a tracked spout tuple. Tuples derived from it are *anchored* to it and form its *tree*. The root is
//!   acked when its whole tree is acked. It is *abandoned* if it fails and the spout does not replay it.
//! - A *task* is one instance of a component. An *executor* is a group of tasks scheduled together.
//! - A *slot* is a process that runs executors. In a slot, a *lane* runs one component's tasks on one core, together
//!   with any bolts *chained* to it, which receive its batches without a queue.
//! - A *key group* is a partition of the key space. Keyed state moves between tasks in key groups.

mod command;
mod feeder;
pub mod metrics;
mod run;
pub mod testing;

#[cfg(unix)]
pub use command::slot_main;
pub use command::{describe, main};
pub use feeder::{FeedError, Feeder, FeederSpout, TryFeedError, feeder};
pub use run::{Cause, Outcome, Progress, RunError, Runner, Stopper};
#[cfg(feature = "s3")]
#[doc(hidden)]
pub use squall_component::S3Client;
pub use squall_component::S3Store;
pub use squall_component::Sleeper;
pub use squall_component::View;
pub use squall_component::attachment;
#[doc(hidden)]
pub use squall_component::{ALERT_SETTING, AlertList, GUARANTEES_SETTING};
pub use squall_component::{
    AsyncBolt, AsyncCollector, Bolt, BoltContext, Clock, Collector, ContextError, CustomGrouping, DeadLetter, Declarer,
    EmitError, Emitter, Failure, Fencing, FencingToken, Logger, Next, Program, Replay, Result, RouteError, Spout,
    SpoutCollector, SpoutContext, SpoutWaker, StartError, StreamHandle, Token, Undelivered,
};
pub use squall_component::{AsyncBoltDeclarer, BoltDeclarer, SpoutDeclarer, Subscription, TopologyBuilder};
#[doc(hidden)]
pub use squall_component::{BackgroundCommit, StagingArea, StagingFuture, Work, key_of_each_group};
pub use squall_component::{
    Batching, CommitId, Discovery, EventTime, LATE, RecordBatch, RejectedRecord, Rejects, Rewind, Rows, Sink,
    SinkError, Source, SourceCollector, SourceEvent, SourceSettings, Split, SplitHandle, store,
};
pub use squall_component::{CHANGE, Change, StagedOutputs, StagedParts};
pub use squall_component::{ComponentIssue, HealthReporter, OnError, REJECTED, Severity, rejected_columns};
pub use squall_component::{DEFER_SETTING, LATE_SETTING, LEAD_SETTING, LateRows, OnLate};
pub use squall_component::{ProblemKind, ServerAddress};
pub use squall_component::{Secret, SecretError};
pub use squall_derive::Tuple;
pub use squall_engine::ledger::FailureKind;
pub use squall_engine::replay::{ReplayId, ReplayPolicy};
pub use squall_engine::rolling::{Rolling, TopK, WindowError, WindowSpec};
pub use squall_engine::state::{GroupMap, StateHandle, StateStore, TimeDomain, Timer, TimerHandle};
#[doc(hidden)]
pub use squall_engine::state::{decode_value, entry as state_entry};
#[doc(hidden)]
pub use squall_runtime::parse_state_memory;
pub use squall_runtime::{DeliveryStats, Monitor, Options, STATE_MEMORY_SETTING, Slot};
pub use squall_state::Scope;
pub use squall_state::{MapState, SortKey, SortKeyReader, StoredError, StoredTimers, ValueState};
pub use squall_types::topology::{CheckpointStore, Checkpoints};
pub use squall_types::topology::{Config, Delivery, Invalid, NoSuchComponent, Problem};
pub use squall_types::{
    Bytes, Code, Column, ComponentId, DataType, Decimal, DecimalError, FromTuple, FromValue, IntoRow, ItemType,
    KeyGroup, Map, Message, NestedType, OwnedTuple, RowError, RowWriter, Schema, Str, StreamId, TaskId, Timestamp,
    ToValue, Tuple, Value, duration,
};

/// Compiles the guides' examples as doctests.
#[cfg(doctest)]
mod guides {
    #[doc = include_str!("../../../docs/rust/tutorial.md")]
    pub struct Tutorial;
    #[doc = include_str!("../../../README.md")]
    pub struct Readme;
    #[doc = include_str!("../../../docs/rust/sources-and-sinks.md")]
    pub struct SourcesAndSinks;
}
