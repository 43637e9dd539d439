//! The evidence that a worker keeps a topology from making progress. The leader's host derives it from metrics.

use std::collections::BTreeMap;

use squall_types::ServerAddress;
use squall_types::cluster::{TopologyName, WorkerName};

/// A kind of fault that keeps a slot from working.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The worker's disk is full, or cannot be written.
    Disk,
    /// The slot's process keeps failing, or the worker cannot start it.
    Start,
    /// The worker's slot cannot reach a slot on this other worker.
    Link(WorkerName),
    /// A component cannot connect to this server, whose address means the same on every worker.
    Unreachable(ServerAddress),
    /// A server answers a component with an error, which it would on any worker.
    Refused,
    /// A component keeps retrying, and nothing shows whether its worker is at fault.
    Server,
}

/// A fault that one of a topology's slots reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Symptom {
    /// The slot's worker.
    pub worker: WorkerName,
    /// The kind of fault.
    pub fault: Fault,
    /// A description for operators.
    pub cause: String,
}

/// The condition of one topology.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diagnosis {
    /// The faults that its slots report.
    pub symptoms: Vec<Symptom>,
    /// A counter that changes while the topology gets work done despite its symptoms.
    pub progress: u64,
    /// Whether all its slots run, and their connectors have tried to open.
    pub is_up: bool,
    /// Whether a restart of the slots with symptoms loses neither state nor rows.
    pub can_restart: bool,
}

/// Diagnoses by topology.
pub type Diagnoses = BTreeMap<TopologyName, Diagnosis>;
