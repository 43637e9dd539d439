//! Integration tests for queries and `dedupe`.

mod common;
mod dedupe;
mod errors;
mod oracle;
mod planning;
mod state;
mod tables;
mod wiring;
