//! Plans `GROUP BY`: the keys, the aggregate calls, and the scope of the grouped row.

use sqlparser::ast::{self, Ident, Spanned};
use sqlparser::tokenizer::Span;
use squall_types::{DataType, Value};

use super::clauses::{self, Select, positional, unparenthesized, unsupported};
use super::from::Windowing;
use super::planner::{Flow, Planner, error};
use super::relation::{Relation, Time, WINDOW_COLUMNS, as_aggregate, as_name, refuse_over, span_of};
use super::select::{Entry, with_aliases};
use super::{Aggregation, Item, Operator, StageInput, Window};
use crate::aggregate::{Aggregate, Function};
use crate::{Environment, Scope, SqlError};

/// A group key, or the argument of an aggregate.
struct Operand {
    /// The canonical text of the key or of the whole call.
    text: String,
    /// The text as written.
    label: String,
    item: Item,
    /// The type of the key or of the aggregate's result.
    data_type: DataType,
    span: Span,
}

/// The grouped row: the keys, then the window's columns if there is a window, then the aggregates.
pub(super) struct Groups<'a> {
    pub input: Relation,
    env: &'a Environment,
    windowing: Option<Windowing>,
    keys: Vec<Operand>,
    aggregates: Vec<(Aggregate, Operand)>,
}

impl Groups<'_> {
    /// A query without keys has one constant key, because keyed state needs a field to group by.
    fn key_width(&self) -> usize {
        self.keys.len().max(1)
    }

    fn first_aggregate(&self) -> usize {
        self.key_width() + self.windowing.map_or(0, |_| WINDOW_COLUMNS.len())
    }

    pub fn time(&self, column: usize) -> Time {
        let size = match self.windowing.map(|windowing| windowing.window) {
            None => return Time::default(),
            Some(Window::Fixed(window)) => Some(window.size),
            Some(Window::Session { .. }) => None,
        };
        let position = column.checked_sub(self.key_width());
        position.and_then(|position| Time::of_window(size).get(position).copied()).unwrap_or_default()
    }

    /// Returns the positions of the keys among the result columns, or `None` for a windowed query.
    pub fn update_key(&self, items: &[Item]) -> Result<Option<Vec<usize>>, SqlError> {
        if self.windowing.is_some() {
            return Ok(None);
        }
        let position = |(index, key): (usize, &Operand)| {
            items.iter().position(|item| matches!(item, Item::Column(column) if *column == index)).ok_or_else(|| {
                error("without a window, every GROUP BY key must be selected", key.span)
                    .help("the key tells a sink which row an update replaces")
            })
        };
        self.keys.iter().enumerate().map(position).collect::<Result<_, _>>().map(Some)
    }

    fn aggregate(&mut self, function: &ast::Function, name: &str) -> Result<(Aggregate, Item, DataType), SqlError> {
        let (call, span) = (clauses::call(function)?, function.span());
        let (argument, quantile) = match (name, call.arguments) {
            ("count", [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Wildcard)]) if !call.distinct => (None, 0.0),
            ("approx_quantile", [value, rank]) => (Some(value), self.quantile(rank)?),
            ("approx_quantile", _) => return Err(error("expected approx_quantile(value, fraction)", span)),
            (_, [value]) => (Some(value), 0.0),
            _ => return Err(error(format!("{name} takes one argument"), span)),
        };
        let (mut item, argument_type) = match argument.map(positional) {
            None => (Item::Constant(Value::Bool(true)), DataType::Bool),
            Some(None) => return Err(error(format!("the argument of {name} must be an expression"), span)),
            Some(Some(value)) => {
                let bound = crate::bind(value, &mut self.input, self.env)?;
                let data_type = bound.data_type();
                (bound.into(), data_type)
            }
        };
        let Some((resolved, data_type)) = Function::resolve(name, argument_type, quantile) else {
            return Err(error(format!("{name} does not accept {argument_type}"), span).help("cast the argument"));
        };
        if resolved.is_numeric() {
            item = Item::Number(argument_type, Box::new(item));
        }
        if let Some(filter) = call.filter {
            item = Item::Filtered(crate::bind_as(filter, &mut self.input, self.env, DataType::Bool)?, Box::new(item));
        }
        Ok((Aggregate::new(resolved, call.distinct), item, data_type))
    }

    fn quantile(&mut self, argument: &ast::FunctionArg) -> Result<f64, SqlError> {
        let invalid = || error("the fraction must be a constant from 0 to 1", argument.span());
        let bound =
            crate::bind_as(positional(argument).ok_or_else(invalid)?, &mut self.input, self.env, DataType::Float)?;
        let value = bound.columns().is_empty().then(|| bound.eval(&[]).ok()?.as_f64()).flatten();
        value.filter(|rank| (0.0..=1.0).contains(rank)).ok_or_else(invalid)
    }
}

impl Scope for Groups<'_> {
    fn column(&mut self, name: &[Ident]) -> Result<(usize, DataType), SqlError> {
        if let Some(position) = self.input.window_column(name) {
            return Ok((self.key_width() + position, DataType::Timestamp));
        }
        let (index, data_type) = self.input.column(name)?;
        match self.keys.iter().position(|key| matches!(key.item, Item::Column(column) if column == index)) {
            Some(key) => Ok((key, data_type)),
            None => {
                let column = &self.input.fields[index].column.name;
                let message = format!("column {column:?} must be in GROUP BY or inside an aggregate");
                Err(error(message, span_of(name)).help(format!("add it to GROUP BY, or write min({column})")))
            }
        }
    }

    fn intercept(&mut self, expr: &ast::Expr) -> Result<Option<(usize, DataType)>, SqlError> {
        refuse_over(expr)?;
        let Some((function, name)) = as_aggregate(expr) else {
            if self.keys.iter().all(|key| matches!(key.item, Item::Column(_))) {
                return Ok(None);
            }
            let text = self.input.canonical(expr);
            return Ok(self.keys.iter().position(|key| key.text == text).map(|key| (key, self.keys[key].data_type)));
        };
        // A repeated call is bound too, so that its errors are reported.
        let (aggregate, item, data_type) = self.aggregate(function, &name)?;
        let text = self.input.canonical(expr);
        let position = self.aggregates.iter().position(|(_, known)| known.text == text).unwrap_or_else(|| {
            let operand = Operand { text, label: expr.to_string(), item, data_type, span: expr.span() };
            self.aggregates.push((aggregate, operand));
            self.aggregates.len() - 1
        });
        Ok(Some((self.first_aggregate() + position, data_type)))
    }
}

impl<'a> Planner<'a> {
    /// Binds the keys. Returns `None` if one is invalid, because later errors about grouping would be misleading.
    pub(super) fn groups(
        &mut self,
        select: &Select<'_>,
        entries: &[Entry<'_>],
        input: Relation,
        windowing: Option<Windowing>,
    ) -> Option<Groups<'a>> {
        let env = &self.catalog.env;
        let mut groups = Groups { input, env, windowing, keys: Vec::new(), aggregates: Vec::new() };
        let (mut valid, mut by_window) = (true, false);
        for written in select.group_by {
            let Some(key) = self.check(resolve_key(written, entries, &groups.input)) else {
                valid = false;
                continue;
            };
            if as_name(unparenthesized(&key)).is_some_and(|name| groups.input.window_column(name).is_some()) {
                by_window = true;
                continue;
            }
            let Some(bound) = self.check(crate::bind(&key, &mut groups.input, env)) else {
                valid = false;
                continue;
            };
            let (text, data_type) = (groups.input.canonical(&key), bound.data_type());
            if groups.keys.iter().all(|known| known.text != text) {
                groups.keys.push(Operand {
                    text,
                    label: key.to_string(),
                    item: bound.into(),
                    data_type,
                    span: written.span(),
                });
            }
        }
        if let Some(windowing) = windowing.filter(|_| valid && !by_window) {
            let message = "a windowed aggregate must group by window_start, window_end or window_time";
            self.report(error(message, windowing.span).help("add window_start to GROUP BY"));
        }
        if !valid {
            self.check_ungrouped(select, entries, &mut groups);
        }
        valid.then_some(groups)
    }

    /// Reports the errors of the other clauses that do not depend on the keys.
    fn check_ungrouped(&mut self, select: &Select<'_>, entries: &[Entry<'_>], groups: &mut Groups<'_>) {
        let key = |(index, field): (usize, &super::relation::Field)| {
            let (item, data_type) = (Item::Column(index), field.column.data_type);
            Operand { text: String::new(), label: String::new(), item, data_type, span: Span::empty() }
        };
        groups.keys = groups.input.fields.iter().enumerate().map(key).collect();
        let having = select.having.map(|having| with_aliases(having, entries, &groups.input));
        let exprs = entries.iter().filter_map(Entry::expr).filter(|expr| refuse_over(expr).is_ok());
        for expr in exprs.chain(&having) {
            self.check(crate::bind(expr, groups, &self.catalog.env));
        }
    }

    /// Completes the stage that feeds the aggregation, and starts the stage that aggregates.
    pub(super) fn aggregation(&mut self, flow: Flow, groups: &Groups<'_>) -> Flow {
        let keys = groups.key_width();
        let aggregation = Aggregation { keys, aggregates: groups.aggregates.iter().map(|(it, _)| *it).collect() };
        let calls = || groups.aggregates.iter().map(|(_, operand)| operand);
        let mut items: Vec<_> = groups.keys.iter().map(|key| key.item.clone()).collect();
        items.resize(keys, Item::Constant(Value::Null));
        items.extend(groups.windowing.map(|windowing| Item::Column(windowing.time)));
        items.extend(calls().map(|call| call.item.clone()));

        let mut columns: Vec<_> = groups.keys.iter().map(|key| key.label.clone()).collect();
        columns.resize(keys, "key".to_owned());
        columns.extend(groups.windowing.iter().flat_map(|_| WINDOW_COLUMNS.map(str::to_owned)));
        columns.extend(calls().map(|call| call.label.clone()));

        let texts: Vec<_> = groups.keys.iter().chain(calls()).map(|operand| operand.text.as_str()).collect();
        let layout = format!("{keys} keys of {}", texts.join(", "));
        let mut fields: Vec<_> = (1..=keys).map(|number| format!("key{number}")).collect();
        let Some(Windowing { window, .. }) = groups.windowing else {
            fields.extend((1..=groups.aggregates.len()).map(|number| format!("argument{number}")));
            let inputs = vec![StageInput::Stage(self.add_stage(flow, items, fields))];
            let operator = Operator::Group(aggregation);
            return Flow { keys, operator, layout, ..Flow::stateless("group", inputs, columns) };
        };
        let states: usize = aggregation.aggregates.iter().map(|aggregate| aggregate.start().width()).sum();
        fields.extend(["first_time".to_owned(), "last_time".to_owned()]);
        fields.extend((1..=states).map(|number| format!("state{number}")));
        let combine = Flow { role: "combine", operator: Operator::Combine(aggregation.clone(), window), ..flow };
        let inputs = vec![StageInput::Stage(self.add_stage(combine, items, fields))];
        let layout = match window {
            Window::Fixed(window) => format!("window {} {} with {layout}", window.size, window.slide),
            Window::Session { gap } => format!("session {gap} with {layout}"),
        };
        Flow {
            keys,
            operator: Operator::Window(aggregation, window),
            layout,
            ..Flow::stateless("window", inputs, columns)
        }
    }
}

/// Replaces a position or an alias in `GROUP BY` with the selected expression.
fn resolve_key(key: &ast::Expr, entries: &[Entry<'_>], input: &Relation) -> Result<ast::Expr, SqlError> {
    match key {
        ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, _), span }) => {
            let entry = digits.parse::<usize>().ok().and_then(|position| entries.get(position.checked_sub(1)?));
            let missing = || error(format!("GROUP BY position {digits} is not in the select list"), *span);
            entry.and_then(Entry::expr).cloned().ok_or_else(missing)
        }
        ast::Expr::Rollup(_) | ast::Expr::Cube(_) | ast::Expr::GroupingSets(_) => {
            Err(unsupported("ROLLUP, CUBE or GROUPING SETS", key.span()).help("combine several queries with UNION ALL"))
        }
        _ => Ok(with_aliases(key, entries, input)),
    }
}
