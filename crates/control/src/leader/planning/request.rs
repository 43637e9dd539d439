//! Defines a request to run the planner, and its results. The leader's host runs the planner on another thread.

use squall_types::cluster::{Revision, WorkerName};

use super::decisions::Blocked;
use super::rules::violations;
use crate::State;
use crate::leader::workers::Workers;
use crate::plan::{self, Input, Move, Plan, Stuck};

/// A snapshot of the cluster to plan for.
#[derive(Debug)]
pub struct PlanRequest {
    pub(super) input: Input,
    pub(super) workers: Workers,
    pub(super) revision: Revision,
}

impl PlanRequest {
    /// Computes a plan and checks it. For thousands of workers, this takes seconds.
    pub fn run(self) -> CheckedPlan {
        let plan = plan::plan(&self.input);
        CheckedPlan { violations: violations(&self.input, &plan), plan, request: self }
    }
}

/// A plan and the placement rules that it violates. A plan with any violation is not applied.
#[derive(Debug)]
pub struct CheckedPlan {
    pub(super) request: PlanRequest,
    pub(super) plan: Plan,
    pub(super) violations: Vec<String>,
}

impl CheckedPlan {
    /// Returns the executors that the plan places, moves or removes.
    pub fn moves(&self) -> &[Move] {
        &self.plan.moves
    }

    /// Describes the violated rules.
    pub fn violations(&self) -> &[String] {
        &self.violations
    }
}

/// The way in which a run of the planner ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanOutcome {
    /// The plan violated a placement rule.
    Refused,
    /// There was nothing to propose.
    Unchanged,
    /// Commands were proposed, but another plan must follow.
    Stale,
    /// All commands were applied.
    Committed,
}

/// The results of the latest plan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlannerStatus {
    /// The sequence number of the last request for a plan that has been handled.
    pub handled: u64,
    /// The placement rules that the plan violated.
    pub violations: Vec<String>,
    /// The executors that cannot leave a draining worker.
    pub stuck: Vec<Stuck>,
    /// The topologies that wait for each other's slots.
    pub blocked: Vec<Blocked>,
    /// Whether a worker had not reported since the election. The plan took it to be full, but it may have room.
    pub is_provisional: bool,
}

impl PlannerStatus {
    /// Returns `true` if no more executors will leave a worker: it has none, or they cannot be placed elsewhere.
    pub fn is_settled(&self, state: &State, worker: &WorkerName) -> bool {
        state.slots_on(worker).all(|(slot, name)| {
            let stays = self.stuck.iter().any(|it| it.topology == *name && it.slot == *slot)
                || self.blocked.iter().any(|it| it.topology == *name);
            stays && !self.is_provisional && state.migration(name).is_none()
        })
    }
}
