//! Clusters on hosts of their own, in network namespaces: cables that are pulled, cut one way, slow and lossy, and masters that all die.
//!
//! These tests need root. `cargo xtask test` runs them when it can, and otherwise reports them as skipped.

mod cables;
mod outage;
mod support;
