//! The groups that a [`PartialBolt`](super::PartialBolt) has not emitted yet.
//!
//! A row is resolved to the number of its group. The calls are sorted by the type of their state, and each type has its
//! own flat vector and its own loop, so a new group needs no allocation and a row touches few cache lines.

use squall::{Collector, StreamHandle, Value};
use squall_sql::physical::{Aggregate, Aggregation, Item};
use squall_types::vector::{Block, Data, Vector};

use super::distinct::DistinctValues;
use super::partial_state::State;
use crate::changes::Pace;
use crate::combine::MAX_GROUPS;
use crate::keys::Keys;
use crate::transform::Row;
use crate::values::Values;

/// The groups may take about this much memory. That bounds the pause at a barrier.
const MAX_BYTES: usize = 12 << 20;
/// The memory of the groups while a source reads a backlog, or while results wait for the end of input.
const MAX_BULK_BYTES: usize = 48 << 20;
/// Each emitted group has a fixed cost. Beyond this many distinct values for each, that cost no longer matters, and a larger
/// set would only miss the CPU's cache.
const VALUES_PER_GROUP: usize = 20;
const MIN_VALUES: usize = 16_384;

/// The states of one call, for the rows of a block.
struct Strided<'a> {
    states: &'a mut [State],
    /// The distance between the states of two groups.
    stride: usize,
    /// The group of each row.
    groups: &'a [u32],
}

impl Strided<'_> {
    /// Adds each row's argument. Returns an upper bound on the memory that this retains.
    fn add(self, aggregate: &Aggregate, arguments: &Vector) -> usize {
        let Self { states, stride, groups } = self;
        let mut bytes = 0;

        if aggregate.sums_decimals()
            && let Some((digits, scale)) = arguments.decimals()
        {
            for (row, (group, digits)) in groups.iter().zip(digits.iter()).enumerate() {
                if !arguments.mask().is_some_and(|nulls| nulls[row])
                    && let State::Decimals(terms) = &mut states[*group as usize * stride]
                    && !terms.add_digits(*digits, scale)
                {
                    bytes += terms.add(&arguments.get(row));
                }
            }
            return bytes;
        }

        if aggregate.is_regression()
            && let Data::Lists(pairs) = arguments.data()
            && let [y, x] = pairs.columns()
        {
            let number = |values: &Vector, row| values.get(row).as_f64().unwrap_or(f64::NAN).to_le_bytes();
            for (row, group) in groups.iter().enumerate() {
                if !arguments.mask().is_some_and(|nulls| nulls[row])
                    && let State::Numbers(numbers) = &mut states[*group as usize * stride]
                {
                    numbers.extend_from_slice([number(y, row), number(x, row)].as_flattened());
                }
            }
            return groups.len() * 2 * size_of::<f64>();
        }

        arguments.for_each(
            #[inline(always)]
            |row, argument| bytes += states[groups[row] as usize * stride].add(argument),
        );
        bytes
    }
}

/// A call is identified by the column of its argument, in rows that consist of the keys and the arguments.
pub(super) struct Combiner {
    key_width: usize,
    /// The number of calls.
    calls: usize,
    keys: Keys,
    /// The arguments of each group's first row.
    first_arguments: Vec<Value>,
    /// The calls of `count`.
    counted: Vec<usize>,
    /// For each group, its number of rows and then the number of null arguments of each of those calls.
    counts: Vec<i64>,
    distinct: DistinctValues,
    /// The remaining calls, and their states for each group.
    others: Vec<(usize, Aggregate)>,
    states: Vec<State>,
    rows: usize,
    /// The memory of the first arguments, the counts and the empty states.
    bytes: usize,
    /// An upper bound on the memory that the states have added.
    retained: usize,
    has_blocks: bool,
}

impl Combiner {
    /// `items` compute the keys and the arguments.
    pub fn new(aggregation: &Aggregation, items: &[Item]) -> Self {
        let mut counted = Vec::new();
        let mut distinct = Vec::new();
        let mut others = Vec::new();
        for (column, aggregate) in (aggregation.keys..).zip(&aggregation.aggregates) {
            if aggregate.counts_distinct() {
                distinct.push(column);
            } else if aggregate.counts_rows() {
                counted.push(column);
            } else {
                others.push((column, *aggregate));
            }
        }

        Self {
            key_width: aggregation.keys,
            calls: aggregation.aggregates.len(),
            keys: Keys::default(),
            first_arguments: Vec::new(),
            counted,
            counts: Vec::new(),
            distinct: DistinctValues::new(&distinct, items),
            others,
            states: Vec::new(),
            rows: 0,
            bytes: 0,
            retained: 0,
            has_blocks: false,
        }
    }

    pub fn groups(&self) -> usize {
        self.keys.len()
    }

    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Returns `true` if some rows came as a block, which means that their source reads many at once.
    pub fn has_blocks(&self) -> bool {
        self.has_blocks
    }

    /// Returns `true` if the groups must be emitted now.
    #[inline]
    pub fn is_full(&self, pace: Pace) -> bool {
        let groups = self.keys.bytes() + self.bytes;
        let arguments = self.distinct.bytes() + self.retained;
        if pace == Pace::AtEnd {
            return groups + arguments >= MAX_BULK_BYTES;
        }
        if self.distinct.len() >= MIN_VALUES.max(self.groups() * VALUES_PER_GROUP) {
            return true;
        }

        // A further group can save the lookups and changes of many rows, while a further argument saves nothing.
        if self.has_blocks && pace == Pace::EachCheckpoint {
            return groups >= MAX_BULK_BYTES || arguments >= MAX_BYTES;
        }
        self.groups() >= MAX_GROUPS || groups + arguments >= MAX_BYTES
    }

    /// Adds a row. Returns `false`, and adds nothing, if the row cannot be combined.
    #[inline]
    pub fn add(&mut self, row: Row<'_>) -> bool {
        let Some(values) = self.distinct.read(|column| row.get(column)) else { return false };

        let known = self.keys.len();
        let group = self.keys.number(row.iter_from(0).take(self.key_width));
        if group == known {
            self.add_group(row.iter_from(self.key_width).take(self.calls).cloned());
        }
        self.rows += 1;

        let width = 1 + self.counted.len();
        let counts = &mut self.counts[group * width..][..width];
        counts[0] += 1;
        for (count, column) in counts[1..].iter_mut().zip(&self.counted) {
            *count += i64::from(row.get(*column).is_null());
        }

        for (state, (column, _)) in self.states[group * self.others.len()..].iter_mut().zip(&self.others) {
            self.retained += state.add(row.get(*column));
        }

        self.distinct.add(group, &values);
        true
    }

    /// Adds the rows of a block. Returns `false`, and adds nothing, if they cannot be combined.
    pub fn add_block(&mut self, block: &Block) -> bool {
        if block.rows() == 0 || !self.distinct.accepts(block) {
            return false;
        }

        self.has_blocks = true;
        let columns = block.columns();
        let mut known = self.keys.len();
        let groups = self.keys.numbers(&columns[..self.key_width]);
        for (row, group) in groups.iter().enumerate() {
            if known == self.keys.len() {
                break;
            }
            if *group as usize == known {
                let arguments = &columns[self.key_width..][..self.calls];
                self.add_group(arguments.iter().map(|values| Value::clone(&values.get(row))));
                known += 1;
            }
        }
        self.count_block(&groups, block);

        for (position, (column, aggregate)) in self.others.iter().enumerate() {
            let states = Strided { states: &mut self.states[position..], stride: self.others.len(), groups: &groups };
            self.retained += states.add(aggregate, &columns[*column]);
        }

        self.distinct.add_block(&groups, block);
        true
    }

    fn count_block(&mut self, groups: &[u32], block: &Block) {
        let width = 1 + self.counted.len();
        self.rows += block.rows();
        if self.keys.len() == 1 {
            self.counts[0] += block.rows() as i64;
        } else {
            for group in groups {
                self.counts[*group as usize * width] += 1;
            }
        }

        for (position, column) in (1..).zip(&self.counted) {
            let Some(nulls) = block.columns()[*column].nulls() else { continue };
            for (group, is_null) in groups.iter().zip(nulls.iter()) {
                self.counts[*group as usize * width + position] += i64::from(*is_null);
            }
        }
    }

    fn add_group(&mut self, arguments: impl Iterator<Item = Value>) {
        for argument in arguments {
            self.bytes += size_of::<Value>() + argument.heap_bytes();
            self.first_arguments.push(argument);
        }

        self.counts.resize(self.counts.len() + 1 + self.counted.len(), 0);
        self.states.extend(self.others.iter().map(|(_, aggregate)| State::new(aggregate)));
        self.bytes += (1 + self.counted.len()) * size_of::<i64>() + self.others.len() * size_of::<State>();
    }

    /// Emits one row for each group, in the order of their first rows.
    pub fn flush(&mut self, out: &mut Collector<'_>) {
        if self.rows == 0 {
            return;
        }

        let mut first_arguments = self.first_arguments.drain(..);
        let mut states = self.states.drain(..);
        let mut distinct = self.distinct.lists();
        let mut row = Vec::new();
        let mut buffer = Vec::new();
        for (group, counts) in self.counts.chunks_exact(1 + self.counted.len()).enumerate() {
            let rows = counts[0];
            row.extend_from_slice(self.keys.get(group));
            row.extend(first_arguments.by_ref().take(self.calls));

            // A single row keeps its arguments.
            for ((column, _), state) in self.others.iter().zip(&mut states) {
                if rows > 1 {
                    row[*column] = state.into_value(&mut buffer);
                }
            }
            if rows > 1 {
                for (column, count) in self.counted.iter().zip(&counts[1..]) {
                    row[*column] = Value::Int(rows - count);
                }
                distinct.write(group, &mut row);
            }

            out.emit_unanchored(StreamHandle::DEFAULT, Values(row.drain(..).chain([Value::Int(rows)])));
        }

        self.keys.clear();
        self.counts.clear();
        self.distinct.clear();
        self.rows = 0;
        self.bytes = 0;
        self.retained = 0;
        self.has_blocks = false;
    }
}
