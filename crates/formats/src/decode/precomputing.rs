//! Runs a reader's expressions on each row while it is in the CPU's cache.

use std::mem;

use squall::{Timestamp, Value};
use squall_component::source::Precompute;
use squall_types::Message;

use super::{Filter, Output};

/// Once the values of a chunk take this much memory, its other rows are left to the reader. An expression can return
/// far more than its row holds, and the decoding queue counts only the size of the input.
const MAX_BYTES: usize = 1 << 20;

/// An output that appends the results of a [`Precompute`] to each row.
pub(super) struct Precomputing<'a, O> {
    work: &'a dyn Precompute,
    out: &'a mut O,
    /// The number of fields to append.
    width: usize,
    values: Vec<Value>,
    /// Whether the current record has passed the first filter.
    has_passed: bool,
    bytes: usize,
}

impl<'a, O: Output> Precomputing<'a, O> {
    pub fn new(work: &'a dyn Precompute, out: &'a mut O) -> Self {
        Self { work, out, width: 1 + work.values(), values: Vec::new(), has_passed: false, bytes: 0 }
    }
}

impl<O: Output> Output for Precomputing<'_, O> {
    fn row(&mut self, values: impl Iterator<Item = Value>) {
        self.has_passed = false;
        self.out.row(values.chain(std::iter::repeat_n(Value::Null, self.width)));
    }

    #[inline]
    fn take_row(&mut self, row: &mut [Value]) {
        let has_passed = mem::take(&mut self.has_passed);

        self.values.clear();
        self.values.push(Value::Bool(true));
        if self.bytes < MAX_BYTES && self.work.compute(row, has_passed, &mut self.values) {
            self.bytes += self.values.iter().map(Value::heap_bytes).sum::<usize>();
        } else {
            self.values.clear();
            self.values.resize(self.width, Value::Null);
        }

        self.out.row(row.iter_mut().chain(&mut self.values).map(mem::take));
    }

    #[inline]
    fn passes(&mut self, _: &Filter, row: &[Value]) -> bool {
        let result = self.work.test(row);
        self.has_passed = result == Some(true);

        // A row on which the filter fails must reach the reader, which rejects it.
        result != Some(false)
    }

    #[inline]
    fn skipped(&mut self, time: Option<Timestamp>) {
        self.out.skipped(time);
    }

    fn rejected(&mut self, record: &[u8], position: String, reason: Message) {
        self.has_passed = false;
        self.out.rejected(record, position, reason);
    }

    fn rejected_from(&mut self, file: squall_types::rejected::FileOrigin) {
        self.out.rejected_from(file);
    }

    fn oversized(&mut self, prefix: &[u8], position: String, reason: Message) {
        self.out.oversized(prefix, position, reason);
    }
}
