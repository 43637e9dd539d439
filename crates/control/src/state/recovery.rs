//! Disaster recovery: starts a new cluster epoch from a backup or a surviving master's disk.
//!
//! Workers that still follow the old epoch must see every decision of the new epoch as newer, and identifiers must not
//! collide between epochs. Decisions made after the backup, by lost masters or in an intervening epoch, are unknown
//! here. The epoch number is therefore derived from its start time, and so are the counters that order its decisions:
//! one value per microsecond, which is more than any epoch uses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use squall_types::cluster::{AssignmentVersion, BlobId, Epoch, RaftId, RequestId, Revision, UnixMillis, UserName};

use super::{RaftMember, State};
use crate::command::{Command, Envelope};
use crate::{Assignment, Line, RecoveryKind};

/// How far a life begins at least beyond all that is known: that counts only where the clock is behind.
const APART: u64 = 1_000_000;

/// The parameters of a new cluster epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewEpoch {
    /// What it comes from.
    pub by: RecoveryKind,
    /// The wall time.
    pub at: UnixMillis,
    /// Random bits that no other request has.
    pub random: u128,
    /// Who wants it, if that is known.
    pub actor: Option<UserName>,
    /// Where it was done.
    pub origin: Line,
    /// The one master that it begins with: its disk's new life, and its seat.
    pub master: (RaftId, RaftMember),
    /// The packages that this master has on its disk.
    pub packages: BTreeSet<BlobId>,
    /// The latest life that other masters of the cluster know of.
    pub heard: Epoch,
}

impl State {
    /// The same cluster in its next life: a new epoch, one master, and revisions and assignments that no earlier life can have had.
    ///
    /// The epoch is the number of microseconds since 1970, or higher if more is known to have been; revisions and assignments go on from the
    /// same number. So a backup that is older than the last rebirth begins a newer life all the same.
    #[must_use]
    pub fn reborn(mut self, birth: NewEpoch) -> Self {
        self.now = self.now.max(birth.at);
        let first = self.first_number(&birth);
        let NewEpoch { by, random, actor, origin, master: (id, seat), packages, .. } = birth;
        self.members_changed(Revision::new(first), &BTreeMap::from([(id, seat)]));
        for package in packages {
            if let Some(blob) = self.blobs.get_mut(&package) {
                blob.held_by.insert(id);
            }
        }
        self.retire_assignments(AssignmentVersion::new(first));
        self.epoch = Epoch::new(first - 1);
        let envelope = Envelope {
            request: RequestId::new(self.now, random),
            at: self.now,
            actor,
            origin: Some(origin),
            expected: None,
            command: Command::BeginEpoch(by),
        };
        self.apply(self.revision.next(), &envelope);
        self
    }

    /// What the new life is numbered from. Clocks tell milliseconds: chance tells those apart that begin in the same one.
    fn first_number(&self, birth: &NewEpoch) -> u64 {
        let chance = u64::try_from(birth.random % 1_000).expect("a small number");
        let time = self.now.get().saturating_mul(1_000).saturating_add(chance);
        let assigned = self.topologies.values().map(|it| it.parent().get()).max().unwrap_or(0);
        let known = [self.epoch.get(), birth.heard.get(), self.revision.get(), self.retired.get(), assigned];
        time.max(known.into_iter().max().unwrap_or(0).saturating_add(APART))
    }

    /// Takes assignments over as new ones: with the same content, and this version, which is above all that there can have been.
    fn retire_assignments(&mut self, version: AssignmentVersion) {
        self.retired = version;
        // Nobody knows how far those had come.
        self.changes.clear();
        self.end_upgrades();
        for deployed in self.topologies.values_mut() {
            deployed.born_after = version;
            deployed.assignment = deployed.assignment.take().map(|it| {
                let parent = it.version;
                Arc::new(Assignment { version, parent, ..Arc::unwrap_or_clone(it) })
            });
        }
        self.slots.clear();
        let names: Vec<_> = self.topologies.keys().cloned().collect();
        names.iter().for_each(|name| self.claim_slots(name));
    }
}
