//! Health reports from components: problems that they retry, and fatal errors.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use squall_types::{ComponentId, TaskId};
use tokio::sync::watch;

/// The text metric that holds a component's first fatal error.
pub const FATAL_METRIC: &str = "squall.fatal";
/// Longer causes are truncated to this many bytes.
const LONGEST: usize = 1 << 10;

/// A problem that a task currently reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    pub task: TaskId,
    pub fatal: bool,
    pub cause: String,
}

/// Identifies a reporter by lane, task and serial number. Serial 0 holds the fatal error of a dropped reporter.
type ReporterId = (u16, TaskId, u64);

#[derive(Debug, Default)]
struct State {
    /// The live reporters and their reports.
    reports: BTreeMap<ReporterId, Option<Report>>,
    serial: u64,
    first_fatal: Option<String>,
}

/// The reports of one component's tasks in a slot.
#[derive(Debug, Default)]
pub(crate) struct HealthBoard {
    state: Mutex<State>,
    /// Set to `true` at the first fatal error. All components of a slot share it.
    failed: watch::Sender<bool>,
}

impl HealthBoard {
    pub fn new(failed: watch::Sender<bool>) -> Self {
        Self { state: Mutex::default(), failed }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates a reporter for a task.
    pub fn reporter(self: &Arc<Self>, component: ComponentId, lane: u16, task: TaskId) -> HealthReporter {
        let mut state = self.lock();
        state.serial += 1;
        let id = (lane, task, state.serial);
        state.reports.insert(id, None);
        HealthReporter(Arc::new(Handle { board: self.clone(), component, id }))
    }

    /// Withdraws the reports of a task that has left the lane, and ignores its later ones.
    pub fn retire(&self, lane: u16, task: TaskId) {
        self.lock().reports.retain(|id, _| (id.0, id.1) != (lane, task));
    }

    /// Returns the first current fatal error, or else the first current problem.
    pub fn worst(&self) -> Option<Report> {
        self.lock().reports.values().flatten().min_by_key(|report| !report.fatal).cloned()
    }

    /// Returns the current fatal errors of a lane's tasks.
    pub fn fatal_errors(&self, lane: u16) -> Vec<(TaskId, String)> {
        let state = self.lock();
        let reports = state.reports.iter().filter(|(id, _)| id.0 == lane).filter_map(|(_, report)| report.as_ref());
        reports.filter(|report| report.fatal).map(|report| (report.task, report.cause.clone())).collect()
    }

    /// Returns the first fatal error, even if it was cleared since.
    pub fn first_fatal(&self) -> Option<String> {
        self.lock().first_fatal.clone()
    }
}

#[derive(Debug)]
struct Handle {
    board: Arc<HealthBoard>,
    component: ComponentId,
    id: ReporterId,
}

impl Drop for Handle {
    fn drop(&mut self) {
        let mut state = self.board.lock();
        if let Some(fatal) = state.reports.remove(&self.id).flatten().filter(|report| report.fatal) {
            state.reports.insert((self.id.0, self.id.1, 0), Some(fatal));
        }
    }
}

/// Tells operators that a task cannot do its work, and why. It can be cloned and used from any thread.
///
/// A reporter and its clones hold one report at a time, and each change is logged once. In a cluster, `squall status`
/// and `squall why` show the component and the cause. A problem ends when it is cleared or its reporter is dropped.
#[derive(Clone, Debug)]
pub struct HealthReporter(Arc<Handle>);

impl HealthReporter {
    /// Reports a problem that the task is retrying, such as an unreachable server. The cluster's status turns amber.
    pub fn problem(&self, cause: &str) {
        self.report(cause, false);
    }

    /// Reports an error that needs an operator, such as a wrong password. A local run stops and fails. In a cluster
    /// the task keeps running, and the status is red until the task calls [`clear`](Self::clear) or is replaced.
    pub fn fatal(&self, cause: &str) {
        self.report(cause, true);
    }

    /// Withdraws the report.
    pub fn clear(&self) {
        let Handle { board, component, id } = &*self.0;
        let mut state = board.lock();
        let own = state.reports.get_mut(id).and_then(Option::take);
        let inherited = state.reports.remove(&(id.0, id.1, 0));
        drop(state);
        if own.is_some() || inherited.is_some() {
            tracing::info!(%component, task = id.1.get(), "component recovered");
        }
    }

    fn report(&self, cause: &str, fatal: bool) {
        let Handle { board, component, id } = &*self.0;
        // The cause may quote input, and is printed on terminals.
        let cause = cause[..cause.floor_char_boundary(LONGEST)].replace(char::is_control, " ");
        let report = Some(Report { task: id.1, fatal, cause: cause.clone() });
        let mut state = board.lock();
        let Some(current) = state.reports.get_mut(id).filter(|current| **current != report) else { return };
        *current = report;
        if fatal {
            state.first_fatal.get_or_insert_with(|| cause.clone());
        }
        drop(state);
        if fatal {
            tracing::error!(%component, task = id.1.get(), "component failed: {cause}");
            board.failed.send_replace(true);
        } else {
            tracing::warn!(%component, task = id.1.get(), "component has a problem: {cause}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TASK: TaskId = TaskId::new(1);

    fn cause(board: &HealthBoard) -> Option<String> {
        board.worst().map(|report| report.cause)
    }

    #[test]
    fn a_problem_ends_when_it_is_cleared_or_its_reporter_is_dropped() {
        let board = Arc::new(HealthBoard::default());
        let [first, second] = [(); 2].map(|()| board.reporter("c".into(), 0, TASK));
        first.problem("down\x1b[2J");
        second.clear();
        assert_eq!(cause(&board).as_deref(), Some("down [2J"));
        first.clear();
        assert_eq!(cause(&board), None);
        second.problem("slow");
        drop(second);
        assert_eq!((cause(&board), *board.failed.borrow()), (None, false));
    }

    #[test]
    fn a_fatal_error_outlives_its_reporter_until_a_new_instance_clears_it() {
        let board = Arc::new(HealthBoard::default());
        let other = board.reporter("c".into(), 0, TaskId::new(0));
        other.problem("slow");
        board.reporter("c".into(), 0, TASK).fatal("wrong password");
        assert_eq!((cause(&board).as_deref(), *board.failed.borrow()), (Some("wrong password"), true));
        board.reporter("c".into(), 0, TASK).clear();
        assert_eq!(cause(&board).as_deref(), Some("slow"));
        assert_eq!(board.first_fatal().as_deref(), Some("wrong password"));
    }

    #[test]
    fn a_task_that_has_moved_away_reports_nothing() {
        let board = Arc::new(HealthBoard::default());
        let reporter = board.reporter("c".into(), 0, TASK);
        reporter.fatal("before");
        board.retire(0, TASK);
        reporter.problem("after");
        assert_eq!(cause(&board), None);
    }
}
