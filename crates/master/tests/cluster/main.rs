//! Integration tests that run masters in this process over real gRPC.

#![allow(clippy::unwrap_used, reason = "a test that can't go on says where")]

mod addresses;
mod alone;
mod audit;
mod calls;
mod checkpoint_files;
mod clocks;
mod deployments;
mod events;
mod packages;
mod recovery;
mod store;
mod support;
mod three;
mod tls;
mod workers;
