//! Aggregates appended rows before they are shuffled to a [`ReduceBolt`](super::ReduceBolt), or to a `GROUP BY` whose
//! readers need only its changes.
//!
//! The weight of an output row is the number of input rows that it stands for. If that is more than 1, each argument is
//! replaced by the state of its aggregate. Only aggregates whose states merge exactly are combined, so results do not
//! depend on when the bolt is flushed.

use std::hash::{BuildHasher, Hash, Hasher};

use hashbrown::{DefaultHashBuilder, HashTable};
use squall::{Bolt, BoltContext, Collector, Declarer, Result, StreamHandle, Tuple, Value};
use squall_sql::Query;
use squall_sql::stage::{Accumulator, Aggregate, AggregateError, Item, Operator, StageInput};
use squall_types::{ComponentId, StreamId};

use super::WEIGHT;
use crate::QueryOptions;
use crate::combine::{MAX_BYTES, MAX_GROUPS};
use crate::transform::{Row, Transformer, Weighted};
use crate::values::Values;

/// If a flush of at least this many rows does not halve their number, combining costs more than it saves.
const MIN_SAMPLE: usize = 1_024;
/// The bolt then passes on this many rows for each row of that flush, before it tries again.
const BYPASS_FACTOR: usize = 32;
/// Smaller terms cannot add up to the size from which an exact sum scales them.
const MAX_TERM: f64 = 1e200;
/// `GROUP BY` rejects the row at which a sum of ints overflows, so larger terms reach it alone.
const MAX_INT_TERM: u64 = 1 << 32;

/// The way in which the output of a stage is combined.
#[derive(Clone)]
pub(crate) struct Combining {
    keys: usize,
    aggregates: Vec<Aggregate>,
    /// The position of the stage that reads the output, if it is a `GROUP BY`. Its input has no weights otherwise.
    pub group: Option<usize>,
}

/// Returns the way in which the output of the stage at `index` can be combined.
pub(crate) fn combinable(query: &Query, index: usize, options: &QueryOptions) -> Option<Combining> {
    let merges_exactly =
        |it: &Aggregate| !it.is_distinct() && (it.extreme().is_some() || (it.is_invertible() && !it.sums_decimals()));
    let stages = query.stages();
    let mut readers = (0..stages.len()).filter(|at| stages[*at].inputs.contains(&StageInput::Stage(index)));
    let position = readers.next()?;
    let (own, reader) = (&stages[index], &stages[position]);
    let (aggregates, group) = match (&own.operator, &reader.operator) {
        _ if own.is_weighted || readers.next().is_some() => return None,
        // A result that only appends, such as that of `DISTINCT`, keeps the timing of its rows.
        (Operator::Map, Operator::Reduce(it)) if reader.is_weighted && !it.has_removals => (&it.aggregates, None),
        (Operator::Map, Operator::Group(it))
            if options.skips_unread_results
                && !reader.reads_retractions
                && own.fields.len() == it.keys + it.aggregates.len()
                // This operator adds floats in their order, with rounding.
                && !it.aggregates.iter().any(Aggregate::sums_floats) =>
        {
            (&it.aggregates, Some(position))
        }
        _ => return None,
    };
    // Only `GROUP BY` keeps the distinct arguments in its accumulators.
    aggregates.iter().all(|it| merges_exactly(it) || group.is_some() && it.counts_distinct()).then(|| Combining {
        keys: reader.keys,
        aggregates: aggregates.clone(),
        group,
    })
}

/// Adds the state of some combined rows to an accumulator that is not a sum of floats.
pub(crate) fn merge_combined(accumulator: &mut Accumulator, state: &Value) -> Result<(), AggregateError> {
    if accumulator.width() == 1 {
        return accumulator.merge_written(std::slice::from_ref(state));
    }
    accumulator.merge_written(state.as_list().ok_or(AggregateError::Malformed)?)
}

/// Returns `true` if a component's default stream may have a reader, which then needs a result for each input row.
pub(crate) fn has_row_readers(context: &BoltContext<'_>, component: &ComponentId) -> bool {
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

/// The bolt of a stateless stage that is [`combinable`].
pub(crate) struct PartialBolt {
    transformer: Transformer,
    groups: Groups,
    /// The number of further rows to pass on without combining them.
    bypass: usize,
    /// Set if the reader is a `GROUP BY`: its component, and the columns that it sums.
    group: Option<(ComponentId, Vec<usize>)>,
    /// The columns whose distinct values are counted, except those that only filter another of them.
    distinct: Vec<usize>,
}

impl PartialBolt {
    /// Creates the bolt. `names` are the components of the query's stages.
    pub fn new(transformer: Transformer, Combining { keys, aggregates, group }: Combining, names: &[String]) -> Self {
        let columns = |test: fn(&Aggregate) -> bool| {
            Vec::from_iter((0..aggregates.len()).filter(|call| test(&aggregates[*call])).map(|call| keys + call))
        };
        let group = group.map(|stage| (ComponentId::new(names[stage].as_str()), columns(Aggregate::is_sum)));
        let mut distinct = columns(Aggregate::is_distinct);
        let items = &transformer.setup().stage.transform.items;
        let plain = Vec::from_iter(distinct.iter().filter_map(|at| items[*at].as_column()));
        distinct.retain(|at| match &items[*at] {
            Item::Filtered(_, item) => item.as_column().is_none_or(|column| !plain.contains(&column)),
            _ => true,
        });
        Self { transformer, groups: Groups { keys, aggregates, ..Groups::default() }, bypass: 0, group, distinct }
    }
}

impl Bolt for PartialBolt {
    fn declare(&self, streams: &mut Declarer) {
        let setup = self.transformer.setup();
        let fields = setup.stage.fields.iter().map(String::as_str).chain(self.group.as_ref().map(|_| WEIGHT));
        streams.stream(setup.stream, fields).rejected(setup.on_error);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        if self.group.as_ref().is_some_and(|(component, _)| has_row_readers(context, component)) {
            self.bypass = usize::MAX;
        }
        self.transformer.prepare(context)
    }

    #[inline]
    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let added = self.transformer.run(tuple.values(), |row| {
            let is_large =
                |column: &usize| row.get(*column).as_i64().is_some_and(|it| it.unsigned_abs() > MAX_INT_TERM);
            // In a list of distinct values, such a value could be too deep to send.
            let is_nested = |column: &usize| matches!(row.get(*column), Value::List(_) | Value::Map(_));
            match &self.group {
                Some((_, sums))
                    if self.bypass > 0 || sums.iter().any(is_large) || self.distinct.iter().any(is_nested) =>
                {
                    // The rows before a large term must reach the sum first.
                    self.groups.flush(out);
                    out.emit(Weighted(row, 1));
                }
                None if self.bypass > 0 => out.emit(row),
                _ => self.groups.add(row),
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

    fn spaces_flushes(&self) -> bool {
        true
    }
}
