//! Tracks whether each worker has applied the desired state that the leader sent it.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_types::cluster::{Revision, WorkerName};
use tokio::time::Instant;

/// A worker's progress in applying the desired states that it was sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Applied {
    /// The latest revision that the worker has applied.
    pub revision: Revision,
    /// The time for which the worker has not applied a newer revision that it was sent.
    pub behind_for: Duration,
}

#[derive(Debug, Default)]
struct Entry {
    sent: Revision,
    applied: Revision,
    behind_since: Option<Instant>,
}

/// The progress of all workers. It outlives their streams, so reconnecting does not hide a worker that is behind.
#[derive(Debug, Default)]
pub(crate) struct AppliedRevisions(BTreeMap<WorkerName, Entry>);

impl AppliedRevisions {
    /// Records that a desired state was sent.
    pub(crate) fn sent(&mut self, now: Instant, worker: &WorkerName, revision: Revision) {
        let entry = self.0.entry(worker.clone()).or_default();
        entry.sent = revision;
        if revision > entry.applied {
            entry.behind_since.get_or_insert(now);
        }
    }

    /// Records the revision that a worker reports.
    pub(crate) fn reported(&mut self, now: Instant, worker: &WorkerName, revision: Revision) {
        let entry = self.0.entry(worker.clone()).or_default();
        if std::mem::replace(&mut entry.applied, revision) != revision {
            entry.behind_since = (entry.sent > revision).then_some(now);
        }
    }

    /// Removes a worker.
    pub(crate) fn forget(&mut self, worker: &WorkerName) {
        self.0.remove(worker);
    }

    /// Returns each worker's progress.
    pub(crate) fn snapshot(&self, now: Instant) -> BTreeMap<WorkerName, Applied> {
        let applied = |entry: &Entry| Applied {
            revision: entry.applied,
            behind_for: entry.behind_since.map_or(Duration::ZERO, |since| now.duration_since(since)),
        };
        self.0.iter().map(|(name, entry)| (name.clone(), applied(entry))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::worker;

    #[test]
    fn a_worker_stays_behind_across_reconnects_until_it_applies_a_state() {
        let (mut all, w, start) = (AppliedRevisions::default(), worker("w"), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for second in 0..5 {
            all.reported(at(second), &w, Revision::new(3));
            all.sent(at(second), &w, Revision::new(4 + second));
        }
        assert_eq!(all.snapshot(at(20))[&w].behind_for, Duration::from_secs(20));
        all.reported(at(20), &w, Revision::new(7));
        assert_eq!(all.snapshot(at(21))[&w].behind_for, Duration::from_secs(1));
        all.reported(at(21), &w, Revision::new(8));
        assert_eq!(all.snapshot(at(99))[&w], Applied { revision: Revision::new(8), behind_for: Duration::ZERO });
    }
}
