//! The pure logic of the data path. It uses no I/O, clock or randomness: callers pass in times and seeds.

pub mod admission;
pub mod backoff;
pub mod checkpoint;
pub mod edges;
pub mod event_time;
pub mod fencing;
pub mod groups;
pub mod handover;
pub mod hash;
pub mod ledger;
pub mod losses;
pub mod marks;
pub mod moves;
pub mod nearness;
pub mod plan;
#[cfg(feature = "planted")]
pub mod planted;
pub mod reach;
pub mod replay;
pub mod rolling;
pub mod shuffle;
pub mod state;
pub mod succession;
