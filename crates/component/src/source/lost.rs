//! Makes the loss of a source's input last in the status, unless the pipeline has chosen to skip it.

use squall_types::rejected::RECORDS_LOSSES;

use crate::api::SpoutContext;
use crate::health::Severity;
use crate::rejected::TaskKeeper;

/// Records the input that one task of a source has lost. It can be cloned and used from any thread.
#[derive(Clone, Debug)]
pub struct LostInput {
    needs_acceptance: bool,
    /// Set in a cluster.
    keeper: Option<TaskKeeper>,
}

impl LostInput {
    /// Creates the recorder of a task.
    pub fn new(context: &SpoutContext<'_>) -> Self {
        let needs_acceptance = RECORDS_LOSSES.get(context.config()) == Some(true);
        Self { needs_acceptance, keeper: context.info.task_keeper().filter(|task| !task.keeper().is_local()) }
    }

    /// Records the loss of at least `records` records. Returns the severity of the issue that the task must raise.
    pub fn record(&self, records: u64) -> Severity {
        match &self.keeper {
            _ if !self.needs_acceptance => Severity::Amber,
            // The masters report the stored loss in red. An issue of the task would outlast its acceptance.
            Some(keeper) => {
                keeper.lose_input(records);
                Severity::Amber
            }
            None => Severity::Red,
        }
    }
}
