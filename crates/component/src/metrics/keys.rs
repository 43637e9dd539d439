//! Samples the keys that a lane receives, so that the leader can name a hot one.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Write as _};
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::{Mutex, MutexGuard};
use squall_types::topology::{Checked, Grouping};
use squall_types::{Batch, TaskId};

/// The shortest interval between samples, which bounds their cost.
const INTERVAL_NS: u64 = 20_000_000;
/// The number of samples that a lane keeps.
const KEPT: usize = 128;
/// The number of a task's samples that are needed to name a key.
const ENOUGH: usize = 16;
/// The longest text of a key, in bytes.
const LONGEST: usize = 64;

/// The load of one task since it started in its lane.
#[derive(Clone, Debug)]
pub struct TaskLoad {
    /// The task.
    pub task: TaskId,
    /// The number of rows that the task has processed.
    pub rows: u64,
    /// The time spent on those rows.
    pub busy_ns: u64,
    /// The most frequent key among the task's recent rows, and its share of them in percent.
    pub top_key: Option<(String, u32)>,
}

/// The keys of recent rows of one component in one lane.
#[derive(Debug, Default)]
pub struct KeySamples {
    /// The positions of the key's fields, by input. They are empty for an input that is not keyed.
    positions: OnceLock<Vec<Vec<usize>>>,
    due_ns: AtomicU64,
    samples: Mutex<VecDeque<Sample>>,
}

#[derive(Debug)]
struct Sample {
    /// The task's position in the lane.
    task: u16,
    key: String,
    /// The number of rows in the batch from which the sample was taken.
    weight: u32,
}

/// Text that refuses to grow beyond [`LONGEST`], so that formatting a large key stops early.
#[derive(Default)]
struct BoundedText(String);

impl fmt::Write for BoundedText {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let fits = &text[..text.floor_char_boundary(LONGEST - self.0.len())];
        self.0.push_str(fits);
        if fits.len() == text.len() { Ok(()) } else { Err(fmt::Error) }
    }
}

impl KeySamples {
    /// Starts sampling the inputs of a component that are grouped by fields.
    pub fn start(&self, topology: &Checked, component: usize) {
        let inputs = topology.component(component).inputs.iter().enumerate();
        let positions = inputs.map(|(index, input)| {
            let Grouping::Fields(key) = &input.grouping else { return Vec::new() };
            let source = topology.source(component, index);
            let fields = &topology.component(source.component).streams[source.stream].fields;
            key.iter().filter_map(|name| fields.position(name)).collect()
        });
        self.positions.get_or_init(|| positions.collect());
    }

    /// Samples one row of a batch, unless the last sample is recent.
    #[inline]
    pub fn offer(&self, batch: &Batch, now_ns: u64) {
        if batch.rows > 0 && now_ns >= self.due_ns.load(Relaxed) {
            self.sample(batch, now_ns);
        }
    }

    #[cold]
    fn sample(&self, batch: &Batch, now_ns: u64) {
        self.due_ns.store(now_ns.saturating_add(INTERVAL_NS), Relaxed);
        let positions = self.positions.get().and_then(|inputs| inputs.get(usize::from(batch.input)));
        let Some(positions) = positions.filter(|it| !it.is_empty()) else { return };
        // Pick a pseudo-random row, because a fixed one would be biased if keys arrive in a pattern.
        let row = (now_ns.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize % batch.rows as usize;
        let mut key = BoundedText::default();
        let mut values = positions.iter().filter_map(|position| batch.row(row).get(*position)).enumerate();
        // An error means that the key was cut short.
        let _ = values.try_for_each(|(index, value)| write!(key, "{}{value:?}", if index == 0 { "" } else { ", " }));
        let mut samples = self.lock();
        if samples.len() == KEPT {
            samples.pop_front();
        }
        samples.push_back(Sample { task: batch.route(row).task, key: key.0, weight: batch.rows });
    }

    /// Returns the key that at least half of the recent rows of the task at `position` have, and its share in percent.
    pub fn top(&self, position: usize) -> Option<(String, u32)> {
        let samples = self.lock();
        let own = || samples.iter().filter(|it| usize::from(it.task) == position);
        own().nth(ENOUGH - 1)?;
        let mut weights = BTreeMap::<&str, u64>::new();
        own().for_each(|it| *weights.entry(&it.key).or_default() += u64::from(it.weight));
        let total: u64 = weights.values().sum();
        let (key, weight) = weights.into_iter().find(|(_, weight)| weight * 2 >= total)?;
        Some((key.to_owned(), (weight * 100 / total) as u32))
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Sample>> {
        self.samples.lock()
    }
}

#[cfg(test)]
mod tests {
    use squall_types::{Route, Value};

    use super::*;

    /// Offers 200 batches of ten rows, whose second field is the key, to the task at position 1.
    fn sampled(key: impl Fn(i64) -> Value) -> KeySamples {
        let samples = KeySamples::default();
        samples.positions.set(vec![vec![1]]).unwrap();
        for number in 0..200 {
            let values = (0..10).flat_map(|row| [Value::Null, key(number * 10 + row)]).collect();
            let routes = vec![Route { task: 1, ..Route::FIRST }; 10];
            let batch = Batch { width: 2, rows: 10, values, routes, ..Batch::default() };
            samples.offer(&batch, number.unsigned_abs() * INTERVAL_NS);
        }
        samples
    }

    #[test]
    fn a_key_is_named_only_if_it_dominates_its_task() {
        let skewed = sampled(|row| if row % 5 == 0 { Value::Int(row) } else { "hot\n".into() });
        let (key, percent) = skewed.top(1).unwrap();
        assert!(key == r#""hot\n""# && (70..=90).contains(&percent), "{key} {percent}");
        assert_eq!((skewed.top(0), sampled(|row| Value::Int(row % 5)).top(1)), (None, None));
    }

    #[test]
    fn a_long_key_is_cut_at_a_character() {
        let (key, percent) = sampled(|_| "é".repeat(100).as_str().into()).top(1).unwrap();
        assert_eq!((key, percent), (format!("\"{}", "é".repeat(31)), 100));
    }
}
