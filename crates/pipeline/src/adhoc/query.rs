//! Builds the document of an ad hoc query, and its topology.

use std::collections::BTreeSet;
use std::io::Read;
use std::os::fd::AsRawFd as _;
use std::sync::Arc;

use squall::{Code, Column, TopologyBuilder};
use squall_connectors::file::FileSourceOptions;
use squall_connectors::stdio::StdinOptions;
use squall_control::edit::OpenChoice;
use squall_formats::Audit;
use squall_operators::Delivery;
use squall_sql::front::{Usage, build};
use squall_sql::physical::{Presentation, Request, Traces};
use squall_sql::{Parameters, StreamSchema};

use super::base::Base;
use super::chart;
use super::draft::{Draft, SourceNames};
use super::drift::{Drift, Watcher};
use super::input::{Input, Origin};
use super::nodes::{self, set, table, value};
use super::pipe::{self, Pace, Sampled};
use super::results::{Form, Results};
use super::text::{NAME, Text, problem};
use crate::codes;
use crate::connectors::erase_source;
use crate::document::Node;
use crate::model::{Kind, Pipeline};
use crate::options::Reader;
use crate::outline::Outline;
use crate::problem::{InvalidFile, Problem};

/// The option of a sink that accepts every result.
const AS_CHANGES: (&str, &str) = ("format", "debezium-json");

/// The time at which the records after the sample of a file are examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inference {
    /// Before the query runs.
    First,
    /// While it runs, if the run can check them. The result is then [provisional](AdHocQuery::is_provisional).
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
    pub inputs: Vec<Input>,
    pub names: SourceNames,
    /// The fields whose types the query declares.
    pub typed: BTreeSet<String>,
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

fn request(sorts: bool, limits: bool) -> Request {
    Request { sorts, limits, skips: false, parameters: Parameters::default() }
}

/// A query that has been checked.
pub struct AdHocQuery {
    pub(super) text: Text,
    /// The query with its views, and with names in the place of paths.
    pub(super) draft: Draft,
    pub(super) usage: Usage,
    pub(super) sources: Sources,
    /// The names of the query's bolt, sink and view.
    ids: [String; 3],
    /// The schema of the results, without the keys by which they are only sorted.
    schema: StreamSchema,
    pub(super) presentation: Presentation,
    /// For each input, the columns that the query reads.
    pub(super) used: Vec<BTreeSet<usize>>,
    pub(super) traces: Traces,
    /// Whether a [`Form::Table`] is read while recorded input is still being read.
    shows_progress: bool,
    drift: Drift,
    /// The planner's warnings.
    warnings: Vec<String>,
}

impl AdHocQuery {
    pub(super) fn new(
        text: Text,
        mut draft: Draft,
        mut sources: Sources,
        inference: Inference,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<Self, InvalidFile> {
        let usage = Usage::of(&draft.query.tree);
        if sources.inputs.is_empty() && sources.needed.is_empty() {
            let id = sources.free_name("nothing");
            let scan = Draft::generated(build::select_all(build::table(build::quoted(&id))));
            draft.define(build::quoted("squall.unused"), Vec::new(), scan);
            sources.inputs.push(Input::nothing(id));
        }

        let mut query = Self {
            ids: ["result", "out", "chart"].map(|name| sources.free_name(name)),
            text,
            draft,
            usage,
            sources,
            schema: StreamSchema::default(),
            presentation: Presentation::default(),
            used: Vec::new(),
            traces: Traces::default(),
            shows_progress: true,
            drift: Drift::default(),
            warnings: Vec::new(),
        };

        query.choose_fields(inference, is_stopped)?;
        Ok(query)
    }

    pub(super) fn plan(&mut self) -> Result<(), Vec<Problem>> {
        for input in self.sources.inputs.iter_mut().filter(|input| !matches!(input.origin, Origin::Table(_))) {
            input.choose_event_time(&self.usage);
        }

        let pipeline = self.check(request(true, true), false)?;
        if let Some((choice, span)) = pipeline.ambiguities(self.text.as_str()).pop() {
            return Err(vec![problem(OpenChoice::CODE, Some(span), choice.cause, &choice.next_step)]);
        }
        self.warnings = pipeline.notes.values().flat_map(squall_sql::Notes::warnings).collect();

        let query = self.planned(&pipeline);
        self.used = self.sources.inputs.iter().map(|input| query.used_columns(&input.id)).collect();
        self.traces = query.traces().clone();
        self.presentation = query.presentation().clone();
        self.schema = query.output().clone();
        self.schema.columns.truncate(self.presentation.width);
        Ok(())
    }

    pub(super) fn planned<'p>(&self, pipeline: &'p Pipeline) -> &'p squall_sql::Query {
        let Some(Kind::Query { query, .. }) = pipeline.component(&self.ids[0]).map(|bolt| &bolt.kind) else {
            unreachable!("the document declares the bolt as a query, and has been checked");
        };
        query
    }

    /// Returns the document of a pipeline whose bolt runs `sql`. `sink` is an option of its sink.
    fn document(
        &self,
        name: &str,
        sql: Node,
        sink: Option<(&str, &str)>,
        has_view: bool,
        tables: &BTreeSet<String>,
    ) -> Result<Node, String> {
        let sources = &self.sources;
        let [bolt, out, view] = &self.ids;

        let mut root = table([("name", value(name))]);
        if let Some(base) = &sources.base {
            base.copy_sections(&mut root, &sources.needed, sources.pace() != Pace::Live && !sources.reads_late_rows);
        }
        for input in &sources.inputs {
            let section = if tables.contains(&input.id) { "table" } else { "spout" };
            set(&mut root, &[section, &input.id], input.section()?);
        }

        set(&mut root, &["bolt", bolt, "sql"], sql);

        let options = [("type", "stdout"), ("input", bolt)].into_iter().chain(sink);
        set(&mut root, &["sink", out], table(options.map(|(key, text)| (key, value(text)))));
        if has_view {
            set(&mut root, &["view", view], chart::section(bolt, &self.schema));
        }
        Ok(root)
    }

    fn check_document(&self, root: Result<Node, String>) -> Result<Pipeline, Vec<Problem>> {
        let root = root.map_err(|cause| vec![problem(codes::UNUSABLE_SAMPLE, None, cause, "")])?;
        let params = self.sources.base.as_ref().map_or(&[][..], |base| &base.params);
        Pipeline::from_document(NAME, self.text.as_str(), &root, params).map_err(|error| error.problems().to_vec())
    }

    fn check(&self, request: Request, has_view: bool) -> Result<Pipeline, Vec<Problem>> {
        self.check_with_tables(request, has_view, &BTreeSet::new())
    }

    /// Like [`check`](Self::check), with some inputs as lookup tables.
    pub(super) fn check_with_tables(
        &self,
        request: Request,
        has_view: bool,
        tables: &BTreeSet<String>,
    ) -> Result<Pipeline, Vec<Problem>> {
        let mut query = self.draft.query.clone();
        query.request = Some(request);

        let printed = query.to_string();
        self.check_document(self.document(NAME, Node::query(query, printed, 0..0), Some(AS_CHANGES), has_view, tables))
    }

    fn error(&self, code: Code, message: impl Into<String>, help: &str) -> InvalidFile {
        self.text.error(code, None, message, help)
    }

    /// Returns the columns of the result.
    pub fn columns(&self) -> &[Column] {
        &self.schema.columns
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
        let notes = self.sources.inputs.iter().flat_map(|input| input.notes(&self.usage));
        notes.chain(self.warnings.iter().map(String::as_str))
    }

    /// Returns the notes that depend on the records read so far, such as the ways in which they differ from their samples.
    pub fn late_notes(&self) -> Vec<String> {
        let notes = self.sources.inputs.iter().flat_map(|input| input.late_notes(&self.usage));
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
        let request = request(true, true);
        let tables = self.choose_tables(&request);
        let pipeline = self.check_with_tables(request, false, &tables).map_err(|problems| self.text.quote(problems))?;
        let bolt = pipeline.explain().components.into_iter().find(|it| it.name == self.ids[0]);
        Ok(format!("{}\n", bolt.and_then(|it| it.plan).unwrap_or_default().trim_end()))
    }

    /// Returns a pipeline file named `name` that prints and charts the result. It does not sort the rows.
    ///
    /// # Errors
    /// Fails if the name is invalid, or the query reads something that a file cannot declare.
    pub fn to_file(&self, name: &str) -> Result<String, InvalidFile> {
        let is_declarable = |input: &Input| match input.origin {
            Origin::File(_) | Origin::Topic(_) => true,
            Origin::Pipe(_) => self.sources.reads_stdin && input.id.starts_with("stdin"),
            Origin::Spooled(_) | Origin::Table(_) | Origin::Nothing => false,
        };
        if !self.sources.inputs.iter().all(is_declarable) {
            let message = "only a query that starts from files, text on standard input or a source can be saved";
            return Err(self.error(codes::INPUT_NOT_QUERYABLE, message, "put the data in a file, and query that"));
        }

        let mut draft = self.draft.clone();
        draft.remove_sort();
        let printed = draft.print(&self.text, &self.sources.names) + "\n";
        let sink = match self.schema.is_updating() || self.presentation.limit.is_some() {
            true if self.is_live() => Some(AS_CHANGES),
            true => Some(("emit", "final")),
            false => None,
        };

        // A bolt can do less than the reader of an ad hoc query, so the query is checked again as one.
        let root = self.document(name, Node::query(draft.query, printed, 0..0), sink, true, &BTreeSet::new());
        self.check_document(root.clone()).map_err(|problems| self.text.quote(problems))?;

        let notes = |id: &str| {
            let input = self.sources.inputs.iter().find(|input| input.id == id);
            input.map_or_default(|input| input.notes(&self.usage))
        };
        Ok(root.map_or_default(|root| nodes::print(&root, notes)))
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
            false if self.presentation.order.is_empty() => Form::Rows,
            _ => Form::Table,
        };
        // Where the reader applies the limit, the query can stop as soon as it has enough rows.
        let request = request(form == Form::Table, form != Form::Changes && !has_view);
        // A join with a table has other changes, and the dashboard shows each input as a source.
        let can_use_tables = form != Form::Changes && !has_view;
        let pipeline = can_use_tables.then(|| self.with_loaded_tables(&request)).flatten();
        let pipeline = pipeline.map_or_else(|| self.check(request, has_view), Ok);
        let mut pipeline = pipeline.map_err(|problems| self.text.quote(problems))?;

        let query = self.planned(&pipeline);
        let is_updating = query.output().is_updating();
        let form = if is_updating && form == Form::Rows { Form::Table } else { form };
        let mut results = Results::new(query.output(), query.presentation(), form);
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

        let topology = pipeline.local(cores, false).map_err(|error| self.text.quote(error.problems().to_vec()))?;
        Ok((topology, outline, results))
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
                unreachable!("the document declares `{id}` as a stdin source, and has been checked");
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
