//! Runs a node's stateless part: filters, `UNNEST`, table joins and the select list.

use std::sync::Arc;

use squall::{BoltContext, Collector, IntoRow, Result, RowWriter, StreamHandle, Timestamp, Value};
use squall_sql::Expr;
use squall_sql::physical::{
    FixedWindow, Item, Lookup, MAX_EVENT_TIME, MAX_FAN_OUT, Operator, Step, forget_repeats, set_arrival_number,
};

use crate::setup::Setup;
use crate::table::{SharedTable, TableReader};
use crate::table_index::Index;
use crate::values::append;

/// The most bytes that the output rows of one input row may hold. A value that they share counts for each of them,
/// because sinks and other slots get a copy of it in every row.
const MAX_EXPANSION_BYTES: usize = 64 << 20;

/// The outcome of a step that can reject a row. The error is the reason.
pub(crate) type Checked<T = ()> = Result<T, String>;

/// The location of an output value.
#[derive(Clone, Copy)]
enum Slot {
    Input(usize),
    Computed(usize),
}

/// The output values that are a column or a constant if one condition holds, and otherwise null.
struct Choice {
    condition: Expr,
    /// Whether the slots are set for a row for which the condition holds.
    held: bool,
    /// The position of each value in the output, and its slot if the condition holds.
    slots: Vec<(usize, Slot)>,
}

/// The slot of the first constant.
const NULL: Slot = Slot::Computed(0);

/// An output row. It borrows plain columns from the input row, so reading them copies nothing.
#[derive(Clone, Copy)]
pub(crate) struct Row<'a> {
    input: &'a [Value],
    computed: &'a [Value],
    slots: &'a [Slot],
}

impl<'a> Row<'a> {
    #[inline]
    pub fn get(&self, column: usize) -> &'a Value {
        self.resolve(self.slots[column])
    }

    #[inline]
    fn resolve(&self, slot: Slot) -> &'a Value {
        match slot {
            Slot::Input(at) => &self.input[at],
            Slot::Computed(at) => &self.computed[at],
        }
    }

    /// Iterates over the values from a column on.
    #[inline]
    pub fn iter_from(self, column: usize) -> impl Iterator<Item = &'a Value> + Clone {
        self.slots[column..].iter().map(move |slot| self.resolve(*slot))
    }

    #[inline]
    pub fn values(self) -> impl ExactSizeIterator<Item = Value> {
        (0..self.slots.len()).map(move |column| self.get(column).clone())
    }
}

impl IntoRow for Row<'_> {
    fn fields() -> Option<&'static [&'static str]> {
        None
    }

    #[inline]
    fn write(self, row: &mut RowWriter<'_>) {
        row.copy((0..self.slots.len()).map(|column| self.get(column)));
    }
}

/// An output row, followed by its weight.
struct Weighted<'a>(Row<'a>, i64);

impl IntoRow for Weighted<'_> {
    fn fields() -> Option<&'static [&'static str]> {
        None
    }

    #[inline]
    fn write(self, row: &mut RowWriter<'_>) {
        self.0.write(row);
        row.put(self.1);
    }
}

/// Returns an event time in microseconds.
#[inline]
pub(crate) fn event_time(value: &Value) -> Checked<i64> {
    match value {
        Value::Timestamp(at) if (-MAX_EVENT_TIME..=MAX_EVENT_TIME).contains(&at.micros()) => Ok(at.micros()),
        Value::Timestamp(at) => Err(format!("the event time {at} is out of range")),
        other => Err(format!("the event time is {}, not a timestamp", other.type_name())),
    }
}

pub(crate) fn timestamp(micros: i64) -> Value {
    Value::Timestamp(Timestamp::from_micros(micros))
}

fn window_time(bound: &Value, offset: i64) -> Value {
    bound.as_timestamp().map_or(Value::Null, |at| timestamp(at.micros().saturating_add(offset)))
}

/// Replaces `row` with `input`, followed by the times of the [`Step::WindowTime`] among `steps`.
fn append_times(steps: &[Step], input: &[Value], row: &mut Vec<Value>) {
    row.clear();
    append(row, input);
    for step in steps {
        if let Step::WindowTime { column, offset } = step {
            row.push(window_time(&row[*column], *offset));
        }
    }
}

/// Returns the elements of the argument of `UNNEST`.
fn elements(list: &Value) -> Checked<&[Value]> {
    match list {
        Value::Null => Ok(&[]),
        other => other.as_list().ok_or_else(|| format!("UNNEST expected a list, but found {}", other.type_name())),
    }
}

/// Returns `true` if all conditions hold.
pub(crate) fn all_hold(conditions: &[Expr], row: &[Value]) -> Checked<bool> {
    conditions
        .iter()
        .try_fold(true, |all, condition| Ok(all && condition.test(row).map_err(|error| error.to_string())?))
}

/// One task's instance of a transform. Its buffers are reused for every row.
pub(crate) struct Transformer {
    setup: Arc<Setup>,
    slots: Vec<Slot>,
    /// The items that need to be computed.
    formulas: Vec<Item>,
    /// The arguments of aggregates with `FILTER`, which often share their condition.
    choices: Vec<Choice>,
    /// Null and the constants, followed by the current row's values of `formulas`.
    computed: Vec<Value>,
    constants: usize,
    /// The slots of a row in `Buffers::results`.
    consecutive: Vec<Slot>,
    /// Whether all steps after the leading filters derive a window's time, so that no row expands.
    only_appends_times: bool,
    tables: Vec<Option<TableReader>>,
    buffers: Buffers,
    /// The column that marks a [precomputed](crate::Precomputation) row, and the transform of such a row.
    remainder: Option<(usize, Box<Self>)>,
    /// The arrival number of the previous row, if the transform reads it.
    arrival: Option<i64>,
}

#[derive(Default)]
struct Buffers {
    row: Vec<Value>,
    key: Vec<Value>,
    results: Vec<Value>,
    /// The pairs of the last row and a table row for which a join condition has failed, with the reasons.
    failed_pairs: Vec<(Vec<Value>, String)>,
}

impl Transformer {
    /// Creates a task's transform. Waits until the tables are loaded.
    pub fn open(setup: &Arc<Setup>, context: &BoltContext<'_>) -> Result<Self> {
        if let Some(error) = &setup.error {
            return Err(error.as_str().into());
        }

        let open =
            |table: &Option<Arc<SharedTable>>| table.as_ref().map(|table| table.open(context.health())).transpose();
        let tables = setup.tables.iter().map(open).collect::<Checked<_>>()?;

        let mut transformer = Self::new(Arc::clone(setup), tables);
        if setup.node.transform.reads_arrival() {
            // A task handles far less than a row per nanosecond, so its successor's numbers are greater.
            transformer.arrival = Some(context.now().micros().saturating_mul(1_000));
        }
        if setup.is_precomputed && matches!(setup.node.operator, Operator::Map) {
            let remainder = Self::new(Arc::new(setup.remainder()), Vec::new());
            let mark = setup.node.transform.input.len();
            transformer.remainder = Some((mark, Box::new(remainder)));
        }
        Ok(transformer)
    }

    fn new(setup: Arc<Setup>, tables: Vec<Option<TableReader>>) -> Self {
        let items = &setup.transform().items;
        // An item without its condition, if that leaves a column or a constant.
        let plain = |item: &Item| match item {
            Item::Filtered(condition, value) if matches!(**value, Item::Column(_) | Item::Constant(_)) => {
                (Some(condition.clone()), Item::clone(value))
            }
            other => (None, other.clone()),
        };
        let constants = 1 + items.iter().filter(|item| matches!(plain(item).1, Item::Constant(_))).count();
        let (mut computed, mut formulas, mut choices) = (vec![Value::Null], Vec::new(), Vec::<Choice>::new());
        let mut slots = Vec::new();
        for (condition, item) in items.iter().map(plain) {
            let slot = match item {
                Item::Column(column) => Slot::Input(column),
                Item::Constant(value) => {
                    computed.push(value);
                    Slot::Computed(computed.len() - 1)
                }
                formula => {
                    formulas.push(formula);
                    Slot::Computed(constants + formulas.len() - 1)
                }
            };
            if let Some(condition) = condition {
                // The aggregates of a node have one scope, and expressions are deterministic.
                let is_same =
                    |other: &Expr| other.columns() == condition.columns() && other.to_string() == condition.to_string();
                match choices.iter_mut().find(|choice| is_same(&choice.condition)) {
                    Some(choice) => choice.slots.push((slots.len(), slot)),
                    None => choices.push(Choice { condition, held: true, slots: vec![(slots.len(), slot)] }),
                }
            }
            slots.push(slot);
        }
        let consecutive = (0..items.len()).map(Slot::Input).collect();
        let mut rest = setup.node.transform.steps.iter().skip_while(|step| matches!(step, Step::Filter(_)));
        Self {
            only_appends_times: rest.all(|step| matches!(step, Step::WindowTime { .. })),
            setup,
            slots,
            formulas,
            choices,
            computed,
            constants,
            consecutive,
            tables,
            buffers: Buffers::default(),
            remainder: None,
            arrival: None,
        }
    }

    /// Calls `each` with the output rows for one input row. If the transform fails, it does so before the first call.
    #[inline]
    pub fn run(&mut self, input: &[Value], each: impl FnMut(Row<'_>) -> Checked) -> Checked {
        if let Some(number) = &mut self.arrival {
            *number += 1;
            set_arrival_number(*number);
        }

        if let Some((mark, remainder)) = &mut self.remainder
            && matches!(input.get(*mark), Some(Value::Bool(true)))
        {
            return remainder.run_steps(input, each);
        }

        // The steps append their columns where a source has put its own.
        let width = if self.setup.is_precomputed { self.input().len() } else { input.len() };
        self.run_steps(&input[..width], each)
    }

    #[inline]
    fn run_steps(&mut self, input: &[Value], mut each: impl FnMut(Row<'_>) -> Checked) -> Checked {
        if self.setup.sharing.is_some() {
            forget_repeats();
        }

        let steps = &self.setup.transform().steps;
        let mut step = 0;
        while let Some(Step::Filter(condition)) = steps.get(step) {
            if !condition.test(input).map_err(|error| error.to_string())? {
                return Ok(());
            }
            step += 1;
        }
        let input = if step == steps.len() {
            input
        } else if self.only_appends_times {
            append_times(&steps[step..], input, &mut self.buffers.row);
            &self.buffers.row
        } else {
            self.expand(input, step)?;
            let mut results = self.buffers.results.chunks(self.consecutive.len());
            return results.try_for_each(|input| each(Row { input, computed: &[], slots: &self.consecutive }));
        };
        self.computed.truncate(self.constants);
        for formula in &self.formulas {
            self.computed.push(formula.eval(input)?);
        }
        for choice in &mut self.choices {
            let holds = choice.condition.test(input).map_err(|error| error.to_string())?;
            if std::mem::replace(&mut choice.held, holds) != holds {
                choice.slots.iter().for_each(|(column, slot)| self.slots[*column] = if holds { *slot } else { NULL });
            }
        }
        each(Row { input, computed: &self.computed, slots: &self.slots })
    }

    /// Collects the output rows in `buffers.results`.
    fn expand(&mut self, input: &[Value], step: usize) -> Checked {
        self.tables.iter_mut().flatten().for_each(TableReader::update);
        let buffers = &mut self.buffers;
        buffers.results.clear();
        buffers.failed_pairs.clear();
        buffers.row.clear();
        append(&mut buffers.row, input);
        let transform = self.setup.transform();
        let (steps, items) = (&transform.steps, &transform.items);
        let expanded = Expansion { steps, items, tables: &self.tables, buffers, rows: 0, bytes: 0 }.run(step);
        expanded.inspect_err(|_| self.buffers = Buffers::default())
    }

    /// Emits the output rows for a result of the node's operator, or rejects that result.
    pub fn emit(&mut self, result: &[Value], out: &mut Collector<'_>) {
        let emitted = self.run(result, |row| {
            out.emit(row);
            Ok(())
        });
        match emitted {
            Ok(()) => self.reject_pairs(out),
            Err(reason) => self.reject(result, &reason, out),
        }
    }

    /// Removes and returns the pairs of the last row and a table row for which a join condition has failed.
    #[inline]
    pub fn take_failed_pairs(&mut self) -> Vec<(Vec<Value>, String)> {
        std::mem::take(&mut self.buffers.failed_pairs)
    }

    /// Rejects the [failed pairs](Self::take_failed_pairs) of the last row. Its other results are valid.
    #[inline]
    pub fn reject_pairs(&mut self, out: &mut Collector<'_>) {
        if !self.buffers.failed_pairs.is_empty() {
            self.take_failed_pairs().iter().for_each(|(pair, reason)| self.reject(pair, reason, out));
        }
    }

    /// Emits the output rows for a change, each with its weight.
    pub fn emit_change(
        &mut self,
        row: &[Value],
        weight: i64,
        stream: StreamHandle,
        out: &mut Collector<'_>,
    ) -> Checked {
        self.run(row, |row| {
            out.emit_on(stream, Weighted(row, weight));
            Ok(())
        })
    }

    pub fn setup(&self) -> &Setup {
        &self.setup
    }

    /// Returns the names of the transform's input columns.
    pub fn input(&self) -> &[String] {
        &self.setup.node.transform.input
    }

    /// Rejects a result of the node's operator. It may lack its last columns, or have those that the steps append.
    #[cold]
    pub fn reject(&self, result: &[Value], reason: &str, out: &mut Collector<'_>) {
        let fields = Vec::from_iter(self.input().iter().chain(&self.setup.node.transform.appended));
        out.reject_row(&fields, result, reason);
    }
}

/// A depth-first run of the steps that append columns.
struct Expansion<'a> {
    steps: &'a [Step],
    items: &'a [Item],
    tables: &'a [Option<TableReader>],
    buffers: &'a mut Buffers,
    /// The number of extended rows so far.
    rows: usize,
    /// The size of the output rows and failed pairs so far.
    bytes: usize,
}

impl Expansion<'_> {
    fn run(&mut self, step: usize) -> Checked {
        let row = &self.buffers.row;
        match self.steps.get(step) {
            None => self.output(),
            Some(Step::Filter(condition)) => {
                if condition.test(row).map_err(|error| error.to_string())? {
                    self.run(step + 1)
                } else {
                    Ok(())
                }
            }
            Some(Step::WindowTime { column, offset }) => self.extend(step, [window_time(&row[*column], *offset)]),
            Some(Step::Unnest(list)) => {
                let list = list.eval(row).map_err(|error| error.to_string())?;
                elements(&list)?.iter().try_for_each(|element| self.extend(step, [element.clone()]))
            }
            Some(Step::UnnestNumbered { list, outer }) => {
                let list = list.eval(row).map_err(|error| error.to_string())?;
                match elements(&list)? {
                    [] if *outer => self.extend(step, [Value::Null, Value::Null]),
                    all => all.iter().zip(1..).try_for_each(|(it, at)| self.extend(step, [it.clone(), Value::Int(at)])),
                }
            }
            Some(Step::Windows { time, window }) => {
                let time = event_time(&row[*time])?;
                self.windows(step, time, *window)
            }
            Some(Step::Spans { time, spans }) => {
                let mut windows = spans.around(event_time(&row[*time])?).ok_or("the time is out of range")?;
                windows.try_for_each(|(start, end)| self.extend(step, [start, end, end - 1].map(timestamp)))
            }
            Some(Step::Compute(item)) => {
                let value = item.eval(row)?;
                self.buffers.row.push(value);
                self.run(step + 1)?;
                self.buffers.row.pop();
                Ok(())
            }
            Some(Step::Repeat(column)) => (0..row[*column].as_i64().unwrap_or(0)).try_for_each(|_| self.descend(step)),
            Some(Step::Lookup(lookup)) => match self.tables.get(step) {
                Some(Some(table)) => self.lookup(step, lookup, table.index()),
                _ => Err(format!("table {:?} is not loaded", lookup.table)),
            },
        }
    }

    /// Appends an output row. The first may have any size, as it may in a query that expands nothing.
    fn output(&mut self) -> Checked {
        let Buffers { row, results, .. } = &mut *self.buffers;
        let is_first = results.is_empty();
        for item in self.items {
            let value = item.eval(row)?;
            self.bytes += size_of::<Value>() + value.payload_bytes();
            results.push(value);
        }
        if self.bytes > MAX_EXPANSION_BYTES && !is_first {
            let limit = MAX_EXPANSION_BYTES >> 20;
            return Err(format!(
                "the row expands to more than {limit} MiB; leave large columns out of the SELECT list"
            ));
        }
        Ok(())
    }

    /// Runs the steps after `step` on the row with `values` appended.
    fn extend(&mut self, step: usize, values: impl IntoIterator<Item = Value>) -> Checked {
        let width = self.buffers.row.len();
        self.buffers.row.extend(values);
        self.descend(step)?;
        self.buffers.row.truncate(width);
        Ok(())
    }

    fn descend(&mut self, step: usize) -> Checked {
        self.rows += 1;
        if self.rows > MAX_FAN_OUT {
            return Err(format!("the row expands to more than {MAX_FAN_OUT} rows"));
        }
        self.run(step + 1)
    }

    fn windows(&mut self, step: usize, time: i64, window: FixedWindow) -> Checked {
        let mut end = window.first_end(time);
        while end - window.size <= time {
            self.extend(step, [end - window.size, end, end - 1].map(timestamp))?;
            end += window.slide;
        }
        Ok(())
    }

    fn lookup(&mut self, step: usize, lookup: &Lookup, index: &Index) -> Checked {
        let Buffers { row, key, .. } = &mut *self.buffers;
        key.clear();
        for item in &lookup.stream_keys {
            key.push(item.eval(row)?);
        }
        let (width, mut matched) = (row.len(), false);
        for candidate in index.candidates(key, row) {
            self.buffers.row.extend_from_slice(candidate);
            match all_hold(&lookup.conditions, &self.buffers.row) {
                Ok(true) => {
                    matched = true;
                    self.descend(step)?;
                }
                Ok(false) => {}
                Err(reason) => {
                    self.bytes +=
                        self.buffers.row.iter().map(|it| size_of::<Value>() + it.payload_bytes()).sum::<usize>();
                    if self.bytes > MAX_EXPANSION_BYTES {
                        return Err(reason);
                    }
                    self.buffers.failed_pairs.push((self.buffers.row.clone(), reason));
                }
            }
            self.buffers.row.truncate(width);
        }
        if lookup.outer && !matched {
            self.extend(step, std::iter::repeat_n(Value::Null, lookup.width))
        } else {
            Ok(())
        }
    }
}
