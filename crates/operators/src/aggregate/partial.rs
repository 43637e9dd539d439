//! Aggregates appended rows before they are shuffled.
//!
//! The weight of an output row is the number of input rows that it stands for. If that is more than 1, each argument is
//! replaced by the state of its aggregate.

use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashTable};
use squall::{BoltContext, Collector, Declarer, Result, StreamHandle, Tuple, Value};
use squall_component::api::{BoltContextExt as _, FlushSpacing};
use squall_sql::physical::{Accumulator, Aggregate, Aggregation, Item};
use squall_types::{ComponentId, StreamId};

use crate::builtin::Builtin;
use crate::combine::{MAX_BYTES, MAX_GROUPS};
use crate::setup::Planned;
use crate::transform::{Row, Transformer};
use crate::values::Values;

/// If a flush of at least this many rows does not halve their number, combining costs more than it saves.
const MIN_SAMPLE: usize = 1_024;
/// The bolt then passes on this many rows for each row of that flush, before it tries again.
const BYPASS_FACTOR: usize = 32;
/// Smaller terms cannot add up to the size from which an exact sum scales them.
const MAX_TERM: f64 = 1e200;

/// The settings of a combiner.
pub(crate) struct Partial {
    pub aggregation: Aggregation,
    /// The component of the aggregate, if that emits upserts.
    pub upserts: Option<ComponentId>,
}

/// Returns `true` if a component's default stream may have a reader, which then needs a result for each input row.
///
/// A Rust program adds its readers after the query, so the query's plan cannot know them.
pub(super) fn has_row_readers(context: &BoltContext<'_>, component: &ComponentId) -> bool {
    let found = context.topology().and_then(|topology| Some((topology, topology.index_of(component)?)));
    found.is_none_or(|(topology, index)| !topology.consumers(index, &StreamId::new("default")).is_empty())
}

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

/// The groups since the last flush. They are stored in flat vectors, so a new group needs no allocation.
#[derive(Default)]
struct Groups {
    keys: usize,
    aggregates: Vec<Aggregate>,
    hasher: DefaultHashBuilder,
    /// Positions in `groups`.
    index: HashTable<u32>,
    /// The hash of each group's key, and its number of rows.
    groups: Vec<(u64, i64)>,
    /// The keys and the arguments of each group's first row.
    first_rows: Vec<Value>,
    states: Vec<State>,
    rows: usize,
    /// An upper bound on the memory that keys and arguments retain.
    bytes: usize,
}

impl Groups {
    #[inline]
    fn add(&mut self, row: Row<'_>) {
        let (keys, calls) = (self.keys, self.aggregates.len());
        let is_match = |position: &u32| {
            let own = &self.first_rows[*position as usize * (keys + calls)..][..keys];
            own.iter().enumerate().all(|(key, value)| value == row.get(key))
        };
        // A key such as a date rarely changes.
        let position = if self.groups.len() == 1 && is_match(&0) {
            0
        } else {
            let mut hasher = self.hasher.build_hasher();
            (0..keys).for_each(|key| row.get(key).hash(&mut hasher));
            let hash = hasher.finish();
            match self.index.find(hash, is_match) {
                Some(position) => *position as usize,
                None => self.insert(hash, row),
            }
        };
        self.groups[position].1 += 1;
        self.rows += 1;
        let mut bytes = 0;
        for (state, argument) in self.states[position * calls..][..calls].iter_mut().zip(row.iter_from(keys)) {
            bytes += state.add(argument);
        }
        self.bytes += bytes;
    }

    fn insert(&mut self, hash: u64, row: Row<'_>) -> usize {
        let position = self.groups.len();
        self.groups.push((hash, 0));
        self.index.insert_unique(hash, position as u32, |position| self.groups[*position as usize].0);
        for value in row.values().take(self.keys + self.aggregates.len()) {
            self.bytes += size_of::<Value>() + value.heap_bytes();
            self.first_rows.push(value);
        }
        self.states.extend(self.aggregates.iter().map(State::new));
        self.bytes += self.aggregates.len() * size_of::<State>();
        position
    }

    /// Emits one row for each group, in the order of their first rows.
    fn flush(&mut self, out: &mut Collector<'_>) {
        if self.rows == 0 {
            return;
        }
        let (mut first_rows, mut states) = (self.first_rows.drain(..), self.states.drain(..));
        let (calls, mut row, mut buffer) = (self.aggregates.len(), Vec::new(), Vec::new());
        for (_, rows) in self.groups.drain(..) {
            row.extend(first_rows.by_ref().take(self.keys + calls));
            for (argument, state) in row[self.keys..].iter_mut().zip(states.by_ref().take(calls)) {
                if rows > 1 {
                    *argument = state.into_value(&mut buffer);
                }
            }
            out.emit_unanchored(StreamHandle::DEFAULT, Values(row.drain(..).chain([Value::Int(rows)])));
        }
        self.index.clear();
        (self.rows, self.bytes) = (0, 0);
    }
}

pub(crate) struct PartialBolt {
    transformer: Transformer,
    groups: Groups,
    /// The number of further rows to pass on without combining them.
    bypass: usize,
    /// The columns whose distinct values are counted, except those that only filter another of them.
    distinct: Vec<usize>,
}

impl Builtin for PartialBolt {
    type Spec = Planned<Partial>;

    fn declare(spec: &Self::Spec, streams: &mut Declarer) {
        spec.setup.declare(streams);
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let Aggregation { keys, aggregates, .. } = spec.shape.aggregation.clone();
        let items = &spec.setup.node.transform.items;

        let mut distinct: Vec<_> =
            (keys..).zip(&aggregates).filter(|(_, it)| it.is_distinct()).map(|it| it.0).collect();
        let plain = Vec::from_iter(distinct.iter().filter_map(|at| items[*at].as_column()));
        distinct.retain(|at| match &items[*at] {
            Item::Filtered(_, item) => item.as_column().is_none_or(|column| !plain.contains(&column)),
            _ => true,
        });

        context.hints().spacing = Some(FlushSpacing::WhileIdle);

        let needs_each_row = spec.shape.upserts.as_ref().is_some_and(|component| has_row_readers(context, component));
        Ok(Self {
            transformer: Transformer::open(&spec.setup, context)?,
            groups: Groups { keys, aggregates, ..Groups::default() },
            bypass: if needs_each_row { usize::MAX } else { 0 },
            distinct,
        })
    }

    #[inline]
    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let added = self.transformer.run(tuple.values(), |row| {
            // In a list of distinct values, such a value could be too deep to send.
            let is_nested = |column: &usize| matches!(row.get(*column), Value::List(_) | Value::Map(_));
            if self.bypass > 0 || self.distinct.iter().any(is_nested) {
                out.emit(row);
            } else {
                self.groups.add(row);
            }

            self.bypass = self.bypass.saturating_sub(1);
            Ok(())
        });

        match added {
            Ok(()) => self.transformer.reject_pairs(out),
            Err(reason) => {
                out.reject(reason);
                return Ok(());
            }
        }
        if self.groups.groups.len() >= MAX_GROUPS || self.groups.bytes >= MAX_BYTES { self.flush(out) } else { Ok(()) }
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        let rows = self.groups.rows;
        if rows >= MIN_SAMPLE && 2 * self.groups.groups.len() > rows {
            self.bypass = BYPASS_FACTOR * rows;
        }
        self.groups.flush(out);
        Ok(())
    }

    fn buffers_rows(&self) -> bool {
        true
    }
}
