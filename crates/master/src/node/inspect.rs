//! Exposes a master's internal state to simulations.

use std::collections::BTreeMap;

use squall_control::State;
use squall_control::plan::WorkerStatus;
use squall_raft::Status;
use squall_types::cluster::WorkerName;

use super::Node;

impl Node {
    /// Returns the Raft status, or `None` before the master has a cluster.
    pub fn log(&self) -> Option<Status> {
        self.formed.get().map(|core| core.log.status().borrow().clone())
    }

    /// Reads the replicated state, or returns `None` before the master has a cluster.
    pub fn read<T>(&self, read: impl FnOnce(&State) -> T) -> Option<T> {
        self.formed.get().map(|core| read(&core.read()))
    }

    /// Returns each worker's liveness status, or `None` if this master is not the leader.
    pub fn workers(&self) -> Option<BTreeMap<WorkerName, WorkerStatus>> {
        let leading = self.formed.get()?.leading.borrow().clone()?;
        let workers = leading.liveness.borrow();
        Some(workers.iter().map(|(name, view)| (name.clone(), view.status)).collect())
    }
}
