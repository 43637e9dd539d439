//! An empty crate that enables every dependency feature used in the workspace.
//!
//! Cargo resolves features for the selected packages only, so `cargo test -p NAME` recompiles tokio, serde and their
//! dependants. `cargo xtask` also selects this crate, which makes every selection share one build of the dependencies.
//! A test of `xtask` reports features that are missing here.

// Cargo warns of dependencies that no code names.
use {
    clap_complete as _, flate2 as _, indicatif as _, mimalloc as _, nkeys as _, proptest as _, protox as _,
    rustyline as _, squall as _, squall_connectors as _, squall_demo as _, squall_master as _, squall_pipeline as _,
    squall_runtime as _, squall_test_servers as _, squall_worker as _, tempfile as _, terminal_size as _,
    tonic_prost_build as _, tracing_subscriber as _, tract_onnx as _, tract_onnx_opl as _, turmoil as _,
};
