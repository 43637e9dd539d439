//! A batch of decoded records, in the order in which they were read.

use std::ops::Range;
use std::sync::Arc;

use squall_types::rejected::Origin;
use squall_types::vector::Block;
use squall_types::{RowWriter, Timestamp, Value};

use super::Precompute;

/// Consecutive records of one split. Build it on any thread and pass it to
/// [`SourceCollector::batch`](super::SourceCollector::batch).
///
/// Each record becomes a row, is skipped by a filter, or is rejected. A batch should have at most a few thousand
/// records and a few megabytes, because positions advance by whole batches.
#[derive(Clone, Debug, Default)]
pub struct RecordBatch {
    width: usize,
    rows: usize,
    values: Vec<Value>,
    heap_bytes: usize,
    /// The records that are not rows, in order.
    gaps: Vec<Gap>,
    rejected: Vec<RejectedRecord>,
    /// Arrival times, each with the number of the first record that has it.
    arrivals: Vec<(usize, Timestamp)>,
    /// Whether the batch ends with a commit, if its records belong to transactions.
    pub(super) commits: Option<bool>,
    /// Whether the position can wait to be saved, if the batch has no records.
    pub(super) is_heartbeat: bool,
    /// The rows, if they are held as columns. `values` is then empty.
    folded: Option<Box<Folded>>,
}

/// The rows of a batch as columns, and the rows that can replace all of them.
///
/// A position can lie inside a batch, and each late row needs its own treatment. The source task therefore decides which
/// of the two it emits.
#[derive(Clone, Debug)]
pub(super) struct Folded {
    pub block: Block,
    pub reduced: Arc<RecordBatch>,
    /// See [`Reduction::carried`](super::Reduction::carried).
    pub carried: usize,
    bytes: usize,
}

/// A record that did not become a row.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gap {
    /// The number of rows before the record.
    pub row: u32,
    pub rejected: bool,
    /// The event time of a skipped record, or [`Timestamp::MIN`].
    pub time: Timestamp,
}

/// A record that a source could not decode.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RejectedRecord {
    /// The input bytes.
    pub record: Vec<u8>,
    /// The record's location, such as `events.json:17`.
    pub position: String,
    /// The reason for the rejection.
    pub reason: String,
    /// The cause of the rejection without the record's values, if the decoder gave one.
    pub summary: Option<String>,
    /// The key of the record's message.
    pub key: Option<Vec<u8>>,
    /// Whether `record` has only the first bytes, because the record is too large.
    pub is_truncated: bool,
    /// The last values that its row would have had, which do not come from its bytes.
    pub extras: Vec<Value>,
    /// The way in which it was read. Without this, it cannot be decoded again.
    pub origin: Option<Origin>,
}

impl RecordBatch {
    /// Creates an empty batch for rows of `width` values.
    pub fn new(width: usize) -> Self {
        Self { width, ..Self::default() }
    }

    /// Creates an empty batch with space for `rows` rows.
    pub fn with_capacity(width: usize, rows: usize) -> Self {
        Self { width, values: Vec::with_capacity(width * rows), ..Self::default() }
    }

    /// Creates a batch of rows that have no values yet. [`with_block`](Self::with_block) adds them.
    pub fn of_rows(rows: usize) -> Self {
        Self { rows, ..Self::default() }
    }

    /// Gives the rows of a batch of width 0 their values, followed by nulls up to `width`.
    ///
    /// With `work`, the rows may stay columns, which only the source's task can read.
    ///
    /// # Panics
    /// Panics if the batch has values already, or if `block` has another number of rows.
    #[must_use]
    pub fn with_block(mut self, block: Block, width: usize, work: Option<&dyn Precompute>) -> Self {
        assert!(self.width == 0 && self.rows == block.rows(), "the block must have the values of the batch's rows");
        self.width = width;

        let Some(reduction) = work.filter(|_| self.rejected.is_empty()).and_then(|work| work.reduce(&block)) else {
            self.fill(&block);
            return self;
        };

        let mut reduced = Self { width, ..Self::of_rows(reduction.rows.rows()) };
        reduced.fill(&reduction.rows);
        if reduced.heap_bytes > 0 {
            Value::release_sparse_blocks(&mut reduced.values);
        }
        let bytes = block.bytes() + reduced.bytes();
        self.folded = Some(Box::new(Folded { block, reduced: Arc::new(reduced), carried: reduction.carried, bytes }));
        self
    }

    fn fill(&mut self, block: &Block) {
        let (values, heap_bytes) = block.to_rows(self.width);
        self.values = values;
        self.heap_bytes += heap_bytes;
    }

    pub(super) fn folded(&self) -> Option<&Folded> {
        self.folded.as_deref()
    }

    /// Turns the columns into plain rows, if the batch has columns.
    pub(super) fn unfold(&mut self) {
        if let Some(folded) = self.folded.take() {
            self.fill(&folded.block);
        }
    }

    /// Appends a row.
    ///
    /// # Panics
    /// Panics if the number of values differs from the batch's width.
    #[inline]
    pub fn push(&mut self, row: impl IntoIterator<Item = Value>) {
        RowWriter::new(&mut self.values, &mut self.heap_bytes).extend(row);
        self.rows += 1;
        assert!(self.values.len() == self.rows * self.width, "a row must have as many values as the batch's width");
    }

    /// Appends a record that a filter removed. Its event time still advances the watermark, so results do not depend on
    /// where the filter runs.
    #[inline]
    pub fn skip(&mut self, time: Option<Timestamp>) {
        self.gaps.push(Gap { row: self.rows as u32, rejected: false, time: time.unwrap_or(Timestamp::MIN) });
    }

    /// Appends a bad record, which is handled according to the source's [`OnError`](crate::OnError).
    pub fn reject(&mut self, record: &[u8], position: String, reason: String) {
        self.heap_bytes += size_of::<RejectedRecord>() + record.len() + position.len() + reason.len();
        self.gaps.push(Gap { row: self.rows as u32, rejected: true, time: Timestamp::MIN });
        self.rejected.push(RejectedRecord {
            record: record.to_vec(),
            position,
            reason,
            summary: None,
            key: None,
            is_truncated: false,
            extras: Vec::new(),
            origin: None,
        });
    }

    /// Like [`reject`](Self::reject), for a record that is too large to keep. `prefix` has its first bytes.
    pub fn reject_truncated(&mut self, prefix: &[u8], position: String, reason: String) {
        self.reject(prefix, position, reason);
        self.rejected.last_mut().into_iter().for_each(|record| record.is_truncated = true);
    }

    /// Sets the cause of the last rejection as the `read` role sees it. It must quote nothing from the record.
    pub fn set_rejected_summary(&mut self, summary: &str) {
        if let Some(record) = self.rejected.last_mut() {
            self.heap_bytes += summary.len();
            record.summary = Some(summary.to_owned());
        }
    }

    /// Sets the message key of the record that was rejected last.
    pub fn set_rejected_key(&mut self, key: &[u8]) {
        if let Some(record) = self.rejected.last_mut() {
            self.heap_bytes += key.len();
            record.key = Some(key.to_vec());
        }
    }

    /// Lets a pipeline resend the record that was rejected last. `extras` are the values that its row would have had
    /// after the decoded fields.
    pub fn set_rejected_origin(&mut self, origin: Origin, extras: &[Value]) {
        if let Some(record) = self.rejected.last_mut() {
            self.heap_bytes +=
                origin.bytes() + size_of_val(extras) + extras.iter().map(Value::heap_bytes).sum::<usize>();
            record.origin = Some(origin);
            record.extras = extras.to_vec();
        }
    }

    /// Keeps only the first `records` records.
    pub(super) fn truncate(&mut self, records: usize) {
        if records >= self.records() {
            return;
        }
        self.unfold();

        let gaps = self.gaps.iter().enumerate().take_while(|(index, gap)| gap.row as usize + index < records).count();
        self.gaps.truncate(gaps);
        self.rejected.truncate(self.gaps.iter().filter(|gap| gap.rejected).count());

        self.rows = self.rows.min(records - gaps);
        self.values.truncate(self.rows * self.width);
    }

    /// Sets the time at which the server stored the records that are appended next. By default, a record's arrival time
    /// is the time at which it is read.
    ///
    /// A row never advances event time beyond its arrival time. A timestamp from a wrong clock therefore does no harm,
    /// even while the source reads a backlog.
    #[inline]
    pub fn arrived_at(&mut self, at: Timestamp) {
        if self.arrivals.last().is_none_or(|(_, last)| *last != at) {
            self.arrivals.push((self.records(), at));
        }
    }

    /// Declares that the records belong to transactions, which a checkpoint must not split. Set `commits` if the last
    /// record ends its transaction.
    ///
    /// A barrier waits until the split has delivered a batch that commits, and saves that batch's position. After a
    /// batch that ends inside a transaction, end the next batch at the first commit. Otherwise the barrier may never
    /// pass.
    #[must_use]
    pub fn transactional(self, commits: bool) -> Self {
        Self { commits: Some(commits), ..self }
    }

    /// Declares that the position after a batch without records need not be saved soon. An idle topology then stays idle,
    /// and saves the position within a few minutes. Has no effect on a batch with records.
    #[must_use]
    pub fn heartbeat(self) -> Self {
        Self { is_heartbeat: true, ..self }
    }

    /// Returns the arrival time of a record, if the source has set one.
    #[inline]
    pub(super) fn arrival(&self, record: usize) -> Option<Timestamp> {
        self.arrivals[..self.arrivals.partition_point(|(first, _)| *first <= record)].last().map(|(_, at)| *at)
    }

    /// Returns `true` if the source has set the arrival time of any record.
    pub(super) fn has_arrivals(&self) -> bool {
        !self.arrivals.is_empty()
    }

    /// Appends each row's arrival time, or else `now`, to the row.
    pub(super) fn append_arrival_times(&mut self, now: Timestamp) {
        self.unfold();

        let mut old = std::mem::take(&mut self.values).into_iter();
        self.values.reserve_exact(old.len() + self.rows);
        for row in 0..self.rows {
            let record = row + self.gaps.partition_point(|gap| gap.row as usize <= row);
            let arrival = Value::Timestamp(self.arrival(record).unwrap_or(now));
            self.values.extend(old.by_ref().take(self.width).chain([arrival]));
        }
        self.width += 1;
    }

    /// Returns the number of values in a row.
    pub fn width(&self) -> usize {
        self.width
    }

    /// Returns the number of rows.
    pub fn len(&self) -> usize {
        self.rows
    }

    /// Returns `true` if the batch has no rows. It may still have skipped or rejected records.
    pub fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// Returns the number of records: rows, skipped and rejected ones.
    pub fn records(&self) -> usize {
        self.rows + self.gaps.len()
    }

    /// Returns the approximate memory use in bytes.
    pub fn bytes(&self) -> usize {
        let folded = self.folded.as_ref().map_or(0, |folded| folded.bytes);
        self.heap_bytes + self.values.capacity() * size_of::<Value>() + self.gaps.capacity() * size_of::<Gap>() + folded
    }

    /// Iterates over the rows.
    pub fn rows(&self) -> impl ExactSizeIterator<Item = &[Value]> {
        (0..self.rows).map(|row| self.row(row))
    }

    /// Returns the rejected records.
    pub fn rejected(&self) -> &[RejectedRecord] {
        &self.rejected
    }

    /// Removes and returns the gaps. Also frees unused capacity, because the rows stay in memory until they are acked.
    pub(super) fn compact(&mut self) -> Vec<Gap> {
        if self.values.len() < self.values.capacity() / 2 {
            self.values.shrink_to_fit();
        }
        if self.heap_bytes > 0 && !self.gaps.is_empty() {
            Value::release_sparse_blocks(&mut self.values);
        }
        std::mem::take(&mut self.gaps)
    }

    /// Appends copies of some rows to `to`, and returns their heap memory.
    pub(super) fn copy_rows(&self, rows: Range<usize>, to: &mut Vec<Value>) -> usize {
        let mut heap_bytes = 0;
        RowWriter::new(to, &mut heap_bytes).copy(&self.values[rows.start * self.width..rows.end * self.width]);
        heap_bytes
    }

    /// Moves some rows to the end of `to`, and returns their heap memory. They must not be read here again.
    pub(super) fn move_rows(&mut self, rows: Range<usize>, to: &mut Vec<Value>) -> usize {
        let first = to.len();
        if rows.len() == self.rows {
            to.append(&mut self.values);
        } else {
            // This moves all values in one wide copy, while `mem::take` would stall on each.
            to.resize_with(first + rows.len() * self.width, Value::default);
            to[first..].swap_with_slice(&mut self.values[rows.start * self.width..rows.end * self.width]);
        }
        if self.heap_bytes == 0 { 0 } else { to[first..].iter().map(Value::heap_bytes).sum() }
    }

    #[inline]
    pub(super) fn row(&self, row: usize) -> &[Value] {
        &self.values[row * self.width..][..self.width]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_counts_rows_and_other_records_in_their_order() {
        let mut batch = RecordBatch::new(1);
        batch.skip(None);
        batch.push([Value::Int(1)]);
        batch.reject(b"x", String::new(), String::new());
        batch.push([Value::Int(2)]);

        for (records, rows, rejected) in [(9, 2, 1), (3, 1, 1), (2, 1, 0), (1, 0, 0), (0, 0, 0)] {
            batch.truncate(records);
            assert_eq!((batch.records(), batch.len(), batch.rejected().len()), (records.min(4), rows, rejected));
        }
    }
}
