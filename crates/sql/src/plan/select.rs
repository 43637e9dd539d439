//! Plans one `SELECT`.

use std::ops::ControlFlow;

use sqlparser::ast::{self, Ident, Spanned};
use sqlparser::tokenizer::Span;
use squall_types::{Column, DataType};

use super::clauses::{Select, function_name, unparenthesized, unsupported};
use super::from::{Rows, idents};
use super::group::Groups;
use super::planner::{Branch, Flow, Output, Planner, error};
use super::rank::{Rank, as_row_number};
use super::relation::{Relation, Time, as_aggregate, as_name, defined_name, refers_to};
use super::{Item, Operator, StageInput, Step};
use crate::{Scope, SqlError};

/// An entry of the select list.
pub(super) enum Entry<'q> {
    Expr(&'q ast::Expr, Option<&'q Ident>),
    /// A column that `*` stands for.
    Column(usize, Span),
}

impl<'q> Entry<'q> {
    pub fn expr(&self) -> Option<&'q ast::Expr> {
        match self {
            Self::Expr(expr, _) => Some(expr),
            Self::Column(..) => None,
        }
    }
}

/// The row that the select list is computed from.
pub(super) enum Context<'a> {
    Rows(Relation),
    Groups(Groups<'a>),
}

impl Context<'_> {
    pub fn relation(&self) -> &Relation {
        match self {
            Self::Rows(relation) | Self::Groups(Groups { input: relation, .. }) => relation,
        }
    }

    pub fn time(&self, item: &Item) -> Time {
        match (self, item) {
            (Self::Rows(relation), Item::Column(column)) => relation.fields[*column].time,
            (Self::Groups(groups), Item::Column(column)) => groups.time(*column),
            _ => Time::default(),
        }
    }

    fn scope(&mut self) -> &mut dyn Scope {
        match self {
            Self::Rows(relation) => relation,
            Self::Groups(groups) => groups,
        }
    }
}

impl Scope for Context<'_> {
    fn column(&mut self, name: &[Ident]) -> Result<(usize, DataType), SqlError> {
        self.scope().column(name)
    }

    fn intercept(&mut self, expr: &ast::Expr) -> Result<Option<(usize, DataType)>, SqlError> {
        self.scope().intercept(expr)
    }
}

/// A bound entry of the select list.
struct Selected {
    /// `None` for the rank.
    item: Option<Item>,
    text: String,
    output: Output,
}

/// Returns the selected expression if `expr` is its alias.
pub(super) fn aliased<'q>(expr: &ast::Expr, entries: &[Entry<'q>]) -> Option<&'q ast::Expr> {
    let ast::Expr::Identifier(name) = unparenthesized(expr) else { return None };
    entries.iter().find_map(|entry| match entry {
        Entry::Expr(expr, Some(alias)) if refers_to(name, &defined_name(alias)) => Some(*expr),
        _ => None,
    })
}

/// Replaces aliases of the select list with their expressions. An input column takes precedence over an alias.
pub(super) fn with_aliases(expr: &ast::Expr, entries: &[Entry<'_>], input: &Relation) -> ast::Expr {
    let mut expr = expr.clone();
    let _ = ast::visit_expressions_mut(&mut expr, |node| {
        let is_unknown =
            as_name(node).is_some_and(|name| input.window_column(name).is_none() && input.matches(name).is_empty());
        if let Some(selected) = aliased(node, entries).filter(|_| is_unknown) {
            *node = ast::Expr::Nested(Box::new(selected.clone()));
        }
        ControlFlow::<()>::Continue(())
    });
    expr
}

fn has_aggregate(node: &impl ast::Visit) -> bool {
    let find = |expr: &ast::Expr| as_aggregate(expr).map_or(ControlFlow::Continue(()), |_| ControlFlow::Break(()));
    ast::visit_expressions(node, find).is_break()
}

/// Returns the name of a column without an alias.
fn default_name(expr: &ast::Expr, input: &Relation) -> Option<String> {
    match unparenthesized(expr) {
        ast::Expr::Cast { expr, .. } => default_name(expr, input),
        ast::Expr::Function(function) => function_name(function),
        other => {
            let name = as_name(other)?;
            let declared = input.matches(name).first().map(|index| input.fields[*index].column.name.clone());
            declared.or_else(|| name.last().map(defined_name))
        }
    }
}

impl Planner<'_> {
    pub(super) fn select(&mut self, select: &Select<'_>) -> Option<Branch> {
        let aggregated = !select.group_by.is_empty()
            || select.having.is_some()
            || select.projection.iter().any(has_aggregate)
            || select.qualify.is_some_and(has_aggregate);
        let Rows { mut flow, mut relation, windowing } = self.rows(select, aggregated)?;
        let env = &self.catalog.env;
        if let Some(filter) =
            select.filter.and_then(|it| self.check(crate::bind_as(it, &mut relation, env, DataType::Bool)))
        {
            // A filter on the stream's own columns runs before any join or UNNEST, where a source can apply it too.
            let is_early = filter.columns().iter().all(|column| *column < flow.columns.len());
            flow.steps.insert(if is_early { 0 } else { flow.steps.len() }, Step::Filter(filter));
        }
        let entries = self.entries(select, &mut relation, aggregated);
        let mut context = if aggregated {
            Context::Groups(self.groups(select, &entries, relation, windowing)?)
        } else {
            Context::Rows(relation)
        };
        let mut selected: Vec<_> =
            (1..).zip(&entries).map(|(at, entry)| self.bind_entry(at, entry, &mut context)).collect();
        let having = select.having.and_then(|having| {
            let having = with_aliases(having, &entries, context.relation());
            self.check(crate::bind_as(&having, &mut context, env, DataType::Bool))
        });
        let rank = match select.qualify {
            Some(clause) => Some(self.rank(clause, &entries, &mut context)?),
            None => None,
        };
        for entry in &mut selected {
            let is_stray =
                |it: &mut Selected| it.item.is_none() && rank.as_ref().is_none_or(|rank| rank.call != it.text);
            if let Some(stray) = entry.take_if(is_stray) {
                let help = "add QUALIFY with this column's alias, as in QUALIFY rank <= 10";
                self.report(error("row_number() must match the one in QUALIFY", stray.output.span).help(help));
            }
        }
        let selected = selected.into_iter().collect::<Option<Vec<_>>>()?;
        for (stream, column) in &context.relation().used {
            self.streams.entry(stream.clone()).or_default().insert(*column);
        }
        let items: Vec<_> = selected.iter().filter_map(|entry| entry.item.clone()).collect();
        let mut update_key = None;
        if let Context::Groups(groups) = &context {
            update_key = self.check(groups.update_key(&items))?;
            flow = self.aggregation(flow, groups);
            flow.steps.extend(having.map(Step::Filter));
        }
        let mut outputs: Vec<_> = selected.iter().map(|entry| entry.output.clone()).collect();
        let names = outputs.iter().map(|output| output.column.name.clone()).collect();
        let stage = match rank {
            None => self.add_stage(flow, items, names),
            Some(rank) => {
                // Rows are held until their window closes, so only the window's columns keep up with the watermark.
                outputs.iter_mut().for_each(|output| output.time.event = false);
                self.add_top_n(flow, rank, &selected, names)
            }
        };
        Some(Branch { stage, outputs, update_key, span: select.span })
    }

    fn add_top_n(&mut self, flow: Flow, rank: Rank, selected: &[Selected], names: Vec<String>) -> usize {
        let Rank { call, mut items, keys, top } = rank;
        let stored = || selected.iter().filter(|entry| entry.item.is_some());
        let mut columns: Vec<_> = (1..=top.order.len()).map(|number| format!("order{number}")).collect();
        columns.extend(stored().map(|entry| entry.output.column.name.clone()));
        let mut positions = top.order.len()..;
        let result = |entry: &Selected| {
            Item::Column(entry.item.as_ref().and_then(|_| positions.next()).unwrap_or(columns.len()))
        };
        let results = selected.iter().map(result).collect();
        columns.push("row_number".to_owned());

        let texts: Vec<_> = stored().map(|entry| entry.text.as_str()).collect();
        let layout = format!("top {} by {call} offset {} of {}", top.last, top.window_offset, texts.join(", "));
        items.extend(stored().filter_map(|entry| entry.item.clone()));
        let fields = (1..=items.len()).map(|number| format!("field{number}")).collect();
        let inputs = vec![StageInput::Stage(self.add_stage(flow, items, fields))];
        let flow = Flow { keys, operator: Operator::TopN(top), layout, ..Flow::stateless("rank", inputs, columns) };
        self.add_stage(flow, results, names)
    }

    /// Expands the wildcards of the select list.
    fn entries<'q>(&mut self, select: &Select<'q>, relation: &mut Relation, aggregated: bool) -> Vec<Entry<'q>> {
        use ast::{SelectItem, SelectItemQualifiedWildcardKind as Qualified};
        if select.projection.is_empty() {
            self.report(error("SELECT needs at least one column", select.span));
        }
        let mut entries = Vec::new();
        for item in select.projection {
            match item {
                SelectItem::UnnamedExpr(expr) => entries.push(Entry::Expr(expr, None)),
                SelectItem::ExprWithAlias { expr, alias } => entries.push(Entry::Expr(expr, Some(alias))),
                SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..) if aggregated => self.report(
                    error("* cannot be selected in a query that aggregates", item.span()).help("list the columns"),
                ),
                SelectItem::Wildcard(options) => entries.extend(self.wildcard(&[], options, relation, item.span())),
                SelectItem::QualifiedWildcard(Qualified::ObjectName(name), options) => {
                    entries.extend(self.wildcard(&idents(name), options, relation, item.span()));
                }
                SelectItem::QualifiedWildcard(Qualified::Expr(_), _) | SelectItem::ExprWithAliases { .. } => {
                    self.report(unsupported("expanding an expression into columns", item.span()));
                }
            }
        }
        entries
    }

    fn wildcard<'q>(
        &mut self,
        qualifier: &[Ident],
        options: &ast::WildcardAdditionalOptions,
        relation: &mut Relation,
        span: Span,
    ) -> Vec<Entry<'q>> {
        let ast::WildcardAdditionalOptions {
            wildcard_token: _,
            opt_ilike,
            opt_exclude,
            opt_except,
            opt_replace,
            opt_rename,
            opt_alias,
        } = options;
        let others = [
            (opt_ilike.is_some(), "ILIKE after *"),
            (opt_exclude.is_some(), "EXCLUDE"),
            (opt_except.is_some(), "EXCEPT after *"),
            (opt_replace.is_some(), "REPLACE after *"),
            (opt_rename.is_some(), "RENAME"),
            (opt_alias.is_some(), "AS after *"),
        ];
        self.refuse_present(span, &others);
        let columns = relation.wildcard(qualifier);
        if columns.is_empty() {
            self.report(error("FROM has no stream or table with this name", span));
        }
        columns.into_iter().map(|column| Entry::Column(column, span)).collect()
    }

    fn bind_entry(&mut self, position: usize, entry: &Entry<'_>, context: &mut Context<'_>) -> Option<Selected> {
        let (expr, alias) = match *entry {
            Entry::Expr(expr, alias) => (expr, alias),
            Entry::Column(index, span) => {
                let (relation, item) = (context.relation(), Some(Item::Column(index)));
                let field = &relation.fields[index];
                let output = Output { column: field.column.clone(), time: field.time, untyped: false, span };
                return Some(Selected { item, text: relation.describe(index), output });
            }
        };
        let (item, data_type) = match as_row_number(expr) {
            Some(_) => (None, DataType::Int),
            None => {
                let bound = self.check(crate::bind(expr, context, &self.catalog.env))?;
                let data_type = bound.data_type();
                (Some(Item::from(bound)), data_type)
            }
        };
        let name = alias.map(defined_name).or_else(|| default_name(expr, context.relation()));
        let output = Output {
            column: Column::new(name.unwrap_or_else(|| format!("column{position}")), data_type),
            time: item.as_ref().map(|item| context.time(item)).unwrap_or_default(),
            untyped: matches!(unparenthesized(expr), ast::Expr::Value(value) if value.value == ast::Value::Null),
            span: alias.map_or_else(|| expr.span(), |alias| alias.span),
        };
        Some(Selected { item, text: context.relation().canonical(expr), output })
    }
}
