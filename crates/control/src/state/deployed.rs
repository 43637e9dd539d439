//! A deployed topology and its version history.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use squall_types::ComponentId;
use squall_types::cluster::{
    AssignmentVersion, BlobId, Revision, SlotId, TopologyName, TopologyVersion, UnixMillis, UserName,
};
use squall_types::topology::Resources;
use squall_types::topology::settings::GUARANTEES;

use crate::{Assignment, Lifecycle, Options, Refusal, Shape, Spread};

/// The number of retained versions of a topology, including the current one.
pub const MAX_RETAINED_VERSIONS: usize = 10;

/// A topology that the cluster runs.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Deployed {
    pub(super) name: TopologyName,
    pub(super) lifecycle: Lifecycle,
    /// The revision of the last change by an operator.
    pub(super) revision: Revision,
    /// The retained versions before `current`, oldest first.
    pub(super) earlier: Vec<Version>,
    pub(super) current: Version,
    pub(super) options: Options,
    pub(super) parallelism: BTreeMap<ComponentId, Spread>,
    /// The revision of a pending request for an even spread.
    pub(super) evenly_since: Option<Revision>,
    /// The highest assignment version of any topology that was removed before this one was submitted.
    pub(super) base_assignment: AssignmentVersion,
    pub(super) assignment: Option<Arc<Assignment>>,
    /// The effective topology and its executors, derived from the other fields.
    #[serde(skip)]
    pub(super) shape: Arc<Shape>,
}

/// One version of a topology, as it was submitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The version number.
    pub version: TopologyVersion,
    /// The revision of the submission.
    pub revision: Revision,
    /// The time of the submission.
    pub submitted_at: UnixMillis,
    /// The submitting user, or `None` for an internal command.
    pub submitted_by: Option<UserName>,
    /// The topology's JSON description.
    pub description: Arc<str>,
    /// The topology's program.
    pub package: Option<BlobId>,
    /// Overrides for the description's settings.
    pub config: BTreeMap<String, String>,
    /// The placement options as submitted.
    pub options: Options,
}

#[derive(Deserialize)]
struct Encoded {
    name: TopologyName,
    lifecycle: Lifecycle,
    revision: Revision,
    earlier: Vec<Version>,
    current: Version,
    options: Options,
    parallelism: BTreeMap<ComponentId, Spread>,
    evenly_since: Option<Revision>,
    base_assignment: AssignmentVersion,
    assignment: Option<Arc<Assignment>>,
}

impl<'de> Deserialize<'de> for Deployed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let encoded = Encoded::deserialize(deserializer)?;
        let shape = encoded.current.shape(&encoded.name, &encoded.parallelism).map_err(D::Error::custom)?;
        Ok(Self {
            shape: Arc::new(shape),
            name: encoded.name,
            lifecycle: encoded.lifecycle,
            revision: encoded.revision,
            earlier: encoded.earlier,
            current: encoded.current,
            options: encoded.options,
            parallelism: encoded.parallelism,
            evenly_since: encoded.evenly_since,
            base_assignment: encoded.base_assignment,
            assignment: encoded.assignment,
        })
    }
}

impl Version {
    pub(super) fn shape(
        &self,
        name: &TopologyName,
        parallelism: &BTreeMap<ComponentId, Spread>,
    ) -> Result<Shape, Refusal> {
        Shape::new(name, &self.description, &self.config, parallelism)
    }
}

impl Deployed {
    /// Returns the topology's name.
    pub fn name(&self) -> &TopologyName {
        &self.name
    }

    /// Returns the lifecycle state.
    pub fn lifecycle(&self) -> Lifecycle {
        self.lifecycle
    }

    /// Returns the revision of the last change by an operator, which is compared with a command's expected revision.
    /// New assignments do not change it.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the version that should run.
    pub fn current(&self) -> &Version {
        &self.current
    }

    /// Returns the retained versions, from the oldest to the current one.
    pub fn versions(&self) -> impl DoubleEndedIterator<Item = &Version> {
        self.earlier.iter().chain([&self.current])
    }

    /// Returns the version `to` for a rollback, or the previous version if `to` is `None`.
    ///
    /// # Errors
    /// Fails if that version is not a retained earlier version.
    pub fn earlier_version(&self, to: Option<TopologyVersion>) -> Result<&Version, Refusal> {
        let wanted = |version: &&Version| to.is_none_or(|to| version.version == to);
        self.earlier.iter().rev().find(wanted).ok_or_else(|| {
            let current = self.current.version;
            let oldest = self.earlier.first().unwrap_or(&self.current).version;
            let version = to.unwrap_or_else(|| TopologyVersion::new(current.get().saturating_sub(1)));
            Refusal::UnknownVersion { name: self.name.clone(), version, oldest, current }
        })
    }

    /// Returns the placement options, including changes made by rebalances.
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Returns the executor and task counts set by rebalances.
    pub fn parallelism(&self) -> &BTreeMap<ComponentId, Spread> {
        &self.parallelism
    }

    /// Returns the revision of a pending request for an even spread. The request is cleared when a plan computed at or
    /// after that revision takes effect.
    pub fn evenly_since(&self) -> Option<Revision> {
        self.evenly_since
    }

    /// Returns a component's task count, or `None` if the component does not exist.
    pub fn tasks(&self, id: &ComponentId) -> Option<u32> {
        self.shape.checked().components().iter().find(|it| it.id == *id).map(|it| it.tasks)
    }

    /// Returns the effective topology and its executors.
    pub fn shape(&self) -> &Arc<Shape> {
        &self.shape
    }

    /// Returns `true` if this version takes checkpoints.
    pub fn has_checkpoints(&self) -> bool {
        self.shape.checked().topology().checkpoints.is_some()
    }

    /// Returns `true` if a component has keyed state that exists only in its processes.
    pub fn has_unsaved_state(&self) -> bool {
        !self.has_checkpoints() && self.shape.checked().components().iter().any(|it| !it.keeps.is_empty())
    }

    /// Returns `true` if the leader restarts this version to give it a new value of a secret.
    pub fn restarts_for_secrets(&self) -> bool {
        self.has_checkpoints() || self.can_restart()
    }

    /// Returns `true` if this version recovers all its state and rows after a restart.
    pub fn can_restart(&self) -> bool {
        let guarantees = GUARANTEES.get(&self.shape.checked().topology().config).unwrap_or_default();

        // Only a pipeline states its guarantees. A program without checkpoints can keep state anywhere.
        let is_stateless = !guarantees.is_empty() && !self.has_unsaved_state();
        (self.has_checkpoints() || is_stateless) && guarantees.values().all(|it| it.level != "best effort")
    }

    /// Returns `true` for a pipeline that [leaves its placement to the cluster](crate::Origin::is_compact).
    pub fn is_compact(&self) -> bool {
        self.shape.origin().is_some_and(|origin| origin.is_compact)
    }

    /// Returns the resources that each executor of a component reserves. A compact pipeline reserves only an idle
    /// process, through its first component.
    pub fn needs(&self, component: usize) -> Resources {
        let checked = self.shape.checked();
        match self.is_compact() {
            false => checked.component(component).resources,
            true if checked.topological_order().first() == Some(&component) => {
                Resources { cpu_percent: 1, memory_mib: 32 }
            }
            true => Resources { cpu_percent: 0, memory_mib: 0 },
        }
    }

    /// Returns the most slots that the planner may give this version.
    pub fn slot_limit(&self) -> Option<u32> {
        let highest_parallelism = self.shape.checked().components().iter().map(|it| it.parallelism).max();
        self.options.max_slots.or(highest_parallelism.filter(|_| self.is_compact()))
    }

    /// Returns the current assignment, or `None` if the topology has never been assigned.
    pub fn assignment(&self) -> Option<&Arc<Assignment>> {
        self.assignment.as_ref()
    }

    /// Returns the version that the next assignment must name as its parent.
    pub fn parent(&self) -> AssignmentVersion {
        self.assignment.as_ref().map_or(self.base_assignment, |assignment| assignment.version)
    }

    /// Returns a number that distinguishes this topology from earlier ones of the same name, so that their slots cannot
    /// access its cells. It is the same for all versions, and changes when masters are restored or recovered.
    pub fn store_id(&self) -> u64 {
        self.base_assignment.get()
    }

    /// Returns `true` if the assignment matches the current version and executors. Otherwise the topology needs a new
    /// plan.
    pub fn is_assignment_current(&self) -> bool {
        self.is_finished()
            || self.assignment.as_ref().is_some_and(|it| {
                let executors = self.shape.executors();
                it.topology == self.current.version
                    && it.places.len() + it.unplaced.len() == executors.len()
                    && executors.keys().all(|executor| it.has(executor))
            })
    }

    /// Returns `true` if the current version has reached the end of its input, and has given up its slots.
    pub fn is_finished(&self) -> bool {
        self.assignment.as_ref().is_some_and(|it| it.is_empty() && it.topology == self.current.version)
    }

    /// Returns `true` if the topology came from a full backup, and has not been activated since.
    pub fn is_restored(&self) -> bool {
        self.lifecycle == Lifecycle::Restored
    }

    /// Returns `true` unless the topology has finished, or waits for its activation after a restore.
    pub fn needs_slots(&self) -> bool {
        !self.is_finished() && !self.is_restored()
    }

    /// Returns the slot of each placed executor. A slot appears once for each executor in it.
    pub fn slots(&self) -> impl Iterator<Item = &SlotId> {
        self.assignment.iter().flat_map(|assignment| assignment.places.values())
    }
}
