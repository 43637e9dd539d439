//! Keeps checkpoint files on the masters' disks. They never enter the Raft log or the package index.
//!
//! The leader sends each write to all masters and answers once a majority has synced it. A listing combines a
//! majority's answers, so it includes every such file. Each master copies the files that it lacks from the others, and
//! deletes those of lineages that no topology uses any more. Within a lineage, slots decide what to delete.

mod disk;
mod journal;
mod load;
mod maintenance;
mod replicas;
mod retention;
mod service;

pub(crate) use disk::Disk;
pub(crate) use load::Load;
pub(crate) use maintenance::maintain;
pub(crate) use replicas::access;
pub(crate) use retention::is_of_killed;
pub(crate) use service::{CheckpointsService, ReplicaService};
