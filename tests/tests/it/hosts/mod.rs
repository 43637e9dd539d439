//! Tests clusters on virtual hosts in network namespaces, under network faults and the loss of all masters.
//!
//! These tests need root. `cargo xtask test tests` runs them when it can, and otherwise reports them as skipped.

mod cables;
mod outage;
mod support;
