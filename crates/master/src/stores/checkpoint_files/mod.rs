//! Keeps checkpoint files on the masters' disks. They never enter the Raft log or the package index.
//!
//! The leader sends each write to all masters and answers once a majority has synced it. A listing combines a
//! majority's answers, so it includes every such file. Each master copies the files that it lacks from the others, and
//! deletes those of topologies that no longer exist. Masters do not interpret the content; slots decide what to delete.

mod disk;
mod journal;
mod maintenance;
mod replicas;
mod service;

pub(crate) use disk::Disk;
pub(crate) use maintenance::maintain;
pub(crate) use replicas::access;
pub(crate) use service::{CheckpointsService, ReplicaService};
