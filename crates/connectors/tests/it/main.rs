//! Integration tests of the connectors, in one binary so that they link once.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod conformance;
mod file;
#[cfg(feature = "http")]
mod http;
mod job;
#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "postgres")]
mod postgres;
