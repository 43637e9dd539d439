//! Sources and sinks in one slot.

mod event_time;
pub mod memory;
mod positions;
mod sinks;
mod sources;
