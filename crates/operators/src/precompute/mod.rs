//! Runs the first node of a query over columns, on the threads that decode its input.
//!
//! ```text
//! chunk -> columns -> filters and table joins -> expressions -> rows, or one row that carries all columns
//! ```
//!
//! Nothing here rejects a row. If one fails, the source emits the chunk's plain rows, and the node's bolt runs as usual.

mod lookup;
mod top;

use std::fmt;
use std::sync::Arc;

use squall::{Timestamp, Value};
use squall_component::source::{Precompute, Reduction};
use squall_sql::physical::{Item, Operator, PhysicalPlan, Step, Transform, forget_repeats};
use squall_types::vector::{Block, Data, Vector, VectorBuilder};

use self::top::TopFilter;
use crate::QueryOptions;
use crate::table::{SharedTable, shared_tables};
use crate::transform::event_time;

/// The most heap memory of the values that are computed row by row. A function can return far more than its row holds.
const MAX_BYTES: usize = 4 << 20;

/// The form in which the node's bolt gets the results.
enum Form {
    /// Each row that remains has its computed values in fields of their own.
    Rows(Option<TopFilter>),
    /// One row carries the node's output columns, which the bolt aggregates.
    Columns,
    /// The same for windows, whose event time is in the column `time`. A second field carries the input columns, which
    /// the bolt needs if one of the windows has closed.
    Panes { time: usize },
}

/// The part of a query's first node that its source runs.
pub struct Precomputation {
    /// The node's position in its plan.
    pub(crate) node: usize,
    pub(crate) tables: Vec<Option<Arc<SharedTable>>>,
    transform: Transform,
    /// The [form](Transform::sharing_repeats) that runs row by row, if costly calls repeat.
    sharing: Option<Transform>,
    /// For each step, whether a later step or an item reads each column.
    needed: Vec<Vec<bool>>,
    form: Form,
}

/// Rows during a run.
struct Selected {
    block: Block,
    /// The position of each row in the input, unless no step has dropped or repeated any.
    origins: Option<Vec<u32>>,
}

impl Selected {
    fn keep(&mut self, rows: Vec<u32>, is_needed: impl Fn(usize) -> bool) {
        if rows.len() == self.block.rows() && rows.iter().copied().eq(0..rows.len() as u32) {
            return;
        }

        self.block = self.block.gather(&rows, is_needed);
        self.origins = Some(match &self.origins {
            Some(origins) => rows.iter().map(|row| origins[*row as usize]).collect(),
            None => rows,
        });
    }
}

/// Returns the positions of the marks. This has no branch, which rows in random order would mispredict.
fn positions(marks: &[bool]) -> Vec<u32> {
    let mut positions = vec![0; marks.len()];
    let mut count = 0;
    for (position, mark) in (0..).zip(marks) {
        positions[count] = position;
        count += usize::from(*mark);
    }

    positions.truncate(count);
    positions
}

/// Returns `true` if a source computes an item for a bolt that gets rows. Only the bolt numbers its rows.
fn is_computed(item: &Item, transform: &Transform) -> bool {
    match item {
        Item::Column(column) => *column >= transform.input.len(),
        Item::Constant(_) => false,
        other => !other.reads_arrival(),
    }
}

/// Returns the work that remains of `transform` for a row that ends with the results of its [`Precomputation`].
pub(crate) fn remainder(transform: &Transform) -> Transform {
    let mut remainder = Transform { steps: Vec::new(), ..transform.clone() };

    // The first appended field only marks the row.
    let mut column = transform.input.len();
    for item in remainder.items.iter_mut().filter(|item| is_computed(item, transform)) {
        column += 1;
        *item = Item::Column(column);
    }
    remainder
}

fn needed_after_each_step(transform: &Transform) -> Vec<Vec<bool>> {
    let mut needed = vec![false; transform.input.len() + transform.appended.len()];
    let mut read = transform.items.clone();

    let mut after_each = Vec::new();
    for step in transform.steps.iter().rev() {
        for column in read.iter().flat_map(Item::columns) {
            needed[column] = true;
        }
        after_each.insert(0, needed.clone());
        read = step.items();
    }
    after_each
}

/// Returns `true` if a value can be sent inside a packed block, which adds to its depth.
fn is_shallow(value: &Value) -> bool {
    match value {
        Value::List(items) => !items.iter().any(|item| matches!(item, Value::List(_) | Value::Map(_))),
        other => !matches!(other, Value::Map(_)),
    }
}

/// Returns a column of one row that carries a block.
fn pack(block: &Block) -> Option<Vector> {
    let can_travel = |values: &Arc<Vector>| matches!(values.data(), Data::Lists(_)) || values.all_untyped(is_shallow);
    block.columns().iter().all(can_travel).then(|| Vector::constant(block.pack(), 1))
}

/// Returns the block that a field carries.
pub(crate) fn unpack(packed: &Value) -> squall::Result<Block> {
    Ok(Block::unpack(packed).ok_or("the columns that a row carries are malformed")?)
}

fn are_event_times(values: &Vector) -> bool {
    let is_valid = |time: &Timestamp| event_time(&Value::Timestamp(*time)).is_ok();
    let extremes = |times: &[Timestamp]| [times.iter().min(), times.iter().max()].into_iter().flatten().all(is_valid);
    values.mask().is_none() && values.timestamps().is_some_and(|times| extremes(&times))
}

impl Precomputation {
    /// Returns the work of the node at `index`, or `None` if it has none that a source can do.
    pub fn of(plan: &PhysicalPlan, index: usize, options: &QueryOptions) -> Option<Self> {
        let node = &plan.nodes[index];
        let transform = node.transform.clone();
        let form = match &node.operator {
            Operator::Map => Form::Rows(TopFilter::of(plan, index)),
            Operator::Partial(_) if !transform.reads_arrival() => Form::Columns,
            Operator::Combine(windows) if !transform.reads_arrival() => Form::Panes { time: windows.aggregation.keys },
            _ => return None,
        };

        let is_supported = |step: &Step| match step {
            Step::Filter(_) | Step::Compute(_) => !step.items().iter().any(Item::reads_arrival),
            Step::Lookup(lookup) => lookup::is_supported(lookup),
            _ => false,
        };
        let is_left_whole = |item: &Item| !item.reads_arrival() || matches!(item, Item::Expr(_));
        let is_append = node.inputs.len() == 1 && !node.input.is_retract() && !node.output.is_retract();
        if !is_append || !transform.steps.iter().all(is_supported) || !transform.items.iter().all(is_left_whole) {
            return None;
        }

        let mut expressions = transform.steps.iter().flat_map(Step::items).chain(transform.items.iter().cloned());
        let is_vectorized = expressions.all(|item| item.is_vectorized());
        let only_filters = transform.steps.iter().all(|step| matches!(step, Step::Filter(_)));
        let work = Self {
            node: index,
            tables: shared_tables(&transform, options),
            sharing: transform.sharing_repeats().filter(|_| only_filters && !is_vectorized),
            needed: needed_after_each_step(&transform),
            transform,
            form,
        };

        let only_copies =
            matches!(work.form, Form::Rows(None)) && work.transform.steps.is_empty() && work.values() == 0;
        (!only_copies).then_some(work)
    }

    /// Returns `true` if a few rows stand for a whole block, whatever its filters drop.
    pub fn condenses(&self) -> bool {
        !matches!(self.form, Form::Rows(None))
    }

    /// Returns the node's output, in which an arrival number is null.
    fn by_columns(&self, input: &Block) -> Option<Selected> {
        let mut selected = Selected { block: input.clone(), origins: None };

        for ((step, table), needed) in self.transform.steps.iter().zip(&self.tables).zip(&self.needed) {
            match step {
                Step::Filter(condition) => {
                    let rows = positions(&condition.test_block(&selected.block)?);
                    selected.keep(rows, |column| needed[column]);
                }
                Step::Compute(item) => selected.block.push(item.eval_block(&selected.block)?),
                Step::Lookup(join) => lookup::run(join, &*table.as_ref()?.loaded()?, needed, &mut selected)?,
                _ => return None,
            }
        }

        let mut output = Block::new(selected.block.rows(), self.transform.items.len());
        for (column, item) in self.transform.items.iter().enumerate().filter(|(_, item)| !item.reads_arrival()) {
            output.set(column, item.eval_block(&selected.block)?);
        }
        Some(Selected { block: output, ..selected })
    }

    /// Like [`by_columns`](Self::by_columns), but evaluates each repeated call once for a row.
    fn by_rows(sharing: &Transform, input: &Block) -> Option<Selected> {
        let formulas = sharing.items.iter().enumerate().filter(|(_, item)| is_computed(item, sharing));
        let mut formulas = Vec::from_iter(formulas.map(|(at, item)| (at, item, VectorBuilder::new(input.rows()))));
        let read = sharing.steps.iter().flat_map(Step::items).chain(formulas.iter().map(|it| it.1.clone()));
        let mut columns = Vec::from_iter(read.flat_map(|item| item.columns()));
        columns.sort_unstable();
        columns.dedup();

        let mut row = vec![Value::Null; input.columns().len()];
        let mut origins = Vec::new();
        'rows: for index in 0..input.rows() {
            input.load(index, &columns, &mut row);
            forget_repeats();
            for step in &sharing.steps {
                let Step::Filter(condition) = step else { return None };
                if !condition.test(&row).ok()? {
                    continue 'rows;
                }
            }

            origins.push(index as u32);
            for (_, item, values) in &mut formulas {
                values.push(item.eval(&row).ok()?);
            }
            if formulas.iter().map(|(.., values)| values.heap_bytes()).sum::<usize>() > MAX_BYTES {
                return None;
            }
        }

        let kept = input.gather(&origins, |column| sharing.items.iter().any(|it| it.as_column() == Some(column)));
        let mut block = Block::new(origins.len(), sharing.items.len());
        for (column, item) in sharing.items.iter().enumerate() {
            if matches!(item, Item::Column(_) | Item::Constant(_)) {
                block.set(column, item.eval_block(&kept)?);
            }
        }
        for (column, _, values) in formulas {
            block.set(column, values.finish());
        }
        Some(Selected { block, origins: Some(origins) })
    }

    fn rows(&self, input: &Block, output: &Selected) -> Reduction {
        let mut rows = output.origins.as_ref().map_or_else(|| input.clone(), |origins| input.gather(origins, |_| true));

        rows.push(Vector::constant(Value::Bool(true), rows.rows()));
        for (item, values) in self.transform.items.iter().zip(output.block.columns()) {
            if is_computed(item, &self.transform) {
                rows.push(Arc::clone(values));
            }
        }
        Reduction { rows, carried: 0 }
    }

    /// The carrier is the first of its rows, so a tap that opens while it travels shows a real row.
    fn carrier(&self, input: &Block, output: &Selected) -> Option<Reduction> {
        let Some(carried) = output.block.rows().checked_sub(1) else {
            return Some(Reduction { rows: Block::new(0, input.columns().len()), carried: 0 });
        };

        let first = output.origins.as_ref().map_or(0, |origins| origins[0]);
        let mut rows = input.gather(&[first], |_| true);
        rows.push(pack(&output.block)?);

        if let Form::Panes { time } = self.form {
            if !are_event_times(&output.block.columns()[time]) {
                return None;
            }
            rows.push(pack(input)?);
        }
        Some(Reduction { rows, carried })
    }
}

impl fmt::Debug for Precomputation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Precomputation").field("values", &self.values()).finish_non_exhaustive()
    }
}

impl Precompute for Precomputation {
    fn values(&self) -> usize {
        match self.form {
            Form::Rows(_) => self.transform.items.iter().filter(|item| is_computed(item, &self.transform)).count(),
            Form::Columns => 0,
            Form::Panes { .. } => 1,
        }
    }

    fn reduce(&self, input: &Block) -> Option<Reduction> {
        let mut output = match &self.sharing {
            Some(sharing) => Self::by_rows(sharing, input)?,
            None => self.by_columns(input)?,
        };

        let Form::Rows(top) = &self.form else { return self.carrier(input, &output) };
        if let Some(candidates) = top.as_ref().and_then(|top| top.candidates(&output.block)) {
            output.keep(positions(&candidates), |_| true);
        }
        Some(self.rows(input, &output))
    }
}
