//! Keeps checkpoint files on the masters' disks. They never enter the Raft log or the package index.
//!
//! The leader sends each write to all masters and answers once a majority has synced it. A listing combines a
//! majority's answers, so it includes every such file. Each master copies the files that it lacks from the others, and
//! deletes those of lineages that no topology uses any more. Within a lineage, slots decide what to delete.

mod disk;
mod index;
mod journal;
mod load;
mod maintenance;
mod pacing;
mod replicas;
mod retention;
mod service;

pub(crate) use disk::{Disk, DiskLimits, validate};
pub(crate) use journal::MAX_CONTENT_BYTES as MAX_SMALL_FILE_BYTES;
pub(crate) use load::Load;
pub(crate) use maintenance::maintain;
pub(crate) use pacing::Pacing;
pub(crate) use replicas::access;
pub(crate) use retention::{is_of_killed, lineage_of};
pub(crate) use service::ReplicaService;

/// The size limit of a request that writes a file, whatever `limits.message` is.
pub(crate) const MAX_MESSAGE: usize = squall_types::cluster::checkpoint_files::MAX_LARGE_FILE_BYTES + (64 << 10);
