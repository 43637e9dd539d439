//! Keeps the rejected records that reach no sink, and gives them back to their components on request.
//!
//! ```text
//!  task ─► TaskKeeper ─► changes in memory ─► worker ─► Log ─► files and index in the topology's store
//!   ▲                                           │
//!   └───────────────── Offers ◄─────────────────┘
//! ```
//!
//! Each slot has one [`Keeper`]. Tasks never wait for its I/O. Instead, these hold a record's input back until the record
//! is stored:
//!
//! - With checkpoints, a slot stages its changes before it reports a checkpoint as saved, and applies them when that
//!   commits. A later generation applies or drops whatever is left.
//! - Without them, a source commits no position, and a lane sends no ack to another slot, before the changes that were
//!   made until then are stored.

mod copy;
mod frame;
mod held_acks;
mod keeper;
mod log;
mod offers;
mod replayed;
mod sink;
mod task;
mod worker;

pub use copy::{Export, import, verify};
pub use held_acks::HeldAcks;
pub use keeper::{Keeper, Resumption, Ticket};
pub use log::Log;
pub use offers::Offers;
pub use replayed::{ReadList, Replayed};
pub use sink::{RefusedRow, ResentRows, RetriedRows, SinkKeeper};
pub use task::TaskKeeper;

#[cfg(test)]
mod tests;
