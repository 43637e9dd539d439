//! The desired state that the leader sends to a worker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use squall_types::cluster::{
    AssignmentVersion, Attachments, BlobId, ClusterId, Epoch, ExecutorId, Fingerprint, Placement, Revision, SlotId,
    SlotIncarnation, TopologyName, TopologyVersion,
};

/// Orders desired states by cluster epoch, then by log revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StateVersion {
    /// The cluster epoch.
    pub epoch: Epoch,
    /// The position in the Raft log.
    pub revision: Revision,
}

/// The desired state of all of a worker's slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Desired {
    /// The cluster that sent this state.
    pub cluster: ClusterId,
    /// The version of this state.
    pub age: StateVersion,
    /// The desired slots, by slot number.
    pub slots: BTreeMap<u16, DesiredSlot>,
    /// The slots whose executors were reassigned before the leader learnt their incarnation. Any incarnation of them
    /// that this worker knows is fenced.
    pub lost: BTreeSet<SlotId>,
}

/// The desired state of one slot. Its field names are stored on disk as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredSlot {
    /// The program to run.
    pub program: Program,
    /// Whether the slot's spouts may emit.
    pub active: bool,
    /// The topology description, as JSON.
    pub description: String,
    /// The placement of the topology's executors, on this slot and the others.
    #[serde(with = "listed")]
    pub placement: Placement,
    /// The certificate fingerprints of the topology's slots that use TLS.
    #[serde(default, with = "pairs")]
    pub certificates: BTreeMap<SlotId, Fingerprint>,
    /// How long the slot may run without contact to a master. `None` means indefinitely.
    #[serde(default)]
    pub isolated: Option<Duration>,
    /// The slot's part in an upgrade of its topology, if any.
    #[serde(default)]
    pub upgrade: Option<UpgradePart>,
    /// The slot's latest incarnation known to the masters. The slot's next incarnation must not be lower than this.
    #[serde(default)]
    pub latest: Option<SlotIncarnation>,
    /// The files that the description lists, which must be downloaded before the process starts.
    #[serde(default)]
    pub attachments: Attachments,
    /// Distinguishes the topology's cells from those of earlier topologies with the same name.
    #[serde(default)]
    pub store_id: u64,
    /// Whether a new process needs the topology's stored secrets.
    #[serde(default)]
    pub has_secrets: bool,
    /// The level of the process's logs, or empty for the default.
    #[serde(default)]
    pub log_level: String,
}

/// A slot's role in an upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpgradePart {
    /// The slot's role.
    pub kind: PartKind,
    /// The revision of the upgrade step, or of the kill.
    pub step: Revision,
    /// The slots of the other version, each with its address if that is known.
    pub others: Vec<(SlotId, Option<String>)>,
}

/// A slot's role in an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PartKind {
    /// Stop the spouts, and close them once their tuple trees have completed.
    Close,
    /// Stay idle, and let slots of the new version copy the keyed state.
    Keep,
    /// Copy the keyed state from the slots of the old version.
    Take,
    /// The topology is being killed: report when no rows are in flight.
    Rest,
}

/// Serializes a map keyed by slot as a list of pairs.
mod pairs {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use squall_types::cluster::{Fingerprint, SlotId};

    pub fn serialize<S: Serializer>(map: &BTreeMap<SlotId, Fingerprint>, serializer: S) -> Result<S::Ok, S::Error> {
        map.iter().collect::<Vec<_>>().serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<SlotId, Fingerprint>, D::Error> {
        Ok(Vec::<(SlotId, Fingerprint)>::deserialize(deserializer)?.into_iter().collect())
    }
}

/// Serializes a placement as lists, because JSON has no composite map keys.
mod listed {
    use std::collections::BTreeSet;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use squall_types::cluster::{AssignmentVersion, Change, ExecutorId, Peer, Placement, SlotId, Step};

    pub fn serialize<S: Serializer>(placement: &Placement, serializer: S) -> Result<S::Ok, S::Error> {
        let others = |change: &Change| {
            let others = change.others.iter().map(|(slot, executors)| (slot.clone(), executors.clone()));
            (change.step, others.collect::<Vec<_>>(), change.parallelism.clone())
        };
        let change = placement.change.as_ref().map(others);
        let slots = placement.slots.iter().collect::<Vec<_>>();
        (placement.version, slots, &placement.parallelism, change).serialize(serializer)
    }

    type Others = (Step, Vec<(SlotId, BTreeSet<ExecutorId>)>, Vec<u32>);

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Placement, D::Error> {
        let (version, slots, parallelism, change) =
            <(AssignmentVersion, Vec<(SlotId, Peer)>, Vec<u32>, Option<Others>)>::deserialize(deserializer)?;
        let change = change.map(|(step, others, parallelism)| Change {
            step,
            others: others.into_iter().collect(),
            parallelism,
        });
        Ok(Placement { version, slots: slots.into_iter().collect(), parallelism, change })
    }
}

/// The program that a slot process runs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Program {
    /// The topology's name.
    pub topology: TopologyName,
    /// The topology's version.
    pub version: TopologyVersion,
    /// The executable package, or `None` if the topology was submitted without one.
    pub package: Option<BlobId>,
    /// A hash of the topology description. It changes with the settings and the task counts.
    pub shape: u64,
    /// The executors that the process runs.
    pub executors: BTreeSet<ExecutorId>,
}

impl Program {
    /// Returns `true` if a process that runs this program can switch to `other` without a restart.
    ///
    /// The executors may differ, because a running process can gain and release executors. A process that cannot do so
    /// reports that and exits.
    pub fn is_compatible_with(&self, other: &Self) -> bool {
        (&self.topology, self.version, self.package, self.shape)
            == (&other.topology, other.version, other.package, other.shape)
    }

    /// Returns `true` if this is the same version as `running` with a changed description, as after `squall restart`.
    pub fn is_restart_of(&self, running: &Self) -> bool {
        self.topology == running.topology && self.version == running.version && self.shape != running.shape
    }
}

impl DesiredSlot {
    /// Returns the package and the attachments.
    pub fn blobs(&self) -> impl Iterator<Item = BlobId> {
        self.program.package.into_iter().chain(self.attachments.blobs())
    }

    /// Returns the version of the assignment that placed this slot.
    pub const fn assignment(&self) -> AssignmentVersion {
        self.placement.version
    }

    /// Carries over peer addresses, incarnations and certificates from the previous state where this one lacks them.
    ///
    /// A new leader does not know them yet, and that must not break connections. A slot in `lost` advances to its next
    /// incarnation.
    pub fn carry_over(&mut self, before: &Self, lost: &BTreeSet<SlotId>) {
        if before.program.topology != self.program.topology {
            return;
        }
        for (slot, address) in self.upgrade.iter_mut().flat_map(|part| &mut part.others) {
            let known = before.upgrade.iter().flat_map(|part| &part.others).find(|(known, _)| known == slot);
            if let (None, Some((_, known))) = (&address, known) {
                address.clone_from(known);
            }
        }
        for (slot, peer) in &mut self.placement.slots {
            let known = before.placement.slots.get(slot).filter(|known| known.incarnation > peer.incarnation);
            if let Some(known) = known {
                peer.incarnation = known.incarnation;
                peer.address.clone_from(&known.address);
                // Clearing the address ensures that the incarnation advances only once.
                if lost.contains(slot) && peer.address.take().is_some() {
                    peer.incarnation = known.incarnation.map(SlotIncarnation::next);
                }
            }
            if let Some(known) = before.certificates.get(slot) {
                self.certificates.entry(slot.clone()).or_insert(*known);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use squall_types::cluster::Peer;

    use super::*;

    fn desired_slot(topology: &str, incarnation: Option<u64>, address: &str) -> DesiredSlot {
        let peer = Peer {
            incarnation: incarnation.map(SlotIncarnation::new),
            address: incarnation.map(|_| address.to_owned()),
            ..Peer::default()
        };
        let slot = SlotId { worker: "w".parse().unwrap(), number: 0 };
        DesiredSlot {
            program: Program {
                topology: topology.parse().unwrap(),
                version: TopologyVersion::new(1),
                package: None,
                shape: 0,
                executors: BTreeSet::new(),
            },
            active: true,
            description: String::new(),
            placement: Placement::new(AssignmentVersion::new(1), [(slot, peer)].into()),
            certificates: BTreeMap::new(),
            isolated: None,
            upgrade: None,
            latest: None,
            attachments: Attachments::default(),
            store_id: 0,
            has_secrets: false,
            log_level: String::new(),
        }
    }

    fn address(wanted: &DesiredSlot) -> Option<&str> {
        wanted.placement.slots.values().next().unwrap().address.as_deref()
    }

    #[test]
    fn peer_address_is_kept_until_a_newer_one_arrives() {
        let before = desired_slot("t", Some(3), "old:1");
        for (now, found) in [
            (desired_slot("t", None, ""), Some("old:1")),
            (desired_slot("t", Some(2), "older:1"), Some("old:1")),
            (desired_slot("t", Some(3), "moved:1"), Some("moved:1")),
            (desired_slot("t", Some(4), "new:1"), Some("new:1")),
            (desired_slot("other", None, ""), None),
        ] {
            let mut now = now;
            now.carry_over(&before, &BTreeSet::new());
            assert_eq!(address(&now), found);
        }
    }

    #[test]
    fn a_lost_incarnation_advances_only_once() {
        let incarnation_of = |wanted: &DesiredSlot| {
            wanted.placement.slots.values().next().unwrap().incarnation.map(SlotIncarnation::get)
        };
        let mut known = desired_slot("t", Some(3), "old:1");
        let lost: BTreeSet<SlotId> = known.placement.slots.keys().cloned().collect();
        for _ in 0..2 {
            let mut now = desired_slot("t", None, "");
            now.carry_over(&known, &lost);
            assert_eq!((incarnation_of(&now), address(&now)), (Some(4), None));
            known = now;
        }
        let mut next = desired_slot("t", Some(4), "new:1");
        next.carry_over(&known, &lost);
        assert_eq!((incarnation_of(&next), address(&next)), (Some(4), Some("new:1")));
    }

    #[test]
    fn peer_certificate_is_kept_until_replaced() {
        let slot = SlotId { worker: "w".parse().unwrap(), number: 0 };
        let known = |byte: Option<u8>| DesiredSlot {
            certificates: byte.map(|byte| (slot.clone(), Fingerprint::from_bytes([byte; 32]))).into_iter().collect(),
            ..desired_slot("t", Some(1), "a:1")
        };
        for (now, found) in [(known(None), known(Some(1))), (known(Some(2)), known(Some(2)))] {
            let mut now = now;
            now.carry_over(&known(Some(1)), &BTreeSet::new());
            assert_eq!(now, found);
        }
        let mut gone = known(None);
        gone.placement.slots.clear();
        gone.carry_over(&known(Some(1)), &BTreeSet::new());
        assert!(gone.certificates.is_empty(), "the slot has left the topology");
    }

    #[test]
    fn desired_slot_round_trips_through_json() {
        let mut wanted = desired_slot("t", Some(3), "a:1");
        let slots: Vec<_> = wanted.placement.slots.keys().cloned().collect();
        wanted.certificates = slots.into_iter().map(|slot| (slot, Fingerprint::from_bytes([7; 32]))).collect();
        let text = serde_json::to_string(&wanted).unwrap();
        assert_eq!(serde_json::from_str::<DesiredSlot>(&text).unwrap(), wanted);
    }

    #[test]
    fn state_versions_order_by_epoch_then_revision() {
        let age = |epoch, revision| StateVersion { epoch: Epoch::new(epoch), revision: Revision::new(revision) };
        assert!(age(2, 1) > age(1, 900) && age(1, 2) > age(1, 1));
    }
}
