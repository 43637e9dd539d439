//! Checks a pipeline file and turns it into a [`Pipeline`].
//!
//! A check continues after an error. A component whose input is invalid is checked as far as possible without the
//! input's columns, so that one mistake is reported once.

mod changes;
mod checkpoints;
mod components;
mod event_time;
mod functions;
mod graph;
mod paths;
mod result;
pub(crate) mod scaling;
pub(crate) mod templates;
mod upserts;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize as _;
use squall_sql::{Catalog, Notes, STATE_REVISION};
use squall_types::strip_bom;

use self::graph::{Declared, Section};
use crate::choices::Findings;
use crate::connectors::Registry;
use crate::document::params::Params;
use crate::document::{self, Entry, Item, Node};
use crate::files::Readable;
use crate::fixtures;
use crate::keys::{Dialect, TopKeys};
use crate::model::{Component, NOMINAL_KEY, Original, Pipeline, Table};
use crate::options::Reader;
use crate::other_results::{self, Followed, OtherResults, Resolver};
use crate::problem::{InvalidFile, Problems, Quotable};
use crate::sql_file::{self, Remarks};

/// The size limit of a pipeline file.
pub const MAX_FILE_BYTES: usize = 256 << 10;
/// The most spouts, bolts, sinks, views, results and tables in one file.
const MAX_COMPONENTS: usize = 256;
/// The longest name of a topology or component.
const MAX_NAME: usize = 64;

/// The top-level keys that are tables.
const SECTIONS: [&str; 14] = [
    "params",
    "checkpoints",
    "state",
    "scaling",
    "deploy",
    "source",
    "spout",
    "bolt",
    "sink",
    "view",
    "result",
    "table",
    "function",
    "test",
];

/// A document, and what is known of it before it is checked.
struct Unchecked<'a> {
    root: Node,
    remarks: Remarks,
    /// The text into which its spans point.
    text: &'a str,
    quotable: Quotable,
    problems: Problems,
}

/// The state of one check.
struct Checker<'a> {
    text: &'a str,
    readable: &'a Readable,
    registry: Registry,
    reader: Reader,
    /// The streams and tables whose columns are known so far.
    catalog: Catalog,
    /// The streams that are read by a query that calls `proctime()`.
    need_arrival: BTreeSet<String>,
    dialect: Dialect,
    /// The entries of [`NOMINAL_KEY`].
    nominal: BTreeSet<String>,
    /// The valid bolts so far.
    bolts: BTreeSet<String>,
    /// The valid components so far that have an input which does not end.
    unbounded: BTreeSet<String>,
    notes: BTreeMap<String, Notes>,
}

impl Pipeline {
    /// Checks the contents of a pipeline file, in TOML or SQL. `file` names it in messages, and `params` override its
    /// parameters.
    ///
    /// # Errors
    /// Returns every problem found.
    pub fn parse(file: &str, contents: &[u8], params: &[(String, String)]) -> Result<Self, InvalidFile> {
        Self::parse_among(file, contents, params, &OtherResults::default())
    }

    /// Like [`parse`](Self::parse), for a pipeline that can name these `results`.
    ///
    /// # Errors
    /// Returns every problem found.
    pub fn parse_among(
        file: &str,
        contents: &[u8],
        params: &[(String, String)],
        results: &OtherResults,
    ) -> Result<Self, InvalidFile> {
        Self::parse_new(file, contents, params, &Readable::Any, results)
    }

    /// Like [`parse_among`](Self::parse_among), but reads only the `readable` files.
    pub(crate) fn parse_new(
        file: &str,
        contents: &[u8],
        params: &[(String, String)],
        readable: &Readable,
        results: &OtherResults,
    ) -> Result<Self, InvalidFile> {
        let parse = |reads_all_columns| {
            let resolver = Resolver { results: results.clone(), reads_all_columns };
            let original = Original { resolver, ..Original::new(file, contents, params) };
            Self::parse_clocked(&original, readable.clone(), STATE_REVISION, BTreeSet::new())
        };

        // With all columns of the results, an error can suggest the right one.
        let parsed =
            parse(false).or_else(|invalid| if results.catalog.is_empty() { Err(invalid) } else { parse(true) });
        parsed.map(Self::with_default_clock)
    }

    /// Checks a file as it is written, for state that this `revision` of SQL has shaped.
    pub(crate) fn parse_within(
        file: &str,
        contents: &[u8],
        params: &[(String, String)],
        readable: Readable,
        revision: u32,
    ) -> Result<Self, InvalidFile> {
        let original = Original::new(file, contents, params);
        Self::parse_clocked(&original, readable, revision, BTreeSet::new())
    }

    /// Like [`parse_within`](Self::parse_within), as if the file gave the bolts in `clocked` the key `follow_clock = true`.
    pub(crate) fn parse_clocked(
        original: &Original,
        readable: Readable,
        revision: u32,
        clocked: BTreeSet<String>,
    ) -> Result<Self, InvalidFile> {
        let Original { file, contents, params, .. } = original;
        let mut problems = Problems::default();
        let text = decode(file, contents)?;
        let mut quotable = Quotable::new(file, text);
        if sql_file::is_script(file, text) {
            sql_file::secrets::likely(text).iter().for_each(|span| quotable.mask(span));
            quotable.is_script = true;
            if !params.is_empty() {
                problems.general("a SQL file has no parameters").help("write the values in the file");
            }
        }

        let document = read_clocked(original, text, &readable, &clocked, &mut problems);
        let Some((root, remarks)) = document.filter(|(root, _)| has_valid_size(root, &mut problems)) else {
            return Err(problems.into_error(&quotable));
        };

        let draft = Unchecked { root, remarks, text, quotable, problems };
        Self::check(draft, original, readable, revision, clocked)
    }

    /// Checks the document of an ad hoc query. Its spans point into `text`, which the caller quotes.
    pub(crate) fn from_document(
        name: &str,
        text: &str,
        root: &Node,
        params: &[(String, String)],
    ) -> Result<Self, InvalidFile> {
        let original = Original::new(name, &[], params);
        let check = |clocked: BTreeSet<String>| {
            let mut root = root.clone();
            crate::clock::set_keys(&mut root, &clocked);

            let quotable = Quotable::new(name, "");
            let draft = Unchecked { root, remarks: Remarks::default(), text, quotable, problems: Problems::default() };
            Self::check(draft, &original, Readable::Any, STATE_REVISION, clocked)
        };
        Ok(check(BTreeSet::new())?.with_clock_from(|_, clocked| check(clocked)))
    }

    fn check(
        Unchecked { mut root, mut remarks, text, mut quotable, mut problems }: Unchecked<'_>,
        original: &Original,
        readable: Readable,
        revision: u32,
        clocked: BTreeSet<String>,
    ) -> Result<Self, InvalidFile> {
        let params = Params::new(&root, &original.params, &mut problems);
        params.substitute(&mut root, &mut problems);

        let known = problems.len();
        other_results::add_sources(&mut root, text, &original.resolver, &mut problems);
        result::separate_names(&mut root);
        readable.check(&root, &mut problems);
        if problems.len() > known {
            return Err(problems.into_error(&quotable));
        }

        let mut checker = Checker::new(text, &readable, problems);
        checker.catalog.env.params = params.sql_values();
        if remarks.may_expect_flink {
            checker.catalog.env.compare_with_flink();
        }
        let top = checker.top_level(&root);
        checker.catalog.env.fit_state(revision);

        let (checkpoints, state_memory) = (checker.checkpoints(&root), checker.state_memory(&root));
        let deploy = root.get("deploy").filter(|node| matches!(node.item, Item::Table(_)));
        let deploy = deploy.and_then(|node| checker.reader.read(node, &[])).unwrap_or_default();
        let functions = checker.functions(&root);
        let (components, tables, declared) = checker.components(&root);
        scaling::check(&root, &components, declared.iter().map(String::as_str), &mut checker.reader);
        let Checker { mut reader, catalog, notes, .. } = checker;
        let scope = fixtures::Scope { root: &root, components: &components, catalog: &catalog, declared: &declared };
        let fixtures = fixtures::read(&scope, &mut reader.problems);
        let Reader { problems, secrets, coerced } = reader;
        problems.mask(&mut quotable);
        secrets.iter().for_each(|span| quotable.mask(span));
        for param in root.section("params") {
            let placeholder = format!("${{{}}}", param.key);
            if secrets.iter().any(|span| text.get(span.clone()).is_some_and(|it| it.contains(&placeholder))) {
                quotable.mask(&param.node.span);
            }
        }
        match top.filter(|_| problems.is_empty()) {
            Some(top) => {
                let streams = catalog.streams;
                let pipeline = Self {
                    top,
                    deploy,
                    readable,
                    checkpoints,
                    state_memory,
                    components,
                    tables,
                    functions,
                    streams,
                    fixtures,
                    root,
                    params,
                    secrets,
                    coerced,
                    quotable,
                    revision,
                    omits_results: false,

                    notes,
                    original: original.clone(),
                    file_warnings: std::mem::take(&mut remarks.warnings),
                    deleting_sinks: Default::default(),
                    findings: Findings { clocked, clock_obstacle: None, script: remarks },
                };
                pipeline.validate_topology()?;
                Ok(pipeline)
            }
            None => Err(problems.into_error(&quotable)),
        }
    }
}

/// Parses a file in either syntax. Returns its document before parameters are substituted, and a script's remarks.
pub(crate) fn read_document(
    file: &str,
    text: &str,
    readable: &Readable,
    problems: &mut Problems,
) -> Option<(Node, Remarks)> {
    read_clocked(&Original::new(file, &[], &[]), text, readable, &BTreeSet::new(), problems)
}

fn read_clocked(
    Original { file, sinks, resolver, .. }: &Original,
    text: &str,
    readable: &Readable,
    clocked: &BTreeSet<String>,
    problems: &mut Problems,
) -> Option<(Node, Remarks)> {
    if !sql_file::is_script(file, text) {
        let mut root = document::parse(text, problems)?;
        crate::clock::set_keys(&mut root, clocked);
        return Some((root, Remarks::default()));
    }

    let check = |mut root: Node, problems: &mut Problems| {
        Params::default().substitute(&mut root, problems);
        other_results::add_sources(&mut root, text, resolver, problems);
        result::separate_names(&mut root);
        readable.check(&root, problems);
        if !has_valid_size(&root, problems) || !problems.is_empty() {
            return Vec::new();
        }

        let mut checker = Checker::new(text, readable, Problems::default());
        let (components, ..) = checker.components(&root);
        problems.append(checker.reader.problems);
        components
    };
    sql_file::parse(file, text, clocked, sinks, check, problems)
}

fn decode<'a>(file: &str, contents: &'a [u8]) -> Result<&'a str, InvalidFile> {
    let mut problems = Problems::default();
    match std::str::from_utf8(contents) {
        _ if contents.len() > MAX_FILE_BYTES => {
            let problem = problems.general(format!("the file is larger than {} KiB", MAX_FILE_BYTES >> 10));
            problem.help("check that this is a pipeline file; keep data in a [table.NAME] file");
        }
        Ok(text) => return Ok(strip_bom(text)),
        Err(error) => {
            let line = contents[..error.valid_up_to()].split(|&byte| byte == b'\n').count();
            problems.general(format!("line {line} is not UTF-8 text")).help("save the file as UTF-8");
        }
    }
    Err(problems.into_error(&Quotable::new(file, "")))
}

fn has_valid_size(root: &Node, problems: &mut Problems) -> bool {
    let count: usize =
        ["spout", "bolt", "sink", "view", "result", "table"].map(|section| root.section(section).len()).iter().sum();
    if count > MAX_COMPONENTS {
        let problem = problems.general(format!("the file has {count} components; the limit is {MAX_COMPONENTS}"));
        problem.help("split it into several topologies");
    }
    count <= MAX_COMPONENTS
}

/// Returns `true` if `name` can name a topology or component. A dot would be ambiguous with `name.rejected`.
fn is_valid_name(name: &str) -> bool {
    (1..=MAX_NAME).contains(&name.len())
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-'))
}

fn name_rule() -> String {
    format!("use up to {MAX_NAME} ASCII letters, digits, _ and -, starting with a letter or a digit")
}

impl<'a> Checker<'a> {
    fn new(text: &'a str, readable: &'a Readable, problems: Problems) -> Self {
        Self {
            text,
            readable,
            registry: Registry::new(),
            reader: Reader { problems, ..Reader::default() },
            catalog: Catalog::default(),
            need_arrival: BTreeSet::new(),
            dialect: Dialect::default(),
            nominal: BTreeSet::new(),
            bolts: BTreeSet::new(),
            unbounded: BTreeSet::new(),
            notes: BTreeMap::new(),
        }
    }

    fn top_level(&mut self, root: &Node) -> Option<TopKeys> {
        let problems = &mut self.reader.problems;
        for Entry { key, span, node } in root.entries() {
            if SECTIONS.contains(&key.as_str()) && !matches!(node.item, Item::Table(_)) {
                let problem = problems.at(span, format!("`{key}` must be a table, not {}", node.item.kind()));
                let name = if matches!(key.as_str(), "params" | "checkpoints" | "state" | "scaling" | "deploy") {
                    ""
                } else {
                    ".NAME"
                };
                problem.help(format!("write [{key}{name}]"));
            }
        }
        if let Some(name) = root.get("name").filter(|name| name.as_text().is_some_and(|name| !is_valid_name(name))) {
            problems.at(&name.span, "invalid topology name").help(name_rule());
        }
        if root.section("spout").is_empty() {
            problems.general("the topology has no spout").help("add a [source.NAME] section");
        }
        if ["sink", "view", "result"].iter().all(|section| root.section(section).is_empty()) {
            problems
                .general("the topology has no sink")
                .help("add a [sink.NAME], [result.NAME] or [view.NAME] section");
        }
        self.reader.read(&root.filtered(|key| key != NOMINAL_KEY), &SECTIONS.map(String::from))
    }

    /// Returns the valid components and tables, and the names of all, valid or not.
    fn components(&mut self, root: &Node) -> (Vec<Component>, Vec<Table>, BTreeSet<String>) {
        // `top_level` reports an invalid name.
        self.dialect = root.get("dialect").and_then(|node| Dialect::deserialize(node).ok()).unwrap_or_default();
        self.catalog.env.set_dialect(self.dialect.into());
        if let Some(zone) = root.get("time_zone") {
            self.set_time_zone(zone);
        }
        if let Some(columns) = root.get(NOMINAL_KEY) {
            self.nominal = columns.one_or_many().iter().filter_map(Node::as_text).map(str::to_owned).collect();
        }

        let declared = self.declare(root);
        let calls_proctime = |it: &&Declared<'_>| {
            let is_read = |other: &&Declared<'_>| it.inputs().iter().any(|(name, _)| name == other.id());
            let is_column = |name: &str| {
                let mut fields = declared.iter().filter(is_read).flat_map(|input| input.entry.node.section("fields"));
                fields.any(|field| field.key.eq_ignore_ascii_case(name))
            };
            it.query.as_ref().is_some_and(|query| query.uses_arrival_time(&is_column, self.follows_clock(it)))
        };
        let inputs = declared.iter().filter(calls_proctime).flat_map(Declared::inputs);
        self.need_arrival = inputs.map(|(name, _)| name.clone()).collect();
        let (mut components, mut tables) = (Vec::new(), Vec::new());
        for it in graph::sort(&declared, &mut self.reader.problems) {
            self.notes.insert(it.id().to_owned(), self.catalog.env.start_notes());
            match it.section {
                Section::Table => tables.extend(self.table(it)),
                _ => components.extend(self.component(it)),
            }
        }
        paths::refuse_overlaps(&components, &tables, root, self.readable, &mut self.reader.problems);
        changes::check(&components, root, &mut self.reader.problems);
        upserts::check(&components, root, &mut self.reader.problems);
        result::check(&components, root, &mut self.reader.problems);
        event_time::check(&components, root, &mut self.reader.problems);
        (components, tables, declared.iter().map(|it| it.entry.key.clone()).collect())
    }

    fn set_time_zone(&mut self, zone: &Node) {
        let problems = &mut self.reader.problems;

        if self.dialect != Dialect::Flink {
            let problem = problems.at(&zone.span, "a session's time zone applies only to Flink's dialect");
            problem.help("choose the dialect `flink`, or use AT TIME ZONE in the query");
        } else if let Some(Err(error)) = zone.as_text().map(|name| self.catalog.env.set_time_zone(name)) {
            problems.at(&zone.span, error.message).help("use a name such as 'Europe/Paris'");
        }
    }

    /// Returns `true` if `now()` is the current time in a bolt's query.
    fn follows_clock(&self, bolt: &Declared<'_>) -> bool {
        let chosen = bolt.entry.node.get("follow_clock").and_then(|node| bool::deserialize(node).ok());
        chosen.unwrap_or(squall_sql::Dialect::from(self.dialect).follows_clock())
    }

    fn declare<'n>(&mut self, root: &'n Node) -> Vec<Declared<'n>> {
        let problems = &mut self.reader.problems;
        let followed = Followed::of(root);
        let mut declared: Vec<Declared<'n>> = Vec::new();
        for section in [Section::Table, Section::Spout, Section::Bolt, Section::Sink, Section::View, Section::Result] {
            for entry in root.section(section.name()) {
                let (id, name) = (&entry.key, section.name());
                if !matches!(entry.node.item, Item::Table(_)) {
                    let problem = problems.at(&entry.span, format!("`{id}` is not inside a named {name}"));
                    problem.help(format!("start the section with [{name}.NAME]"));
                } else if let Some(other) = declared.iter().find(|other| other.entry.key.eq_ignore_ascii_case(id)) {
                    let message = format!("the name `{id}` is already used by a {}", other.section.name());
                    problems.at(&entry.span, message).help("give each source, bolt, sink, view and table its own name");
                } else {
                    if !is_valid_name(id) {
                        problems.at(&entry.span, format!("invalid name `{id}`")).help(name_rule());
                    }
                    declared.push(Declared::new(section, entry, self.text, &followed, problems));
                }
            }
        }
        graph::match_case(&mut declared);
        declared
    }
}
