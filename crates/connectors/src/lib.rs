//! Sources and sinks for files, S3, message brokers, databases and web protocols.

// The library needs only the part of the SDK that is below the runtime. Its tests use the whole SDK.
#[cfg(not(test))]
extern crate squall_component as squall;

mod backoff;
#[cfg(any(feature = "kafka", feature = "mqtt", feature = "nats", feature = "redis"))]
mod batching;
#[cfg(feature = "bluesky")]
pub mod bluesky;
#[cfg(any(feature = "mqtt", feature = "nats", feature = "redis"))]
mod broker;
#[cfg(any(
    feature = "kafka",
    feature = "mqtt",
    feature = "nats",
    feature = "redis",
    feature = "sse",
    feature = "websocket"
))]
mod chunk;
#[cfg(any(
    feature = "http",
    feature = "kafka",
    feature = "mysql",
    feature = "postgres",
    feature = "s3",
    feature = "mqtt",
    feature = "nats",
    feature = "redis",
    feature = "results"
))]
mod columns;
mod connector;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod database;
pub mod facts;
pub mod file;
pub mod generator;
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "http-ingest")]
pub mod ingest;
#[cfg(any(
    feature = "http-ingest",
    feature = "mqtt",
    feature = "nats",
    feature = "postgres",
    feature = "redis",
    feature = "results",
    feature = "sse",
    feature = "websocket"
))]
mod io_thread;
#[cfg(feature = "kafka")]
pub mod kafka;
#[cfg(any(
    feature = "http",
    feature = "mqtt",
    feature = "mysql",
    feature = "nats",
    feature = "postgres",
    feature = "redis"
))]
mod lease;
mod loss;
#[cfg(any(feature = "kafka", feature = "mysql", feature = "postgres", feature = "s3"))]
#[cfg_attr(
    not(any(feature = "kafka", feature = "mysql", feature = "postgres")),
    allow(dead_code, reason = "S3 uses only `Marker`")
)]
mod marker;
#[cfg(feature = "mqtt")]
pub mod mqtt;
#[cfg(feature = "mysql")]
pub mod mysql;
#[cfg(feature = "nats")]
pub mod nats;
#[cfg(feature = "s3")]
mod object;
#[cfg(any(
    feature = "http",
    feature = "mysql",
    feature = "postgres",
    feature = "s3",
    feature = "mqtt",
    feature = "nats",
    feature = "redis",
    feature = "results"
))]
#[cfg_attr(
    not(all(feature = "kafka", feature = "postgres", feature = "redis")),
    allow(dead_code, reason = "some connectors are left out")
)]
mod outage;
#[cfg(any(feature = "postgres", feature = "mqtt", feature = "nats", feature = "redis"))]
#[cfg_attr(
    not(any(feature = "postgres", feature = "nats", feature = "redis")),
    allow(dead_code, reason = "MQTT has no labels")
)]
mod ownership;
#[cfg(any(feature = "kafka", feature = "mqtt", feature = "nats", feature = "redis"))]
mod pace;
#[cfg(feature = "s3")]
mod parquet;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(any(
    feature = "mqtt",
    feature = "nats",
    feature = "redis",
    feature = "results",
    feature = "sse",
    feature = "websocket"
))]
mod reconnect;
#[cfg(feature = "redis")]
pub mod redis;
pub mod registry;
#[cfg(feature = "results")]
pub mod result;
#[cfg(feature = "s3")]
pub mod s3;
#[cfg(feature = "sse")]
pub mod sse;
#[cfg(any(feature = "kafka", feature = "nats", feature = "redis"))]
mod start;
pub mod stdio;
#[cfg(any(feature = "sse", feature = "websocket"))]
mod subscription;
pub mod table;
mod tls;
mod topic_url;
#[cfg(feature = "websocket")]
pub mod websocket;

pub use loss::{INPUT_LOST, OnLoss};
#[cfg(feature = "s3")]
pub use object::{Partition, Period};
pub use topic_url::TopicUrl;

/// A sink's target holds output that is newer than the restored checkpoint.
const OUTPUT_AHEAD: squall::Code = squall::Code::new(9011);

#[doc(hidden)]
pub use backoff::jittered;
