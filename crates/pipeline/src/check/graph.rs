//! Resolves the inputs of components, finds cycles and orders the components.

use std::sync::Arc;

use squall_sql::SqlError;
use squall_sql::front::ParsedQuery;

use crate::document::{Entry, Node};
use crate::model::owner;
use crate::other_results::Followed;
use crate::problem::{Problem, Problems, Span};

/// The advice for an input that names a `late` stream which does not exist.
pub(super) const LATE_HELP: &str =
    "only a source with `event_time` has late rows, and a bolt that keeps state by event time, such as a window";

/// The kind of a named section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Section {
    Table,
    Spout,
    Bolt,
    Sink,
    View,
    Result,
}

impl Section {
    pub fn name(self) -> &'static str {
        match self {
            Self::Table => "table",
            Self::Spout => "spout",
            Self::Bolt => "bolt",
            Self::Sink => "sink",
            Self::View => "view",
            Self::Result => "result",
        }
    }
}

/// A section whose options have not been read yet.
pub(super) struct Declared<'n> {
    pub section: Section,
    pub entry: &'n Entry,
    /// A bolt's `sql`, if it parses.
    pub query: Option<Arc<ParsedQuery>>,
    /// The streams and tables that it names, with their places. `None` if its SQL does not parse.
    pub inputs: Option<Vec<(String, Span)>>,
}

/// Records a SQL error at its place inside the string `sql`.
pub(super) fn report_sql(error: &SqlError, sql: &Node, file: &str, problems: &mut Problems) {
    problems.add(Problem::of_sql(error, Some(sql.place_in_query(file, error.span))));
}

impl<'n> Declared<'n> {
    pub fn new(section: Section, entry: &'n Entry, file: &str, followed: &Followed, problems: &mut Problems) -> Self {
        let mut query = None;
        let sql = entry.node.get("sql").filter(|_| section == Section::Bolt);
        let inputs = match (section, sql.and_then(|node| Some((node, node.to_query()?)))) {
            (Section::Table | Section::Spout, _) => Some(Vec::new()),
            (_, Some((node, parsed))) => {
                query = parsed
                    .map_err(|error| report_sql(&error, node, file, problems))
                    .ok()
                    .map(|it| followed.redirect(it));
                let placed = |(name, span)| (name, node.place_in_query(file, Some(span)));
                query.as_ref().map(|query| query.inputs().into_iter().map(placed).collect())
            }
            (Section::Bolt | Section::Sink | Section::View | Section::Result, _) => {
                let nodes = entry.node.get("input").map_or(&[][..], Node::one_or_many);
                Some(nodes.iter().filter_map(|node| Some((node.as_text()?.to_owned(), node.span.clone()))).collect())
            }
        };
        Self { section, entry, query, inputs }
    }

    pub fn id(&self) -> &str {
        &self.entry.key
    }

    pub fn inputs(&self) -> &[(String, Span)] {
        self.inputs.as_deref().unwrap_or_default()
    }

    /// Returns the names under which `reader` can read this section's rows.
    fn outputs(&self, reader: &Self) -> Vec<String> {
        let suffixes: &[&str] = match self.section {
            Section::Table if reader.entry.node.get("sql").is_some() => &[""],
            Section::Table | Section::View | Section::Result => &[],
            Section::Spout if self.entry.node.get("event_time").is_some() => &["", ".rejected", ".late"],
            Section::Spout => &["", ".rejected"],
            Section::Bolt => &["", ".rejected", ".late"],
            Section::Sink => &[".rejected"],
        };
        suffixes.iter().map(|suffix| format!("{}{suffix}", self.id())).collect()
    }
}

/// Spells the names in each query as their sections do. In SQL, an unquoted name matches in any case.
pub(super) fn match_case(declared: &mut [Declared<'_>]) {
    let ids: Vec<_> = declared.iter().map(|it| it.id().to_owned()).collect();
    let queries = declared.iter_mut().filter(|it| it.entry.node.get("sql").is_some());
    for (name, _) in queries.flat_map(|it| it.inputs.iter_mut().flatten()) {
        if let Some(id) = ids.iter().find(|id| id.eq_ignore_ascii_case(owner(name))) {
            *name = format!("{id}{}", name[id.len()..].to_ascii_lowercase());
        }
    }
}

/// Returns the sections, each after those that it reads. Reports unknown inputs and cycles.
pub(super) fn sort<'d, 'n>(declared: &'d [Declared<'n>], problems: &mut Problems) -> Vec<&'d Declared<'n>> {
    for reader in declared {
        let known: Vec<String> = declared.iter().flat_map(|it| it.outputs(reader)).collect();
        for (name, span) in reader.inputs().iter().filter(|(name, _)| !known.contains(name)) {
            report_unknown(name, span, declared, &known, problems);
        }
    }
    let mut sorter = Sorter { declared, sorted: Vec::new(), path: Vec::new(), problems };
    declared.iter().for_each(|it| sorter.visit(it));
    sorter.sorted
}

fn report_unknown(name: &str, span: &Span, declared: &[Declared<'_>], known: &[String], problems: &mut Problems) {
    let problem = problems.at(span, format!("unknown input `{name}`"));
    let quoted = known.iter().find(|it| it.eq_ignore_ascii_case(name) || it.starts_with(&format!("{name}-")));
    match (declared.iter().find(|it| it.id() == owner(name)).map(|it| it.section), quoted) {
        (Some(Section::Table), _) => problem.help("a table can only be joined in SQL"),
        (Some(Section::View), _) => problem.help("a view has no output; read the view's input"),
        (Some(Section::Result), _) => problem.help("a result has no output; read the result's input"),
        (Some(_), _) if name.ends_with(".late") => problem.help(LATE_HELP),
        (Some(Section::Sink), _) if name == owner(name) => problem.help("a sink has no output; read the sink's input"),
        (_, Some(quoted)) => problem.help(format!("did you mean `{quoted}`? In SQL, write it in double quotes")),
        _ => {
            problem.suggest(name, known.iter().map(String::as_str).filter(|it| name.contains('.') || !it.contains('.')))
        }
    };
}

/// A depth-first search. Its depth is bounded by the limit on components.
struct Sorter<'d, 'n, 'p> {
    declared: &'d [Declared<'n>],
    sorted: Vec<&'d Declared<'n>>,
    path: Vec<&'d str>,
    problems: &'p mut Problems,
}

impl<'d, 'n> Sorter<'d, 'n, '_> {
    fn visit(&mut self, it: &'d Declared<'n>) {
        if self.sorted.iter().any(|done| done.id() == it.id()) {
            return;
        }
        self.path.push(it.id());
        for (name, span) in it.inputs() {
            if let Some(start) = self.path.iter().position(|id| *id == owner(name)) {
                let cycle = self.path[start..].join(" reads ");
                let problem = self.problems.at(span, format!("the inputs form a cycle: {cycle} reads {name}"));
                problem.help("remove one of these inputs; a pipeline file cannot have cycles");
            } else if let Some(input) = self.declared.iter().find(|input| input.id() == owner(name)) {
                self.visit(input);
            }
        }
        self.path.pop();
        self.sorted.push(it);
    }
}
