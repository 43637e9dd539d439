//! Checkpoints inside one process.

mod acks;
mod crashes;
mod kit;
mod parts;
mod runs;
mod slow_sinks;
mod stored;
mod transactions;
