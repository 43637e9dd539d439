//! Scalar expressions: type-checked against a [`Scope`] and compiled to closures over rows.

mod arguments;
mod bind;
mod block;
pub(crate) mod call;
pub(crate) mod cast;
pub(crate) mod coerce;
mod differences;
pub(crate) mod flink;
mod json_null;
mod kernels;
mod literal;
pub(crate) mod logic;
pub(crate) mod members;
mod nested;
pub(crate) mod node;
pub(crate) mod nominal;
pub(crate) mod order;
pub(crate) mod parameter;
pub(crate) mod repeats;
mod reshape;
pub(crate) mod scalar_subquery;
pub(crate) mod session_zone;
mod tree;
pub(crate) mod types;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use sqlparser::ast::{self, Ident};
use squall_types::{Column, DataType, Value};

use self::bind::Binder;
use self::node::Node;
use self::types::Type;
use crate::functions::flink::types::Kind;
use crate::notes::Rules;
use crate::{Dialect, EvalError, Functions, Narrow, Nominal, Notes, SqlError};

/// Resolves the names in an expression to positions in the input row.
pub trait Scope {
    /// Returns the position and type of a column. `name` has several parts if it is qualified, as in `t.x`.
    ///
    /// # Errors
    /// Fails if the column does not exist or is ambiguous.
    fn column(&mut self, name: &[Ident]) -> Result<(usize, DataType), SqlError>;

    /// Maps a whole subexpression, such as an aggregate or a group key, to a column. Called first at every node.
    ///
    /// # Errors
    /// Fails if the subexpression is not allowed in this scope.
    fn intercept(&mut self, _expr: &ast::Expr) -> Result<Option<(usize, DataType)>, SqlError> {
        Ok(None)
    }

    /// Returns the type that a column stands for, if it was computed as a decimal.
    #[doc(hidden)]
    fn nominal(&self, _column: usize) -> Nominal {
        Nominal::Own
    }

    /// Returns `true` if a timestamp column holds a date and time without a zone. `AT TIME ZONE` converts such a value
    /// in the other direction.
    fn is_local(&self, _column: usize) -> bool {
        false
    }

    /// Returns the part of a column's type that only Flink's dialect knows. For an aggregate, it is that of its argument.
    #[doc(hidden)]
    fn narrow(&self, _column: usize) -> Narrow {
        Narrow::None
    }
}

/// The parameters and user-defined functions that expressions can use.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    /// The values of `$name` parameters. A string takes its type from its context, like a quoted literal.
    pub params: BTreeMap<String, Value>,
    /// Functions registered from Rust.
    pub functions: Functions,
}

impl Environment {
    /// Has no effect.
    #[deprecated(note = "this has no effect, because SQL has one set of rules; remove it, and see `fit_state`")]
    #[allow(deprecated, reason = "programs that name a revision still build")]
    pub fn set_revision(&mut self, _revision: crate::Revision) {}

    /// Plans later queries so that they fit state which an earlier release has stored with SQL of this revision.
    ///
    /// That state can have another order of joins, or other columns that break ties. Expressions give today's values
    /// all the same. Revision 1 was the default up to release 0.5. State of revision 3 needs no call.
    pub fn fit_state(&mut self, revision: u32) {
        self.functions.rules.history.state_revision = revision.clamp(1, crate::STATE_REVISION);
    }

    /// Chooses the system whose results later queries and expressions give.
    pub fn set_dialect(&mut self, dialect: Dialect) {
        self.functions.dialect = dialect;
        self.functions.rules.history.is_flink = dialect == Dialect::Flink;
    }

    /// Sets the zone in which Flink's dialect converts between instants and local times. The default is UTC.
    ///
    /// # Errors
    /// Fails if the IANA database has no such zone.
    pub fn set_time_zone(&mut self, name: &str) -> Result<(), SqlError> {
        self.functions.zone = Some(crate::functions::flink::zone::SessionZone::named(name)?);
        Ok(())
    }

    /// Gives a column of a stream or a table a type of Flink, such as `INT`, `TIMESTAMP(3)` or `ARRAY<FLOAT>`. Only
    /// Flink's dialect uses it. There, an int defaults to `BIGINT`, and a float to `DOUBLE`.
    ///
    /// # Errors
    /// Fails if Flink has no such type, or if the column's values are of another kind.
    pub fn declare_type(&mut self, input: &str, column: &Column, sql_type: &str) -> Result<(), SqlError> {
        let item = sql_type.strip_prefix("ARRAY<").and_then(|item| item.strip_suffix('>'));
        let held = if item.is_some() { column.data_type.item() } else { Some(column.data_type) };

        let kind = crate::front::parse_type(item.unwrap_or(sql_type)).ok().and_then(|name| Kind::named(&name));
        let Some(kind) = kind.filter(|kind| kind.ty().data_type() == held) else {
            let error =
                SqlError::new(format!("a column of type {} cannot be declared as {sql_type}", column.data_type), None);
            return Err(error.help("use a type of Flink, such as INT, FLOAT, TIMESTAMP(3) or TIMESTAMP_LTZ(3)"));
        };

        Arc::make_mut(&mut self.functions.declared).insert((input.to_owned(), column.name.clone()), kind.narrow());
        Ok(())
    }

    pub(crate) fn declared_type(&self, input: &str, column: &str) -> Option<Narrow> {
        self.functions.declared.get(&(input.to_owned(), column.to_owned())).copied()
    }

    pub(crate) fn is_flink(&self) -> bool {
        self.functions.dialect == Dialect::Flink
    }

    /// Chooses the meaning of `now()` in later queries. By default, it is each row's arrival time. With `true`, it is the
    /// current time, so rows enter and leave the result of a `WHERE` that compares them with it.
    pub fn follow_clock(&mut self, follows: bool) {
        self.functions.follows_clock = follows;
    }

    /// With `true`, later queries treat time as Flink does.
    ///
    /// `proctime()` is then the time at which the query computes it, so any row can have one. A window over such a time
    /// closes by the clock, and a window over the last row of each key closes by the watermark.
    pub fn use_flink_time(&mut self, is_used: bool) {
        self.functions.has_flink_time = is_used;
    }

    /// Declares that a table's rows can change. A query that joins it with an updating result then stores the joined rows.
    pub fn declare_refreshed(&mut self, table: &str) {
        Arc::make_mut(&mut self.functions.refreshed).insert(table.to_owned());
    }

    pub(crate) fn is_refreshed(&self, table: &str) -> bool {
        self.functions.refreshed.contains(table)
    }

    /// With `true`, the [notes](Self::start_notes) do not warn of a comparison in which `now()` is the arrival time.
    pub fn accept_arrival_time(&mut self, accepts: bool) {
        self.functions.accepts_arrival_time = accepts;
    }

    /// Makes the [notes](Self::start_notes) list the expressions that can have another value in Flink.
    pub fn compare_with_flink(&mut self) {
        self.functions.compares_with_flink = true;
    }

    /// Returns empty notes, to which later queries and expressions add.
    pub fn start_notes(&mut self) -> Notes {
        self.functions.rules.notes.insert(Notes::default()).clone()
    }

    pub(crate) fn rules(&self) -> &Rules {
        &self.functions.rules
    }
}

/// A compiled expression.
#[derive(Clone)]
pub struct Expr {
    node: Node,
    /// Whether `node` is the [marked form](json_null) of the tree.
    is_marked: bool,
    data_type: DataType,
    columns: BTreeSet<usize>,
    /// `None` for a column that has no name in the query, and for the arrival number.
    tree: Option<Arc<tree::Tree>>,
}

impl Expr {
    /// Creates an expression that reads one column.
    pub fn column(index: usize, data_type: DataType) -> Self {
        Self { node: Node::Column(index), is_marked: false, data_type, columns: BTreeSet::from([index]), tree: None }
    }

    /// Creates the expression for a row's arrival number, which `read` returns.
    pub(crate) fn arrival(read: impl Fn() -> i64 + Send + Sync + 'static) -> Self {
        let node = Node::call(move |_| Ok(Value::Int(read())));
        Self { node, is_marked: false, data_type: DataType::Int, columns: BTreeSet::new(), tree: None }
    }

    /// Returns `true` for a row's [arrival number](crate::physical::set_arrival_number), which depends on no column.
    pub fn is_arrival(&self) -> bool {
        self.tree.is_none() && self.columns.is_empty()
    }

    /// Returns the type of the result.
    pub fn data_type(&self) -> DataType {
        self.data_type
    }

    /// Returns the input columns that the expression reads.
    pub fn columns(&self) -> &BTreeSet<usize> {
        &self.columns
    }

    /// Returns the column's position if the expression is a plain column.
    pub fn as_column(&self) -> Option<usize> {
        if let Node::Column(index) = self.node { Some(index) } else { None }
    }

    /// Returns the value if the expression is a constant.
    pub fn as_constant(&self) -> Option<&Value> {
        self.node.as_constant()
    }

    /// Evaluates the expression for a row.
    ///
    /// # Errors
    /// Fails on an error in this row, such as an overflow or an invalid cast.
    #[inline]
    pub fn eval(&self, row: &[Value]) -> Result<Value, EvalError> {
        self.node.eval(row)
    }

    /// Like [`eval`](Self::eval), but borrows the result if it is a column or a constant.
    ///
    /// # Errors
    /// Fails on an error in this row.
    #[inline]
    pub fn eval_ref<'a>(&'a self, row: &'a [Value]) -> Result<Cow<'a, Value>, EvalError> {
        self.node.get(row)
    }

    /// Evaluates a condition. Returns `false` for NULL, as `WHERE` does.
    ///
    /// # Errors
    /// Fails on an error in this row, or if the result is not a boolean.
    #[inline]
    pub fn test(&self, row: &[Value]) -> Result<bool, EvalError> {
        Ok(self.node.truth(row)? == Some(true))
    }
}

impl fmt::Debug for Expr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Expr").field("type", &self.data_type).field("columns", &self.columns).finish_non_exhaustive()
    }
}

/// Type-checks and compiles an expression. An untyped literal or NULL becomes text.
///
/// `expr` must come from [`parse`](crate::parse()) or [`parse_expr`](crate::parse_expr), which limit its depth.
///
/// # Errors
/// Fails on an unknown name, a type error, an invalid literal or unsupported syntax.
pub fn bind(expr: &ast::Expr, scope: &mut dyn Scope, env: &Environment) -> Result<Expr, SqlError> {
    tree::compile_noted(expr, scope, env, None)
}

/// Like [`bind`], but converts the result to `data_type` if SQL allows that without a cast.
///
/// # Errors
/// Fails as [`bind`] does, or if the result has an incompatible type.
pub fn bind_as(
    expr: &ast::Expr,
    scope: &mut dyn Scope,
    env: &Environment,
    data_type: DataType,
) -> Result<Expr, SqlError> {
    tree::compile_noted(expr, scope, env, Some(data_type))
}

/// Evaluates a constant interval, such as `INTERVAL '5 minutes'`, `'5m'` or `$size`. The result may be zero.
///
/// # Errors
/// Fails if the expression is not a constant interval, is negative, or has months or years.
pub fn interval(expr: &ast::Expr, env: &Environment) -> Result<Duration, SqlError> {
    let operand = Binder::new(&mut NoColumns, env).bind(expr)?.coerce(Type::Interval)?;
    match operand.node.eval(&[]).map_err(|error| error.at(operand.span))? {
        Value::Int(micros) if micros >= 0 => Ok(Duration::from_micros(micros.unsigned_abs())),
        _ => Err(SqlError::new("the interval must not be negative or NULL", operand.span)),
    }
}

/// Evaluates a constant interval that may be negative or have months, as months and microseconds.
pub(crate) fn signed_interval(expr: &ast::Expr, env: &Environment) -> Result<(i64, i64), SqlError> {
    let operand = Binder::new(&mut NoColumns, env).bind(expr)?.coerce(Type::Calendar)?;
    let value = operand.node.eval(&[]).map_err(|error| error.at(operand.span))?;
    let interval = crate::functions::interval::Interval::from_value(&value);
    interval
        .map(|it| (it.months, it.micros))
        .ok_or_else(|| SqlError::new("the interval must not be NULL", operand.span))
}

struct NoColumns;

impl Scope for NoColumns {
    fn column(&mut self, name: &[Ident]) -> Result<(usize, DataType), SqlError> {
        let span = name.last().map(|part| part.span);
        Err(SqlError::new("expected a constant interval, found a column", span).help("write INTERVAL '1 minute'"))
    }
}
