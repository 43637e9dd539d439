//! Serves the results of pipelines from their committed checkpoints.
//!
//! A [`Server`] follows the heads that a [`Feed`] reports, and downloads the runs of the bolts that store results. It
//! answers over gRPC and PostgreSQL's protocol. Queries other than lookups run in other processes, which must
//! call [`run_query`]. The stored rows of keyed sources are downloaded only when a client reads them.
//!
//! Invariants: an answer reads one checkpoint of each pipeline; within one history, the checkpoint that is served never
//! goes back; the server keeps nothing durable.

mod attempts;
mod budget;
mod catalog;
mod error;
mod feed;
mod follow;
mod freshness;
mod grpc;
mod json;
mod limits;
mod loader;
mod pins;
mod postgres;
mod processes;
mod read;
mod server;
mod shared;
mod sources;
mod sql;
mod table;

pub use feed::{Feed, Folder, Masters};
pub use grpc::{Callers, ResultService};
pub use limits::Limits;
pub use processes::QUERY_ARGUMENT;
pub use server::{Server, Settings};
pub use sql::run_query;
