//! Finds executors that a plan leaves unplaced although a worker could take them.

use squall_types::cluster::{ExecutorId, WorkerName};

use super::usage::{ClusterUsage, Demand};
use super::{Assignments, Violation, counted_slots, is_draining};

/// Finds executors that are unplaced or on a draining worker after the plan, although a worker could take them. Reports
/// one executor for each component, because the others have the same requirements.
pub(super) fn needlessly_unplaced(after: &Assignments<'_>, usage: &ClusterUsage<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for (name, assignment) in after {
        let Some(topology) = usage.input.topologies.get(*name) else { continue };
        let waits = |id: &&ExecutorId| match assignment.places.get(*id) {
            Some(slot) => is_draining(usage.input, &slot.worker),
            None => assignment.unplaced.contains_key(*id),
        };
        let may_open = counted_slots(usage.input, assignment.places.values()).len() < topology.ceiling();
        for component in &topology.components {
            let Some(executor) = component.executors.iter().find(waits) else { continue };
            let can_take =
                |worker: &&WorkerName| usage.can_take(name, topology, Demand::of(component), worker, may_open);
            let place = usage.input.workers.keys().find(can_take);
            found.extend(
                place.map(|worker| Violation::UnnecessarilyUnplaced((*name).clone(), *executor, worker.clone())),
            );
        }
    }
    found
}
