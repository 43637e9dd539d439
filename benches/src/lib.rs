//! Code shared by the benchmark programs.

pub mod flow;
pub mod gauge;
