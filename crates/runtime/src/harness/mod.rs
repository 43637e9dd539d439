//! Drivers that run one component a call at a time, used by the test kit's harnesses.
//!
//! A bolt runs in a real chain with a real ledger, and a spout with a real collector. There are no lanes.

mod bolt;

pub use bolt::BoltDriver;
pub use squall_component::clock::advance;
pub use squall_component::spout_task::{Called, SpoutDriver};
