//! Sources and sinks for files, Kafka and PostgreSQL.

#[cfg(any(feature = "kafka", feature = "postgres"))]
mod columns;
pub mod file;
pub mod generator;
#[cfg(feature = "kafka")]
pub mod kafka;
#[cfg(any(feature = "kafka", feature = "postgres"))]
mod marker;
#[cfg(any(feature = "kafka", feature = "postgres"))]
mod outage;
#[cfg(feature = "postgres")]
pub mod postgres;
pub mod registry;
pub mod stdio;
pub mod table;

/// A sink's target holds output that is newer than the restored checkpoint.
const OUTPUT_AHEAD: squall::Code = squall::Code::new(9011);
