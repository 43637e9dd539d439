//! Loads and saves the positions of a source.
//!
//! All splits share the cell `positions/COMPONENT`, so the first task to start records the start positions of all tasks
//! at once. The value is JSON:
//!
//! ```text
//! {"format":1,"splits":{"ID":{"position":...,"event_time":MICROSECONDS}}}
//! ```
//!
//! Writers merge their own splits into the cell. They are not fenced: a replaced task can only write an older acked
//! position, which repeats rows but loses none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use squall_types::ComponentId;
use tokio::time::{Instant, sleep, timeout};

use super::Split;
use crate::health::HealthReporter;
use crate::store::{Store, StoreError, Swap};

const FORMAT: u32 = 1;
const SAVE_EVERY: Duration = Duration::from_secs(5);
/// The interval between saves while positions move only with heartbeats.
const SAVE_IDLE_EVERY: Duration = Duration::from_secs(180);
/// The time allowed for one update of the cell.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which a closing task tries to save.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// The positions of splits that are no longer listed are dropped once there are more than this many.
const MAX_UNLISTED: usize = 1_000;
/// They are also dropped once all positions take this much of the cell's 1 MiB.
const CROWDED_BYTES: usize = 1_000 << 10;

/// The progress of one split.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Saved {
    pub position: serde_json::Value,
    /// The highest event time before the position, in microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_time: Option<i64>,
}

/// Progress by split ID.
pub(super) type Progress = BTreeMap<String, Saved>;

#[derive(Serialize, Deserialize)]
struct Document {
    format: u32,
    splits: Progress,
}

/// The positions of one source, as seen by one slot.
pub(super) struct Positions {
    store: Arc<dyn Store>,
    key: String,
    /// Acked positions that the store does not have yet.
    unsaved: Mutex<Progress>,
    /// Whether `unsaved` has progress other than heartbeats.
    has_changed: AtomicBool,
    /// Serializes this slot's updates, so that they conflict only with other slots.
    updating: tokio::sync::Mutex<()>,
}

impl Positions {
    pub fn new(store: Arc<dyn Store>, component: &ComponentId) -> Self {
        Self {
            store,
            key: format!("positions/{component}"),
            unsaved: Mutex::default(),
            has_changed: false.into(),
            updating: Default::default(),
        }
    }

    fn unsaved(&self) -> MutexGuard<'_, Progress> {
        self.unsaved.lock()
    }

    /// Records an acked position for the next save.
    pub fn record(&self, split: &str, saved: Saved) {
        self.unsaved().insert(split.to_owned(), saved);
    }

    /// Keeps the next periodic save from being skipped.
    pub fn mark_changed(&self) {
        self.has_changed.store(true, Ordering::Release);
    }

    /// Returns the positions of all listed splits, after saving the start positions of new ones. Retries until the
    /// store answers.
    pub async fn load(&self, listed: &[Split<serde_json::Value>], health: &HealthReporter) -> Progress {
        loop {
            match self.update(listed).await {
                Ok(progress) => return progress,
                Err(error) => report(health, "cannot load the source's positions", &error),
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Saves changed positions periodically. Never returns.
    pub async fn save_periodically(&self, health: &HealthReporter) {
        let mut due_at = Instant::now() + SAVE_IDLE_EVERY;
        loop {
            sleep(SAVE_EVERY).await;
            if !self.has_changed.swap(false, Ordering::AcqRel) && Instant::now() < due_at {
                continue;
            }

            // A failed save stays due.
            due_at = Instant::now();
            match self.save().await {
                Ok(()) => {
                    due_at += SAVE_IDLE_EVERY;
                    health.clear();
                }
                Err(error) => report(health, "cannot save the source's positions", &error),
            }
        }
    }

    /// Saves the positions of a closing task, and reports a fatal error if that fails.
    pub async fn save_on_close(&self, health: &HealthReporter) {
        let mut last = StoreError::unavailable("timed out waiting for the store that holds source positions");
        let attempts = async {
            while let Err(error) = self.save().await {
                last = error;
                sleep(RETRY_AFTER).await;
            }
        };
        if timeout(CLOSE_TIMEOUT, attempts).await.is_err() {
            health.fatal(&format!("the final positions were not saved, so some records will be read again: {last}"));
        }
    }

    /// Saves the acked positions now, and retries until the store has them.
    pub async fn flush(&self) {
        // The periodic save reports a failing store, and completes the work if this call is cancelled.
        self.mark_changed();
        while self.save().await.is_err() {
            sleep(RETRY_AFTER).await;
        }
    }

    async fn save(&self) -> Result<(), StoreError> {
        if self.unsaved().is_empty() { Ok(()) } else { self.update(&[]).await.map(drop) }
    }

    /// Merges the unsaved positions and the listed splits into the cell, and returns its content.
    async fn update(&self, listed: &[Split<serde_json::Value>]) -> Result<Progress, StoreError> {
        let attempts = async {
            let _updating = self.updating.lock().await;
            loop {
                let cell = self.store.get(&self.key).await?;
                let stored = cell.as_ref().map(|cell| self.decode(&cell.value)).transpose()?;
                let unsaved = self.unsaved().clone();
                let document = Document { format: FORMAT, splits: merge(stored.clone(), &unsaved, listed) };
                if stored.as_ref() != Some(&document.splits) {
                    let value = serde_json::to_vec(&document).map_err(StoreError::permanent)?;
                    if self.store.swap(&self.key, cell.map(|cell| cell.version), value.into()).await? == Swap::Conflict
                    {
                        continue;
                    }
                }
                self.unsaved().retain(|split, saved| unsaved.get(split) != Some(saved));
                return Ok(document.splits);
            }
        };
        let timed_out = |_| Err(StoreError::unavailable("timed out waiting for the store that holds source positions"));
        timeout(UPDATE_TIMEOUT, attempts).await.unwrap_or_else(timed_out)
    }

    fn decode(&self, bytes: &[u8]) -> Result<Progress, StoreError> {
        match serde_json::from_slice(bytes) {
            Ok(Document { format: FORMAT, splits }) => Ok(splits),
            _ => Err(StoreError::permanent(format!("{} is damaged or was written by a newer release", self.key))),
        }
    }
}

fn report(health: &HealthReporter, action: &str, error: &StoreError) {
    let cause = format!("{action}: {error}");
    if error.is_permanent() { health.fatal(&cause) } else { health.problem(&cause) }
}

/// Returns the new content of the cell. `stored` is `None` if the source has never saved anything.
fn merge(stored: Option<Progress>, unsaved: &Progress, listed: &[Split<serde_json::Value>]) -> Progress {
    let is_first = stored.is_none();
    let mut progress = stored.unwrap_or_default();
    progress.extend(unsaved.clone());
    for split in listed {
        let position = split.beginning.as_ref().filter(|_| !is_first).unwrap_or(&split.start);
        progress.entry(split.id.clone()).or_insert_with(|| Saved { position: position.clone(), event_time: None });
    }

    let is_crowded = || serde_json::to_vec(&progress).is_ok_and(|json| json.len() > CROWDED_BYTES);
    if !listed.is_empty() && (progress.len() > listed.len() + MAX_UNLISTED || is_crowded()) {
        let listed: BTreeSet<&String> = listed.iter().map(|split| &split.id).collect();
        progress.retain(|id, _| listed.contains(id));
    }
    progress
}

#[cfg(test)]
mod tests {
    use super::*;

    fn latest(id: &str, end: u64) -> Split<serde_json::Value> {
        Split::new(id, end.into()).beginning(0.into())
    }

    #[test]
    fn only_the_first_listing_uses_start_positions() {
        let first = merge(None, &Progress::new(), &[latest("a", 7)]);
        let second = merge(Some(first), &Progress::new(), &[latest("a", 9), latest("b", 5)]);
        let document = serde_json::to_string(&Document { format: FORMAT, splits: second }).unwrap();
        assert_eq!(document, r#"{"format":1,"splits":{"a":{"position":7},"b":{"position":0}}}"#);
    }

    #[test]
    fn unlisted_splits_are_kept_until_there_are_too_many() {
        let old: Vec<_> = (0..=MAX_UNLISTED).map(|number| latest(&number.to_string(), 1)).collect();
        let none = Progress::new();
        let stored = merge(None, &none, &old);
        assert_eq!(merge(Some(stored.clone()), &none, &[]), stored);
        assert_eq!(merge(Some(stored.clone()), &none, &old[..1]), stored);
        assert_eq!(merge(Some(stored), &none, &[latest("new", 1)]).len(), 1);

        let crowded = merge(None, &none, &[latest(&"x".repeat(CROWDED_BYTES), 1)]);
        assert_eq!(merge(Some(crowded), &none, &[latest("new", 1)]).len(), 1);
    }
}
