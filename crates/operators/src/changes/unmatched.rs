//! Reports the retractions that have found no row in a table without a key.

use std::collections::BTreeMap;
use std::time::Duration;

use squall::{BoltContext, Clock, Code, HealthReporter, Severity, Timestamp, Value};

const UNMATCHED: Code = Code::new(9014);
/// A retraction can overtake its row in another partition, so it is reported only after this long, or at the end.
const PATIENCE: Duration = Duration::from_secs(30);
/// A few rows are enough to notice the problem.
const MAX_ROWS: usize = 100;

/// The rows whose retractions have waited since this task started.
pub(super) struct Unmatched {
    since: BTreeMap<Vec<Value>, Timestamp>,
    is_raised: bool,
    clock: Clock,
    health: HealthReporter,
}

impl Unmatched {
    pub(super) fn new(context: &BoltContext<'_>) -> Self {
        Self { since: BTreeMap::new(), is_raised: false, clock: context.clock(), health: context.health() }
    }

    pub(super) fn add(&mut self, row: &[Value]) {
        if self.since.len() < MAX_ROWS {
            self.since.entry(row.to_vec()).or_insert(self.clock.now());
        }
    }

    pub(super) fn remove(&mut self, row: &[Value]) {
        self.since.remove(row);
    }

    /// Raises or resolves the issue.
    pub(super) fn review(&mut self) {
        let is_overdue = self.since.values().any(|since| *since + PATIENCE <= self.clock.now());

        if is_overdue {
            self.raise();
        } else if self.is_raised {
            self.health.resolve(UNMATCHED);
        }
        self.is_raised = is_overdue;
    }

    fn raise(&self) {
        let cause = "an update or a deletion has matched no row, so the table may keep outdated rows";
        let next_step = "make sure that `before` has the whole old row and that the topic starts with the snapshot, or \
                         declare a key";
        self.health.raise(Severity::Amber, UNMATCHED, cause, next_step);
    }
}

impl Drop for Unmatched {
    fn drop(&mut self) {
        if !self.since.is_empty() {
            self.raise();
        }
    }
}
