//! Integration tests that run masters in this process over real gRPC.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod addresses;
mod alone;
mod audit;
mod calls;
mod checkpoint_files;
mod clocks;
mod deployments;
mod events;
mod old_releases;
mod packages;
mod recovery;
mod store;
mod support;
mod three;
mod tls;
mod workers;
