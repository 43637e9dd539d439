//! Writes the pipeline file of an ad hoc query, and builds its topology.

use std::collections::BTreeSet;
use std::io::Read;
use std::os::fd::AsRawFd as _;
use std::sync::Arc;

use squall::{Code, Column, DataType, TopologyBuilder};
use squall_connectors::file::FileSourceOptions;
use squall_connectors::stdio::StdinOptions;
use squall_formats::Audit;
use squall_operators::Delivery;
use squall_sql::StreamSchema;
use squall_sql::physical::{SortOrder, ValueUse};

use super::base::Base;
use super::drift::{Drift, Watcher};
use super::input::{Input, Origin};
use super::pipe::{self, Pace, Sampled};
use super::results::{Form, Results};
use super::rewrite::{Edits, Rewritten, SortColumn};
use super::statement::{KeyName, Statement};
use super::tokens::Mistake;
use super::{chart, identifier};
use crate::codes;
use crate::connectors::erase_source;
use crate::document::write::{key, multiline, string};
use crate::document::{Node, range_in_string};
use crate::model::{Kind, Pipeline};
use crate::options::Reader;
use crate::outline::Outline;
use crate::problem::{InvalidFile, Problems, Quotable, Span};

/// The name of the topology, and of the query's text in messages.
const NAME: &str = "query";

/// Returns problems as an error that quotes `sql`.
pub(super) fn into_error(sql: &str, problems: Problems) -> InvalidFile {
    problems.into_error(&Quotable::new(NAME, sql))
}

/// Returns an error with one problem. `help` may be empty.
pub(super) fn invalid(
    sql: &str,
    code: Code,
    span: Option<&Span>,
    message: impl Into<String>,
    help: &str,
) -> InvalidFile {
    let mut problems = Problems::default();
    let problem = problems.general(message).code(code);
    (problem.span, problem.help) = (span.cloned(), (!help.is_empty()).then(|| help.to_owned()));
    into_error(sql, problems)
}

/// Returns a mistake as an error that quotes `sql`.
pub(super) fn mistaken(sql: &str, mistake: &Mistake) -> InvalidFile {
    let (message, help) = mistake.message.rsplit_once("; ").unwrap_or((&mistake.message, ""));
    invalid(sql, codes::INVALID_SQL, mistake.span.as_ref(), message, help)
}

/// The time at which the records after the sample of a file are examined.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Inference {
    First,
    DuringRun,
}

/// Everything that a query reads.
#[derive(Default)]
pub(super) struct Sources {
    pub base: Option<Arc<Base>>,
    /// The components and tables of `base` that the query needs.
    pub needed: BTreeSet<String>,
    /// The pace of the sources among them, unless they are all recorded.
    pub pace: Option<Pace>,
    /// The `stdin` source among them, and its pipe until the query has started.
    pub declared_pipe: Option<(String, Option<Sampled>)>,
    pub reads_late_rows: bool,
    pub reads_stdin: bool,
    /// Whether an error in a row ends the run.
    pub fails_on_errors: bool,
    pub inputs: Vec<Input>,
    /// The SQL that replaces each mention of a path.
    pub names: Vec<(Span, String)>,
    /// The names that a new component cannot have, besides those of `base`.
    pub taken: BTreeSet<String>,
}

impl Sources {
    /// Reserves `name`, with a number if it is taken.
    pub fn free_name(&mut self, name: &str) -> String {
        let is_declared =
            |name: &str| self.base.iter().flat_map(|it| it.names()).any(|it| it.eq_ignore_ascii_case(name));
        let mut candidates = [name.to_owned()].into_iter().chain((2..).map(|number| format!("{name}_{number}")));
        let name = candidates.find(|name| !self.taken.contains(name) && !is_declared(name)).unwrap_or_default();
        self.taken.insert(name.clone());
        name
    }

    fn pace(&self) -> Pace {
        self.inputs.iter().map(|input| input.pace).chain(self.pace).max().unwrap_or(Pace::Recorded)
    }
}

/// A query that has been checked.
pub struct AdHocQuery {
    pub(super) statement: Statement,
    pub(super) sources: Sources,
    /// The names of the query's bolt, sink and view.
    ids: [String; 3],
    schema: StreamSchema,
    /// The keys of `ORDER BY`, as positions among the results, the `sort_columns` and the `json_keys`.
    order: Vec<(usize, SortOrder)>,
    /// The places of the keys that are not results.
    sort_columns: Vec<SortColumn>,
    /// See [`Edits::columns`].
    column_names: Vec<String>,
    /// See [`Edits::json_keys`].
    json_keys: Vec<usize>,
    /// For each input, the columns that the query reads.
    pub(super) used: Vec<BTreeSet<usize>>,
    /// The values of the inputs that the query or its reader puts in order.
    pub(super) ordered: Vec<ValueUse>,
    /// The values of the inputs that have a position as their subscript.
    pub(super) subscripted: Vec<ValueUse>,
    /// Whether a [`Form::Table`] is read while recorded input is still being read.
    shows_progress: bool,
    drift: Drift,
    /// The planner's warnings.
    warnings: Vec<String>,
}

impl AdHocQuery {
    pub(super) fn new(
        statement: Statement,
        mut sources: Sources,
        inference: Inference,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<Self, InvalidFile> {
        let ids = ["result", "out", "chart"].map(|name| sources.free_name(name));
        let (schema, order, sort_columns, used) = Default::default();
        let mut query = Self {
            statement,
            sources,
            ids,
            schema,
            order,
            sort_columns,
            column_names: Vec::new(),
            json_keys: Vec::new(),
            used,
            ordered: Vec::new(),
            subscripted: Vec::new(),
            shows_progress: true,
            drift: Drift::default(),
            warnings: Vec::new(),
        };

        query.choose_fields(inference, is_stopped)?;
        Ok(query)
    }

    pub(super) fn plan(&mut self) -> Result<(), InvalidFile> {
        for input in self.sources.inputs.iter_mut().filter(|input| !matches!(input.origin, Origin::Table(_))) {
            input.choose_event_time(&self.statement.windows, &self.statement.version_times);
        }

        (self.order, self.sort_columns, self.json_keys, self.schema) = Default::default();
        let mut pipeline = self.check(&self.edits(true, true), false)?;
        self.warnings = pipeline.notes.values().flat_map(squall_sql::Notes::warnings).collect();
        self.schema = pipeline.streams[&self.ids[0]].clone();
        self.resolve_order()?;
        self.inherit_order(&pipeline);
        if !self.sort_columns.is_empty() {
            pipeline = self.check(&self.edits(true, true), false)?;
        }
        if let Some(Kind::Query { query, .. }) = pipeline.component(&self.ids[0]).map(|bolt| &bolt.kind) {
            self.used = self.sources.inputs.iter().map(|input| query.used_columns(&input.id)).collect();
            self.trace(query);
        }
        self.add_json_keys(&pipeline.streams[&self.ids[0]].columns);
        Ok(())
    }

    /// Records the values that the query subscripts or orders, including the keys by which its reader sorts.
    fn trace(&mut self, query: &squall_sql::Query) {
        let traces = query.traces();
        self.subscripted.clone_from(&traces.subscripted);
        self.ordered.clone_from(&traces.ordered);

        for (index, (column, _)) in self.order.iter().enumerate() {
            let written = self.statement.order.get(index).filter(|key| !matches!(key.name, KeyName::Position(_)));
            for value in traces.results.get(*column).into_iter().flatten() {
                let input = self.sources.inputs.iter().find(|input| input.id == value.stream);
                let field = input.and_then(|input| input.options.fields.iter().nth(value.column));
                let name = self.schema.columns.get(*column).map(|it| it.name.as_str()).or(field.map(|(name, _)| name));

                let operand = match written {
                    Some(key) => self.statement.sql[key.span.clone()].to_owned(),
                    None => identifier(name.unwrap_or_default()),
                };
                if self.ordered.iter().all(|known| known.value != *value) {
                    self.ordered.push(ValueUse { value: value.clone(), operand });
                }
            }
        }
    }

    /// Sorts a table that has no `ORDER BY` as its subquery does. Appended rows are shown as they come.
    fn inherit_order(&mut self, pipeline: &Pipeline) {
        let Some(Kind::Query { query, .. }) = pipeline.component(&self.ids[0]).map(|bolt| &bolt.kind) else { return };
        if !self.order.is_empty() || !self.schema.is_updating() || self.statement.select_end.is_none() {
            return;
        }

        for (name, order) in query.inherited_order() {
            self.order.push((self.schema.columns.len() + self.sort_columns.len(), order));
            self.sort_columns.push(SortColumn::Inherited(identifier(&name)));
        }
    }

    /// Replaces each key of the order that is JSON with a sort key, which follows all `columns`.
    fn add_json_keys(&mut self, columns: &[Column]) {
        self.column_names = columns.iter().map(|column| identifier(&column.name)).collect();

        for (column, _) in
            self.order.iter_mut().filter(|(column, _)| columns[*column].data_type.base() == DataType::Json)
        {
            let is_nested = columns[*column].data_type.shape().is_some();
            self.warnings.extend(is_nested.then(|| squall_sql::physical::NESTED_ORDER.to_owned()));

            self.json_keys.push(*column);
            *column = columns.len() + self.json_keys.len() - 1;
        }
    }

    fn resolve_order(&mut self) -> Result<(), InvalidFile> {
        let (columns, sql) = (&self.schema.columns, &self.statement.sql);
        for key in &self.statement.order {
            let fail = |message: &str, help| invalid(sql, codes::INVALID_SQL, Some(&key.span), message, help);
            let column = match &key.name {
                KeyName::Position(position) if (1..=columns.len()).contains(position) => Some(position - 1),
                KeyName::Position(_) => return Err(fail("this position is not in the select list", "")),
                KeyName::Name(name) => {
                    let exact = columns.iter().position(|column| column.name == *name);
                    let ascii =
                        exact.or_else(|| columns.iter().position(|column| column.name.eq_ignore_ascii_case(name)));
                    ascii.or_else(|| columns.iter().position(|column| squall_types::eq_ignore_case(&column.name, name)))
                }
                KeyName::Expression => None,
            };
            if column.is_none() && self.statement.select_end.is_none() {
                let message = "with DISTINCT or a set operation, ORDER BY must name a result column";
                return Err(fail(message, "use the column's name or its position"));
            }
            self.order.push((column.unwrap_or(columns.len() + self.sort_columns.len()), key.order));
            self.sort_columns.extend(column.is_none().then(|| SortColumn::Written(key.span.clone())));
        }
        Ok(())
    }

    /// Returns the edits for a run. With `sorts` and `limits`, the reader of the results applies those clauses.
    fn edits(&self, sorts: bool, limits: bool) -> Edits<'_> {
        let limit = self.statement.limit.clone().filter(|(_, rows)| limits || *rows == 0).map(|(span, _)| span);
        let nothing = self.sources.inputs.iter().find(|input| matches!(input.origin, Origin::Nothing));
        let wrapper = nothing.map(|input| format!("WITH squall_unused AS (SELECT * FROM {}) ", identifier(&input.id)));
        let sort_columns = if sorts { &self.sort_columns[..] } else { &[] };
        let json_keys = if sorts { &self.json_keys[..] } else { &[] };
        Edits {
            cut: self.statement.sort_clause.clone().or(limit),
            sort_columns,
            wrapper,
            columns: &self.column_names,
            json_keys,
        }
    }

    /// Returns a pipeline file that runs `sql`. `sink` has the options of its sink.
    fn file(&self, name: &str, sql: &str, sink: &str, has_view: bool) -> Result<(String, Span), InvalidFile> {
        let (sources, [bolt, out, view]) = (&self.sources, &self.ids);
        let mut text = format!("name = {}\n", string(name));
        if let Some(base) = &sources.base {
            text += &base.sections(&sources.needed, sources.pace() != Pace::Live && !sources.reads_late_rows);
        }
        for input in &sources.inputs {
            text += &input.section(&self.statement).map_err(|cause| self.error(codes::UNUSABLE_SAMPLE, cause, ""))?;
        }
        let on_error = if sources.fails_on_errors { "on_error = \"fail\"\n" } else { "" };
        text += &format!("\n[bolt.{}]\n{on_error}sql = ", key(bolt));
        let start = text.len();
        text += &multiline(&format!("{sql}\n"));
        let literal = start..text.len();
        text += &format!("\n\n[sink.{}]\ntype = \"stdout\"\ninput = {}\n{sink}", key(out), string(bolt));
        if has_view {
            text += &format!("\n[view.{}]\ninput = {}\n{}", key(view), string(bolt), chart::options(&self.schema));
        }
        Ok((text, literal))
    }

    /// Checks a file from [`file`](Self::file), and moves its problems to their places in the query.
    fn parse(&self, (text, literal): &(String, Span), rewritten: &Rewritten) -> Result<Pipeline, InvalidFile> {
        let params = self.sources.base.as_ref().map_or(&[][..], |base| &base.params);
        Pipeline::parse(NAME, text.as_bytes(), params).map_err(|found| {
            let mut problems = Problems::default();
            for problem in found.problems() {
                let moved = problems.general(&problem.message).code(problem.code);
                let range = problem.span.as_ref().and_then(|span| range_in_string(text, literal, span));
                (moved.span, moved.help) = (range.and_then(|range| rewritten.origin(&range)), problem.help.clone());
            }
            into_error(&self.statement.sql, problems)
        })
    }

    fn check(&self, edits: &Edits<'_>, has_view: bool) -> Result<Pipeline, InvalidFile> {
        let rewritten = Rewritten::new(&self.statement, &self.sources.names, edits);
        // This format accepts every result.
        self.parse(&self.file(NAME, &rewritten.sql, "format = \"debezium-json\"\n", has_view)?, &rewritten)
    }

    fn error(&self, code: Code, message: impl Into<String>, help: &str) -> InvalidFile {
        invalid(&self.statement.sql, code, None, message, help)
    }

    /// Returns the columns of the result.
    pub fn columns(&self) -> &[Column] {
        &self.schema.columns
    }

    /// Returns the columns that the run needs from each input, including its event time.
    pub(super) fn used_columns(&self) -> Vec<BTreeSet<usize>> {
        let mut used = self.used.clone();
        for (input, used) in self.sources.inputs.iter().zip(&mut used) {
            used.extend(input.options.fields.iter().position(|(name, _)| input.event_time.as_deref() == Some(name)));
        }
        used
    }

    /// Returns `true` if rows arrive as they happen, so the input may never end.
    pub fn is_live(&self) -> bool {
        self.sources.pace() == Pace::Live
    }

    /// Returns `true` if all input is known to be complete, so only its end gives the answer.
    pub fn is_recorded(&self) -> bool {
        self.sources.pace() == Pace::Recorded
    }

    /// Lets a [`Form::Table`] over recorded input stay empty until that input ends, so that it is computed only once.
    pub fn skip_partial_results(&mut self) {
        self.shows_progress = false;
    }

    /// Returns `true` if [`to_file`](Self::to_file) copies sections of a pipeline file, which may hold secrets.
    pub fn copies_sections(&self) -> bool {
        self.sources.base.is_some()
    }

    /// Returns warnings, and guesses about the inputs. After [`build`](Self::build), those about unused fields are left out.
    pub fn notes(&self) -> impl Iterator<Item = &str> {
        let notes = self.sources.inputs.iter().flat_map(|input| input.notes(&self.statement));
        notes.chain(self.warnings.iter().map(String::as_str))
    }

    /// Returns the notes that depend on the records read so far, such as the ways in which they differ from their samples.
    pub fn late_notes(&self) -> Vec<String> {
        let notes = self.sources.inputs.iter().flat_map(|input| input.late_notes(&self.statement));
        self.drift.notes().into_iter().chain(notes).chain(self.order_notes()).collect()
    }

    fn audits(&self) -> impl Iterator<Item = &Audit> {
        self.sources.inputs.iter().filter_map(|input| input.audit.as_deref())
    }

    /// Returns `true` if the results are valid only once the run has finished without being
    /// [contradicted](Self::is_contradicted), or the fields have been [confirmed](Self::confirm).
    pub fn is_provisional(&self) -> bool {
        self.audits().next().is_some()
    }

    /// Returns `true` if the run has read a record that may need other fields. Its results must then be discarded, and
    /// the query prepared again from all records.
    pub fn is_contradicted(&self) -> bool {
        self.audits().any(Audit::has_failed)
    }

    /// Examines all records now. If this returns `true`, the run cannot be contradicted any more.
    pub fn confirm(&self, is_stopped: &dyn Fn() -> bool) -> bool {
        let mut inputs = self.sources.inputs.iter().zip(&self.used);
        inputs.all(|(input, used)| input.conclude_audit(used, &|_| !is_stopped())) && !self.is_contradicted()
    }

    /// Returns `true` if one of the [`late_notes`](Self::late_notes) can make the result wrong without a rejected row.
    pub fn has_misread_field(&self) -> bool {
        self.drift.has_misread_field() || self.has_wrong_order()
    }

    /// Returns the plan of the query, and the state that it keeps.
    ///
    /// # Errors
    /// Fails if a file of the pipeline has become unusable since the query was checked.
    pub fn explain(&self) -> Result<String, InvalidFile> {
        let edits = self.edits(true, true);
        let components = self.check(&edits, false)?.explain().components;
        let plan = components.into_iter().find(|it| it.name == self.ids[0]).and_then(|it| it.plan).unwrap_or_default();
        let last = edits.cut.map_or_default(|cut| format!("On output: {}\n", &self.statement.sql[cut]));
        Ok(format!("{last}{}\n", plan.trim_end()))
    }

    /// Returns a pipeline file named `name` that prints and charts the result. It does not sort the rows.
    ///
    /// # Errors
    /// Fails if the name is invalid, or the query reads something that a file cannot declare.
    pub fn to_file(&self, name: &str) -> Result<String, InvalidFile> {
        let is_declarable = |input: &Input| match input.origin {
            Origin::File(_) | Origin::Topic(_) => true,
            Origin::Pipe(_) => self.sources.reads_stdin && input.id.starts_with("stdin"),
            Origin::Spooled(_) | Origin::Table(_) | Origin::Supplied(_) | Origin::Nothing => false,
        };
        if !self.sources.inputs.iter().all(is_declarable) {
            let message = "only a query that starts from files, text on standard input or a source can be saved";
            return Err(self.error(codes::INPUT_NOT_QUERYABLE, message, "put the data in a file, and query that"));
        }
        let edits = Edits { cut: self.statement.sort_clause.clone(), ..Edits::default() };
        let rewritten = Rewritten::new(&self.statement, &self.sources.names, &edits);
        let sink = match self.schema.is_updating() || self.statement.limit.is_some() {
            true if self.is_live() => "format = \"debezium-json\"\n",
            true => "emit = \"final\"\n",
            false => "",
        };
        let file = self.file(name, &rewritten.sql, sink, true)?;
        self.parse(&file, &rewritten).map(|_| file.0)
    }

    /// Builds the topology, with a view of the result if `has_view` is set. With `wants_changes`, a result that updates
    /// is delivered as [`Form::Changes`].
    ///
    /// # Errors
    /// Fails if a lookup table cannot be loaded, or a pipe has already been read.
    pub fn build(
        &mut self,
        cores: usize,
        wants_changes: bool,
        has_view: bool,
    ) -> Result<(TopologyBuilder, Outline, Results), InvalidFile> {
        for (input, used) in self.sources.inputs.iter_mut().zip(&self.used) {
            input.skip_unused(used);
            input.allow_missing_columns();
        }

        let form = match self.schema.is_updating() {
            true if wants_changes => Form::Changes,
            false if self.order.is_empty() => Form::Rows,
            _ => Form::Table,
        };
        // Where the reader applies the limit, the query can stop as soon as it has enough rows.
        let edits = self.edits(form == Form::Table, form != Form::Changes && !has_view);
        let limit = self.statement.limit.as_ref().filter(|_| edits.cut.is_some()).map(|(_, rows)| *rows);
        let mut pipeline = self.check(&edits, has_view)?;
        let schema = &pipeline.streams[&self.ids[0]];
        let (is_updating, width) = (schema.is_updating(), schema.columns.len());
        let form = if is_updating && form == Form::Rows { Form::Table } else { form };
        let mut results = Results::new(self.columns().to_vec(), form, (width, is_updating), self.order.clone(), limit);
        if !is_updating {
            // With the format of changes, the sink could be sent the retractions of windows, which `form` cannot hold.
            let sinks = pipeline.root.entries_mut().iter_mut().filter(|section| section.key == "sink");
            for sink in sinks.flat_map(|section| section.node.entries_mut()) {
                sink.node = sink.node.filtered(|key| key != "format");
            }
        }
        let outline = pipeline.outline();
        for component in &mut pipeline.components {
            if let Kind::Sink { connector, reading, .. } = &mut component.kind {
                *connector = results.sink();
                if let Some(reading) = reading.as_mut().filter(|_| form == Form::Table) {
                    reading.delivery = Delivery::Changes;
                    reading.is_final = self.is_recorded() && !self.shows_progress;
                }
            }
        }
        self.connect_audits(&mut pipeline);
        let connected = self.connect_pipes(&mut pipeline, &mut results);
        connected.map_err(|cause| self.error(codes::UNUSABLE_SAMPLE, cause, ""))?;
        Ok((pipeline.local(cores, false)?, outline, results))
    }

    /// Makes each `file` source report to the audit of its input.
    fn connect_audits(&self, pipeline: &mut Pipeline) {
        for component in &mut pipeline.components {
            let input = self.sources.inputs.iter().find(|input| input.id == component.id);
            if let Some(Input { origin: Origin::File(path), options, audit: Some(audit), .. }) = input
                && let Kind::Source { connector, .. } = &mut component.kind
            {
                let mut source = FileSourceOptions::new(path, options.clone());
                source.audit = Some(audit.clone());
                *connector = erase_source(source);
            }
        }
    }

    /// Makes each `stdin` source read its own pipe.
    fn connect_pipes(&mut self, pipeline: &mut Pipeline, results: &mut Results) -> Result<(), String> {
        let mut pipes: Vec<(&str, Box<dyn Read + Send>, Option<Watcher>)> = Vec::new();
        if let Some((id, pipe)) = &mut self.sources.declared_pipe {
            pipes.push((id, Box::new(pipe.take().ok_or("a pipe can be read only once")?), None));
        }
        for (index, input) in self.sources.inputs.iter_mut().enumerate() {
            if let Some(bytes) = input.take_bytes()? {
                let watcher = self.used.get(index).and_then(|used| input.take_watcher(used, &self.drift));
                pipes.push((&input.id, bytes, watcher));
            }
        }
        for (id, bytes, watcher) in pipes {
            let section = ["spout", id].into_iter().try_fold(&pipeline.root, Node::get);
            let options = section.and_then(|section| Reader::default().read_own::<StdinOptions>(section));
            let source = pipeline.components.iter_mut().find(|component| component.id == id).map(|it| &mut it.kind);
            let (Some(mut options), Some(Kind::Source { connector, .. })) = (options, source) else {
                unreachable!("the file declares `{id}` as a stdin source, and has been checked");
            };
            let reader = pipe::feed(bytes, watcher, results.failure.clone())
                .map_err(|error| format!("cannot create a pipe: {error}"))?;
            options.pipe = Some(format!("/dev/fd/{}", reader.as_raw_fd()).into());
            *connector = erase_source(options);
            results.pipes.push(reader);
        }
        Ok(())
    }
}
