//! Binds one `SELECT`.

use sqlparser::ast::{self, Spanned};
use squall_types::{Column, DataType};

use super::calls::sort_order;
use super::clauses::{Select, Tail, unparenthesized};
use super::context::{Base, Context, DERIVED};
use super::desugar::desugar;
use super::entries::{Entry, default_name, with_aliases};
use super::group::has_grand_total;
use super::nodes::{self, Kind, Plan};
use super::over::{self, Keys, as_key, qualify_condition};
use super::physical::{Item, Limit, OverCall, Ranking, SortOrder};
use super::planner::{Branch, Order, Outer, Output, Planner, error};
use super::predicate::{Predicate, conjuncts};
use super::query::{limited, named_result};
use super::relation::as_aggregate;
use super::subquery::Subquery;
use super::{domain, inherited_order, rules, shares, walk};
use crate::Scope as _;
use crate::front::folded;

/// A bound entry of the select list.
struct Selected {
    item: Item,
    column: Column,
    text: String,
    output: Output,
}

/// The subqueries and the calls with `OVER` that have been bound.
#[derive(Default)]
struct Pending {
    subqueries: Vec<(usize, Subquery)>,
    calls: Vec<over::Call>,
}

/// The keys of `DISTINCT ON` and `ORDER BY`, as positions among the selected entries.
struct Ordering {
    distinct_on: Vec<usize>,
    order: Vec<(usize, SortOrder)>,
}

fn has_aggregate(node: &impl ast::Visit) -> bool {
    !walk::find(node, |expr| as_aggregate(expr).is_some()).is_empty()
}

fn has_over(item: &ast::SelectItem) -> bool {
    !walk::find(item, super::relation::is_over).is_empty()
}

impl Planner<'_> {
    pub(super) fn select(&mut self, syntax: &ast::Select, tail: &Tail<'_>, outer: Option<Outer<'_>>) -> Option<Branch> {
        let plain = self.check(desugar(syntax, tail.order))?;
        let select = self.clauses(&plain.select);
        let aggregated = !select.group_by.is_empty()
            || select.having.is_some()
            || select.projection.iter().any(has_aggregate)
            || select.qualify.is_some_and(has_aggregate);
        let mut rows = self.rows(&select, aggregated, plain.window.as_ref(), outer)?;
        let mut ordered = plain.select.clone();
        let inherited = self.inherit_order(&mut ordered, &mut rows, tail, aggregated);
        let tail = &Tail { order: inherited.as_deref().unwrap_or(&plain.order), ..*tail };
        let expanded = self.expand(ordered, &mut rows)?;
        let select = self.clauses(&expanded);

        let is_grouped = aggregated || select.distinct.is_some() || tail.limit.is_some();
        let mut correlation = self.filter(&mut rows, select.filter, outer.map(|outer| outer.relation));
        if let Some(outer) = outer {
            let selected = domain::selected_columns(&expanded, &rows.relation, outer.relation);
            correlation = self.correlate(&mut rows, outer, correlation, &selected, is_grouped)?;
        }

        let has_over = select.projection.iter().any(has_over) || select.qualify.is_some();
        self.unnest_selected(&mut rows, &plain.unnest, aggregated || has_over)?;
        let outer_width = outer.map_or(0, |outer| outer.plan.width());
        let mut correlated: Vec<_> =
            correlation.iter().flat_map(Predicate::columns).filter_map(|it| it.checked_sub(outer_width)).collect();
        correlated.sort_unstable();
        correlated.dedup();
        let mut entries = self.entries(&select, &mut rows.relation);
        let results = entries.len();
        entries.extend(correlated.iter().map(|column| Entry::Column(*column, select.span)));
        let base = match aggregated {
            true => Base::Groups(Box::new(self.groups(&select, &entries, &rows, &correlated)?)),
            false => Base::Rows(rows.relation.clone()),
        };
        let mut context = Context::new(base, rows.plan.clone());
        let is_nested = rows.is_nested || self.nesting > 0 || tail.limit.is_some() || select.distinct.is_some();
        let (plan, selected, ordering) =
            self.results((&select, tail), &entries, (&rows.plan, is_nested), &mut context)?;
        self.note_used(context.relation());

        let is_key = |predicate| domain::is_key(predicate, outer_width);
        let needs_default = aggregated && select.group_by.is_empty() && !correlation.is_empty();
        let is_simple = select.having.is_none()
            && context.derived.is_empty()
            && tail.limit.is_none_or(|it| it.first == 1 && it.last > 0);
        if (is_grouped && !correlation.iter().all(is_key))
            || (!correlation.is_empty() && (has_over || has_grand_total(select.group_by)))
            || (needs_default && !is_simple)
        {
            let help = "windows, OVER, a grand total, and HAVING without GROUP BY need a join instead";
            return self
                .fail(error("this subquery cannot refer to the outer query in this way", select.span).help(help));
        }
        let unmatched = match &context.base {
            Base::Groups(groups) if needs_default => {
                let row = groups.empty_row();
                Some(selected[..results].iter().map(|entry| entry.item.eval(&row).unwrap_or_default()).collect())
            }
            _ => None,
        };
        let keys = ordering.order.clone();
        let sorted = |&(key, order): &(usize, _)| (self.sort_key(Item::Column(key), plan.typed(key).1), order);
        let order = keys.iter().map(sorted).collect();

        let mut plan = arrange(self, plan, &select, tail.limit, ordering, results..entries.len());
        let inherited = correlation.is_empty().then(|| Order { plan: plan.clone(), keys });
        if let Some(span) = tail.sort.filter(|_| !self.leaves_sort_to_reader()) {
            plan = self.sorted(&plan, Some(order), span)?;
        }
        if plan.width() > entries.len() {
            plan = nodes::select(plan, 0..entries.len());
        }
        let position = |column: usize| match column.checked_sub(outer_width) {
            Some(inner) => outer_width + results + correlated.partition_point(|known| *known < inner),
            None => column,
        };
        let correlation = correlation.iter().map(|predicate| predicate.remap(&position)).collect();
        let outputs = selected.into_iter().take(results).map(|entry| entry.output).collect();
        Some(Branch { plan, outputs, correlation, unmatched, order: inherited, span: select.span })
    }

    /// Prepares the context for the subqueries and calls with `OVER` in an expression.
    fn derive(&mut self, expr: &ast::Expr, context: &mut Context<'_>, pending: &mut Pending) -> Option<()> {
        self.subqueries(expr, context, &mut pending.subqueries)?;
        self.over_calls(expr, context, &mut pending.calls)
    }

    /// Binds the clauses after `WHERE`. The plan's columns are the entries, followed by the other keys of the ordering.
    ///
    /// Aggregates are numbered in the order in which they are bound, and state versions depend on that order.
    fn results(
        &mut self,
        (select, tail): (&Select<'_>, &Tail<'_>),
        entries: &[Entry<'_>],
        (input, is_nested): (&Plan, bool),
        context: &mut Context<'_>,
    ) -> Option<(Plan, Vec<Selected>, Ordering)> {
        let (env, mut pending) = (&self.catalog.env, Pending::default());
        let selected: Vec<_> =
            (1..).zip(entries).map(|(at, it)| self.bind_entry(at, it, context, &mut pending)).collect();
        let having = select.having.map(|having| {
            let having = with_aliases(having, entries, context.relation());
            over_is_refused(self, &having)?;
            self.derive(&having, context, &mut pending)?;
            self.check(crate::bind_as(&having, context, env, DataType::Bool))
        });
        let mut qualify = Vec::new();
        if let Some(clause) = select.qualify.map(|clause| qualify_condition(clause, entries, context.relation())) {
            self.derive(&clause, context, &mut pending)?;
            for part in conjuncts(&clause) {
                qualify.push(self.check(Predicate::bind(part, context, env, &ToString::to_string))?);
            }
        }
        let mut selected = selected.into_iter().collect::<Option<Vec<_>>>()?;
        let ordering = self.ordering((select, tail), &mut selected, context, &mut pending)?;
        let keys = self.over_keys(pending.calls, (entries, select.qualify.is_some()), context)?;

        let mut plan = match &context.base {
            Base::Rows(_) => input.clone(),
            Base::Groups(groups) => groups.plan(input, is_nested || !context.derived.is_empty()),
        };
        plan = self.attach(plan, pending.subqueries, context)?;
        if let Some(having) = having {
            plan = Kind::Filter(plan, vec![having?.remap(&|column| context.position(column))]).plan();
        }
        if let Some(plan) = window_top_n(&plan, &selected, &keys, &qualify, context) {
            return Some((plan, selected, ordering));
        }
        // A limit applies only to the last node, so the calls that `QUALIFY` reads come last.
        let is_limited = |keys: &&Keys| {
            keys.calls
                .iter()
                .any(|call| qualify.iter().any(|it| it.columns().any(|column| column == DERIVED + call.derived)))
        };
        for keys in keys.iter().filter(|it| !is_limited(it)).chain(keys.iter().filter(is_limited)) {
            plan = self.within_limit(keys.add_to(plan, context), select.span)?;
        }
        let position = |column| context.position(column);
        plan = rules::filter(plan, qualify.iter().map(|predicate| predicate.remap(&position)).collect(), None);
        let items = selected.iter().map(|entry| (entry.item.remap(&position), entry.column.clone())).collect();
        Some((Kind::Project(plan, items).plan(), selected, ordering))
    }

    /// Resolves the keys of `DISTINCT ON` and `ORDER BY`, and selects those that are not results.
    fn ordering(
        &mut self,
        (select, tail): (&Select<'_>, &Tail<'_>),
        selected: &mut Vec<Selected>,
        context: &mut Context<'_>,
        pending: &mut Pending,
    ) -> Option<Ordering> {
        let on = if let Some(ast::Distinct::On(keys)) = select.distinct { keys.as_slice() } else { &[] };
        let is_inherited = tail.order.first().is_some_and(inherited_order::is_key);
        let order = if tail.limit.is_some() || tail.sort.is_some() || !on.is_empty() || is_inherited {
            tail.order
        } else {
            &[]
        };
        let (columns, mut positions) = (Vec::from_iter(selected.iter().map(|it| it.column.clone())), Vec::new());
        for key in on.iter().chain(order.iter().map(|key| &key.expr)) {
            let text = context.relation().canonical(key);
            let known =
                self.check(named_result(key, &columns))?.or_else(|| selected.iter().position(|it| it.text == text));
            if known.is_none() && select.distinct == Some(&ast::Distinct::Distinct) {
                return self.fail(error("with SELECT DISTINCT, the keys of ORDER BY must be selected", key.span()));
            }
            positions.push(known.unwrap_or(selected.len()));
            if known.is_none() {
                selected.push(self.bind_entry(selected.len() + 1, &Entry::Expr(key, None), context, pending)?);
            }
        }
        for position in &positions[on.len()..] {
            if let Item::Expr(key) = &mut selected[*position].item {
                *key = key.clone().with_json_null();
            }
        }

        let directions: Vec<_> =
            self.check(order.iter().map(|key| sort_order(key, &self.catalog.env)).collect::<Result<_, _>>())?;
        let order = positions.split_off(on.len()).into_iter().zip(directions).collect();
        Some(Ordering { distinct_on: positions, order })
    }

    fn bind_entry(
        &mut self,
        position: usize,
        entry: &Entry<'_>,
        context: &mut Context<'_>,
        pending: &mut Pending,
    ) -> Option<Selected> {
        let (expr, alias) = match *entry {
            Entry::Expr(expr, alias) => (expr, alias),
            Entry::Column(index, span) => {
                let item = Item::Column(match &mut context.base {
                    Base::Rows(_) => index,
                    Base::Groups(groups) => self.check(groups.grouped(index, span))?,
                });
                let relation = context.relation();
                let field = &relation.fields[index];
                let output =
                    Output { untyped: false, sums: field.sums, nominal: field.nominal, narrow: field.narrow, span };
                return Some(Selected { item, column: field.column.clone(), text: relation.describe(index), output });
            }
        };
        self.derive(expr, context, pending)?;
        let bound = self.check(crate::bind(expr, context, &self.catalog.env))?;
        let bound = if self.nesting > 0 { bound.with_json_null() } else { bound.or_column() };
        let name = alias.map(folded).or_else(|| default_name(expr, context.relation()));
        let column = Column::new(name.unwrap_or_else(|| format!("column{position}")), bound.data_type());
        let output = Output {
            untyped: matches!(unparenthesized(expr), ast::Expr::Value(value) if value.value == ast::Value::Null),
            sums: shares::sums(expr, context.relation()),
            nominal: bound.as_column().map_or(bound.nominal(), |column| context.nominal(column)),
            narrow: bound.narrow(),
            span: alias.map_or_else(|| expr.span(), |alias| alias.span),
        };
        Some(Selected { item: bound.into(), column, text: context.relation().canonical(expr), output })
    }
}

fn over_is_refused(planner: &mut Planner<'_>, expr: &ast::Expr) -> Option<()> {
    planner.check(walk::find(expr, super::relation::is_over).iter().try_for_each(super::relation::refuse_over))
}

/// Plans a `QUALIFY` that only limits `row_number()` in each window. The results are computed first, so they are what is
/// stored, and they break ties.
fn window_top_n(
    input: &Plan,
    selected: &[Selected],
    keys: &[Keys],
    qualify: &[Predicate],
    context: &Context<'_>,
) -> Option<Plan> {
    let ([keys], [limit], [_]) = (keys, qualify, context.derived.as_slice()) else { return None };
    let (mut node, is_rank) = (keys.node(context), |entry: &Selected| entry.item.as_column() == Some(DERIVED));
    let stored: Vec<_> = selected.iter().filter(|entry| !is_rank(entry)).collect();
    let applies = matches!(node.calls.as_slice(), [(OverCall::Rank(Ranking::Row), _)])
        && node.partition.iter().any(|key| input.time_of(key).window.is_some())
        && limit.range.is_some_and(|(column, ..)| column == DERIVED)
        && stored.iter().all(|entry| !entry.item.columns().contains(&DERIVED));
    applies.then_some(())?;
    let mut items: Vec<_> =
        stored.iter().map(|it| (it.item.remap(&|column| context.position(column)), it.column.clone())).collect();
    for key in node.partition.iter_mut().chain(node.order.iter_mut().map(|(key, _)| key)) {
        let key = std::mem::replace(key, Item::Column(items.len()));
        items.push((key.clone(), Column::new(key.describe(&nodes::unique_names(&input.columns)), DataType::Json)));
    }
    node.selected = stored.iter().map(|entry| entry.text.clone()).collect();
    let (rank, mut positions) = (items.len(), 0..);
    let ranked = rules::over(Kind::Project(input.clone(), items).plan(), node);
    let plan = rules::filter(ranked, vec![limit.remap(&|_| rank)], None);
    let result = |entry: &Selected| {
        (Item::Column(if is_rank(entry) { rank } else { positions.next().unwrap_or(rank) }), entry.column.clone())
    };
    Some(Kind::Project(plan, selected.iter().map(result).collect()).plan())
}

/// Applies `DISTINCT` and `LIMIT` for each value of the `correlated` columns.
fn arrange(
    planner: &Planner<'_>,
    mut plan: Plan,
    select: &Select<'_>,
    limit: Option<Limit>,
    Ordering { distinct_on, order }: Ordering,
    correlated: std::ops::Range<usize>,
) -> Plan {
    let top_n = |plan: Plan, partition: &[usize], limit| {
        let key = |column: &usize| as_key(Item::Column(*column), plan.columns[*column].data_type);
        let order = order.iter().filter(|(column, _)| !partition.contains(column));
        let order = order.map(|(it, order)| (planner.sort_key(key(it), plan.typed(*it).1), *order)).collect();
        let partition = partition.iter().map(key).collect();
        limited(plan, partition, order, limit)
    };
    match select.distinct {
        Some(ast::Distinct::Distinct) => plan = rules::distinct(plan),
        Some(ast::Distinct::On(_)) => {
            let partition: Vec<_> = distinct_on.into_iter().chain(correlated.clone()).collect();
            plan = top_n(plan, &partition, Limit { ranking: Ranking::Row, first: 1, last: 1 });
        }
        Some(ast::Distinct::All) | None => {}
    }
    if let Some(limit) = limit {
        plan = top_n(plan, &Vec::from_iter(correlated), limit);
    }
    plan
}
