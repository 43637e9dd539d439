//! The tasks that a master runs while it is the leader.
//!
//! Decisions about workers and topologies are made by [`squall_control::leader`], for which [`shell`] does the I/O. The
//! other tasks look after the masters themselves. Nothing here is replicated, and the next leader rebuilds it.

pub(crate) mod clocks;
pub(crate) mod handle;
pub(crate) mod leadership;
mod member_poll;
pub(crate) mod pending_reports;
mod promotion;
mod proposals;
mod results;
mod shell;
mod streams;
