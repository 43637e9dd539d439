//! The data that a master keeps: the replicated cluster state, packages and checkpoint files.

pub mod blobs;
pub(crate) mod bucket;
pub(crate) mod checkpoint_files;
pub(crate) mod cluster_time;
pub(crate) mod machine;
pub(crate) mod packages;
pub(crate) mod rejected;
pub(crate) mod secret_key;
pub(crate) mod shared;
