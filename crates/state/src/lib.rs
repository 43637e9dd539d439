//! The state store: keyed state that can exceed memory, and that checkpoints copy incrementally.
//!
//! Each task has a [`Store`], which bolts use through [`ValueState`], [`MapState`] and [`StoredTimers`]. It has three
//! levels:
//!
//! 1. A hash table of values, for each [`ValueState`]. Frequent values are decoded, and the others encoded.
//! 2. A write buffer of map entries and timers, which also caches the small maps that have been read.
//! 3. Immutable sorted [`Run`]s, which background threads write and merge. A run consists of [`Segment`]s, each of which
//!    is in memory or in a file, depending on the budget of the process's [`Pool`].
//!
//! A checkpoint [seals](Store::seal) the first two levels into a new run, and copies the segments that are new.

mod budget;
mod bulk;
mod cache;
mod clock;
mod disk;
mod error;
mod followed;
mod gaps;
mod index_memory;
mod inspect;
mod key;
mod map;
mod pool;
mod run;
mod segment;
mod store;
mod task;
#[cfg(test)]
mod tests;
mod timers;
mod tree;
mod value;
mod workers;

pub use clock::TtlClock;
pub use disk::FullDisk;
pub use error::{DISK_FULL, StoredError};
pub use followed::{Changed, Followed};
pub use index_memory::IndexMemory;
pub use inspect::Item;
pub use key::{SortKey, SortKeyReader};
pub use map::MapState;
pub use pool::{Pool, PoolOptions};
pub use run::Run;
pub use segment::{Download, Segment, SegmentData, SegmentInfo, SegmentLoader};
pub use store::{Horizons, Scope, StateStats, Store};
pub use task::{StoredTimers, TaskState};
pub use tree::{KeyRanges, ReadOnlyMap, Sealed};
pub use value::ValueState;
