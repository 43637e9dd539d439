//! The keys of a cluster's objects, below the prefix of the bucket's URL.
//!
//! ```text
//! CLUSTER/EPOCH/TOPOLOGY/NAME   a checkpoint file
//! CLUSTER/marker                shows that an endpoint has this cluster's files
//! CLUSTER/probe-RANDOM          exists while a daemon proves that it can use the bucket
//! ```
//!
//! A recovery keeps the cluster's ID, and the names of files can repeat after it. Keys therefore include the epoch.

use squall_types::cluster::checkpoint_files::is_valid_name;
use squall_types::cluster::{ClusterId, Epoch, TopologyName};

use crate::stores::checkpoint_files::lineage_of;

/// A checkpoint file in the bucket. The objects of a lineage are adjacent, and ordered by name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Object {
    pub topology: TopologyName,
    pub lineage: u64,
    pub name: String,
    pub epoch: Epoch,
}

impl Object {
    /// Returns `None` if the name is invalid, or has no lineage.
    pub fn new(topology: &TopologyName, name: &str, epoch: Epoch) -> Option<Self> {
        let lineage = lineage_of(name).filter(|_| is_valid_name(name))?;
        Some(Self { topology: topology.clone(), lineage, name: name.to_owned(), epoch })
    }

    /// Returns `None` for a key that is not that of one of the cluster's files.
    pub fn parse(cluster: ClusterId, key: &str) -> Option<Self> {
        let (epoch, rest) = key.strip_prefix(&root(cluster))?.split_once('/')?;
        let (topology, name) = rest.split_once('/')?;
        Self::new(&topology.parse().ok()?, name, Epoch::new(epoch.parse().ok()?)).filter(|it| it.key(cluster) == key)
    }

    pub fn key(&self, cluster: ClusterId) -> String {
        format!("{}{}/{}/{}", root(cluster), self.epoch.get(), self.topology, self.name)
    }
}

/// Returns the prefix of all keys.
pub(super) fn root(cluster: ClusterId) -> String {
    format!("{cluster}/")
}

pub(super) fn marker(cluster: ClusterId) -> String {
    format!("{}marker", root(cluster))
}

pub(super) fn probe(cluster: ClusterId, random: u64) -> String {
    format!("{}probe-{random:016x}", root(cluster))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn only_the_key_of_a_file_is_parsed(epoch: u64, lineage: u64, topology in "[a-z_][a-z.-]{0,9}", noise in ".{1,4}") {
            let cluster = ClusterId::new(7).unwrap();
            let name = format!("{lineage:016x}-1-1-run1n1-0");
            let object = Object::new(&topology.parse().unwrap(), &name, Epoch::new(epoch)).unwrap();
            let key = object.key(cluster);

            prop_assert_eq!(Object::parse(cluster, &key), Some(object));
            prop_assert_eq!(Object::parse(ClusterId::new(9).unwrap(), &key), None);
            for foreign in [format!("{noise}{key}"), format!("{key}/{noise}"), marker(cluster), probe(cluster, epoch)] {
                prop_assert_eq!(Object::parse(cluster, &foreign), None);
            }
        }
    }
}
