//! `Replay` around spouts in running topologies, and the feeder that embeds one.

mod feeder;
mod keeping;
mod kit;
mod panics;
