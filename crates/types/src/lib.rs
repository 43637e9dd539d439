//! Data types shared by all Squall crates: ids, values, rows, batches, the topology model and error codes.
//!
//! This crate uses no I/O, clock or randomness.
//!
//! Invariants:
//! - Each kind of id is a distinct type. Cluster names are validated on construction.
//! - A [`Value`] is 24 bytes. Cloning it copies no payload, except for [`Bytes`] received from another slot.
//! - A [`Topology`](topology::Topology) that passed [`validate`](topology::Topology::validate) is ready to run.

mod backoff;
mod batch;
mod bidi;
mod bom;
mod calendar;
mod case;
#[doc(hidden)]
pub mod cgroup;
pub mod cluster;
pub mod codes;
mod column;
pub mod contract;
pub mod duration;
mod error;
mod histogram;
mod ids;
mod message;
mod nearest;
pub mod past;
mod problem;
pub mod rejected;
pub mod result;
mod row;
pub mod setting;
pub mod size;
pub mod topology;
mod tuple;
mod value;
pub mod vector;

pub use backoff::Backoff;
pub use batch::{Anchor, Batch, Behind, Mark, Route};
pub use bidi::{escape_bidi, is_bidi_control};
pub use bom::{BOM, strip_bom, strip_bom_bytes};
pub use case::eq_ignore_case;
pub use column::{Column, DataType, ItemType, NestedType, Shape, TypeError};
pub use error::{Code, NotACode, Retry};
pub use histogram::Spread;
pub use ids::{ComponentId, EdgeId, Incarnation, KeyGroup, RootId, Sequence, StreamId, TaskId};
pub use message::Message;
pub use nearest::nearest;
pub use problem::{ProblemKind, ServerAddress};
pub use row::{FromTuple, FromValue, IntoRow, RowError, RowWriter, ToValue};
pub use tuple::{OwnedTuple, Schema, Tuple, Verified};
pub use value::{
    Bytes, Decimal, DecimalError, MAX_DEPTH, MAX_JSON_MEMORY, Map, Str, Timestamp, TimestampError, TypeMismatch, Value,
    json_fits, json_memory,
};
