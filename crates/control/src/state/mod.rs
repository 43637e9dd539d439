//! The replicated state machine. Submodules implement the commands.

mod apply;
mod assign;
mod blobs;
mod bucket;
mod cells;
mod clock;
mod compatibility;
mod deployed;
mod fencing;
mod killed;
mod members;
mod migrations;
mod nodes;
mod read;
mod recovery;
mod registry;
mod restore;
mod rollouts;
mod scaling;
mod secrets;
mod shadows;
mod tokens;
mod topologies;
mod upgrades;
mod workers;

use std::collections::BTreeMap;

use serde::ser::SerializeTuple as _;
use serde::{Deserialize, Deserializer, Serialize};
use squall_types::cluster::{
    AssignmentVersion, BlobId, ClusterId, Epoch, FeatureLevel, RaftId, Revision, SlotId, TopologyName, UnixMillis,
    WorkerName,
};

use crate::log::EventLog;
use crate::registry::Bucket;
use crate::requests::Requests;
use crate::token::{Scopes, Tokens};
use crate::{Command, EventKind, Refusal, Supported};

pub use apply::{Outcome, Reply};
pub use blobs::{Blob, UNUSED_BLOB_RETENTION};
pub use cells::Cell;
pub(crate) use cells::Cells;
pub use compatibility::takes_over;
pub use deployed::{Deployed, MAX_RETAINED_VERSIONS, Version};
pub(crate) use fencing::SlotHistory;
pub use killed::HeadSummary;
pub use members::{Member, RaftMember};
pub use migrations::Migration;
pub use read::Counts;
pub use recovery::NewEpoch;
pub(crate) use registry::Registry;
pub use restore::Heads;
pub(crate) use rollouts::Rollouts;
pub(crate) use scaling::Scalings;
pub use scaling::{Decided, Scaling};
pub(crate) use upgrades::Upgrades;
pub use upgrades::{Stage, StandbyVersion};
pub use workers::{Admin, Quarantine, Worker};

/// The initial data of a cluster, identical on all founding masters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seed {
    /// The cluster's ID.
    pub cluster: ClusterId,
    /// The initial cluster time.
    pub at: UnixMillis,
    /// The feature level that all founding members support.
    pub level: FeatureLevel,
    /// The founding members.
    pub members: BTreeMap<RaftId, RaftMember>,
}

/// The replicated cluster state. At a given revision, it is byte-identical on every master.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct State {
    cluster: ClusterId,
    epoch: Epoch,
    level: FeatureLevel,
    /// The revision of the last applied entry.
    revision: Revision,
    /// The cluster time: the latest timestamp from a leader. Only [`Command::RewindClock`] sets it back.
    now: UnixMillis,
    topologies: BTreeMap<TopologyName, Deployed>,
    /// The highest assignment version of any removed topology. New topologies start above it, so that a removed
    /// topology's slots cannot be mistaken for those of a new topology with the same name.
    retired: AssignmentVersion,
    workers: BTreeMap<WorkerName, Worker>,
    members: BTreeMap<RaftId, Member>,
    blobs: BTreeMap<BlobId, Blob>,
    tokens: Tokens,
    requests: Requests,
    events: EventLog,
    /// The migrations in progress. Encoded as an optional trailing section, which builds before level 4 cannot read.
    #[serde(skip)]
    changes: BTreeMap<TopologyName, Migration>,
    /// The upgrade state. Encoded as an optional section after the migrations, which builds before level 5 cannot read.
    #[serde(skip)]
    upgrades: Upgrades,
    /// The slot history for fencing. Encoded as an optional section after the upgrades.
    #[serde(skip)]
    slot_history: SlotHistory,
    /// The masters' store. Written after the slot history unless it is empty, as it always is before level 6.
    #[serde(skip)]
    cells: Cells,
    /// The autoscaling records. Written after the cells unless there are none, as is always so before level 8.
    #[serde(skip)]
    scalings: Scalings,
    /// Written after the autoscaling records unless it is empty, as it always is before level 9.
    #[serde(skip)]
    registry: Registry,
    /// Written after the registry unless there are none, as is always so before level 10.
    #[serde(skip)]
    rollouts: Rollouts,
    /// Written after the roll-outs if there is one, which is never so before level 11. From level 12, that section is an
    /// optional bucket and the tokens' results, and is written if there is either.
    #[serde(skip)]
    bucket: Option<Bucket>,
    /// The owner of each slot, derived from the assignments.
    #[serde(skip)]
    slots: BTreeMap<SlotId, TopologyName>,
}

/// The main section of an encoded state, without derived fields and trailing sections.
#[derive(Deserialize)]
struct Encoded {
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
        let encoded = Encoded::deserialize(deserializer)?;
        let slots =
            encoded.topologies.iter().flat_map(|(name, it)| it.slots().map(|slot| (slot.clone(), name.clone())));
        Ok(Self {
            slots: slots.collect(),
            cluster: encoded.cluster,
            epoch: encoded.epoch,
            level: encoded.level,
            revision: encoded.revision,
            now: encoded.now,
            topologies: encoded.topologies,
            retired: encoded.retired,
            workers: encoded.workers,
            members: encoded.members,
            blobs: encoded.blobs,
            tokens: encoded.tokens,
            requests: encoded.requests,
            events: encoded.events,
            changes: BTreeMap::new(),
            upgrades: Upgrades::default(),
            slot_history: SlotHistory::default(),
            cells: Cells::new(),
            scalings: Scalings::new(),
            registry: Registry::default(),
            rollouts: Rollouts::new(),
            bucket: None,
        })
    }
}

impl State {
    /// Creates the initial state of a cluster.
    pub fn new(seed: Seed) -> Self {
        let level = seed.level.max(Supported::OLDEST);
        let member = |(id, membership): (RaftId, RaftMember)| (id, Member::new(membership, level));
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
            slot_history: SlotHistory::default(),
            cells: Cells::new(),
            scalings: Scalings::new(),
            registry: Registry::default(),
            rollouts: Rollouts::new(),
            bucket: None,
            slots: BTreeMap::new(),
        }
    }

    /// Returns the trailing sections to encode, up to the last non-empty one.
    pub(crate) fn trailing_sections(&self) -> Option<TrailingSections<'_>> {
        let Self { changes, upgrades, slot_history, cells, scalings, registry, rollouts, bucket, .. } = self;
        let rollouts = (!rollouts.is_empty() || self.has_last_section()).then_some(rollouts);
        let registry = (!registry.is_empty() || rollouts.is_some()).then_some(registry);
        let scalings = (!scalings.is_empty() || registry.is_some()).then_some(scalings);
        let cells = (!cells.is_empty() || scalings.is_some()).then_some(cells);
        let slot_history = (!slot_history.is_empty() || cells.is_some()).then_some(slot_history);
        let upgrades = (!upgrades.is_empty() || slot_history.is_some()).then_some(upgrades);
        (!changes.is_empty() || upgrades.is_some()).then_some(TrailingSections {
            changes,
            upgrades,
            slot_history,
            cells,
            scalings,
            registry,
            rollouts,
            bucket: bucket.as_ref(),
            scopes: (self.level >= Supported::RESULT_TOKENS && self.has_last_section()).then(|| self.tokens.scopes()),
        })
    }

    fn has_last_section(&self) -> bool {
        self.bucket.is_some() || self.tokens.iter().any(|(_, token)| !token.results.is_empty())
    }

    /// Adds the decoded last section, before all others. Returns `false` if the state cannot have it.
    pub(crate) fn add_last_section(&mut self, bucket: Option<Bucket>, scopes: Scopes) -> bool {
        self.bucket = bucket;
        self.level >= Supported::LARGE_FILES && self.tokens.add_scopes(scopes) && self.has_last_section()
    }

    /// Adds the decoded roll-outs, after all other sections. Returns `false` if they contradict the rest of the state.
    pub(crate) fn add_rollouts(&mut self, rollouts: Rollouts) -> bool {
        self.rollouts = rollouts;
        let is_canonical = !self.rollouts.is_empty() || self.has_last_section();
        self.level >= Supported::SECRET_TRIALS && is_canonical && self.rollouts_are_consistent()
    }

    /// Adds decoded trailing sections. Returns `false` if they are not canonical or contradict the rest of the state.
    pub(crate) fn add_trailing_sections(
        &mut self,
        changes: BTreeMap<TopologyName, Migration>,
        upgrades: Option<Upgrades>,
        slot_history: Option<SlotHistory>,
        cells: Option<Cells>,
        scalings: Option<Scalings>,
        registry: Option<Registry>,
    ) -> bool {
        // The last section that was written is never empty.
        let is_canonical = match (&cells, &slot_history, &upgrades) {
            (Some(cells), _, _) => !cells.is_empty(),
            (None, Some(slot_history), _) => !slot_history.is_empty(),
            (None, None, Some(upgrades)) => !upgrades.is_empty(),
            (None, None, None) => !changes.is_empty(),
        };
        let is_canonical = scalings.as_ref().map_or(is_canonical, |scalings| !scalings.is_empty());
        let is_canonical =
            registry.as_ref().map_or(is_canonical, |registry| !registry.is_empty()) || self.has_last_section();

        self.registry = registry.unwrap_or_default();
        (self.cells, self.scalings) = (cells.unwrap_or_default(), scalings.unwrap_or_default());
        (self.changes, self.upgrades, self.slot_history) =
            (changes, upgrades.unwrap_or_default(), slot_history.unwrap_or_default());
        let names: Vec<_> = self.changes.keys().chain(self.upgrades.standbys.keys()).cloned().collect();
        names.iter().for_each(|name| self.claim_slots(name));
        is_canonical
            && self.slot_history.is_canonical()
            && self.cells_are_consistent()
            && self.slot_history.names().chain(self.scalings.keys()).all(|name| self.topologies.contains_key(name))
            && self.migrations_are_consistent()
            && self.upgrades_are_consistent()
    }

    /// Checks that all members support a command, so that the leader may propose it. [`State::apply`] makes the same
    /// check. Any build that supports the cluster's feature level can therefore read the state, whichever build wrote
    /// the log.
    ///
    /// # Errors
    /// Fails if the command requires a higher feature level than the cluster has.
    pub fn may_propose(&self, command: &Command) -> Result<(), Refusal> {
        self.require_level(command.level())
    }

    /// Checks that the cluster has reached a feature level.
    ///
    /// # Errors
    /// Fails if some master may not support `needed`.
    pub fn require_level(&self, needed: FeatureLevel) -> Result<(), Refusal> {
        let current = self.level;
        if needed <= current { Ok(()) } else { Err(Refusal::NeedsHigherLevel { needed, current }) }
    }

    /// Clears the deduplication cache. This is an injected bug for simulations to detect.
    #[cfg(feature = "planted")]
    pub fn forget_requests(&mut self) {
        self.requests = Requests::default();
    }
}

/// The optional trailing sections of an encoded state.
pub(crate) struct TrailingSections<'s> {
    changes: &'s BTreeMap<TopologyName, Migration>,
    upgrades: Option<&'s Upgrades>,
    slot_history: Option<&'s SlotHistory>,
    cells: Option<&'s Cells>,
    scalings: Option<&'s Scalings>,
    registry: Option<&'s Registry>,
    rollouts: Option<&'s Rollouts>,
    bucket: Option<&'s Bucket>,
    scopes: Option<Scopes>,
}

impl Serialize for TrailingSections<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Postcard writes the elements of a tuple one after another, without their number.
        let mut sections = serializer.serialize_tuple(8)?;
        sections.serialize_element(self.changes)?;
        self.upgrades.iter().try_for_each(|it| sections.serialize_element(it))?;
        self.slot_history.iter().try_for_each(|it| sections.serialize_element(it))?;
        self.cells.iter().try_for_each(|it| sections.serialize_element(it))?;
        self.scalings.iter().try_for_each(|it| sections.serialize_element(it))?;
        self.registry.iter().try_for_each(|it| sections.serialize_element(it))?;
        self.rollouts.iter().try_for_each(|it| sections.serialize_element(it))?;
        match (self.bucket, &self.scopes) {
            (bucket, Some(scopes)) => sections.serialize_element(&(bucket, scopes))?,
            (Some(bucket), None) => sections.serialize_element(bucket)?,
            (None, None) => {}
        }
        sections.end()
    }
}

/// The result of a command handler: a reply and events, or a refusal.
type CommandResult = Result<(Reply, Vec<EventKind>), Refusal>;
