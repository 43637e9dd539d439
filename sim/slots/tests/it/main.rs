//! Integration tests of the simulation.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod soak;
mod stories;
mod trace;
