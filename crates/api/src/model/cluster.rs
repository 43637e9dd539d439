//! The cluster, its daemons and its events.

use schemars::JsonSchema;
use serde::Serialize;
use squall_proto::v1;

use super::all;
use crate::names::{master_role, optional_utc, utc, worker_liveness};

/// The health of a cluster or one of its parts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// Working.
    Green,
    /// Degraded.
    Amber,
    /// Not working.
    Red,
    /// Not reported, or added by a newer release.
    #[default]
    Unknown,
}

impl From<v1::Health> for Health {
    fn from(health: v1::Health) -> Self {
        match health {
            v1::Health::Green => Self::Green,
            v1::Health::Amber => Self::Amber,
            v1::Health::Red => Self::Red,
            v1::Health::Unspecified => Self::Unknown,
        }
    }
}

/// A health issue.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Concern {
    /// The severity.
    pub health: Health,
    /// The affected object, such as `topology word-count`.
    pub subject: String,
    /// The error code, or empty.
    pub code: String,
    /// The description of the issue.
    pub cause: String,
    /// A command or action that fixes it.
    pub next_step: String,
    /// Whether this issue is a consequence. Its cause is the nearest earlier issue in the list for which this is
    /// `false`.
    pub consequence: bool,
}

impl From<&v1::Concern> for Concern {
    fn from(it: &v1::Concern) -> Self {
        Self {
            health: it.health().into(),
            subject: it.subject.clone(),
            code: it.code.clone(),
            cause: it.cause.clone(),
            next_step: it.next_step.clone(),
            consequence: it.consequence,
        }
    }
}

/// The cluster's health and size.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Status {
    /// The cluster's ID.
    pub cluster_id: String,
    /// The worst health of any part.
    pub health: Health,
    /// The leader's name, or empty if there is none.
    pub leader: String,
    /// The master that answered.
    pub answered_by: String,
    /// The masters have no quorum, so the data may be out of date.
    pub stale: bool,
    /// The position in the replicated log.
    pub revision: u64,
    /// The Raft term.
    pub term: u64,
    /// The cluster epoch, which increases with each restore.
    pub epoch: u64,
    /// The cluster's feature level.
    pub feature_level: u64,
    /// The number of masters.
    pub masters: u32,
    /// The number of reachable masters.
    pub masters_alive: u32,
    /// The number of workers.
    pub workers: u32,
    /// The number of live workers.
    pub workers_alive: u32,
    /// The number of topologies.
    pub topologies: u32,
    /// The number of executors.
    pub executors: u32,
    /// The number of executors that have a slot.
    pub executors_placed: u32,
    /// The number of assigned slots.
    pub slots: u32,
    /// The number of slots with a running process.
    pub slots_running: u32,
    /// Health issues: the most severe first, and each cause before its consequences.
    pub concerns: Vec<Concern>,
}

impl From<&v1::StatusResponse> for Status {
    fn from(it: &v1::StatusResponse) -> Self {
        Self {
            cluster_id: it.cluster_id.clone(),
            health: it.health().into(),
            leader: it.leader.clone(),
            answered_by: it.answered_by.clone(),
            stale: it.stale,
            revision: it.revision,
            term: it.term,
            epoch: it.epoch,
            feature_level: it.feature_level,
            masters: it.masters,
            masters_alive: it.masters_alive,
            workers: it.workers,
            workers_alive: it.workers_alive,
            topologies: it.topologies,
            executors: it.executors,
            executors_placed: it.executors_placed,
            slots: it.slots,
            slots_running: it.slots_running,
            concerns: all(&it.concerns),
        }
    }
}

/// An amount of CPU and memory.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Resources {
    /// The CPU, in hundredths of a core.
    pub cpu_percent: u32,
    /// Mebibytes of memory.
    pub memory_mib: u64,
}

impl From<&v1::Resources> for Resources {
    fn from(it: &v1::Resources) -> Self {
        Self { cpu_percent: it.cpu_percent, memory_mib: it.memory_mib }
    }
}

/// Measured use of a machine.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Usage {
    /// Hundredths of a core, over the last few seconds.
    pub cpu_percent: u32,
    /// Resident memory. Pages that processes share are divided among them.
    pub memory_bytes: u64,
    /// The size of state files and logs.
    pub disk_bytes: u64,
}

impl From<&v1::Usage> for Usage {
    fn from(it: &v1::Usage) -> Self {
        Self { cpu_percent: it.cpu_percent, memory_bytes: it.memory_bytes, disk_bytes: it.disk_bytes }
    }
}

/// The measured use of a worker, and the room that its machine has left.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct WorkerUsage {
    /// The use of the daemon and all its slots.
    #[serde(flatten)]
    pub total: Usage,
    /// The memory that is available to new processes.
    pub memory_available_bytes: u64,
    /// The free space of the file system that holds the data directory.
    pub disk_available_bytes: u64,
    /// The size of that file system.
    pub disk_size_bytes: u64,
}

impl From<&v1::WorkerUsage> for WorkerUsage {
    fn from(it: &v1::WorkerUsage) -> Self {
        Self {
            total: (&it.total.unwrap_or_default()).into(),
            memory_available_bytes: it.memory_available_bytes,
            disk_available_bytes: it.disk_available_bytes,
            disk_size_bytes: it.disk_size_bytes,
        }
    }
}

/// A worker daemon.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Worker {
    /// The worker's name.
    pub name: String,
    /// `alive`, `suspect`, `cut-off`, `dead`, `left` or `unknown`.
    pub state: &'static str,
    /// The worker gets no new executors.
    pub draining: bool,
    /// The availability zone.
    pub zone: String,
    /// Tags that components can require.
    pub tags: Vec<String>,
    /// The daemon's address.
    pub address: String,
    /// The number of slots.
    pub slots: u32,
    /// The number of assigned slots.
    pub slots_used: u32,
    /// The resources that the worker offers.
    pub capacity: Resources,
    /// The resources that its executors reserve.
    pub used: Resources,
    /// The measured use. Null if the worker is not connected, or cannot measure it.
    pub usage: Option<WorkerUsage>,
    /// The daemon's release. Empty if it is not connected, or older than 0.4.
    pub release: String,
    /// The number of executors.
    pub executors: u32,
    /// Increases with each restart of the daemon.
    pub incarnation: u64,
    /// The age of the last heartbeat.
    pub silent_ms: u64,
    /// The end of a quarantine, in RFC 3339.
    pub quarantined_until: Option<String>,
    /// The operating system and CPU architecture. Empty if the worker has not reported them.
    pub platform: String,
    /// The revision of the last change.
    pub revision: u64,
}

impl From<&v1::Worker> for Worker {
    fn from(it: &v1::Worker) -> Self {
        Self {
            name: it.name.clone(),
            state: worker_liveness(it.state),
            draining: it.admin() == v1::WorkerAdmin::Draining,
            zone: it.zone.clone(),
            tags: it.tags.clone(),
            address: it.address.clone(),
            slots: it.slots,
            slots_used: it.slots_used,
            capacity: (&it.capacity.unwrap_or_default()).into(),
            used: (&it.used.unwrap_or_default()).into(),
            usage: it.usage.as_ref().map(WorkerUsage::from),
            release: it.release.clone(),
            executors: it.executors,
            incarnation: it.incarnation,
            platform: it.platform.clone(),
            silent_ms: it.silent_ms,
            quarantined_until: optional_utc(it.quarantined_until_ms),
            revision: it.revision,
        }
    }
}

/// A master daemon.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Master {
    /// The master's name.
    pub name: String,
    /// The Raft ID, in hexadecimal.
    pub raft_id: String,
    /// The gRPC address.
    pub address: String,
    /// `leader`, `follower`, `learner` or `unknown`.
    pub role: &'static str,
    /// The leader can reach it.
    pub alive: bool,
    /// The last revision that it has applied.
    pub applied: u64,
    /// The number of committed entries that it lacks.
    pub lag: u64,
    /// The highest feature level that the master supports.
    pub feature_level: u64,
    /// The number of packages that it lacks.
    pub missing_blobs: u32,
    /// The number of checkpoint files that it has failed to store.
    pub missing_checkpoint_files: u32,
}

impl From<&v1::Master> for Master {
    fn from(it: &v1::Master) -> Self {
        Self {
            name: it.name.clone(),
            raft_id: it.raft_id.clone(),
            address: it.address.clone(),
            role: master_role(it.role),
            alive: it.alive,
            applied: it.applied,
            lag: it.lag,
            feature_level: it.feature_level,
            missing_blobs: it.missing_blobs,
            missing_checkpoint_files: it.missing_checkpoint_files,
        }
    }
}

/// An entry of the cluster's event log.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Event {
    /// The revision that caused it. Several events can share one.
    pub revision: u64,
    /// The time, in RFC 3339.
    pub at: String,
    /// The kind, such as `worker-dead`.
    pub kind: String,
    /// The affected object, such as `worker node-1`.
    pub subject: String,
    /// A description.
    pub text: String,
    /// The user who caused it, or empty.
    pub actor: String,
    /// The address of the request, or empty.
    pub origin: String,
    /// The ID of the request, or empty.
    pub request_id: String,
}

impl From<&v1::Event> for Event {
    fn from(it: &v1::Event) -> Self {
        Self {
            revision: it.revision,
            at: utc(it.at_ms),
            kind: it.kind.clone(),
            subject: it.subject.clone(),
            text: it.text.clone(),
            actor: it.actor.clone(),
            origin: it.origin.clone(),
            request_id: it.request_id.clone(),
        }
    }
}
