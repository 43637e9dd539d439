//! Integration tests of the SDK, in one binary so that they link once.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod backtraces;
mod checkpoints;
mod common;
mod connectors;
mod guides;
mod kit_errors;
mod program;
mod replay;
mod runtime;
mod slots;
mod testing_complete;
mod testing_faults;
mod testing_harness;
mod turns;
