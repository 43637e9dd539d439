//! Disaster recovery: starts a new cluster epoch from a backup or a surviving master's disk.
//!
//! Workers that still follow the old epoch must see every decision of the new epoch as newer, and identifiers must not
//! collide between epochs. The recovering master does not know the decisions that were made after the backup, whether
//! by lost masters or in another epoch. The new epoch's number and its counters therefore start at the current time in
//! microseconds. No epoch uses more than one counter value per microsecond, so these values are higher than all earlier
//! ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use squall_types::cluster::{AssignmentVersion, BlobId, Epoch, RaftId, RequestId, Revision, UnixMillis, UserName};

use super::{RaftMember, State};
use crate::command::{Command, Envelope};
use crate::{Assignment, Line, RecoveryKind};

/// The minimum gap between a new epoch and the highest known counter. It matters only if the clock is behind.
const MIN_EPOCH_GAP: u64 = 1_000_000;

/// The parameters of a new cluster epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewEpoch {
    /// The kind of recovery.
    pub by: RecoveryKind,
    /// The wall-clock time.
    pub at: UnixMillis,
    /// Random bits that make the request ID unique.
    pub random: u128,
    /// The requesting user, if known.
    pub actor: Option<UserName>,
    /// The origin of the request.
    pub origin: Line,
    /// The new Raft ID and membership entry of the epoch's only initial master.
    pub master: (RaftId, RaftMember),
    /// The packages on the initial master's disk.
    pub packages: BTreeSet<BlobId>,
    /// The latest epoch known to the cluster's other masters.
    pub latest_epoch: Epoch,
}

impl State {
    /// Starts a new epoch with a single master, and with revisions and assignment versions that no earlier epoch can
    /// have used.
    ///
    /// The epoch is the number of microseconds since 1970, or higher if a known counter requires it. Revisions and
    /// assignment versions continue from the same number. Restoring a backup from before the last recovery therefore
    /// still starts a newer epoch.
    #[must_use]
    pub fn into_new_epoch(mut self, new_epoch: NewEpoch) -> Self {
        self.now = self.now.max(new_epoch.at);
        let first = self.first_number(&new_epoch);
        let NewEpoch { by, random, actor, origin, master: (id, membership), packages, .. } = new_epoch;
        self.members_changed(Revision::new(first), &BTreeMap::from([(id, membership)]));
        for package in packages {
            if let Some(blob) = self.blobs.get_mut(&package) {
                blob.held_by.insert(id);
            }
        }
        // No backup has the files of these checkpoints.
        if by == RecoveryKind::Restored {
            self.registry.killed.clear();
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

    /// Returns the new epoch's first number. The clock has millisecond resolution, so random microseconds distinguish
    /// epochs that start in the same millisecond.
    fn first_number(&self, new_epoch: &NewEpoch) -> u64 {
        let random_micros = u64::try_from(new_epoch.random % 1_000).expect("a small number");
        let time = self.now.get().saturating_mul(1_000).saturating_add(random_micros);
        let assigned = self.topologies.values().map(|it| it.parent().get()).max().unwrap_or(0);
        let known = [self.epoch.get(), new_epoch.latest_epoch.get(), self.revision.get(), self.retired.get(), assigned];
        time.max(known.into_iter().max().unwrap_or(0).saturating_add(MIN_EPOCH_GAP))
    }

    /// Reissues every assignment unchanged at `version`, which is higher than any that an earlier epoch can have used.
    fn retire_assignments(&mut self, version: AssignmentVersion) {
        self.retired = version;
        // Drop all migrations and upgrades, because their progress is unknown after a recovery.
        self.changes.clear();
        self.end_upgrades();
        for deployed in self.topologies.values_mut() {
            deployed.base_assignment = version;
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
