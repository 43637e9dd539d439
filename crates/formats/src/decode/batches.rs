//! Collects decoded records in a batch: as columns if the source computes for its reader, and otherwise as rows.

use std::mem;
use std::sync::Arc;

use squall::{RecordBatch, Timestamp, Value};
use squall_types::Message;
use squall_types::rejected::FileOrigin;
use squall_types::vector::{Block, VectorBuilder};

use super::plan::Plan;
use super::{Decoder, Output};

/// Fewer records stay rows, because each column has a fixed cost. A quiet source therefore adds no latency.
const MIN_COLUMN_ROWS: usize = 64;

/// An [`Output`] that builds a [`RecordBatch`].
pub struct BatchBuilder {
    /// The records so far. Add only skipped and rejected ones directly.
    pub records: RecordBatch,
    plan: Arc<Plan>,
    /// The number of decoded and extra fields.
    width: usize,
    /// The fields that can have a value, if the rows are held as columns. The rows of `records` are then empty.
    columns: Option<Vec<(usize, VectorBuilder)>>,
}

impl Decoder {
    /// Returns an output for about this many records, whose rows end with `extras` values that are not decoded.
    pub fn batch(&self, records: usize, extras: usize) -> BatchBuilder {
        let plan = Arc::clone(&self.plan);
        let width = self.width() - plan.precomputed_width() + extras;
        if plan.precompute.is_none() || records < MIN_COLUMN_ROWS {
            let records = RecordBatch::with_capacity(self.width() + extras, records);
            return BatchBuilder { records, plan, width, columns: None };
        }

        let decoded = plan.early.iter().chain(&plan.late).chain(plan.folders.iter().map(|(field, _)| field));
        let fields = decoded.copied().chain(plan.names.len()..width);
        let columns = Some(fields.map(|field| (field, VectorBuilder::new(records))).collect());
        BatchBuilder { records: RecordBatch::new(0), plan, width, columns }
    }

    /// Returns the batch of the rows that a [typed file](Self::typed_block) has.
    pub fn batch_of(&self, block: &Block) -> RecordBatch {
        let plan = &*self.plan;
        let work = plan.precompute.as_deref().filter(|_| block.rows() >= MIN_COLUMN_ROWS);

        // The reader's own filter is faster, but a late row must not depend on which of the two runs.
        let Some(filter) = plan.filter.as_ref().filter(|_| work.is_none() || plan.event_time.is_some()) else {
            return RecordBatch::of_rows(block.rows()).with_block(block.clone(), self.width(), work);
        };

        let tested = Vec::from_iter(plan.tested.iter().copied().filter(|field| *field < block.columns().len()));
        let mut row = vec![Value::Null; block.columns().len()];
        let mut records = RecordBatch::new(0);
        let mut kept = Vec::new();
        for index in 0..block.rows() {
            block.load(index, &tested, &mut row);
            if filter(&row) {
                records.push([]);
                kept.push(index as u32);
            } else {
                records.skip(plan.event_time.and_then(|field| row.get(field)?.as_timestamp()));
            }
        }
        records.with_block(block.gather(&kept, |_| true), self.width(), work)
    }
}

impl BatchBuilder {
    /// Returns the batch, after the reader's work on it.
    pub fn finish(self) -> RecordBatch {
        let Some(columns) = self.columns else { return self.records };

        let mut block = Block::new(self.records.len(), self.width);
        for (field, column) in columns {
            block.set(field, column.finish());
        }
        self.records.with_block(block, self.width + self.plan.precomputed_width(), self.plan.precompute.as_deref())
    }
}

impl Output for BatchBuilder {
    fn row(&mut self, values: impl Iterator<Item = Value>) {
        if self.plan.precompute.is_none() {
            self.records.push(values);
        } else {
            self.take_row(&mut Vec::from_iter(values));
        }
    }

    #[inline]
    fn take_row(&mut self, values: &mut [Value]) {
        let Some(columns) = &mut self.columns else {
            let nulls = (self.width..self.records.width()).map(|_| Value::Null);
            return self.records.push(values.iter_mut().map(mem::take).chain(nulls));
        };

        for (field, column) in columns {
            column.push(mem::take(&mut values[*field]));
        }
        self.records.push([]);
    }

    #[inline]
    fn skipped(&mut self, time: Option<Timestamp>) {
        self.records.skip(time);
    }

    fn rejected(&mut self, record: &[u8], position: String, reason: Message) {
        Output::rejected(&mut self.records, record, position, reason);
    }

    fn oversized(&mut self, prefix: &[u8], position: String, reason: Message) {
        self.records.oversized(prefix, position, reason);
    }

    fn rejected_from(&mut self, file: FileOrigin) {
        self.records.rejected_from(file);
    }
}
