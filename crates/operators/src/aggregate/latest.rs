//! Turns a result for each input row into one change for each key and flush.

use hashbrown::HashMap;
use squall::{Collector, StreamHandle, Value};

use crate::transform::Transformer;
use crate::values::is_identical;

/// The results that have changed since the last flush. An empty row stands for no result.
pub(super) struct Latest {
    stream: StreamHandle,
    positions: HashMap<Box<[Value]>, usize>,
    /// Each key's result at the last flush, and its current one.
    results: Vec<(Vec<Value>, Vec<Value>)>,
}

impl Latest {
    pub fn new(stream: StreamHandle) -> Self {
        Self { stream, positions: HashMap::new(), results: Vec::new() }
    }

    /// Returns `true` if a key's result has changed since the last flush.
    pub fn contains(&self, key: &[Value]) -> bool {
        self.positions.contains_key(key)
    }

    /// Records a key's new result. `old` matters only for its first change since the last flush.
    pub fn replace(&mut self, key: &[Value], old: &[Value], new: &[Value]) {
        match self.positions.get(key) {
            Some(position) => new.clone_into(&mut self.results[*position].1),
            None => {
                self.positions.insert(key.into(), self.results.len());
                self.results.push((old.to_vec(), new.to_vec()));
            }
        }
    }

    pub fn flush(&mut self, transformer: &mut Transformer, out: &mut Collector<'_>) {
        if self.results.is_empty() {
            return;
        }

        self.positions.clear();
        for (old, new) in self.results.drain(..).filter(|(old, new)| !is_identical(old, new)) {
            for (row, weight) in [(old, -1), (new, 1)].into_iter().filter(|(row, _)| !row.is_empty()) {
                // The default stream has rejected a result that fails.
                let _ = transformer.emit_change(&row, weight, self.stream, out);
            }
        }
    }
}
