//! The contract between components and the runtime: their traits, contexts and collectors, and the topology builder.
//!
//! Programs use these items through the `squall` crate. Libraries of components depend on this crate instead, so that a
//! change to lanes, transport or hosting does not rebuild them. The crate's root has the same names as the root of
//! `squall`.
//!
//! The modules also export the items that only the runtime needs, which are not part of the SDK. If such an item is a
//! method of an SDK type, it belongs to an extension trait, such as [`CollectorExt`](api::CollectorExt).
//!
//! Code that is generic over a component or a row lives here, with the buffers that it writes: a bolt's
//! [row loop](api::work), the [task of a spout](spout_task), and the [output] streams. Lanes call it once for each
//! batch.

pub mod api;
mod attachment;
pub mod builder;
pub mod checkpoint;
pub mod clock;
pub mod environment;
#[cfg(test)]
mod error_messages;
pub mod health;
pub mod inbox;
pub mod live;
pub mod metrics;
pub mod output;
pub mod panics;
pub mod program;
pub mod public_log;
pub mod rejected;
mod replay;
mod s3;
mod secret;
pub mod sink;
pub mod source;
pub mod spout_task;
pub mod store;
pub mod tap;
pub mod task;
pub mod token;

pub use api::work::Work;
pub use api::{
    AsyncBolt, AsyncCollector, Bolt, BoltContext, Collector, ContextError, Declarer, Emitter, Failure, LATE,
    LATE_SETTING, LateRows, Logger, Next, Result, Spout, SpoutCollector, SpoutContext, SpoutWaker,
};
pub use attachment::attachment;
pub use builder::{AsyncBoltDeclarer, BoltDeclarer, SpoutDeclarer, Subscription, TopologyBuilder};
pub use clock::Clock;
pub use health::{ComponentIssue, HealthReporter, Severity};
pub use live::{ALERT_SETTING, AlertList, GUARANTEES_SETTING, View};
pub use output::{CustomGrouping, EmitError, OnError, REJECTED, RouteError, StreamHandle, rejected_columns};
pub use program::{Program, StartError};
pub use replay::{DeadLetter, Replay, Undelivered};
pub use s3::S3Store;
#[cfg(feature = "s3")]
pub use s3::{S3Client, SignedUrls};
pub use secret::{Secret, SecretError};
pub use sink::{
    BackgroundCommit, Batching, CommitId, DEFER_SETTING, Rejects, Rows, Sink, SinkError, StagedOutputs, StagedParts,
    StagingArea, StagingFuture,
};
pub use source::{
    CHANGE, Change, Discovery, EventTime, LEAD_SETTING, OnLate, RecordBatch, RejectedRecord, Rewind, Source,
    SourceCollector, SourceEvent, SourceSettings, Split, SplitHandle, key_of_each_group,
};
pub use squall_derive::Tuple;
pub use squall_engine::ledger::FailureKind;
pub use squall_engine::replay::{ReplayId, ReplayPolicy};
pub use squall_engine::rolling::{Rolling, TopK, WindowError, WindowSpec};
pub use squall_engine::state::{GroupMap, StateHandle, StateStore, TimeDomain, Timer, TimerHandle};
pub use squall_engine::state::{decode_value, entry as state_entry};
pub use squall_state::Scope;
pub use squall_state::{MapState, SortKey, SortKeyReader, StoredError, StoredTimers, ValueState};
pub use squall_types::topology::{CheckpointStore, Checkpoints};
pub use squall_types::topology::{Config, Delivery, Invalid, NoSuchComponent, Problem};
pub use squall_types::{
    Bytes, Code, Column, ComponentId, DataType, Decimal, DecimalError, FromTuple, FromValue, IntoRow, ItemType,
    KeyGroup, Map, NestedType, OwnedTuple, RowError, RowWriter, Schema, Str, StreamId, TaskId, Timestamp, ToValue,
    Tuple, Value, duration,
};
pub use squall_types::{ProblemKind, ServerAddress};
pub use task::{Fencing, FencingToken, Sleeper};
pub use token::Token;
