//! Plans a `FROM` clause: the first stream, its window, and `UNNEST`.

use std::ops::ControlFlow;

use sqlparser::ast::{self, Ident, Spanned};
use sqlparser::tokenizer::Span;
use squall_types::{Column, DataType, nearest};

use super::clauses::{OWN_BOLT, Select, positional, unsupported};
use super::planner::{Flow, Planner, error};
use super::relation::{Field, Relation, Time, Visibility, WINDOW_COLUMNS, as_name, defined_name, span_of};
use super::window::{FixedWindow, MAX_FAN_OUT, MAX_INTERVAL, Window};
use super::{StageInput, Step};
use crate::{Scope, SqlError};

/// The name of a stream or table.
pub(super) struct Name {
    pub text: String,
    pub span: Span,
}

impl Name {
    fn new(parts: &[Ident]) -> Self {
        Self { text: parts.iter().map(|part| part.value.as_str()).collect::<Vec<_>>().join("."), span: span_of(parts) }
    }
}

/// A stream or table in `FROM`.
pub(super) struct Named<'q> {
    pub name: Name,
    pub qualifier: String,
    /// The window function, and its arguments after the stream.
    pub window: Option<(Name, &'q [ast::FunctionArg])>,
}

/// The window of an aggregating query.
#[derive(Clone, Copy)]
pub(super) struct Windowing {
    pub window: Window,
    /// The event time column.
    pub time: usize,
    pub span: Span,
}

/// The rows of a `FROM` clause.
pub(super) struct Rows {
    pub flow: Flow,
    pub relation: Relation,
    pub windowing: Option<Windowing>,
}

pub(super) fn idents(name: &ast::ObjectName) -> Vec<Ident> {
    let ident = |part: &ast::ObjectNamePart| part.as_ident().cloned().unwrap_or_else(|| Ident::new(part.to_string()));
    name.0.iter().map(ident).collect()
}

/// Returns every stream or table name in a query.
pub(super) fn mentioned(query: &ast::Query) -> Vec<Name> {
    struct Names(Vec<Name>);
    impl ast::Visitor for Names {
        type Break = ();
        fn pre_visit_table_factor(&mut self, factor: &ast::TableFactor) -> ControlFlow<()> {
            match factor {
                ast::TableFactor::Table { name, args: None, .. } => self.0.push(Name::new(&idents(name))),
                ast::TableFactor::Table { name, args: Some(args), .. } if signature(&name.to_string()).is_some() => {
                    self.0.extend(args.args.first().and_then(positional).and_then(as_name).map(Name::new));
                }
                _ => {}
            }
            ControlFlow::Continue(())
        }
    }
    let mut names = Names(Vec::new());
    // `plan` refuses WITH, whose names would look like missing streams.
    if query.with.is_none() {
        let _ = ast::Visit::visit(query, &mut names);
    }
    names.0
}

/// Returns the usage of a window function, and the number of intervals that it takes.
fn signature(function: &str) -> Option<(&'static str, usize)> {
    match function.to_ascii_uppercase().as_str() {
        "TUMBLE" => Some(("TUMBLE(stream, time, size)", 1)),
        "HOP" => Some(("HOP(stream, time, slide, size)", 2)),
        "SESSION" => Some(("SESSION(stream, time, gap)", 1)),
        _ => None,
    }
}

impl Planner<'_> {
    pub(super) fn rows(&mut self, select: &Select<'_>, aggregated: bool) -> Option<Rows> {
        let Some((ast::TableWithJoins { relation, joins }, rest)) = select.from.split_first() else {
            return self.fail(error("SELECT needs a FROM clause with a stream", select.span));
        };
        let named = self.named(relation)?;
        let mut rows = self.stream(&named)?;
        if let Some((function, arguments)) = &named.window {
            let windowing = self.windowing(&mut rows.relation, function, arguments)?;
            self.add_window(&mut rows, &named.qualifier, windowing, aggregated)?;
        }
        let windowed = named.window.is_some();
        rows = joins.iter().try_fold(rows, |rows, join| self.join(rows, join, windowed))?;
        for ast::TableWithJoins { relation, joins } in rest {
            self.unnest(&mut rows, relation)?;
            rows = joins.iter().try_fold(rows, |rows, join| self.join(rows, join, windowed))?;
        }
        Some(rows)
    }

    /// Reads a reference to a stream or table.
    pub(super) fn named<'q>(&mut self, factor: &'q ast::TableFactor) -> Option<Named<'q>> {
        let ast::TableFactor::Table {
            name,
            alias,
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
            return self.fail(match factor {
                ast::TableFactor::Derived { .. } => unsupported("a subquery", factor.span()).help(OWN_BOLT),
                _ => error("expected a stream, a table, TUMBLE, HOP or SESSION", factor.span())
                    .help("to expand a list, write FROM stream CROSS JOIN UNNEST(list) AS t(x)"),
            });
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
            (alias.as_ref().is_some_and(|alias| !alias.columns.is_empty()), "a column list after a stream"),
        ];
        self.refuse_present(factor.span(), &others);
        let (mut name, mut window) = (Name::new(&idents(name)), None);
        if let Some(ast::TableFunctionArgs { args, settings: _ }) = args {
            let Some((usage, intervals)) = signature(&name.text) else {
                let unknown = error(format!("unknown window function {:?}", name.text), name.span);
                return self.fail(unknown.help("use TUMBLE, HOP or SESSION"));
            };
            let stream = args.first().and_then(positional).and_then(as_name);
            let Some(stream) = stream.filter(|_| args.len() == intervals + 2) else {
                return self.fail(error(format!("expected {usage}"), name.span));
            };
            window = Some((std::mem::replace(&mut name, Name::new(stream)), &args[1..]));
        }
        let qualifier = alias.as_ref().map_or_else(|| name.text.clone(), |alias| self.alias(alias).0);
        Some(Named { name, qualifier, window })
    }

    /// Returns the name that an alias defines, and its column names.
    fn alias(&mut self, alias: &ast::TableAlias) -> (String, Vec<String>) {
        let ast::TableAlias { explicit: _, name, columns, at } = alias;
        let typed = columns.iter().any(|ast::TableAliasColumnDef { name: _, data_type }| data_type.is_some());
        self.refuse_present(alias.span(), &[(at.is_some(), "AT"), (typed, "a type in an alias")]);
        (defined_name(name), columns.iter().map(|column| defined_name(&column.name)).collect())
    }

    /// Starts a stage that reads a stream.
    pub(super) fn stream(&mut self, named: &Named<'_>) -> Option<Rows> {
        let (Name { text: name, span }, catalog) = (&named.name, self.catalog);
        let Some(schema) = catalog.streams.get(name) else {
            let known = || catalog.streams.keys().chain(catalog.tables.keys()).map(String::as_str);
            let unknown = error(format!("unknown stream {name:?}"), *span);
            return self.fail(match nearest(name, known()) {
                Some(meant) if meant == name => error(format!("{name:?} is a table, not a stream"), *span)
                    .help(format!("start with a stream, and add JOIN {name} ON ...")),
                Some(meant) => unknown.help(format!("did you mean {meant:?}?")),
                None => unknown.help(format!("the streams and tables are {}", Vec::from_iter(known()).join(", "))),
            });
        };
        if schema.update_key.is_some() {
            let message = format!("{name:?} emits updates by key, which a query cannot read");
            self.report(error(message, *span).help("add a window to its GROUP BY, or send it to a sink"));
        }
        self.streams.entry(name.clone()).or_default();
        let field = |(index, column): (usize, &Column)| {
            let window = schema.window.iter().find(|(own, _)| *own == index).map(|(_, offset)| *offset);
            let time = Time { event: schema.event_time == Some(index), window };
            let is_implicit = schema.arrival_time == Some(index) && column.name.starts_with("squall.");
            let visibility = if is_implicit { Visibility::Implicit } else { Visibility::Listed };
            Field {
                time,
                visibility,
                origin: Some((name.clone(), index)),
                ..Field::new(&named.qualifier, column.clone())
            }
        };
        let mut relation =
            Relation { fields: schema.columns.iter().enumerate().map(field).collect(), ..Relation::default() };
        let mut flow = Flow::stateless("select", vec![StageInput::Stream(name.clone())], relation.names());
        let has_window_time = schema.columns.iter().any(|column| column.name == "window_time");
        if let Some(&(column, offset)) = schema.window.first().filter(|_| !has_window_time) {
            flow.steps.push(Step::WindowTime { column, offset });
            relation.fields.push(Field {
                time: Time { event: true, window: Some(0) },
                visibility: Visibility::Implicit,
                origin: Some((name.clone(), column)),
                ..Field::new(&named.qualifier, Column::new("window_time", DataType::Timestamp))
            });
        }
        Some(Rows { flow, relation, windowing: None })
    }

    /// Returns the length of an interval in microseconds.
    pub(super) fn interval(&self, expr: &ast::Expr) -> Result<i64, SqlError> {
        let micros = i64::try_from(crate::interval(expr, &self.catalog.env)?.as_micros()).ok();
        micros
            .filter(|micros| *micros <= MAX_INTERVAL)
            .ok_or_else(|| error("the interval exceeds 100 years", expr.span()))
    }

    fn windowing(
        &mut self,
        relation: &mut Relation,
        function: &Name,
        arguments: &[ast::FunctionArg],
    ) -> Option<Windowing> {
        let Some(arguments) = arguments.iter().map(positional).collect::<Option<Vec<_>>>() else {
            return self.fail(error(format!("expected {}", signature(&function.text)?.0), function.span));
        };
        // After an error, the rest of the query is still checked against a placeholder.
        let time = self.check(event_time(relation, arguments[0])).unwrap_or(0);
        let length = |expr: &&ast::Expr| {
            let length = match self.interval(expr) {
                Ok(0) => Err(error("the interval must be greater than zero", expr.span())),
                other => other,
            };
            self.check(length)
        };
        let lengths: Vec<_> = arguments[1..].iter().map(length).collect();
        let window = match *lengths.as_slice() {
            [gap] if function.text.eq_ignore_ascii_case("session") => Window::Session { gap: gap.unwrap_or(1) },
            [Some(size)] => Window::Fixed(FixedWindow::new(size, size)),
            [Some(slide), Some(size)] => {
                let (window, span) = (FixedWindow::new(size, slide), arguments[1].span().union(&arguments[2].span()));
                if slide > size {
                    let help = "the slide comes first: HOP(stream, time, slide, size)";
                    self.report(error("the slide is longer than the window", span).help(help));
                } else if size / window.pane > MAX_FAN_OUT as i64 {
                    let message =
                        format!("the window has {} panes, but the limit is {MAX_FAN_OUT}", size / window.pane);
                    self.report(error(message, span).help("use a longer slide that divides the size"));
                }
                Window::Fixed(window)
            }
            _ => Window::Fixed(FixedWindow::new(1, 1)),
        };
        Some(Windowing { window, time, span: function.span })
    }

    fn add_window(&mut self, rows: &mut Rows, qualifier: &str, windowing: Windowing, aggregated: bool) -> Option<()> {
        for field in &mut rows.relation.fields {
            field.time = Time { event: field.time.is_event_time(), window: None };
            if WINDOW_COLUMNS.contains(&field.column.name.as_str()) {
                field.visibility = Visibility::Shadowed;
            }
        }
        if aggregated {
            rows.relation.window = Some(qualifier.to_owned());
            rows.windowing = Some(windowing);
            return Some(());
        }
        let Window::Fixed(window) = windowing.window else {
            let help = "add GROUP BY with the session's key and window_start";
            return self.fail(error("SESSION needs GROUP BY", windowing.span).help(help));
        };
        rows.flow.steps.push(Step::Windows { time: windowing.time, window });
        for (name, time) in WINDOW_COLUMNS.into_iter().zip(Time::of_window(Some(window.size))) {
            let visibility = if name == "window_time" { Visibility::Implicit } else { Visibility::Listed };
            let column = Column::new(name, DataType::Timestamp);
            rows.relation.fields.push(Field { time, visibility, ..Field::new(qualifier, column) });
        }
        Some(())
    }

    pub(super) fn unnest(&mut self, rows: &mut Rows, factor: &ast::TableFactor) -> Option<()> {
        let ast::TableFactor::UNNEST { alias, array_exprs, with_offset, with_offset_alias, with_ordinality } = factor
        else {
            let message = "a cross join is supported only with UNNEST";
            return self.fail(error(message, factor.span()).help("use JOIN with an ON condition"));
        };
        let span = self.with_keyword("UNNEST", factor.span());
        let (qualifier, mut columns) = alias.as_ref().map_or(("unnest".into(), Vec::new()), |alias| self.alias(alias));
        let offset = *with_offset || with_offset_alias.is_some();
        self.refuse_present(span, &[(offset, "WITH OFFSET"), (*with_ordinality, "WITH ORDINALITY")]);
        let ([list], 0 | 1) = (array_exprs.as_slice(), columns.len()) else {
            return self.fail(error("UNNEST takes one list and produces one column", span));
        };
        let bound = self.check(crate::bind(list, &mut rows.relation, &self.catalog.env))?;
        let element = match bound.data_type() {
            DataType::TextList => DataType::Text,
            DataType::Json => DataType::Json,
            other => return self.fail(error(format!("UNNEST needs a list or a JSON array, not {other}"), list.span())),
        };
        rows.flow.steps.push(Step::Unnest(bound));
        let column = Column::new(columns.pop().unwrap_or_else(|| qualifier.clone()), element);
        rows.relation.fields.push(Field::new(&qualifier, column));
        Some(())
    }
}

/// Resolves the time argument of a window.
fn event_time(relation: &mut Relation, argument: &ast::Expr) -> Result<usize, SqlError> {
    let column = as_name(argument).map(|name| relation.column(name)).transpose()?;
    if let Some((index, DataType::Timestamp)) = column.filter(|(index, _)| relation.fields[*index].time.is_event_time())
    {
        return Ok(index);
    }
    let help = match relation.fields.iter().find(|field| field.time.is_event_time()) {
        Some(field) => format!("its event time is the timestamp column {:?}", field.column.name),
        None => "the stream has no event time: set event_time on its spout, and select that column, or window_end, \
                 in every query before this one"
            .to_owned(),
    };
    Err(error("a window must use the stream's event time", argument.span()).help(help))
}
