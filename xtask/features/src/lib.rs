//! An empty crate that enables every dependency feature used in the workspace.
//!
//! Cargo resolves features for the selected packages only, so `cargo test -p NAME` recompiles tokio, serde and their
//! dependants. `cargo xtask` also selects this crate, which makes every selection share one build of the dependencies.
//! A test of `xtask` reports features that are missing here.
