//! Sources and sinks for files, HTTP, Kafka and PostgreSQL.

#[cfg(any(feature = "http", feature = "kafka", feature = "postgres"))]
mod columns;
pub mod file;
pub mod generator;
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "kafka")]
pub mod kafka;
#[cfg(any(feature = "kafka", feature = "postgres"))]
mod outage;
#[cfg(feature = "postgres")]
pub mod postgres;
pub mod registry;
pub mod stdio;
pub mod table;
