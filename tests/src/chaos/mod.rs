//! Chaos tests: runs the oracle topology on virtual hosts under a seeded schedule of faults. Faults come one or two at
//! a time, after the cluster has recovered from the previous ones. No acked message may be missing at the end.
//!
//! The schedule is a pure function of the seed. How much of it runs in a given time depends on the cluster's speed.

mod report;
mod run;
pub mod schedule;

pub use report::Report;
pub use run::{Options, run};
