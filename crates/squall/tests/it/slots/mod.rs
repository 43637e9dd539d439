//! Tests the guarantees of a topology in several slots, with real threads and an in-memory network.

#[allow(dead_code, reason = "shared with the tests of one slot; not all of it is used by both")]
mod cluster;
mod connectors;
mod dialling;
mod event_time;
mod failover;
mod flow;
mod losses;
mod marks;
mod moving;
mod pressure;
mod random;
mod replayed;
mod replays;
mod slow;
mod sockets;
mod transfer;
mod upgrades;
