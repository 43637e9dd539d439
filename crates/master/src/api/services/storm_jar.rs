//! The rules for topologies that run a Storm jar.
//!
//! Java components divide their work by task ID, and keep their state on the heap, where it cannot move.

use squall_control::{Deployed, Lifecycle, Rebalance};
use squall_types::codes;
use squall_types::topology::settings::STORM_JAR;

use crate::api::fault::{Answer, Fault};

/// Returns `true` if the current version runs a Storm jar.
pub(super) fn runs(topology: &Deployed) -> bool {
    STORM_JAR.is_set(&topology.shape().checked().topology().config)
}

/// Fails if the topology runs a Storm jar, which cannot `change` in this way.
pub(super) fn refuse(topology: &Deployed, change: &str, next_step: &str) -> Answer<()> {
    if !runs(topology) {
        return Ok(());
    }

    let cause = format!("{} runs a Storm jar, and cannot {change}", topology.name());
    Err(Fault::new(tonic::Code::FailedPrecondition, codes::BAD_REQUEST, cause, next_step))
}

/// Refuses to move the executors of a jar whose spouts are running. A JVM that loses a task restarts, and would lose the
/// tuples that reach it meanwhile.
pub(super) fn require_pause(topology: &Deployed, rebalance: &Rebalance) -> Answer<()> {
    // A mistyped component has a refusal of its own.
    let components = topology.shape().checked().components();
    let is_valid = rebalance.parallelism.keys().all(|name| components.iter().any(|it| it.id == *name));
    if topology.lifecycle() != Lifecycle::Active || !is_valid {
        return Ok(());
    }

    let next_step = "use `squall rebalance`, which pauses the spouts first; or deactivate the topology, wait for its message \
                     timeout, and activate it after the rebalance";
    refuse(topology, "be rebalanced while its spouts run", next_step)
}
