//! Topologies, their versions and their placement.

use schemars::JsonSchema;
use serde::Serialize;
use squall_proto::v1;

use super::{Concern, Health, Usage, all};
use crate::names::{optional_utc, slot_state, topology_state, utc};

/// A topology's state and size.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct TopologySummary {
    /// The topology's name.
    pub name: String,
    /// `active`, `inactive`, `finished`, `restored`, `killed` or `unknown`.
    pub state: &'static str,
    /// The topology's health.
    pub health: Health,
    /// The current version.
    pub version: u64,
    /// The revision of the last change.
    pub revision: u64,
    /// The number of components.
    pub components: u32,
    /// The number of executors.
    pub executors: u32,
    /// The number of tasks.
    pub tasks: u32,
    /// The number of executors that have a slot.
    pub placed: u32,
    /// The number of workers that run it.
    pub workers: u32,
    /// The time of submission, in RFC 3339.
    pub submitted_at: String,
    /// The submitting user, or empty.
    pub submitted_by: String,
    /// The release of Squall that runs a pipeline. Empty for other programs.
    pub release: String,
    /// The label that a pipeline was applied with, or empty.
    pub group: String,
    /// The measured use of its slots. Null until they report.
    pub usage: Option<Usage>,
    /// The cluster has the pipeline's text, so it can be edited.
    pub has_text: bool,
}

impl From<&v1::TopologySummary> for TopologySummary {
    fn from(it: &v1::TopologySummary) -> Self {
        Self {
            name: it.name.clone(),
            state: topology_state(it.state),
            health: it.health().into(),
            version: it.version,
            revision: it.revision,
            components: it.components,
            executors: it.executors,
            tasks: it.tasks,
            placed: it.placed,
            workers: it.workers,
            submitted_at: utc(it.submitted_at_ms),
            submitted_by: it.submitted_by.clone(),
            release: it.release.clone(),
            group: it.group.clone(),
            usage: it.usage.as_ref().map(Usage::from),
            has_text: it.has_text,
        }
    }
}

/// The effect of a crash on a sink's output.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Guarantee {
    /// The sink's name.
    pub sink: String,
    /// `exactly once`, `at least once` or `best effort`.
    pub level: String,
    /// The reasons for the level, and its limits.
    pub reasons: Vec<String>,
}

impl From<&v1::SinkGuarantee> for Guarantee {
    fn from(it: &v1::SinkGuarantee) -> Self {
        Self { sink: it.sink.clone(), level: it.level.clone(), reasons: it.reasons.clone() }
    }
}

/// A slot on a worker.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Slot {
    /// The worker's name.
    pub worker: String,
    /// The slot's number on that worker.
    pub number: u32,
}

impl From<&v1::Slot> for Slot {
    fn from(it: &v1::Slot) -> Self {
        Self { worker: it.worker.clone(), number: it.number }
    }
}

/// An executor and its placement.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Executor {
    /// The executor's component.
    pub component: String,
    /// The executor's first task.
    pub first_task: u32,
    /// The executor's last task, inclusive.
    pub last_task: u32,
    /// The executor's slot, unless it is unplaced.
    pub slot: Option<Slot>,
    /// The reason that it is unplaced.
    pub reason: Option<Concern>,
}

impl From<&v1::Executor> for Executor {
    fn from(it: &v1::Executor) -> Self {
        Self {
            component: it.component.clone(),
            first_task: it.first_task,
            last_task: it.last_task,
            slot: it.slot.as_ref().map(Slot::from),
            reason: it.reason.as_ref().map(Concern::from),
        }
    }
}

/// A slot's process.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct SlotStatus {
    /// The slot.
    pub slot: Option<Slot>,
    /// `unheard`, `starting`, `running`, `stopping`, `exited`, `waiting` or `kept`.
    pub state: &'static str,
    /// The process ID, or 0.
    pub pid: u32,
    /// The address on which it accepts tuples.
    pub address: String,
    /// Increases with each restart.
    pub incarnation: u64,
    /// The number of consecutive failures.
    pub failures: u32,
    /// The assignment that it runs.
    pub assignment_version: u64,
    /// Details, such as the reason that it is not running.
    pub text: String,
    /// The measured use. Null until the worker has measured the process.
    pub usage: Option<Usage>,
}

impl From<&v1::SlotStatus> for SlotStatus {
    fn from(it: &v1::SlotStatus) -> Self {
        Self {
            slot: it.slot.as_ref().map(Slot::from),
            state: slot_state(it),
            pid: it.pid,
            address: it.address.clone(),
            incarnation: it.incarnation,
            failures: it.failures,
            assignment_version: it.assignment_version,
            text: it.text.clone(),
            usage: it.usage.as_ref().map(Usage::from),
        }
    }
}

/// The standby version of a topology during an upgrade.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Upgrade {
    /// The standby version.
    pub version: u64,
    /// `prepare`, `drain`, `hand`, `wait` or `return`.
    pub stage: String,
    /// The start of the stage, in RFC 3339.
    pub since: String,
    /// The time at which the old version stops, if known.
    pub ends_at: Option<String>,
    /// The standby version's processes.
    pub slots: Vec<SlotStatus>,
    /// The standby version's executors.
    pub executors: Vec<Executor>,
    /// Set while the new version replays the history.
    pub rebuild: Option<RebuildProgress>,
}

/// The progress of a rebuild beside the running version.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct RebuildProgress {
    /// The records and stored rows that it has read.
    pub read: u64,
    /// The number that it has yet to read, as far as it knows.
    pub left: u64,
    /// The rows that sinks would write at the switch, once that is known.
    pub writes: Option<u64>,
    /// The keys that they would delete, once that is known.
    pub deletions: Option<u64>,
    /// Whether the input arrives as fast as the rebuild reads it.
    pub cannot_catch_up: bool,
}

impl From<&v1::ShadowStats> for RebuildProgress {
    fn from(it: &v1::ShadowStats) -> Self {
        Self {
            read: it.read,
            left: it.left,
            writes: (it.rounds > 0).then_some(it.writes),
            deletions: (it.rounds > 0).then_some(it.deletions),
            cannot_catch_up: it.cannot_catch_up,
        }
    }
}

impl From<&v1::Beside> for Upgrade {
    fn from(it: &v1::Beside) -> Self {
        Self {
            version: it.version,
            stage: it.stage().as_str_name().trim_start_matches("STAGE_").to_lowercase(),
            since: utc(it.since_ms),
            ends_at: optional_utc(it.ends_at_ms),
            rebuild: it.shadow.as_ref().map(RebuildProgress::from),
            slots: all(&it.slots),
            executors: all(&it.executors),
        }
    }
}

/// A version of a topology.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Version {
    /// The version number.
    pub version: u64,
    /// This version is running.
    pub current: bool,
    /// The SHA-256 of its package.
    pub package: String,
    /// The release of Squall that runs a pipeline. Empty for other programs.
    pub release: String,
    /// The revision that created it.
    pub revision: u64,
    /// The time of submission, in RFC 3339.
    pub submitted_at: String,
    /// The submitting user, or empty.
    pub submitted_by: String,
}

impl From<&v1::TopologyVersion> for Version {
    fn from(it: &v1::TopologyVersion) -> Self {
        Self {
            version: it.version,
            current: it.current,
            package: it.package.clone(),
            release: it.release.clone(),
            revision: it.revision,
            submitted_at: utc(it.submitted_at_ms),
            submitted_by: it.submitted_by.clone(),
        }
    }
}

/// The retained versions of a topology.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Versions {
    /// The versions.
    pub versions: Vec<Version>,
    /// The masters have no quorum, so the data may be out of date.
    pub stale: bool,
}

impl From<&v1::VersionsResponse> for Versions {
    fn from(it: &v1::VersionsResponse) -> Self {
        Self { versions: all(&it.versions), stale: it.stale }
    }
}

/// A planned change in an executor's placement.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Move {
    /// The executor's topology.
    pub topology: String,
    /// The executor's component.
    pub component: String,
    /// The executor's first task.
    pub first_task: u32,
    /// The executor's last task, inclusive.
    pub last_task: u32,
    /// The executor's current slot, if any.
    pub from: Option<Slot>,
    /// The executor's new slot, if any.
    pub to: Option<Slot>,
    /// The reason for the move.
    pub reason: String,
}

impl From<&v1::Move> for Move {
    fn from(it: &v1::Move) -> Self {
        Self {
            topology: it.topology.clone(),
            component: it.component.clone(),
            first_task: it.first_task,
            last_task: it.last_task,
            from: it.from.as_ref().map(Slot::from),
            to: it.to.as_ref().map(Slot::from),
            reason: it.reason.clone(),
        }
    }
}
