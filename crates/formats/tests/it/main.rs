//! Tests of the formats through their public API.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod audit;
#[cfg(feature = "avro")]
mod avro;
mod changes;
#[cfg(all(feature = "avro", feature = "protobuf"))]
mod confluent;
#[cfg(feature = "avro")]
mod debezium;
mod encode;
mod exact;
mod headers;
mod infer;
mod local_time;
mod nested;
mod patterns;
mod pool;
mod properties;
mod quoting;
mod reading;
#[cfg(all(feature = "avro", feature = "protobuf"))]
mod schemas;
mod support;
mod values;
mod warnings;
mod wrapped;
