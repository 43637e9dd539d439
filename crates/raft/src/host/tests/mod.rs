//! Randomised tests of the Raft host.

mod fuzz;
mod sim;
