//! A hook that observes every row and root of a slot. The test kit uses it.

use std::fmt::Debug;
use std::sync::Arc;

use squall_engine::ledger::Outcome;
use squall_types::{Schema, TaskId, Value};

/// Observes every emitted row and every settled root, on the thread where that happens.
///
/// It does not see the discarded rows of a failed call. Times are nanoseconds on the slot's clock.
pub trait Tap: Debug + Send + Sync {
    /// A task has emitted a row, which is about to be routed.
    fn emitted(&self, task: TaskId, schema: &Arc<Schema>, values: &[Value], at_ns: u64);

    /// A task has reached the barrier of a checkpoint. All its rows from before the barrier have been seen.
    fn barrier(&self, task: TaskId, checkpoint: u64) {
        let _ = (task, checkpoint);
    }

    /// A tracked root of a spout task, opened at `emitted_ns`, has ended.
    fn settled(&self, task: TaskId, outcome: Outcome, emitted_ns: u64) {
        let _ = (task, outcome, emitted_ns);
    }
}
