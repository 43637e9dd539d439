//! Invariants that must hold at every step, under any fault. They use only the state that masters expose, and know
//! nothing of their implementation or of injected bugs.

mod agreement;
mod chain;
mod durable;
mod liveness;
mod log;
mod packages;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use squall_control::plan::WorkerStatus;
use squall_control::{Assignment, Event, Migration};
use squall_types::cluster::{AssignmentVersion, BlobId, RaftId, SlotId, TopologyName, WorkerName};

use self::agreement::Agreement;
use self::chain::Chain;
pub use self::durable::Durable;
use self::liveness::Liveness;
pub use self::liveness::ProbeReport;
use self::log::Log;
pub use self::packages::packages;
use self::steps::Steps;

/// A snapshot of one running master.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Seen {
    /// The master's index.
    pub master: usize,
    /// The incarnation of its process, which rises at each start.
    pub process_number: u64,
    pub cluster: u64,
    pub raft_id: u64,
    pub term: u64,
    pub leads: bool,
    pub commit: u64,
    pub applied: u64,
    /// The Raft ids of the voters that it knows.
    pub voters: Vec<u64>,
    /// The workers' statuses, if it is the leader.
    pub workers: Option<BTreeMap<WorkerName, WorkerStatus>>,
    /// The changes to its state since the last snapshot, if there are any.
    pub fresh: Option<StateChanges>,
}

/// The changes to a master's state since it was last inspected.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StateChanges {
    pub revision: u64,
    /// The hash of the whole state, if it was computed.
    pub digest: Option<u64>,
    /// The new events.
    pub events: Vec<Event>,
    /// Each topology's current assignment.
    pub assignments: Vec<(TopologyName, Arc<Assignment>)>,
    /// The migrations in progress.
    pub changes: Vec<(TopologyName, Migration)>,
    /// The masters that the index lists for each package.
    pub packages: Vec<(BlobId, BTreeSet<RaftId>)>,
}

/// The description of a violated invariant.
pub type Violation = String;

/// All invariants of the masters.
#[derive(Debug, Default)]
pub struct Invariants {
    log: Log,
    agreement: Agreement,
    chain: Chain,
    liveness: Liveness,
    steps: Steps,
}

impl Invariants {
    /// Checks all running masters after a step.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn step(&mut self, now: Duration, masters: &[Seen]) -> Result<(), Violation> {
        masters.iter().try_for_each(|seen| {
            self.log.see(seen)?;
            self.liveness.see(now, seen)?;
            seen.fresh.iter().try_for_each(|fresh| {
                self.agreement.see(seen.master, fresh)?;
                self.chain.see(seen.master, fresh)?;
                self.steps.see(fresh)
            })
        })
    }

    /// Checks a revision at which a client's change was acknowledged.
    pub fn acknowledged(&mut self, revision: u64) -> Result<(), Violation> {
        self.log.acknowledged(revision)
    }

    /// Records a successful probe that was reported to a leader.
    pub fn record_probe(&mut self, probe_report: ProbeReport) {
        self.liveness.record_probe(probe_report);
    }

    /// Records that a slot has completed the step of this assignment.
    pub fn taken(&mut self, slot: SlotId, topology: TopologyName, version: AssignmentVersion) {
        self.steps.taken(slot, topology, version);
    }

    /// Records that a fault affects a worker or its network.
    pub fn disturbed(&mut self, now: Duration, worker: &WorkerName) {
        self.liveness.disturbed(now, worker);
    }

    /// Returns all events, in order.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.agreement.events()
    }
}

#[cfg(test)]
mod tests;
