//! The groups that a [`PartialBolt`](super::PartialBolt) has not emitted yet.
//!
//! A row is resolved to the number of its group. The calls are sorted by the type of their state, and each type has its
//! own flat vector and its own loop, so a new group needs no allocation and a row touches few cache lines.

use squall::{Collector, StreamHandle, Value};
use squall_sql::physical::{Accumulator, Aggregate, Aggregation, Item};

use super::distinct::DistinctValues;
use crate::combine::MAX_GROUPS;
use crate::keys::Keys;
use crate::transform::Row;
use crate::values::Values;

/// The groups may take about this much memory. That bounds the pause at a barrier.
const MAX_BYTES: usize = 12 << 20;
/// Each emitted group has a fixed cost. Beyond this many distinct values for each, that cost no longer matters, and a larger
/// set would only miss the CPU's cache.
const VALUES_PER_GROUP: usize = 20;
const MIN_VALUES: usize = 16_384;
/// Smaller terms cannot add up to the size from which an exact sum scales them.
const MAX_TERM: f64 = 1e200;

/// The state of one aggregate for the rows of one key.
enum State {
    Plain(Accumulator),
    /// The exact sum of `count` floats is that of `high`, `low` and `rest`.
    Floats {
        count: i64,
        high: f64,
        low: f64,
        rest: Vec<f64>,
    },
}

/// Returns the rounded sum of two floats, and its rounding error.
#[inline]
fn two_sum(a: f64, b: f64) -> (f64, f64) {
    let sum = a + b;
    let share = sum - a;
    (sum, (a - (sum - share)) + (b - share))
}

impl State {
    fn new(aggregate: &Aggregate) -> Self {
        if aggregate.sums_floats() {
            Self::Floats { count: 0, high: 0.0, low: 0.0, rest: Vec::new() }
        } else {
            Self::Plain(aggregate.start())
        }
    }

    /// Adds an argument. Returns an upper bound on the memory that this retains.
    #[inline(always)]
    fn add(&mut self, argument: &Value) -> usize {
        match self {
            _ if argument.is_null() => 0,
            Self::Plain(accumulator) => {
                accumulator.update(argument);
                accumulator.retained_bytes(argument)
            }
            Self::Floats { count, high, low, rest } => {
                let Some(mut term) = argument.as_f64() else { return 0 };
                *count += 1;
                if term.abs() < MAX_TERM {
                    (*high, term) = two_sum(*high, term);
                    (*low, term) = two_sum(*low, term);
                }
                if term == 0.0 {
                    return 0;
                }
                rest.push(term);
                size_of::<Value>()
            }
        }
    }

    /// Returns the state's only value, or a list of its values. Those of a sum of floats are the count, followed by terms
    /// that have the same sum.
    fn into_value(self, buffer: &mut Vec<Value>) -> Value {
        match self {
            Self::Plain(accumulator) => accumulator.write(buffer),
            Self::Floats { count, high, low, rest } => {
                buffer.push(Value::Int(count));
                buffer.extend([high, low].into_iter().chain(rest).map(Value::Float));
            }
        }
        if buffer.len() == 1 { buffer.remove(0) } else { Value::List(buffer.drain(..).collect()) }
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
    /// For each group, its number of rows and then the result of each of those calls.
    counts: Vec<i64>,
    distinct: DistinctValues,
    /// The remaining calls, and their states for each group.
    others: Vec<(usize, Aggregate)>,
    states: Vec<State>,
    rows: usize,
    /// An upper bound on the memory of the arguments, counts and states.
    bytes: usize,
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
        }
    }

    pub fn groups(&self) -> usize {
        self.keys.len()
    }

    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Returns `true` if the groups must be emitted now.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.groups() >= MAX_GROUPS
            || self.keys.bytes() + self.distinct.bytes() + self.bytes >= MAX_BYTES
            || self.distinct.len() >= MIN_VALUES.max(self.groups() * VALUES_PER_GROUP)
    }

    /// Adds a row. Returns `false`, and adds nothing, if the row cannot be combined.
    #[inline]
    pub fn add(&mut self, row: Row<'_>) -> bool {
        let Some(values) = self.distinct.read(row) else { return false };

        let known = self.keys.len();
        let group = self.keys.number(row.iter_from(0).take(self.key_width));
        if group == known {
            self.add_group(row);
        }
        self.rows += 1;

        let width = 1 + self.counted.len();
        let counts = &mut self.counts[group * width..][..width];
        counts[0] += 1;
        for (count, column) in counts[1..].iter_mut().zip(&self.counted) {
            *count += i64::from(!row.get(*column).is_null());
        }

        for (state, (column, _)) in self.states[group * self.others.len()..].iter_mut().zip(&self.others) {
            self.bytes += state.add(row.get(*column));
        }

        self.distinct.add(group, &values);
        true
    }

    fn add_group(&mut self, row: Row<'_>) {
        for argument in row.iter_from(self.key_width).take(self.calls) {
            self.bytes += size_of::<Value>() + argument.heap_bytes();
            self.first_arguments.push(argument.clone());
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
                    row[*column] = Value::Int(*count);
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
    }
}
