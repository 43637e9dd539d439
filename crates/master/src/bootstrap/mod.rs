//! Cluster bootstrap: a new master forms a cluster, receives its seed, or is added to an existing one.

mod addresses;
mod cluster_check;
mod core;
mod search;
mod seeding;
mod service;
#[cfg(test)]
mod tests;
mod wire;

use squall_types::cluster::{MasterName, RaftId};

pub(crate) use cluster_check::stray;
pub(crate) use core::{Formation, Founder, Identity};
pub(crate) use search::{Found, Offer, Search, ask};
pub(crate) use seeding::distribute_seed;
pub(crate) use service::FormationService;
pub(crate) use wire::identity;
#[cfg(test)]
pub(crate) use wire::seed;

/// This master's identity before it has a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalMaster {
    pub id: RaftId,
    pub name: MasterName,
    /// The advertised address.
    pub address: String,
    /// The configured masters, without duplicates.
    pub listed: Vec<String>,
}
