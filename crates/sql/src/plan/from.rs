//! Binds the items of a `FROM` clause: streams, tables and subqueries.

use sqlparser::ast::{self, Spanned};
use sqlparser::tokenizer::Span;
use squall_types::{Column, DataType, Value, nearest};

use super::clauses::{Select, idents, positional, unsupported};
use super::context::is_subquery;
use super::join::is_symmetric;
use super::names::{Name, argument, usage};
use super::nodes::{Kind, Plan, WINDOW_COLUMNS};
use super::physical::Step;
use super::planner::{Branch, Order, Outer, Planner, error};
use super::relation::{Field, Relation, Visibility, as_aggregate, as_name};
use super::windowing::Windowing;
use super::{clock, walk};
use crate::Narrow;
use crate::front::{AS_OF, folded, refers_to};

/// The rows of a `FROM` clause. The relation has one field for each column of the plan.
pub(super) struct Rows {
    pub plan: Plan,
    pub relation: Relation,
    /// The window that `GROUP BY` assigns the rows to.
    pub windowing: Option<Windowing>,
    /// For each window that the rows already have: the columns that identify it, and all its columns.
    pub window_columns: Vec<(Vec<usize>, Vec<usize>)>,
    /// Whether the rows come from a subquery or from a window that is assigned before `GROUP BY`.
    pub is_nested: bool,
    /// The order of the rows, while they are exactly those of a subquery.
    pub order: Option<Order>,
    /// The columns of the outer query that a table function reads.
    pub domain: Vec<usize>,
}

impl Rows {
    fn new(plan: Plan, qualifier: &str) -> Self {
        let fields = plan.columns.iter().map(|column| Field::new(qualifier, column.clone())).collect();
        let relation = Relation { fields, ..Relation::default() };
        let mut rows = Self {
            plan: plan.clone(),
            relation,
            windowing: None,
            window_columns: Vec::new(),
            is_nested: false,
            order: None,
            domain: Vec::new(),
        };
        rows.set_plan(plan);
        rows
    }

    /// Returns one row without columns that a query can name.
    pub fn single() -> Self {
        Self::hidden(Kind::Values(vec![Column::new("row", DataType::Bool)], vec![vec![Value::Null]]).plan())
    }

    /// Returns rows whose columns have no names.
    pub fn hidden(plan: Plan) -> Self {
        Self::of_branch(&Branch::new(plan, Vec::new(), Span::empty()), "")
    }

    /// Returns the results of a subquery. The columns that only its correlation reads have no name.
    pub fn of_branch(branch: &Branch, qualifier: &str) -> Self {
        let mut rows =
            Self { is_nested: true, order: branch.order.clone(), ..Self::new(branch.plan.clone(), qualifier) };
        for (field, output) in rows.relation.fields.iter_mut().zip(&branch.outputs) {
            field.sums = output.sums;
            field.nominal = output.nominal;
            field.narrow = output.narrow;
        }
        rows.relation.fields[branch.outputs.len()..]
            .iter_mut()
            .for_each(|field| field.visibility = Visibility::Shadowed);
        rows
    }

    pub fn set_plan(&mut self, plan: Plan) {
        self.relation.fields.iter_mut().zip(&plan.times).for_each(|(field, time)| field.time = *time);
        self.plan = plan;
        self.order = None;
    }

    /// Adds a step that appends these fields.
    pub fn extend(&mut self, step: Step, fields: Vec<Field>) {
        let columns = fields.iter().map(|field| field.column.clone()).collect();
        self.relation.fields.extend(fields);
        self.set_plan(Kind::Extend(self.plan.clone(), step, columns).plan());
    }

    /// Adds `window_time` to the results of a window that do not select it.
    fn with_window_time(mut self) -> Self {
        let fields = &self.relation.fields;
        let window = fields.iter().enumerate().find_map(|(column, field)| Some((column, field.time.window?)));
        if let Some((column, offset)) = window.filter(|_| fields.iter().all(|field| field.column.name != "window_time"))
        {
            let time = Column::new("window_time", DataType::Timestamp);
            let field = Field { column: time, visibility: Visibility::Implicit, ..fields[column].clone() };
            self.extend(Step::WindowTime { column, offset }, vec![field]);
        }
        self
    }
}

/// An item of `FROM`.
pub(super) struct Factor<'q> {
    pub rows: Rows,
    /// The time after `FOR SYSTEM_TIME AS OF`.
    pub as_of: Option<&'q ast::Expr>,
}

/// The place of an item in `FROM`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// The first item of a query whose `GROUP BY` can assign the rows to windows.
    Grouped,
    First,
    /// A side of a join that can be a table.
    Joined,
}

fn is_session(factor: &ast::TableFactor) -> bool {
    matches!(factor, ast::TableFactor::Table { name, .. } if Name::new(&idents(name)).refers_to("session"))
}

/// Returns `true` if `WHERE` or an aggregate reads a window column. The rows then need their windows before `GROUP BY`.
fn reads_window_per_row(select: &Select<'_>) -> bool {
    let is_call = |expr: &ast::Expr| as_aggregate(expr).is_some();
    let is_window = |expr: &ast::Expr| {
        let name = as_name(expr).and_then(<[_]>::last);
        name.is_some_and(|name| WINDOW_COLUMNS.iter().any(|column| refers_to(name, column)))
    };
    let mut calls: Vec<_> = select.projection.iter().flat_map(|item| walk::find(item, is_call)).collect();
    calls.extend(select.having.into_iter().chain(select.qualify).flat_map(|clause| walk::find(clause, is_call)));
    calls.iter().chain(select.filter).any(|part| !walk::find(part, is_window).is_empty())
}

impl Planner<'_> {
    /// Binds `FROM`. `window` is the window function in `GROUP BY`.
    pub(super) fn rows(
        &mut self,
        select: &Select<'_>,
        aggregated: bool,
        window: Option<&ast::Function>,
        outer: Option<Outer<'_>>,
    ) -> Option<Rows> {
        let Some((first, rest)) = select.from.split_first() else {
            return Some(Rows::single());
        };
        let joined = select.from.iter().flat_map(|it| &it.joins).map(|join| &join.relation);
        let filters_at_once = select.filter.is_none_or(|filter| {
            walk::find(filter, is_subquery).is_empty() && !clock::is_read_by(filter, &self.catalog.env)
        });
        let keeps_order =
            joined.chain(rest.iter().map(|it| &it.relation)).all(|factor| self.is_stateless(factor)) && filters_at_once;
        let is_grouped = aggregated && keeps_order && (is_session(&first.relation) || !reads_window_per_row(select));
        let mut rows = match first.relation {
            ast::TableFactor::UNNEST { .. } => {
                let rows = self.first_function(&first.relation, outer)?;
                self.joins(rows, &first.joins)?
            }
            _ if self.starts_with_table(first, rest) => self.joined(first, Place::Joined)?,
            _ => self.joined(first, if is_grouped { Place::Grouped } else { Place::First })?,
        };
        for ast::TableWithJoins { relation, joins } in rest {
            let cross = ast::JoinOperator::CrossJoin(ast::JoinConstraint::None);
            let has_outer_side = |join: &ast::Join| {
                use ast::JoinOperator::{FullOuter, Right, RightOuter};
                matches!(join.join_operator, Right(_) | RightOuter(_) | FullOuter(_))
            };
            if let Some(join) = joins.iter().find(|join| has_outer_side(join)) {
                let span = self.with_keyword("JOIN", join.relation.span());
                return self.fail(unsupported("RIGHT JOIN or FULL JOIN after a comma", span).help("add parentheses"));
            }
            rows = self.join(rows, relation, &cross)?;
            rows = self.joins(rows, joins)?;
        }
        if let Some(window) = window {
            self.group_window(&mut rows, window, filters_at_once)?;
        }

        let qualifiers = outer.iter().flat_map(|it| &it.relation.fields).flat_map(|it| it.qualifier.split('.'));
        rows.relation.outer_names = qualifiers.map(str::to_owned).collect();
        Some(rows)
    }

    /// Returns `true` if `FROM` starts with an inner join of a table and a stream, which runs with its sides swapped.
    fn starts_with_table(&self, first: &ast::TableWithJoins, rest: &[ast::TableWithJoins]) -> bool {
        let second = match (first.joins.first(), rest.first()) {
            (Some(join), _) if is_symmetric(&join.join_operator) => &join.relation,
            (None, Some(next)) => &next.relation,
            _ => return false,
        };

        let is_name = |factor: &ast::TableFactor| matches!(factor, ast::TableFactor::Table { args: None, .. });
        let is_subquery = matches!(second, ast::TableFactor::Derived { lateral: false, .. });
        let is_stream = is_subquery || (is_name(second) && !self.is_stateless(second));
        is_stream && is_name(&first.relation) && self.is_stateless(&first.relation)
    }

    /// Returns `true` if joining this item emits each row at once: it is a table or `UNNEST`.
    fn is_stateless(&self, factor: &ast::TableFactor) -> bool {
        let ast::TableFactor::Table { name, args, .. } = factor else {
            return matches!(factor, ast::TableFactor::UNNEST { .. });
        };
        let name = match args.as_ref().and_then(|args| args.args.first()).and_then(positional).and_then(as_name) {
            Some(parts) => Name::new(parts),
            None => Name::new(&idents(name)),
        };
        name.find_in(&self.catalog.tables).is_some() && self.named_queries.iter().all(|(own, _)| !name.refers_to(own))
    }

    fn joined(&mut self, from: &ast::TableWithJoins, place: Place) -> Option<Rows> {
        let Factor { rows, as_of } = self.factor(&from.relation, place)?;
        if let Some(time) = as_of {
            return self.fail(error("FOR SYSTEM_TIME applies only to the right side of a join", time.span()));
        }
        self.joins(rows, &from.joins)
    }

    fn joins(&mut self, rows: Rows, joins: &[ast::Join]) -> Option<Rows> {
        joins.iter().try_fold(rows, |rows, ast::Join { relation, global, join_operator }| {
            self.refuse_present(relation.span(), &[(*global, "GLOBAL JOIN")]);
            self.join(rows, relation, join_operator)
        })
    }

    pub(super) fn factor<'q>(&mut self, factor: &'q ast::TableFactor, place: Place) -> Option<Factor<'q>> {
        let (name, alias, args) = match factor {
            ast::TableFactor::Table { name, alias, args, .. } => (Name::new(&idents(name)), alias, args),
            ast::TableFactor::Derived { lateral: _, subquery, alias, sample: None } => {
                let rows = Rows::of_branch(&self.subquery(subquery, None)?, "");
                return Some(Factor { rows: self.aliased(rows, alias.as_ref())?.with_window_time(), as_of: None });
            }
            ast::TableFactor::NestedJoin { table_with_joins, alias } => {
                let rows = Rows { is_nested: true, ..self.joined(table_with_joins, Place::First)? };
                return Some(Factor { rows: self.aliased(rows, alias.as_ref())?, as_of: None });
            }
            _ => {
                let unknown = error("expected a stream, a table, a subquery or a window", factor.span());
                return self.fail(unknown.help("to expand a list, write FROM stream CROSS JOIN UNNEST(list) AS t(x)"));
            }
        };
        self.refuse_table_options(factor);
        let Some(ast::TableFunctionArgs { args, settings: _ }) = args else {
            let rows = self.named(&name, place)?;
            return Some(Factor { rows: self.aliased(rows, alias.as_ref())?.with_window_time(), as_of: None });
        };
        let is_versioned = name.text == AS_OF;
        let Some(usage) = usage(&name.text).or_else(|| is_versioned.then(|| "a stream or table".to_owned())) else {
            let unknown = error(format!("unknown window or table function {:?}", name.text), name.span);
            let help = if name.text.starts_with("read_") {
                "in squall sql, write only the file's path in single quotes; in a pipeline, declare a source"
            } else {
                "use TUMBLE, HOP, CUMULATE, SESSION or UNNEST"
            };
            return self.fail(unknown.help(help));
        };
        let rows = match args.first().and_then(argument).map(|(_, value)| (value, as_name(value))) {
            Some((_, Some(parts))) => self.named(&Name::new(parts), if is_versioned { place } else { Place::First })?,
            Some((ast::Expr::Subquery(query), _)) => Rows::of_branch(&self.subquery(query, None)?, ""),
            _ => return self.fail(error(format!("expected {usage}"), name.span)),
        };
        let mut rows = self.aliased(rows, alias.as_ref())?.with_window_time();
        if !is_versioned {
            self.table_window(&mut rows, &name, &args[1..], place == Place::Grouped)?;
        }
        Some(Factor { rows, as_of: args.get(1).and_then(positional).filter(|_| is_versioned) })
    }

    fn refuse_table_options(&mut self, factor: &ast::TableFactor) {
        let ast::TableFactor::Table {
            name: _,
            alias: _,
            args,
            with_hints,
            version,
            with_ordinality,
            partitions,
            json_path,
            sample,
            index_directives,
            inheritance,
        } = factor
        else {
            return;
        };
        let others = [
            (!with_hints.is_empty(), "WITH after a stream"),
            (version.is_some(), "FOR SYSTEM_TIME"),
            (*with_ordinality, "WITH ORDINALITY"),
            (!partitions.is_empty(), "PARTITION"),
            (json_path.is_some(), "a path after a stream"),
            (sample.is_some(), "TABLESAMPLE"),
            (!index_directives.is_empty(), "an index hint"),
            (inheritance.is_some(), "table inheritance"),
            (args.as_ref().is_some_and(|args| args.settings.is_some()), "SETTINGS"),
        ];
        self.refuse_present(factor.span(), &others);
    }

    /// Returns the name that an alias defines, and its column names. There can be at most `width` of those.
    pub(super) fn alias(&mut self, alias: &ast::TableAlias, width: usize) -> Option<(String, Vec<String>)> {
        let ast::TableAlias { explicit: _, name, columns, at } = alias;
        let typed = columns.iter().any(|ast::TableAliasColumnDef { name: _, data_type }| data_type.is_some());
        self.refuse_present(alias.span(), &[(at.is_some(), "AT"), (typed, "a type in an alias")]);
        if columns.len() > width {
            return self.fail(error(
                format!("the alias names {} columns, but there are {width}", columns.len()),
                alias.span(),
            ));
        }
        Some((folded(name), columns.iter().map(|column| folded(&column.name)).collect()))
    }

    pub(super) fn aliased(&mut self, mut rows: Rows, alias: Option<&ast::TableAlias>) -> Option<Rows> {
        let Some(alias) = alias else { return Some(rows) };
        let fields = &mut rows.relation.fields;
        let is_listed = |field: &Field| field.visibility == Visibility::Listed;
        let (qualifier, names) = self.alias(alias, fields.iter().filter(|it| is_listed(it)).count())?;
        fields.iter_mut().filter(|it| is_listed(it)).zip(names).for_each(|(field, name)| field.column.name = name);
        fields.iter_mut().for_each(|field| field.qualifier.clone_from(&qualifier));
        Some(rows)
    }

    /// Resolves a name to a `WITH` query, a table or a stream.
    fn named(&mut self, name: &Name, place: Place) -> Option<Rows> {
        let catalog = self.catalog;
        let defined = || self.named_queries.iter().rev().filter(|(own, _)| name.refers_to(own));
        if let Some((own, branch)) = defined().min_by_key(|(own, _)| !own.eq_ignore_ascii_case(&name.text)) {
            return Some(Rows::of_branch(branch.as_ref()?, own));
        }
        if let Some((table, columns)) = name.find_in(&catalog.tables).filter(|_| place == Place::Joined) {
            self.tables.insert(table.clone());
            let local = self.declared_local(table, columns);
            let mut rows = Rows::new(Kind::Table(table.clone(), columns.clone(), local).plan(), table);
            for field in &mut rows.relation.fields {
                field.narrow = catalog.env.declared_type(table, &field.column.name).unwrap_or_default();
            }
            return Some(rows);
        }
        let Some((stream, schema)) = name.find_in(&catalog.streams) else {
            return self.unknown_stream(&name.text, name.span);
        };
        self.streams.entry(stream.clone()).or_default();
        if schema.has_zoned_date {
            catalog.env.rules().history.note_zoned_date();
        }
        if schema.has_new_local {
            catalog.env.rules().history.note_new_local();
        }

        let mut scanned = schema.clone();
        scanned.local.extend(self.declared_local(stream, &schema.columns));

        let mut rows = Rows::new(Kind::Scan(stream.clone(), scanned).plan(), stream);
        for (index, field) in rows.relation.fields.iter_mut().enumerate() {
            field.origin = Some((stream.clone(), index));
            field.sums = schema.sums.get(index).copied().unwrap_or(0);
            field.nominal = schema.nominal.get(index).copied().unwrap_or_default();
            let own = if schema.arrival_time == Some(index) {
                Some(Narrow::Instant(3))
            } else {
                schema.narrow.get(index).copied()
            };
            field.narrow = catalog.env.declared_type(stream, &field.column.name).or(own).unwrap_or_default();
            if schema.arrival_time == Some(index) && field.column.name.starts_with("squall.") {
                field.visibility = Visibility::Implicit;
            }
        }
        Some(rows)
    }

    /// Returns the columns of an input that are declared without a zone.
    fn declared_local(&self, input: &str, columns: &[Column]) -> Vec<usize> {
        let local = self.catalog.env.declared_local(input, columns);
        if !local.is_empty() {
            self.catalog.env.rules().history.note_new_local();
        }
        local
    }

    fn unknown_stream(&mut self, name: &str, span: Span) -> Option<Rows> {
        let catalog = self.catalog;
        let known = || catalog.streams.keys().chain(catalog.tables.keys()).map(String::as_str);
        let unknown = error(format!("unknown stream {name:?}"), span);
        self.fail(match nearest(name, known()) {
            Some(meant) if meant == name => error(format!("{name:?} is a table, not a stream"), span)
                .help(format!("start with a stream, and add JOIN {name} ON ...")),
            Some(meant) => unknown.help(format!("did you mean {meant:?}?")),
            None => unknown.help(format!("the streams and tables are {}", Vec::from_iter(known()).join(", "))),
        })
    }
}
