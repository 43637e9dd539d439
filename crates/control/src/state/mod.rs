//! The replicated state machine. Submodules implement the commands.

mod apply;
mod assign;
mod blobs;
mod cells;
mod clock;
mod compatibility;
mod deployed;
mod fencing;
mod members;
mod migrations;
mod read;
mod recovery;
mod tokens;
mod topologies;
mod upgrades;
mod workers;

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};
use squall_types::cluster::{
    AssignmentVersion, BlobId, ClusterId, Epoch, FeatureLevel, RaftId, Revision, SlotId, TopologyName, UnixMillis,
    WorkerName,
};

use crate::log::EventLog;
use crate::requests::Requests;
use crate::token::Tokens;
use crate::{Command, EventKind, Refusal, Supported};

pub use apply::{Outcome, Reply};
pub use blobs::{Blob, UNUSED_BLOBS_KEPT};
pub(crate) use cells::Cells;
pub use cells::{Cell, CellScope};
pub use compatibility::takes_over;
pub use deployed::{Deployed, VERSIONS_KEPT, Version};
pub(crate) use fencing::SlotHistory;
pub use members::{Member, RaftMember};
pub use migrations::Change;
pub use read::Counts;
pub use recovery::NewEpoch;
pub(crate) use upgrades::Upgrades;
pub use upgrades::{Stage, StandbyVersion};
pub use workers::{Admin, Quarantine, Worker};

/// The initial data of a cluster, identical on all founding masters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seed {
    /// The cluster.
    pub cluster: ClusterId,
    /// The state's time from the start.
    pub at: UnixMillis,
    /// The feature level that all first members understand.
    pub level: FeatureLevel,
    /// The first members.
    pub members: BTreeMap<RaftId, RaftMember>,
}

/// Everything that the masters have decided. The same on each of them at the same revision, to the byte.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct State {
    cluster: ClusterId,
    epoch: Epoch,
    level: FeatureLevel,
    /// The place in the log of the last command that was applied.
    revision: Revision,
    /// The latest time that a leader stamped. Only [`Command::RewindClock`] sets it back.
    now: UnixMillis,
    topologies: BTreeMap<TopologyName, Deployed>,
    /// The highest assignment of any topology that was forgotten. New topologies begin above it, so that no slot of a topology that is
    /// gone can be taken for one of a newer topology of the same name.
    retired: AssignmentVersion,
    workers: BTreeMap<WorkerName, Worker>,
    members: BTreeMap<RaftId, Member>,
    blobs: BTreeMap<BlobId, Blob>,
    tokens: Tokens,
    requests: Requests,
    events: EventLog,
    /// Changes of where executors are. Written behind the rest, where there are any: builds of before level 4 know of none.
    #[serde(skip)]
    changes: BTreeMap<TopologyName, Change>,
    /// Versions beside topologies. Written behind the changes, where there are any: builds of before level 5 know of none.
    #[serde(skip)]
    upgrades: Upgrades,
    /// Where slots have begun anew, and which lives they have run. Written behind the upgrades, where there are any.
    #[serde(skip)]
    begun: SlotHistory,
    /// The masters' store. Written after the slot history unless it is empty, as it always is before level 6.
    #[serde(skip)]
    cells: Cells,
    /// Whose each slot is. Follows from the assignments.
    #[serde(skip)]
    slots: BTreeMap<SlotId, TopologyName>,
}

/// The state as it is written: all but what follows from the rest.
#[derive(Deserialize)]
struct Written {
    cluster: ClusterId,
    epoch: Epoch,
    level: FeatureLevel,
    revision: Revision,
    now: UnixMillis,
    topologies: BTreeMap<TopologyName, Deployed>,
    retired: AssignmentVersion,
    workers: BTreeMap<WorkerName, Worker>,
    members: BTreeMap<RaftId, Member>,
    blobs: BTreeMap<BlobId, Blob>,
    tokens: Tokens,
    requests: Requests,
    events: EventLog,
}

impl<'de> Deserialize<'de> for State {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let written = Written::deserialize(deserializer)?;
        let slots =
            written.topologies.iter().flat_map(|(name, it)| it.slots().map(|slot| (slot.clone(), name.clone())));
        Ok(Self {
            slots: slots.collect(),
            cluster: written.cluster,
            epoch: written.epoch,
            level: written.level,
            revision: written.revision,
            now: written.now,
            topologies: written.topologies,
            retired: written.retired,
            workers: written.workers,
            members: written.members,
            blobs: written.blobs,
            tokens: written.tokens,
            requests: written.requests,
            events: written.events,
            changes: BTreeMap::new(),
            upgrades: Upgrades::default(),
            begun: SlotHistory::default(),
            cells: Cells::new(),
        })
    }
}

impl State {
    /// The state of a cluster that is born.
    pub fn new(seed: Seed) -> Self {
        let level = seed.level.max(Supported::OLDEST);
        let member = |(id, seat): (RaftId, RaftMember)| (id, Member::new(seat, level));
        Self {
            cluster: seed.cluster,
            epoch: Epoch::new(1),
            level,
            revision: Revision::ZERO,
            now: seed.at,
            topologies: BTreeMap::new(),
            retired: AssignmentVersion::ZERO,
            workers: BTreeMap::new(),
            members: seed.members.into_iter().map(member).collect(),
            blobs: BTreeMap::new(),
            tokens: Tokens::default(),
            requests: Requests::default(),
            events: EventLog::default(),
            changes: BTreeMap::new(),
            upgrades: Upgrades::default(),
            begun: SlotHistory::default(),
            cells: Cells::new(),
            slots: BTreeMap::new(),
        }
    }

    /// What is written behind the rest.
    pub(crate) fn later(&self) -> Option<Later<'_>> {
        let Self { changes, upgrades, begun, cells, .. } = self;
        let cells = (!cells.is_empty()).then_some(cells);
        let begun = (!begun.is_empty() || cells.is_some()).then_some(begun);
        let upgrades = (!upgrades.is_empty() || begun.is_some()).then_some(upgrades);
        (!changes.is_empty() || upgrades.is_some()).then_some(Later { changes, upgrades, begun, cells })
    }

    /// Takes what was written behind the rest. Whether it fits.
    pub(crate) fn with_later(
        &mut self,
        changes: BTreeMap<TopologyName, Change>,
        upgrades: Option<Upgrades>,
        begun: Option<SlotHistory>,
        cells: Option<Cells>,
    ) -> bool {
        // The last section that was written is never empty.
        let is_canonical = match (&cells, &begun, &upgrades) {
            (Some(cells), _, _) => !cells.is_empty(),
            (None, Some(begun), _) => !begun.is_empty(),
            (None, None, Some(upgrades)) => !upgrades.is_empty(),
            (None, None, None) => !changes.is_empty(),
        };
        self.cells = cells.unwrap_or_default();
        (self.changes, self.upgrades, self.begun) = (changes, upgrades.unwrap_or_default(), begun.unwrap_or_default());
        let names: Vec<_> = self.changes.keys().chain(self.upgrades.beside.keys()).cloned().collect();
        names.iter().for_each(|name| self.claim_slots(name));
        is_canonical
            && self.begun.is_canonical()
            && self.cells_fit()
            && self.begun.names().all(|name| self.topologies.contains_key(name))
            && self.changes_fit()
            && self.upgrades_fit()
    }

    /// Whether a leader may propose a command: all members understand it. To apply one comes to the same answer, so that what a state holds is
    /// known to every build of its level, whoever wrote its log.
    ///
    /// # Errors
    /// If the command came with a later feature level than the cluster has.
    pub fn may_propose(&self, command: &Command) -> Result<(), Refusal> {
        self.require_level(command.level())
    }

    /// Checks that the cluster has reached a feature level.
    ///
    /// # Errors
    /// Fails if some master may not support `needed`.
    pub fn require_level(&self, needed: FeatureLevel) -> Result<(), Refusal> {
        let current = self.level;
        if needed <= current { Ok(()) } else { Err(Refusal::NotYetKnown { needed, current }) }
    }

    /// Forgets which requests were run: a bug, for simulations to find.
    #[cfg(feature = "planted")]
    pub fn forget_requests(&mut self) {
        self.requests = Requests::default();
    }
}

/// What is written behind the rest of a state.
pub(crate) struct Later<'s> {
    changes: &'s BTreeMap<TopologyName, Change>,
    upgrades: Option<&'s Upgrades>,
    begun: Option<&'s SlotHistory>,
    cells: Option<&'s Cells>,
}

impl Serialize for Later<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (self.upgrades, self.begun, self.cells) {
            (None, _, _) => self.changes.serialize(serializer),
            (Some(upgrades), None, _) => (self.changes, upgrades).serialize(serializer),
            (Some(upgrades), Some(begun), None) => (self.changes, upgrades, begun).serialize(serializer),
            (Some(upgrades), Some(begun), Some(cells)) => (self.changes, upgrades, begun, cells).serialize(serializer),
        }
    }
}

/// What applying a command came to.
type Done = Result<(Reply, Vec<EventKind>), Refusal>;
