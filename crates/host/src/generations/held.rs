//! Delays the checkpoints of a version on trial: the first until its sources and sinks have opened, and any that covers
//! rejected records until the leader has accepted them.
//!
//! If the version is rolled back instead, the old version restores the previous checkpoint and reads those records
//! again.

use std::future::pending;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use squall_component::checkpoint::Report;
use squall_component::checkpoint::storage::Storage;
use squall_runtime::Monitor;
use squall_types::cluster::checkpoint_files::Trial;
use tokio::time::{Instant, sleep};

/// The time by which the leader has learnt of a rejected record. Slots send their metrics once a second.
const REPORTED_IN: Duration = Duration::from_millis(2_500);
/// The interval at which the leader's verdict is read.
const POLL: Duration = Duration::from_millis(200);

/// The cause that `squall status` shows if a held checkpoint is late.
pub(super) const CAUSE: &str = "the new version rejects records, so its output waits until its trial is decided";
/// The same for a first checkpoint.
const OPENING_CAUSE: &str = "the new version's output waits until its sources and sinks have opened";

/// Returns the number of records that a slot has rejected in its generation.
pub(super) fn rejections(monitor: &Monitor) -> u64 {
    let totals = monitor.totals();
    totals.components.iter().filter_map(|component| component.user.counters.get("rejected")).sum()
}

/// Waits until a version has opened and `is_accepted`. Completes with `true` if its trial is over.
fn verdict<'a>(
    storage: &'a Storage,
    version: u64,
    is_accepted: impl Fn(Trial) -> bool + 'a,
) -> LocalBoxFuture<'a, bool> {
    Box::pin(async move {
        loop {
            match storage.trial(version).await {
                Ok(None) => return true,
                Ok(Some(trial)) if !trial.is_opening && is_accepted(trial) => return false,
                Ok(Some(_)) | Err(_) => sleep(POLL).await,
            }
        }
    })
}

/// The reports that are withheld from the coordinator, so that the checkpoint cannot commit yet.
pub(super) struct Held<'a> {
    storage: &'a Storage,
    version: u64,
    reports: Vec<(usize, Report)>,
    /// Completes when the checkpoint may commit, with `true` if the trial is over.
    verdict: Option<LocalBoxFuture<'a, bool>>,
    /// Whether the checkpoint is held only because the version has not opened.
    is_opening: bool,
    is_over: bool,
}

impl<'a> Held<'a> {
    /// With `is_opening`, holds the first checkpoint until the leader has seen the sources and sinks open.
    pub(super) fn new(storage: &'a Storage, version: u64, is_opening: bool) -> Self {
        let verdict = is_opening.then(|| verdict(storage, version, |_| true));
        Self { storage, version, reports: Vec::new(), verdict, is_opening, is_over: false }
    }

    /// Holds the checkpoint in progress, which covers rejected records. Returns `false` if the trial is over.
    pub(super) fn begin(&mut self) -> bool {
        if !self.is_over {
            let began = Instant::now();
            let is_accepted = move |trial: Trial| !trial.holds && began.elapsed() >= REPORTED_IN;
            self.verdict = Some(verdict(self.storage, self.version, is_accepted));
            self.is_opening = false;
        }
        !self.is_over
    }

    /// Returns the report, or withholds it if it would let a held checkpoint commit.
    pub(super) fn filter(&mut self, index: usize, report: Report) -> Option<(usize, Report)> {
        if self.verdict.is_none() || !matches!(report, Report::Saved { .. }) {
            return Some((index, report));
        }
        self.reports.push((index, report));
        self.is_opening.then(|| (index, Report::Waiting { cause: OPENING_CAUSE.to_owned(), indirect: false }))
    }

    /// Waits until the held checkpoint may commit, and returns its reports. Cancel safe.
    pub(super) async fn released(&mut self) -> Vec<(usize, Report)> {
        let Some(verdict) = &mut self.verdict else { return pending().await };
        self.is_over = verdict.await;
        self.verdict = None;
        std::mem::take(&mut self.reports)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use squall_types::cluster::checkpoint_files::TRIAL_KEY;
    use tokio::time::timeout;

    use super::*;
    use squall_component::store::{MemoryStore, Store};

    #[tokio::test(start_paused = true)]
    async fn a_checkpoint_with_rejections_waits_for_the_leaders_verdict() {
        let home = Arc::new(MemoryStore::default());
        let storage = Storage::new(home.clone());
        let write = async |value: Vec<u8>| {
            let expected = home.get(TRIAL_KEY).await.unwrap().map(|cell| cell.version);
            home.swap(TRIAL_KEY, expected, value.into()).await.unwrap();
        };
        let saved = || Report::Saved { checkpoint: 1, entries: Vec::new(), pause_ns: 0, all_assigned: true };
        let mut held = Held::new(&storage, 2, false);
        write(Trial { version: 2, holds: false, is_opening: false }.encode()).await;
        assert!(held.filter(0, saved()).is_some(), "a checkpoint without rejections does not wait");

        assert!(held.begin() && held.filter(0, saved()).is_none() && held.filter(1, Report::Request).is_some());
        assert!(timeout(Duration::from_secs(2), held.released()).await.is_err(), "the leader has no metrics yet");
        write(Trial { version: 2, holds: true, is_opening: false }.encode()).await;
        assert!(timeout(Duration::from_secs(60), held.released()).await.is_err());
        write(Vec::new()).await;
        assert_eq!(held.released().await.len(), 1);
        assert!(!held.begin() && held.filter(0, saved()).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_checkpoint_waits_until_the_version_has_opened() {
        let home = Arc::new(MemoryStore::default());
        let storage = Storage::new(home.clone());
        let write = async |is_opening| {
            let expected = home.get(TRIAL_KEY).await.unwrap().map(|cell| cell.version);
            let trial = Trial { version: 2, holds: true, is_opening };
            home.swap(TRIAL_KEY, expected, trial.encode().into()).await.unwrap();
        };
        let saved = || Report::Saved { checkpoint: 1, entries: Vec::new(), pause_ns: 0, all_assigned: true };

        write(true).await;
        let mut held = Held::new(&storage, 2, true);
        assert!(matches!(held.filter(0, saved()), Some((0, Report::Waiting { .. }))));
        assert!(timeout(Duration::from_secs(60), held.released()).await.is_err());

        write(false).await;
        assert_eq!(held.released().await.len(), 1, "a checkpoint without rejections needs no further verdict");
    }
}
