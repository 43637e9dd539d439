//! The stateless part of a node: its filters, expansions and output columns.

use std::collections::BTreeSet;

use squall_types::{DataType, Timestamp, Value};

use super::spans::Spans;
use super::window::{FixedWindow, Window};
use crate::expr::coerce::convert;
use crate::expr::repeats::Repeats;
use crate::functions::json_edit;
use crate::{Expr, Narrow, Nominal};

/// A stateless function from one row to any number of rows.
#[derive(Clone)]
pub struct Transform {
    /// The names of the input columns.
    pub input: Vec<String>,
    /// The names of the columns that the steps append.
    pub appended: Vec<String>,
    /// Steps that drop the row or append columns to it.
    pub steps: Vec<Step>,
    /// The output columns, computed from the extended row.
    pub items: Vec<Item>,
}

impl Transform {
    /// Returns a transform that evaluates each repeated call once, or `None` if it has none or can expand a row.
    ///
    /// The caller must run [`forget_repeats`](crate::physical::forget_repeats) before each row, and evaluate no other
    /// transform until that row's items are computed.
    pub fn sharing_repeats(&self) -> Option<Self> {
        if !self.steps.iter().all(|step| matches!(step, Step::Filter(_) | Step::WindowTime { .. } | Step::Compute(_))) {
            return None;
        }

        let mut repeats = Repeats::new();
        self.with_repeats(&mut repeats);
        Some(self.with_repeats(&mut repeats.into_sharing()?))
    }

    fn with_repeats(&self, repeats: &mut Repeats) -> Self {
        let mut transform = self.clone();
        let mut items = Vec::from_iter(&mut transform.items);
        for step in &mut transform.steps {
            match step {
                Step::Filter(condition) => *condition = condition.with_repeats(repeats),
                Step::Compute(item) => items.push(item),
                _ => {}
            }
        }

        for item in items {
            *item = item.rewrite(&mut |leaf| match leaf {
                Item::Expr(expr) => Item::Expr(expr.with_repeats(repeats)),
                other => other.clone(),
            });
        }
        transform
    }
}

/// One step of a [`Transform`].
#[derive(Clone)]
pub enum Step {
    /// Keeps the row if the condition is true.
    Filter(Expr),
    /// Produces one row for each element of a list, and appends the element.
    Unnest(Expr),
    /// Like [`Unnest`](Self::Unnest), but also appends the element's position, from 1.
    UnnestNumbered {
        /// The list.
        list: Expr,
        /// Whether a list without elements produces one row, with nulls.
        outer: bool,
    },
    /// Produces one row for each match in a table, and appends the table's columns.
    Lookup(Lookup),
    /// Appends `window_time`, which is a timestamp column plus an offset.
    WindowTime {
        /// The timestamp column.
        column: usize,
        /// The offset in microseconds.
        offset: i64,
    },
    /// Produces one row for each window of the row, and appends `window_start`, `window_end` and `window_time`.
    Windows {
        /// The event time column.
        time: usize,
        /// The windows.
        window: FixedWindow,
    },
    /// Like [`Windows`](Self::Windows), for windows that are not aligned to the epoch or differ in length.
    Spans {
        /// The timestamp column.
        time: usize,
        /// The windows.
        spans: Spans,
    },
    /// Appends a value.
    Compute(Item),
    /// Produces as many copies of the row as this int column says.
    Repeat(usize),
}

/// Returns the names that `find` reports for the expressions in some steps and items.
fn functions_in(steps: &[Step], items: &[Item], find: fn(&Expr) -> Vec<&str>) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for item in steps.iter().flat_map(Step::items).chain(items.iter().cloned()) {
        item.rewrite(&mut |leaf| {
            if let Item::Expr(expr) = leaf {
                names.extend(find(expr).into_iter().map(str::to_owned));
            }
            leaf.clone()
        });
    }
    names
}

/// Returns the user-defined functions that some steps and items call.
pub(super) fn user_functions(steps: &[Step], items: &[Item]) -> BTreeSet<String> {
    functions_in(steps, items, |expr| expr.user_functions().collect())
}

/// Returns the functions that some steps and items call in batches.
pub(super) fn batch_functions(steps: &[Step], items: &[Item]) -> BTreeSet<String> {
    functions_in(steps, items, |expr| expr.batch_functions().collect())
}

impl Step {
    /// Returns the number of columns that the step appends.
    pub(super) fn width(&self) -> usize {
        match self {
            Self::Filter(_) | Self::Repeat(_) => 0,
            Self::Unnest(_) | Self::WindowTime { .. } | Self::Compute(_) => 1,
            Self::UnnestNumbered { .. } => 2,
            Self::Windows { .. } | Self::Spans { .. } => 3,
            Self::Lookup(lookup) => lookup.width,
        }
    }

    /// Returns the values that the step computes.
    pub fn items(&self) -> Vec<Item> {
        match self {
            Self::Filter(expr) | Self::Unnest(expr) | Self::UnnestNumbered { list: expr, .. } => {
                vec![Item::Expr(expr.clone())]
            }
            Self::Lookup(it) => {
                it.stream_keys.iter().cloned().chain(it.conditions.iter().cloned().map(Item::Expr)).collect()
            }
            Self::WindowTime { column, .. }
            | Self::Windows { time: column, .. }
            | Self::Spans { time: column, .. }
            | Self::Repeat(column) => vec![Item::Column(*column)],
            Self::Compute(item) => vec![item.clone()],
        }
    }

    /// Returns a text for plans and state versions. `names` are those of the row's columns.
    pub(super) fn describe(&self, names: &[String]) -> String {
        let items = Vec::from_iter(self.items().iter().map(|item| item.describe(names))).join(", ");
        match self {
            Self::Filter(_) => format!("filter {items}"),
            Self::Unnest(_) | Self::UnnestNumbered { outer: false, .. } => format!("unnest {items}"),
            Self::UnnestNumbered { outer: true, .. } => format!("left join unnest {items}"),
            Self::Lookup(it) => format!("{}join {} on {items}", if it.outer { "left " } else { "" }, it.table),
            Self::WindowTime { .. } => format!("derive window_time from {items}"),
            Self::Windows { window, .. } => format!("assign {items} to {}", Window::Fixed(*window)),
            Self::Spans { spans, .. } => format!("assign {items} to {spans}"),
            Self::Compute(_) => format!("compute {items}"),
            Self::Repeat(_) => format!("repeat {items} times"),
        }
    }
}

/// A join with a table.
#[derive(Clone)]
pub struct Lookup {
    /// The table's name in the catalog.
    pub table: String,
    /// The number of table columns.
    pub width: usize,
    /// The key, computed from the stream's row.
    pub stream_keys: Vec<Item>,
    /// The key, computed from a table row.
    pub table_keys: Vec<Item>,
    /// Further conditions on the joined row.
    pub conditions: Vec<Expr>,
    /// Whether rows without a match are kept.
    pub outer: bool,
}

/// A value computed from a row.
#[derive(Clone)]
pub enum Item {
    /// A column of the row.
    Column(usize),
    /// An expression.
    Expr(Expr),
    /// A constant.
    Constant(Value),
    /// An int converted to a float.
    Float(Box<Item>),
    /// The item if the condition is true, and otherwise null. The item is evaluated only in the first case.
    Filtered(Expr, Box<Item>),
    /// The item, which must be null or a number of this type. A Rust component can emit other types than it declares.
    Number(DataType, Box<Item>),
    /// A timestamp plus a number of microseconds.
    Shifted(Box<Item>, i64),
    /// A JSON value in which whole numbers are ints, so that `1` and `1.0` are the same key.
    Json(Box<Item>),
    /// A value of the first type as the second, which is JSON or needs no cast.
    Converted(DataType, DataType, Box<Item>),
    /// A list of the items, or null if one of the first so many is null. It is the argument of some aggregates.
    Packed(Vec<Item>, usize),
}

impl From<Expr> for Item {
    fn from(expr: Expr) -> Self {
        expr.as_column().map_or(Self::Expr(expr), Self::Column)
    }
}

impl Item {
    /// Returns the position of the column, if the item is one.
    pub fn as_column(&self) -> Option<usize> {
        if let Self::Column(column) = self { Some(*column) } else { None }
    }

    /// Returns `true` if the item, or the value that an aggregate takes from it, is a date and time without a zone.
    /// `column_is_local` answers this for a column.
    pub(super) fn is_local(&self, column_is_local: &dyn Fn(usize) -> bool) -> bool {
        match self {
            Self::Column(column) => column_is_local(*column),
            Self::Expr(expr) => expr.is_local(),
            Self::Filtered(_, item) => item.is_local(column_is_local),
            Self::Packed(items, _) => items.first().is_some_and(|item| item.is_local(column_is_local)),
            _ => false,
        }
    }

    /// Returns Flink's type of the item, or of the value that an aggregate takes from it. `of_column` gives a column's.
    pub(super) fn narrow(&self, of_column: &dyn Fn(usize) -> Narrow) -> Narrow {
        match self {
            Self::Column(column) => of_column(*column),
            Self::Expr(expr) => expr.narrow(),
            Self::Filtered(_, item) | Self::Number(_, item) => item.narrow(of_column),
            Self::Packed(items, _) => items.first().map_or_default(|item| item.narrow(of_column)),
            _ => Narrow::None,
        }
    }

    /// Returns the nominal type of the item, or of the value that an aggregate takes from it. `of_column` gives a column's.
    pub(super) fn nominal(&self, of_column: &dyn Fn(usize) -> Nominal) -> Nominal {
        match self {
            Self::Column(column) => of_column(*column),
            Self::Expr(expr) => expr.nominal(),
            Self::Filtered(_, item) | Self::Number(_, item) | Self::Json(item) => item.nominal(of_column),
            Self::Packed(items, _) => items.first().map_or_default(|item| item.nominal(of_column)),
            _ => Nominal::Own,
        }
    }

    /// Converts the item to a type to which its own widens.
    pub(super) fn widened(self, from: DataType, to: DataType) -> Self {
        match (from, to) {
            _ if from == to || from.base() == DataType::Timestamp || from.is_decimal() && to.is_decimal() => self,
            (_, DataType::Float) => Self::Float(Box::new(self)),
            _ => Self::Converted(from, to, Box::new(self)),
        }
    }

    /// Returns the columns that the item reads.
    pub fn columns(&self) -> Vec<usize> {
        let mut columns = Vec::new();
        self.rewrite(&mut |leaf| {
            match leaf {
                Self::Expr(expr) => columns.extend(expr.columns()),
                other => columns.extend(other.as_column()),
            }
            leaf.clone()
        });
        columns
    }

    /// Replaces each column, expression and constant. An expression must stay one.
    pub(super) fn rewrite(&self, leaf: &mut dyn FnMut(&Self) -> Self) -> Self {
        match self {
            Self::Expr(expr) if expr.is_arrival() => self.clone(),
            Self::Column(_) | Self::Expr(_) | Self::Constant(_) => leaf(self),
            Self::Float(item) => Self::Float(Box::new(item.rewrite(leaf))),
            Self::Filtered(condition, item) => {
                let condition = match leaf(&Self::Expr(condition.clone())) {
                    Self::Expr(replaced) => replaced,
                    _ => condition.clone(),
                };
                Self::Filtered(condition, Box::new(item.rewrite(leaf)))
            }
            Self::Number(data_type, item) => Self::Number(*data_type, Box::new(item.rewrite(leaf))),
            Self::Shifted(item, offset) => Self::Shifted(Box::new(item.rewrite(leaf)), *offset),
            Self::Json(item) => Self::Json(Box::new(item.rewrite(leaf))),
            Self::Converted(from, to, item) => Self::Converted(*from, *to, Box::new(item.rewrite(leaf))),
            Self::Packed(items, required) => {
                Self::Packed(items.iter().map(|item| item.rewrite(leaf)).collect(), *required)
            }
        }
    }

    /// Returns the same item for a row in which each column has moved to `position(column)`.
    pub(super) fn remap(&self, position: &dyn Fn(usize) -> usize) -> Self {
        self.rewrite(&mut |leaf| match leaf {
            Self::Column(column) => Self::Column(position(*column)),
            Self::Expr(expr) => Self::Expr(expr.remap(position)),
            other => other.clone(),
        })
    }

    /// Returns a text for plans and state versions. `names` are those of the row's columns.
    pub(super) fn describe(&self, names: &[String]) -> String {
        let mut leaves = Vec::new();
        self.rewrite(&mut |leaf| {
            leaves.push(match leaf {
                Self::Expr(expr) => expr.to_string(),
                Self::Constant(value) => value.to_string(),
                other => other.as_column().and_then(|column| names.get(column).cloned()).unwrap_or_default(),
            });
            leaf.clone()
        });
        leaves.join(" then ")
    }

    /// Computes the value.
    ///
    /// # Errors
    /// Returns the reason to reject the row.
    #[inline]
    pub fn eval(&self, row: &[Value]) -> Result<Value, String> {
        match self {
            Self::Column(column) => Ok(row[*column].clone()),
            Self::Expr(expr) => expr.eval(row).map_err(|error| error.to_string()),
            Self::Constant(value) => Ok(value.clone()),
            Self::Float(item) => item.eval(row).map(|value| value.as_f64().map_or(value, Value::Float)),
            Self::Filtered(condition, item) => {
                if condition.test(row).map_err(|error| error.to_string())? {
                    item.eval(row)
                } else {
                    Ok(Value::Null)
                }
            }
            Self::Number(expected, item) => match (item.eval(row)?, expected) {
                (value @ (Value::Null | Value::Int(_)), _) | (value @ Value::Float(_), DataType::Float) => Ok(value),
                (value, _) if expected.is_decimal() && value.as_f64().is_some() => Ok(value),
                (value, _) => Err(format!("an aggregate expected {expected}, but found {}", value.type_name())),
            },
            Self::Shifted(item, offset) => item.eval(row).map(|value| match value {
                Value::Timestamp(at) => Value::Timestamp(Timestamp::from_micros(at.micros().saturating_add(*offset))),
                other => other,
            }),
            Self::Json(item) => item.eval(row).map(|value| json_edit::canonical(&value)),
            Self::Converted(from, to, item) => {
                convert(item.eval(row)?, (*from).into(), (*to).into()).map_err(|error| error.to_string())
            }
            Self::Packed(items, required) => {
                let values = items.iter().map(|item| item.eval(row)).collect::<Result<std::sync::Arc<[_]>, _>>()?;
                Ok(if values.iter().take(*required).any(Value::is_null) { Value::Null } else { Value::List(values) })
            }
        }
    }
}
