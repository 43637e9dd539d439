//! Binds `GROUP BY`: the keys, the grouping sets, and the scope of the grouped row.

use std::collections::BTreeSet;

use sqlparser::ast::{self, Ident, Spanned};
use sqlparser::tokenizer::Span;
use squall_types::{Column, DataType, Value};

use super::calls::EventTime;
use super::clauses::{self, Select, function_name, positional, unparenthesized};
use super::dependence::is_determined;
use super::entries::{Entry, with_aliases};
use super::from::Rows;
use super::nodes::{GroupBy, Grouping, Kind, Operand, Plan, WINDOW_COLUMNS};
use super::physical::{Aggregate, Item};
use super::planner::{Planner, error};
use super::relation::{Relation, as_aggregate, as_name, is_over, refuse_over};
use super::windowing::{Windowing, bound_type};
use super::{calls, rules, walk};
use crate::front::span_of;
use crate::{Environment, Narrow, Nominal, Scope, SqlError};

/// The position of the first call of `grouping`. The real positions follow those of the aggregates.
const FLAGS: usize = 1 << 19;
/// The most grouping sets. Each one is an aggregate of its own.
const MAX_SETS: usize = 32;

/// The grouped row: the keys, the window's columns if there is a window, the aggregates, and the calls of `grouping`.
pub(super) struct Groups<'a> {
    pub input: Relation,
    env: &'a Environment,
    windowing: Option<Windowing>,
    keys: Vec<Operand>,
    /// The keys of each grouping set.
    sets: Vec<Vec<usize>>,
    aggregates: Vec<(Aggregate, Operand)>,
    /// The keys in each call of `grouping`.
    flags: Vec<Vec<usize>>,
    /// Whether the query has `DISTINCT`, so that it must not repeat a key's result.
    is_distinct: bool,
    /// The rows that are grouped.
    rows: Plan,
}

impl Groups<'_> {
    /// A query without keys has one constant key, because keyed state needs a field to group by.
    fn key_width(&self) -> usize {
        self.keys.len().max(1)
    }

    fn first_aggregate(&self) -> usize {
        self.key_width() + self.windowing.map_or(0, |_| WINDOW_COLUMNS.len())
    }

    /// Returns the position in the grouped row of a column that an expression has been bound to.
    pub fn position(&self, column: usize) -> usize {
        column.checked_sub(FLAGS).map_or(column, |flag| self.first_aggregate() + self.aggregates.len() + flag)
    }

    /// Returns the key or the call at a position of the grouped row.
    fn operand(&self, column: usize) -> Option<&Operand> {
        let call = column.checked_sub(self.first_aggregate()).and_then(|call| self.aggregates.get(call));
        self.keys.get(column).or(call.map(|(_, operand)| operand))
    }

    /// Returns the position of a key, and adds it if it is new.
    fn add_key(&mut self, key: Operand) -> usize {
        self.keys.iter().position(|known| known.text == key.text).unwrap_or_else(|| {
            self.keys.push(key);
            self.keys.len() - 1
        })
    }

    fn column_key(&self, column: usize) -> Operand {
        let Column { name, data_type, .. } = self.input.fields[column].column.clone();
        Operand { text: self.input.describe(column), label: name, item: Item::Column(column), data_type }
    }

    /// Returns the position in the grouped row of an input column.
    pub fn grouped(&mut self, column: usize, span: Span) -> Result<usize, SqlError> {
        if let Some(key) = self.keys.iter().position(|key| key.item.as_column() == Some(column)) {
            return Ok(key);
        }

        // As an aggregate, the column stays out of the groups' key, so a change of its value updates the group's row.
        if is_determined(&self.rows, column, &self.common_columns()) {
            let operand = self.column_key(column);
            let text = format!("any_value({})", operand.text);
            return Ok(self.add_aggregate(calls::any_value(), Operand { text, ..operand }));
        }

        let column = &self.input.fields[column].column.name;
        let message = format!("column {column:?} must be in GROUP BY or inside an aggregate");
        Err(error(message, span).help(format!("add it to GROUP BY, or write min({column})")))
    }

    /// Returns the input columns that are keys of every grouping set.
    fn common_columns(&self) -> Vec<usize> {
        let common = (0..self.keys.len()).filter(|key| self.sets.iter().all(|set| set.contains(key)));
        common.filter_map(|key| self.keys[key].item.as_column()).collect()
    }

    /// Returns the position in the grouped row of a call, and adds it if it is new.
    fn add_aggregate(&mut self, aggregate: Aggregate, call: Operand) -> usize {
        let position = self.aggregates.iter().position(|(_, known)| known.text == call.text).unwrap_or_else(|| {
            self.aggregates.push((aggregate, call));
            self.aggregates.len() - 1
        });
        self.first_aggregate() + position
    }

    /// Returns the grouped row of a group without rows.
    pub fn empty_row(&self) -> Vec<Value> {
        let results = self.aggregates.iter().map(|(call, _)| call.finish(&call.start()).unwrap_or_default());
        std::iter::repeat_n(Value::Null, self.first_aggregate()).chain(results).collect()
    }

    /// Adds the aggregation to a plan. Unless `is_nested`, a key that is a window does not delay the results.
    pub fn plan(&self, input: &Plan, is_nested: bool) -> Plan {
        let unwindowed = if self.is_distinct { Grouping::All } else { Grouping::Running };
        let grouping = self.windowing.map_or(unwindowed, Windowing::grouping);
        let aggregate = |keys| {
            let aggregation = GroupBy { keys, calls: self.aggregates.clone(), grouping };
            match grouping {
                Grouping::Running | Grouping::All if is_nested || self.sets.len() > 1 => {
                    rules::aggregate(input.clone(), aggregation)
                }
                _ => Kind::Aggregate(input.clone(), aggregation).plan(),
            }
        };
        if self.sets.len() == 1 && self.flags.is_empty() {
            return aggregate(self.keys.clone());
        }
        let branch = |set: &Vec<usize>| {
            let plan = aggregate(set.iter().map(|key| self.keys[*key].clone()).collect());
            let key = |(index, key): (usize, &Operand)| {
                let item = set.iter().position(|own| *own == index).map_or(Item::Constant(Value::Null), Item::Column);
                (item, Column::new(key.label.as_str(), key.data_type))
            };
            let mut items: Vec<_> = self.keys.iter().enumerate().map(key).collect();
            let results = if self.keys.is_empty() { 0 } else { set.len().max(1) }..plan.width();
            items.extend(results.map(|column| (Item::Column(column), plan.columns[column].clone())));
            let bits = |keys: &Vec<usize>| keys.iter().fold(0, |bits, key| bits << 1 | i64::from(!set.contains(key)));
            items.extend(
                self.flags
                    .iter()
                    .map(|keys| (Item::Constant(bits(keys).into()), Column::new("grouping", DataType::Int))),
            );
            Kind::Project(plan, items).plan()
        };
        Kind::Union(self.sets.iter().map(branch).collect()).plan()
    }

    fn grouping(&mut self, function: &ast::Function) -> Result<usize, SqlError> {
        let key = |argument: &ast::FunctionArg| {
            let text = positional(argument).map(|key| self.input.canonical(key));
            let position = self.keys.iter().position(|key| Some(&key.text) == text.as_ref());
            position.ok_or_else(|| error("the arguments of grouping must be keys of GROUP BY", argument.span()))
        };
        let keys = clauses::call(function)?.arguments.iter().map(key).collect::<Result<Vec<_>, _>>()?;
        Ok(self.flags.iter().position(|known| *known == keys).unwrap_or_else(|| {
            self.flags.push(keys);
            self.flags.len() - 1
        }))
    }
}

impl Scope for Groups<'_> {
    fn column(&mut self, name: &[Ident]) -> Result<(usize, DataType), SqlError> {
        if let Some(position) = self.input.window_column(name) {
            return Ok((self.key_width() + position, DataType::Timestamp));
        }
        let (index, data_type) = self.input.column(name)?;
        Ok((self.grouped(index, span_of(name))?, data_type))
    }

    fn intercept(&mut self, expr: &ast::Expr) -> Result<Option<(usize, DataType)>, SqlError> {
        refuse_over(expr)?;
        if let ast::Expr::Function(function) = expr
            && function.args != ast::FunctionArguments::None
            && function_name(function).is_some_and(|name| name == "grouping")
        {
            return Ok(Some((FLAGS + self.grouping(function)?, DataType::Int)));
        }
        let Some((function, name)) = as_aggregate(expr) else {
            if self.keys.iter().all(|key| matches!(key.item, Item::Column(_))) {
                return Ok(None);
            }
            let text = self.input.canonical(expr);
            return Ok(self.keys.iter().position(|key| key.text == text).map(|key| (key, self.keys[key].data_type)));
        };
        // A repeated call is bound too, so that its errors are reported.
        let time = self.input.fields.iter().position(|field| field.time.is_event_time());
        let time =
            time.map(|column| EventTime { column, role: self.input.fields[column].time, updates: self.rows.updates });
        let (mut aggregate, item, data_type) = calls::bind(function, &name, (&mut self.input, time), self.env)?;
        if self.windowing.is_some() && !self.env.is_flink() {
            aggregate = aggregate.compensated();
        }

        let text = self.input.canonical(expr);
        let position = self.add_aggregate(aggregate, Operand { text, label: expr.to_string(), item, data_type });
        Ok(Some((position, data_type)))
    }

    fn nominal(&self, column: usize) -> Nominal {
        let call = column.checked_sub(self.first_aggregate()).and_then(|call| self.aggregates.get(call));
        let aggregate = call.map(|(aggregate, _)| aggregate);
        self.operand(column)
            .map_or_default(|it| calls::nominal(aggregate, &it.item, it.data_type, &self.input, self.env))
    }

    fn narrow(&self, column: usize) -> Narrow {
        match self.operand(column) {
            Some(operand) => operand.item.narrow(&|column| self.input.narrow(column)),
            None if column < self.first_aggregate() => {
                let time = self.windowing.map(|windowing| self.input.narrow(windowing.time));
                bound_type(time.unwrap_or_default(), self.env)
            }
            None => Narrow::None,
        }
    }

    fn is_local(&self, column: usize) -> bool {
        match self.operand(column) {
            Some(operand) => operand.item.is_local(&|column| self.input.is_local(column)),
            None => column < self.first_aggregate() && self.windowing.is_some_and(|it| self.input.is_local(it.time)),
        }
    }
}

impl<'a> Planner<'a> {
    /// Binds the keys, and adds the input columns `correlated` to them. Returns `None` if a key is invalid, because
    /// later errors about grouping would be misleading.
    pub(super) fn groups(
        &mut self,
        select: &Select<'_>,
        entries: &[Entry<'_>],
        rows: &Rows,
        correlated: &[usize],
    ) -> Option<Groups<'a>> {
        let (env, windowing, input) = (&self.catalog.env, rows.windowing, rows.relation.clone());
        let (keys, sets, aggregates, flags) = Default::default();
        let is_distinct = select.distinct.is_some();
        let mut groups =
            Groups { input, env, windowing, keys, sets, aggregates, flags, is_distinct, rows: rows.plan.clone() };
        let mut valid = true;
        // The columns of the aggregated window that each set lists, and the keys that any set lists or only implies.
        let (mut windows, mut listed, mut unlisted) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for written in self.check(grouping_sets(select.group_by))? {
            let (mut set, mut window) = (Vec::new(), BTreeSet::new());
            for key in written {
                match self.check(bind_key(key, entries, &mut groups)) {
                    Some(Some(key)) => set.push(groups.add_key(key)),
                    Some(None) => _ = window.insert(key.to_string().to_lowercase()),
                    None => valid = false,
                }
            }
            // A column that identifies the window determines the window's other columns.
            let is_key = |column: &usize| set.iter().any(|key| groups.keys[*key].item.as_column() == Some(*column));
            let implied = rows.window_columns.iter().filter(|(identifying, _)| identifying.iter().any(is_key));
            let implied: Vec<_> = implied.flat_map(|(_, all)| all.clone()).collect();
            let implied: Vec<_> = implied.into_iter().map(|column| groups.add_key(groups.column_key(column))).collect();
            listed.extend(set.iter().copied());
            unlisted.extend(implied.iter().copied().filter(|key| !set.contains(key)));
            set.extend(implied);
            set.extend(correlated.iter().map(|column| groups.add_key(groups.column_key(*column))));
            set.sort_unstable();
            set.dedup();
            groups.sets.push(set);
            windows.insert(window);
        }
        let by_window = windows.iter().all(|window| !window.is_empty());
        // An omitted key must be null, but a window's columns always have values.
        if let Some(key) = select.group_by.first()
            && valid
            && (by_window && windows.len() > 1 || !listed.is_disjoint(&unlisted))
        {
            let message = "grouping sets cannot list only some of the window columns that another set lists";
            self.report(error(message, key.span()).help("write GROUP BY window_start, window_end, ROLLUP (...)"));
        }
        if let Some(windowing) = windowing.filter(|_| valid && !by_window) {
            let message = "a windowed aggregate must group by window_start, window_end or window_time";
            self.report(error(message, windowing.span).help("add window_start to GROUP BY"));
        }
        if let Some(windowing) = windowing.filter(|it| valid && by_window && it.shares_start())
            && !select.group_by.iter().any(|key| is_window_end(key, entries, &groups.input))
        {
            let message = "several windows of CUMULATE have the same start";
            self.report(error(message, windowing.span).help("add window_end to GROUP BY"));
        }
        let keys: BTreeSet<_> = groups.keys.iter().map(|key| &key.text).collect();
        if let Some((windowing, partition)) = windowing.zip(groups.input.session_keys.as_ref())
            && (keys != partition.iter().collect() || groups.sets.len() > 1)
        {
            let message = "the keys of GROUP BY must be those of the session's PARTITION BY";
            self.report(error(message, windowing.span).help("write SESSION(TABLE t PARTITION BY key, ...)"));
        }
        if !valid {
            self.check_ungrouped(select, entries, &mut groups);
        }
        valid.then_some(groups)
    }

    /// Reports the errors of the other clauses that do not depend on the keys.
    fn check_ungrouped(&mut self, select: &Select<'_>, entries: &[Entry<'_>], groups: &mut Groups<'_>) {
        groups.keys = (0..groups.input.fields.len()).map(|column| groups.column_key(column)).collect();
        let having = select.having.map(|having| with_aliases(having, entries, &groups.input));
        let is_plain =
            |expr: &&ast::Expr| walk::find(*expr, |it| is_over(it) || super::context::is_subquery(it)).is_empty();
        for expr in entries.iter().filter_map(Entry::expr).chain(&having).filter(is_plain) {
            self.check(crate::bind(expr, groups, &self.catalog.env));
        }
    }
}

/// Returns `true` if `GROUP BY` lists the grouping set `()`, which has a result even without rows.
pub(super) fn has_grand_total(keys: &[ast::Expr]) -> bool {
    !keys.is_empty() && grouping_sets(keys).is_ok_and(|sets| sets.iter().any(Vec::is_empty))
}

/// Expands `ROLLUP`, `CUBE` and `GROUPING SETS` into the keys of each set.
fn grouping_sets(keys: &[ast::Expr]) -> Result<Vec<Vec<&ast::Expr>>, SqlError> {
    let mut sets = vec![Vec::new()];
    for key in keys {
        let own: Vec<Vec<&ast::Expr>> = match key {
            ast::Expr::GroupingSets(sets) => sets.iter().map(|set| set.iter().collect()).collect(),
            ast::Expr::Rollup(parts) => {
                (0..=parts.len()).rev().map(|end| parts[..end].iter().flatten().collect()).collect()
            }
            ast::Expr::Cube(parts) => {
                let subset = |mask: usize| {
                    (0..).zip(parts).filter(move |(bit, _)| mask.checked_shr(*bit).is_some_and(|it| it & 1 == 0))
                };
                (0..1 << parts.len().min(8)).map(|mask| subset(mask).flat_map(|(_, part)| part).collect()).collect()
            }
            ast::Expr::Tuple(keys) => vec![keys.iter().collect()],
            key => vec![vec![key]],
        };
        if sets.len() * own.len() > MAX_SETS {
            return Err(error(format!("GROUP BY has more than {MAX_SETS} grouping sets"), key.span()));
        }
        sets = sets.iter().flat_map(|set| own.iter().map(move |own| [set.as_slice(), own].concat())).collect();
    }
    Ok(sets)
}

/// Binds a key, which can be a position or an alias. Returns `None` for a column of the aggregated window.
fn bind_key(key: &ast::Expr, entries: &[Entry<'_>], groups: &mut Groups<'_>) -> Result<Option<Operand>, SqlError> {
    let key = match key {
        ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, _), span }) => {
            match digits.parse::<usize>().ok().and_then(|position| entries.get(position.checked_sub(1)?)) {
                Some(Entry::Expr(expr, _)) => (*expr).clone(),
                Some(Entry::Column(column, _)) => return Ok(Some(groups.column_key(*column))),
                None => return Err(error(format!("GROUP BY position {digits} is not in the select list"), *span)),
            }
        }
        _ => with_aliases(key, entries, &groups.input),
    };
    if as_name(unparenthesized(&key)).is_some_and(|name| groups.input.window_column(name).is_some()) {
        return Ok(None);
    }
    let bound = crate::bind(&key, &mut groups.input, groups.env)?.or_column();
    let (text, data_type) = (groups.input.canonical(&key), bound.data_type());
    Ok(Some(Operand { text, label: key.to_string(), item: bound.into(), data_type }))
}

/// Returns `true` if a key is `window_end` or `window_time` of the aggregated window.
fn is_window_end(key: &ast::Expr, entries: &[Entry<'_>], input: &Relation) -> bool {
    let key = with_aliases(key, entries, input);
    as_name(unparenthesized(&key)).and_then(|name| input.window_column(name)).is_some_and(|column| column > 0)
}
