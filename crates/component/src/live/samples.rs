//! Keeps a component's recent rejected, skipped and late records for taps.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use squall_types::{TaskId, Value};
use tokio::time::Instant;

use super::cell::shortened;

/// The fields of a sample.
pub(super) const FIELDS: [&str; 4] = ["kind", "record", "position", "reason"];
/// The number of samples of each kind that are kept. It is also the most that are taken in one [`PERIOD`].
const KEPT: usize = 20;
const PERIOD: Duration = Duration::from_secs(1);
/// Longer values are truncated.
const MAX_VALUE_BYTES: usize = 1 << 10;

/// A record that its component could not use.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    /// The sample's number within its component, counting from 1.
    pub number: u64,
    pub at: Instant,
    pub task: TaskId,
    pub values: [Value; 4],
}

#[derive(Debug, Default)]
struct Kept {
    taken: u64,
    /// Each kind has its own queue, so that a flood of late rows does not displace a rare rejected record.
    by_kind: BTreeMap<&'static str, VecDeque<Sample>>,
}

/// The samples of one component in one slot.
#[derive(Debug, Default)]
pub(crate) struct Samples(Mutex<Kept>);

impl Samples {
    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.0.lock()
    }

    /// Offers a record. `describe` returns its text, position and reason, and is called only if the record is kept.
    pub fn offer(&self, kind: &'static str, task: TaskId, describe: impl FnOnce() -> [String; 3]) {
        let at = Instant::now();
        let Kept { taken, by_kind } = &mut *self.lock();
        let queue = by_kind.entry(kind).or_default();
        if queue.len() == KEPT {
            if at.duration_since(queue[0].at) < PERIOD {
                return;
            }
            queue.pop_front();
        }
        *taken += 1;
        let [record, position, reason] = describe().map(|text| shortened(&text.into(), MAX_VALUE_BYTES));
        queue.push_back(Sample { number: *taken, at, task, values: [kind.into(), record, position, reason] });
    }

    /// Returns the samples whose number is above `seen`, oldest first.
    pub(super) fn after(&self, seen: u64) -> Vec<Sample> {
        let mut samples: Vec<_> =
            self.lock().by_kind.values().flatten().filter(|sample| sample.number > seen).cloned().collect();
        samples.sort_by_key(|sample| sample.number);
        samples
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_flood_is_sampled_and_displaces_only_its_own_kind() {
        let samples = Samples::default();
        let offer =
            |kind, record: String| samples.offer(kind, TaskId::new(1), || [record, String::new(), String::new()]);
        let records = |seen| samples.after(seen).into_iter().map(|it| it.values[1].clone()).collect::<Vec<_>>();
        offer("rejected", "x".repeat(1 << 20));
        (0..1_000).for_each(|row| offer("late", row.to_string()));
        assert_eq!(records(1).len(), KEPT);
        tokio::time::advance(PERIOD).await;
        offer("late", "next".to_owned());
        assert_eq!(records(KEPT as u64 + 1), [Value::from("next")]);
        assert_eq!(records(0)[..2], [Value::from("x".repeat(MAX_VALUE_BYTES) + "…"), Value::from("1")]);
    }
}
