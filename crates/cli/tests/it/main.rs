//! Integration tests of the `squall` binary, in one binary so that they link once.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod checkpoints;
mod cluster;
mod commands;
mod connectors;
mod demo;
mod deploy;
mod edits;
mod event_time;
mod helm;
mod inference;
mod limits;
mod nested;
mod new;
mod pipeline;
mod python;
mod rejected;
mod sql;
mod statements;
#[cfg(all(feature = "kafka", feature = "avro"))]
mod topics;
