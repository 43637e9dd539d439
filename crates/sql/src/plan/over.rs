//! Binds calls with `OVER`, and `QUALIFY`.

use sqlparser::ast::{self, Spanned, WindowFrameBound, WindowFrameUnits};
use sqlparser::tokenizer::Span;
use squall_types::{Column, DataType, Decimal, FromValue as _, Value};

use super::calls::{self, sort_order};
use super::clauses::{self, function_name, positional, unsupported};
use super::context::Context;
use super::entries::{Entry, aliased, with_aliases};
use super::nodes::{Over, Plan};
use super::physical::{Edge, Frame, Item, MAX_FAN_OUT, OverCall, OverMode, RangeUnit, Ranking, Relative, SortOrder};
use super::planner::{Planner, error};
use super::relation::{Relation, as_name, is_over};
use super::window::MAX_INTERVAL;
use super::{rules, walk};
use crate::released::Change;
use crate::{Environment, Expr, Scope, SqlError, aggregate};

/// A call whose arguments are bound.
pub(super) struct Call {
    /// Its position among the context's derived values.
    pub derived: usize,
    pub function: OverCall<Item>,
    name: String,
    spec: ast::WindowSpec,
    /// Whether the frame has a `RANGE` distance, and whether that is an interval.
    range: Option<bool>,
    unit: RangeUnit,
    span: Span,
}

/// The bound `PARTITION BY` and `ORDER BY` of some calls.
pub(super) struct Keys {
    text: String,
    pub partition: Vec<Item>,
    pub order: Vec<(Item, SortOrder)>,
    pub calls: Vec<Call>,
}

/// The warning for a sort key that has a nested type.
const NESTED_ORDER: &str = "records and their lists sort as JSON, not member by member; sort by the members";

/// Returns a value in the form in which it is compared as a key.
pub(super) fn as_key(item: Item, data_type: DataType) -> Item {
    if data_type.base() == DataType::Json { Item::Json(Box::new(item)) } else { item }
}

/// Replaces the aliases in `QUALIFY`, except inside its own calls with `OVER`. The alias of such a call takes precedence
/// over an input column.
pub(super) fn qualify_condition(clause: &ast::Expr, entries: &[Entry<'_>], input: &Relation) -> ast::Expr {
    let inner: Vec<_> =
        walk::find(clause, is_over).iter().flat_map(|call| walk::find(call, |it| as_name(it).is_some())).collect();
    let mut clause = clause.clone();
    walk::replace(&mut clause, |node| {
        let Some(selected) = aliased(node, entries).filter(|_| inner.iter().all(|it| it.span() != node.span())) else {
            return;
        };
        if as_name(node).is_some_and(|name| !input.knows(name)) || !walk::find(selected, is_over).is_empty() {
            *node = ast::Expr::Nested(Box::new(selected.clone()));
        }
    });
    clause
}

/// Evaluates a constant int from 0 to `most`.
pub(super) fn constant(syntax: &ast::Expr, most: usize, env: &Environment) -> Result<usize, SqlError> {
    let bound = crate::bind_as(syntax, &mut Relation::default(), env, DataType::Int).ok();
    let value = bound.as_ref().and_then(|bound| usize::try_from(bound.eval(&[]).ok()?.as_i64()?).ok());
    // A parameter without a value stands for any.
    let is_unbound = env.functions.parameters.has_unbound() && bound.is_some();
    value
        .or(is_unbound.then_some(1))
        .filter(|value| *value <= most)
        .ok_or_else(|| error(format!("expected a constant from 0 to {most}"), syntax.span()))
}

/// Evaluates a `RANGE` distance. Returns `true` with an interval, which is in microseconds.
fn range_distance(syntax: &ast::Expr, env: &Environment) -> Result<(Decimal, bool), SqlError> {
    if let Ok(number) = constant(syntax, MAX_INTERVAL as usize, env) {
        return Ok(((number as i64).into(), false));
    }
    let not_interval = match crate::interval(syntax, env) {
        Ok(length) => return Ok(((length.as_micros().min(MAX_INTERVAL as u128) as i64).into(), true)),
        Err(error) => error,
    };

    let bound = crate::bind_as(syntax, &mut Relation::default(), env, DataType::Numeric).map_err(|_| not_interval)?;
    let number = bound.as_constant().and_then(Decimal::from_value).filter(|number| number.digits() >= 0);
    Ok((
        number.ok_or_else(|| error("the distance must be a constant that is not negative or NULL", syntax.span()))?,
        false,
    ))
}

/// Casts the default of `lag` or `lead` to the kind of timestamp that `value` is, if the session's zone tells them apart.
fn as_time_of(default: &ast::Expr, value: &Expr, env: &Environment) -> ast::Expr {
    if env.local_zone().is_none() || value.data_type() != DataType::Timestamp {
        return default.clone();
    }

    let zone = if value.is_local() { ast::TimezoneInfo::None } else { ast::TimezoneInfo::Tz };
    crate::front::build::convert(default.clone(), ast::DataType::Timestamp(None, zone))
}

/// Refuses a `RANGE` distance in days between instants, if the days of the session's zone need not have 24 hours.
fn refuse_days(call: &Call, key: &Expr, env: &Environment) -> Result<(), SqlError> {
    let (Some(zone), Some(frame)) = (env.local_zone(), &call.spec.window_frame) else { return Ok(()) };
    let has_days = |bound: &WindowFrameBound| match bound {
        WindowFrameBound::Preceding(Some(distance)) | WindowFrameBound::Following(Some(distance)) => {
            crate::expr::session_zone::has_days(distance, env)
        }
        _ => false,
    };

    let is_instant = key.time_type() == (DataType::Timestamp, false);
    if call.range != Some(true)
        || !is_instant
        || ![&frame.start_bound].into_iter().chain(&frame.end_bound).any(has_days)
    {
        return Ok(());
    }
    let message = format!("in the time zone {}, RANGE cannot count days between instants", zone.name());
    Err(error(message, call.span).help("cast the ORDER BY key to timestamp, or write the distance in hours"))
}

/// Returns a frame, and the kind and the scale of its `RANGE` distances.
fn frame(spec: &ast::WindowSpec, env: &Environment, span: Span) -> Result<(Frame, Option<bool>, u8), SqlError> {
    let Some(ast::WindowFrame { units, start_bound, end_bound }) = &spec.window_frame else {
        return Ok((Frame { start: Edge::Unbounded, end: Edge::Range(0) }, None, 0));
    };
    let (end_bound, mut range) = (end_bound.as_ref().unwrap_or(&WindowFrameBound::CurrentRow), None);
    if *start_bound == WindowFrameBound::Following(None) || *end_bound == WindowFrameBound::Preceding(None) {
        return Err(error("the frame ends before it starts", span));
    }
    let scale_of = |bound: &WindowFrameBound| match bound {
        WindowFrameBound::Preceding(Some(it)) | WindowFrameBound::Following(Some(it)) => {
            range_distance(it, env).map_or(0, |(number, _)| number.scale())
        }
        _ => 0,
    };
    let scale = scale_of(start_bound).max(scale_of(end_bound));
    let mut is_numeric = scale > 0;

    let mut edge = |bound: &WindowFrameBound| {
        let (distance, sign) = match bound {
            WindowFrameBound::Preceding(None) | WindowFrameBound::Following(None) => return Ok(Edge::Unbounded),
            WindowFrameBound::CurrentRow => (None, 0),
            WindowFrameBound::Preceding(distance) => (distance.as_deref(), -1),
            WindowFrameBound::Following(distance) => (distance.as_deref(), 1),
        };
        match (units, distance) {
            (WindowFrameUnits::Groups, _) => Err(unsupported("a frame in GROUPS", span).help("use ROWS or RANGE")),
            (WindowFrameUnits::Rows, None) => Ok(Edge::Rows(0)),
            (WindowFrameUnits::Range, None) => Ok(Edge::Range(0)),
            (WindowFrameUnits::Rows, Some(ast::Expr::Interval(_))) => {
                Err(error("a frame in ROWS needs a number of rows", span).help("use RANGE for an interval"))
            }
            (WindowFrameUnits::Rows, Some(rows)) => Ok(Edge::Rows(sign * constant(rows, MAX_FAN_OUT, env)? as i64)),
            (WindowFrameUnits::Range, Some(distance)) => {
                let (number, is_interval) = range_distance(distance, env)?;
                let digits = number.unscaled(scale).and_then(|digits| i64::try_from(digits).ok()).ok_or_else(|| {
                    error("the distance has too many digits", distance.span()).help("use at most 18, or UNBOUNDED")
                })?;

                // Beside an interval, a small int counts as microseconds. No other number does.
                is_numeric |= digits > MAX_INTERVAL;
                range = Some(is_interval && !is_numeric);
                Ok(Edge::Range(sign * digits))
            }
        }
    };
    let frame = Frame { start: edge(start_bound)?, end: edge(end_bound)? };
    Ok((frame, range, scale))
}

/// The functions that need `OVER`.
const RANKS_AND_SHIFTS: [&str; 8] =
    ["row_number", "rank", "dense_rank", "percent_rank", "cume_dist", "ntile", "lag", "lead"];

/// Binds a call's arguments, and returns the type of its result.
fn function(
    call: &ast::Function,
    name: &str,
    frame: Frame,
    context: &mut Context<'_>,
    env: &Environment,
) -> Result<(OverCall<Item>, DataType), SqlError> {
    let (span, mut call) = (call.span(), call.clone());
    if ["percentile_cont", "percentile_disc"].contains(&name) {
        return Err(unsupported(&format!("{name} with OVER"), span).help("use median, or approx_quantile"));
    }

    let reads_one_row = ["first_value", "last_value", "lag", "lead"].contains(&name);
    let treatment = call.null_treatment.take_if(|_| reads_one_row);
    let ignores_nulls = treatment == Some(ast::NullTreatment::IgnoreNulls);
    let respects_nulls = treatment == Some(ast::NullTreatment::RespectNulls);
    let (call, parts) = (&call, clauses::call(&call)?);
    let arguments = parts.arguments.iter().map(positional).collect::<Option<Vec<_>>>();
    let arguments = arguments.filter(|_| !parts.distinct && parts.filter.is_none());
    let rank = |ranking| Ok((OverCall::Rank(ranking), DataType::Int));
    let typed = |bound: Expr| (bound.data_type(), Item::from(bound.with_json_null()));
    match (name, arguments.as_deref()) {
        ("row_number", Some([])) => rank(Ranking::Row),
        ("rank", Some([])) => rank(Ranking::Rank),
        ("dense_rank", Some([])) => rank(Ranking::Dense),
        ("row_number" | "rank" | "dense_rank" | "percent_rank" | "cume_dist", None | Some([_, ..])) => {
            Err(error(format!("{name}() takes no arguments and no FILTER"), span))
        }
        ("percent_rank", Some([])) => Ok((OverCall::Relative(Relative::Rank), DataType::Float)),
        ("cume_dist", Some([])) => Ok((OverCall::Relative(Relative::Cumulative), DataType::Float)),
        ("ntile", Some([buckets])) => match constant(buckets, MAX_FAN_OUT, env)? {
            0 => Err(error("ntile needs at least one bucket", buckets.span())),
            count => Ok((OverCall::Relative(Relative::Bucket(count)), DataType::Int)),
        },
        ("ntile", _) => Err(error("expected ntile(buckets)", span)),
        // The aggregates `first_value` and `last_value` ignore nulls.
        (_, Some([_])) if ignores_nulls => {
            let (name, frame) = match name {
                "lag" => ("last_value", Frame { start: Edge::Unbounded, end: Edge::Rows(-1) }),
                "lead" => ("first_value", Frame { start: Edge::Rows(1), end: Edge::Unbounded }),
                _ => (name, frame),
            };
            let (aggregate, argument, data_type) = calls::bind(call, name, (context, None), env)?;
            Ok((OverCall::Aggregate(aggregate, frame, argument), data_type))
        }
        _ if ignores_nulls => Err(error(format!("with IGNORE NULLS, {name} takes one argument"), span)),
        ("lag" | "lead", Some([value, rest @ ..])) if rest.len() <= 2 => {
            let mut bound = crate::bind(value, context, env)?;
            // As in `lag(avg(n), 1, x)`, the default can be a real float.
            let result_type = bound.nominal().result_type(bound.data_type());
            if result_type != bound.data_type()
                && rest.get(1).is_some_and(|it| crate::bind_as(it, context, env, bound.data_type()).is_err())
            {
                bound = crate::bind_as(value, context, env, result_type)?;
            }

            let default = rest.get(1).map(|default| as_time_of(default, &bound, env));
            let (data_type, value) = typed(bound);
            let rows = rest.first().map_or(Ok(1), |rows| constant(rows, MAX_FAN_OUT, env))? as i64;
            let default = default.map(|default| crate::bind_as(&default, context, env, data_type)).transpose()?;
            let default = default.map_or(Item::Constant(Value::Null), |it| it.with_json_null().into());
            Ok((OverCall::Shift(if name == "lag" { -rows } else { rows }, value, default), data_type))
        }
        ("lag" | "lead", _) => Err(error(format!("expected {name}(value [, rows [, default]])"), span)),
        ("first_value" | "last_value", Some([value])) => {
            let (data_type, value) = typed(crate::bind(value, context, env)?);
            let skips_nulls = env.is_flink() && !respects_nulls;
            if skips_nulls {
                env.rules().changed(Change::ValueAfter05, call);
            }

            let call = match (name, skips_nulls) {
                ("first_value", false) => OverCall::First(frame, value),
                ("first_value", true) => OverCall::FirstNotNull(frame, value),
                (_, false) => OverCall::Last(frame, value),
                (_, true) => OverCall::LastNotNull(frame, value),
            };
            Ok((call, data_type))
        }
        _ if aggregate::is_aggregate(name) => {
            let (aggregate, argument, data_type) = calls::bind(call, name, (context, None), env)?;
            Ok((OverCall::Aggregate(aggregate, frame, argument), data_type))
        }
        _ => Err(unsupported(&format!("{name} with OVER"), span)
            .help("use an aggregate, row_number, rank, dense_rank, ntile, lag, lead, first_value or last_value")
            .suggest(name, aggregate::names().chain(RANKS_AND_SHIFTS))),
    }
}

impl Planner<'_> {
    /// Returns a value in the form in which it is sorted.
    pub(super) fn sort_key(&self, item: Item, data_type: DataType) -> Item {
        if data_type.shape().is_some() {
            self.catalog.env.rules().warn(NESTED_ORDER.to_owned());
        }

        if data_type.base() == DataType::Json
            && self.catalog.env.rules().applies(Change::ShapeAfter03, &"the order of JSON values")
        {
            // The form for equality has lost JSON's `null`.
            let value = if let Item::Json(value) = item { value } else { Box::new(item) };
            return Item::Converted(DataType::Json, DataType::Bytes, value);
        }
        item
    }

    /// Binds the new calls in an expression, so that the context can resolve them.
    pub(super) fn over_calls(
        &mut self,
        expr: &ast::Expr,
        context: &mut Context<'_>,
        found: &mut Vec<Call>,
    ) -> Option<()> {
        for syntax in walk::find(expr, is_over) {
            let ast::Expr::Function(call) = &syntax else { continue };
            if context.find(&syntax).is_some() {
                continue;
            }
            let (name, span, env) = (function_name(call).unwrap_or_default(), syntax.span(), &self.catalog.env);
            let Some(ast::WindowType::WindowSpec(spec @ ast::WindowSpec { window_name: None, .. })) = &call.over else {
                return self.fail(error("WINDOW does not define this name", span));
            };
            if !walk::find(call, is_over).is_empty() {
                return self
                    .fail(error("calls with OVER cannot be nested", span).help("put the inner one in a subquery"));
            }
            let (frame, range, scale) = self.check(frame(spec, env, span))?;
            let (function, data_type) = self.check(function(call, &name, frame, context, env))?;
            let is_local = function.argument().is_some_and(|item| item.is_local(&|column| context.is_local(column)));
            let aggregate = if let OverCall::Aggregate(aggregate, ..) = &function { Some(aggregate) } else { None };
            let nominal =
                function.argument().map_or_default(|it| calls::nominal(aggregate, it, data_type, context, env));
            let narrow = function.argument().map_or_default(|item| item.narrow(&|it| context.narrow(it)));
            let derived = context.derive(&syntax, data_type, is_local);
            context.derived[derived].narrow = narrow;
            context.derived[derived].nominal = nominal;

            found.push(Call {
                derived,
                function,
                name,
                spec: spec.clone(),
                range,
                unit: RangeUnit { scale, has_exact_key: false },
                span,
            });
        }
        Some(())
    }

    /// Binds the keys of the calls, and groups the calls that have the same. With `aliases_win`, an alias that stands
    /// alone takes precedence over an input column.
    pub(super) fn over_keys(
        &mut self,
        calls: Vec<Call>,
        (entries, aliases_win): (&[Entry<'_>], bool),
        context: &mut Context<'_>,
    ) -> Option<Vec<Keys>> {
        let mut groups: Vec<Keys> = Vec::new();
        for mut call in calls {
            let (ast::WindowSpec { partition_by, order_by, .. }, mut text, mut keys) =
                (&call.spec, String::new(), Vec::new());
            for key in partition_by.iter().chain(order_by.iter().map(|key| &key.expr)) {
                let alias = aliased(key, entries).filter(|_| aliases_win).cloned();
                let key = alias.unwrap_or_else(|| with_aliases(key, entries, context.relation()));
                if !walk::find(&key, is_over).is_empty() {
                    return self.fail(error("calls with OVER cannot be nested", call.span));
                }
                text += &format!("{}; ", context.relation().canonical(&key));
                keys.push(self.check(crate::bind(&key, context, &self.catalog.env)));
            }
            let mut keys = keys.into_iter().collect::<Option<Vec<_>>>()?;
            let order = keys.split_off(partition_by.len());
            let fits = |is_interval: bool| match order.as_slice() {
                [key] if is_interval => key.data_type().base() == DataType::Timestamp,
                [key] => matches!(key.data_type().base(), DataType::Int | DataType::Float),
                _ => false,
            };
            if !call.range.is_none_or(fits) {
                let message =
                    "RANGE with a distance needs one ORDER BY key: a timestamp for an interval, or else a number";
                return self.fail(error(message, call.span));
            }
            if let [key] = order.as_slice() {
                self.check(refuse_days(&call, key, &self.catalog.env))?;
            }
            let is_exact = |it: DataType| it.is_decimal() || it.base() == DataType::Int;
            call.unit.has_exact_key = order.first().map(Expr::data_type).is_some_and(is_exact);
            let directions: Vec<_> =
                self.check(order_by.iter().map(|key| sort_order(key, &self.catalog.env)).collect::<Result<_, _>>())?;
            text += &format!("{directions:?}");
            let key = |key: Expr| as_key(key.clone().or_column().into(), key.data_type());
            let partition = keys.into_iter().map(key).collect();
            let sorted = |it: Expr| self.sort_key(key(it.clone().with_json_null()), it.data_type());
            let order = order.into_iter().map(sorted).zip(directions).collect();
            match groups.iter_mut().find(|group| group.text == text) {
                Some(group) => group.calls.push(call),
                None => groups.push(Keys { text, partition, order, calls: vec![call] }),
            }
        }
        Some(groups)
    }
}

impl Keys {
    /// Returns the node for the calls, over the row that the context's plan has.
    pub fn node(&self, context: &Context<'_>) -> Over {
        let place = |item: &Item| item.remap(&|column| context.position(column));
        let call = |call: &Call| {
            (call.function.map(place), Column::new(call.name.as_str(), context.derived[call.derived].data_type))
        };
        Over {
            partition: self.partition.iter().map(place).collect(),
            order: self.order.iter().map(|(item, order)| (place(item), *order)).collect(),
            calls: self.calls.iter().map(call).collect(),
            units: self.calls.iter().map(|call| call.unit).collect(),
            limit: None,
            mode: OverMode::Updating,
            by_arrival: false,
            text: Vec::from_iter(self.calls.iter().map(|call| context.derived[call.derived].text.as_str())).join(", "),
            selected: Vec::new(),
        }
    }

    /// Adds the calls to a plan.
    pub fn add_to(&self, plan: Plan, context: &mut Context<'_>) -> Plan {
        let node = self.node(context);
        self.calls.iter().zip(plan.width()..).for_each(|(call, column)| context.derived[call.derived].column = column);
        rules::over(plan, node)
    }
}
