//! The result of splitting a plan into immediate assignments and live migrations.

use std::collections::BTreeMap;

use squall_control::Assignment;
use squall_types::cluster::TopologyName;

/// The changes to propose for a plan.
#[derive(Debug, Default)]
pub(super) struct Decisions {
    /// Assignments that take effect immediately.
    pub now: BTreeMap<TopologyName, Assignment>,
    /// Assignments that migrate running executors.
    pub moves: BTreeMap<TopologyName, Assignment>,
    /// An immediate assignment only handles lost executors, and a migration to the plan's goal must follow it.
    pub interim: bool,
    /// Another plan is needed after this one.
    pub again: bool,
}
