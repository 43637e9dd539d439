//! Runs Apache Storm jars with Storm's own client library. Squall replaces Nimbus and the executors.
//!
//! A [`Jar`] starts its [`MainClass`], whose calls of Nimbus arrive as [`Request`]s. A submitted [`Job`] runs in this
//! process, or is packed for a cluster, whose slots call [`rebuild`]. The Java half is in `java/`, and is compiled at
//! submission. `docs/internals/storm.md` describes the design.

mod bolt;
mod error;
mod folder;
mod graph;
mod jar;
mod java;
mod job;
mod jvm;
mod layout;
mod main_class;
mod row;
mod spout;
mod topology;
mod wire;

pub use error::{Crash, StormError};
pub use jar::Jar;
pub use job::{Job, rebuild};
pub use main_class::{MainClass, Progress, Request, Summary};
