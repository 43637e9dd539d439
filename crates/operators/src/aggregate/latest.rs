//! Turns a series of results for each key into changes.

use hashbrown::HashMap;
use squall::{BoltContext, Collector, Declarer, StreamHandle, Value};

use super::CHANGES;
use crate::transform::Transformer;

type Row = Vec<Value>;

/// The results that have changed since the last flush.
#[derive(Default)]
pub(crate) struct Latest {
    /// `None` unless the query emits changes.
    stream: Option<StreamHandle>,
    positions: HashMap<Box<[Value]>, usize>,
    /// Each key's result at the last flush, and its current one.
    results: Vec<(Option<Row>, Option<Row>)>,
}

impl Latest {
    pub fn declare(transformer: &Transformer, streams: &mut Declarer) {
        if transformer.setup().changes {
            streams.stream(CHANGES, super::with_weight(&transformer.setup().stage.fields));
        }
    }

    pub fn prepare(&mut self, context: &BoltContext<'_>) {
        self.stream = context.stream(CHANGES).ok();
    }

    /// Records that a key's result is about to change, and removes it. Returns the place of the new result.
    pub fn replace(&mut self, key: &[Value], old: impl FnOnce() -> Option<Row>) -> Option<usize> {
        self.stream?;
        let position = self.positions.get(key).copied().unwrap_or_else(|| {
            self.positions.insert(key.into(), self.results.len());
            self.results.push((old(), None));
            self.results.len() - 1
        });
        self.results[position].1.iter_mut().for_each(Vec::clear);
        Some(position)
    }

    /// Sets the new result at the place that [`replace`](Self::replace) returned.
    pub fn set(&mut self, place: Option<usize>, result: &[Value]) {
        if let Some(place) = place {
            self.results[place].1.get_or_insert_default().extend_from_slice(result);
        }
    }

    pub fn flush(&mut self, transformer: &mut Transformer, out: &mut Collector<'_>) {
        let Some(stream) = self.stream.filter(|_| !self.results.is_empty()) else { return };
        self.positions.clear();
        for (old, new) in self.results.drain(..).filter(|(old, new)| old != new) {
            for (row, weight) in [(old, -1), (new, 1)] {
                if let Some(row) = row.filter(|row| !row.is_empty()) {
                    // The default stream has rejected a result that fails.
                    let _ = transformer.emit_change(&row, weight, stream, out);
                }
            }
        }
    }
}
