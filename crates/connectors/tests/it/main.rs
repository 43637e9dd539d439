//! Integration tests of the connectors, in one binary so that they link once.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

#[cfg(any(feature = "mqtt", feature = "nats", feature = "redis"))]
mod brokers;
mod conformance;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod failing;
mod file;
#[cfg(feature = "http")]
mod http;
mod job;
#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "default")]
mod problems;
#[cfg(any(feature = "kafka", feature = "postgres"))]
mod released;
#[cfg(feature = "s3")]
mod s3;
#[cfg(all(feature = "bluesky", feature = "http-ingest", feature = "sse"))]
mod web;
