//! Pipelines on virtual hosts under long series of faults.

mod checkpoints;
mod conservation;
pub mod field;
mod kafka;
mod s3;
mod scaling;
pub mod schedule;
pub mod silent;
mod unique;
