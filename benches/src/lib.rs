//! Code shared by the benchmark programs.

pub mod error;
pub mod flow;
pub mod gauge;
pub mod meter;
