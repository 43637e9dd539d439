//! The traits and types used to implement spouts and bolts.

mod async_bolt;
mod behind;
mod bolt;
mod collector;
mod context;
mod context_error;
mod declare;
mod emit;
mod error;
mod fencing;
pub(crate) mod late;
pub(crate) mod reject;
pub(crate) mod reporter;
mod spout;
mod spout_collector;
mod task_info;
pub(crate) mod work;

pub use async_bolt::{AsyncBolt, AsyncCollector};
pub(crate) use async_bolt::{Boxed, DynAsyncBolt};
pub use bolt::Bolt;
pub(crate) use collector::Row;
pub use collector::{Collector, Emitter};
pub use context::{BoltContext, Logger, SpoutContext, SpoutWaker};
pub use context_error::ContextError;
pub use declare::Declarer;
pub use emit::{EmitError, RouteError, StreamHandle};
pub use error::{Failure, Result};
pub use fencing::{Fencing, FencingToken};
pub use late::{LATE, LATE_SETTING, LateRows};
pub use reject::{OnError, REJECTED, rejected_columns};
pub use reporter::{ComponentIssue, HealthReporter, Severity};
pub use spout::{Next, Spout};
pub use spout_collector::SpoutCollector;
pub(crate) use spout_collector::{LaneSink, Sink};
pub use task_info::TaskInfo;
