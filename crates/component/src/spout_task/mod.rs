//! Runs one spout with its ledger.
//!
//! The task is generic over the spout, so that `next`, `ack` and the ledger are compiled together for each spout type. A
//! lane calls it through [`SpoutCell`], once for each batch.

mod cell;
mod harness;
mod kept;
mod room;
mod run;
mod task;
mod threaded;

pub use cell::{Due, SpoutCell, SpoutEnv};
pub use harness::{Called, SpoutDriver, tapped_outputs};
pub use kept::KeptSpouts;
pub use task::RootIdSpace;
pub(crate) use task::{Keeper, MakeSpout, SpoutParts, SpoutTask};
pub(crate) use threaded::{Owner, ThreadedSpout};
