//! Resolves the names in ad hoc queries, and lists the names that they can use.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use squall::{Code, Column};
use squall_connectors::TopicUrl;
use squall_formats::{EncodeOptions, Format};

use super::base::{Base, side_read};
use super::input::Input;
use super::pipe::{Pace, Sampled};
use super::query::{AdHocQuery, Inference, Sources, invalid, mistaken};
use super::rewrite::{Edits, Rewritten};
use super::statement::{Mention, Statement, identifier};
use super::views::Views;
use crate::codes;
use crate::model::{Kind, owner};
use crate::problem::{InvalidFile, Problems, Span};

/// The size limit of a query.
const MAX_QUERY_BYTES: usize = 32 << 10;
/// The most files and patterns in one query.
const MAX_PATHS: usize = 32;
/// The most files of a folder that are offered for completion.
const MAX_LISTED: usize = 200;

/// The keywords that completion offers.
pub const KEYWORDS: &[&str] = &[
    "ALL",
    "AND",
    "AS",
    "ASC",
    "BETWEEN",
    "BY",
    "CASE",
    "CAST",
    "CROSS",
    "CUMULATE",
    "DESC",
    "DISTINCT",
    "ELSE",
    "END",
    "EXCEPT",
    "EXCLUDE",
    "EXISTS",
    "FILTER",
    "FROM",
    "FULL",
    "GROUP",
    "HAVING",
    "HOP",
    "ILIKE",
    "IN",
    "INTERSECT",
    "INTERVAL",
    "IS",
    "JOIN",
    "LEFT",
    "LIKE",
    "LIMIT",
    "NOT",
    "NULL",
    "ON",
    "OR",
    "ORDER",
    "OVER",
    "PARTITION",
    "QUALIFY",
    "RIGHT",
    "SELECT",
    "SESSION",
    "THEN",
    "TUMBLE",
    "UNION",
    "UNNEST",
    "USING",
    "WHEN",
    "WHERE",
    "WITH",
];

/// The way in which queries treat standard input and named pipes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stdin {
    /// Queries cannot read them.
    #[default]
    Unavailable,
    /// A pipe is live if it pauses before it ends or has delivered 1 MiB.
    Detect,
    /// A pipe is expected to end, however slowly it delivers.
    Finite,
    /// A pipe is live, however fast it delivers.
    Live,
}

/// A stream, table or file that a query can read.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct NamedInput {
    /// The name or the path.
    pub name: String,
    /// The name as it is written in a query.
    pub sql: String,
    /// `source`, `bolt`, `table`, `view` or `file`.
    pub kind: &'static str,
    /// The columns. A view, and a file that has not been sampled, have none.
    pub columns: Vec<Column>,
}

impl NamedInput {
    fn file(path: &str, columns: Vec<Column>) -> Self {
        Self { name: path.to_owned(), sql: format!("'{}'", path.replace('\'', "''")), kind: "file", columns }
    }
}

/// The names that ad hoc queries can read: files, pipes and, optionally, the components of a pipeline file.
#[derive(Clone, Default)]
pub struct Session {
    base: Option<Arc<Base>>,
    stdin: Stdin,
    /// Clones share the views, so that completion sees those of the shell.
    views: Arc<Mutex<Views>>,
    refuses_urls: bool,
}

impl Session {
    /// Creates a session that also offers the spouts, tables and bolts of a pipeline file.
    ///
    /// # Errors
    /// Fails if the file is invalid.
    pub fn with_file(file: &str, contents: &[u8], params: &[(String, String)]) -> Result<Self, InvalidFile> {
        Ok(Self { base: Some(Arc::new(Base::parse(file, contents, params)?)), ..Self::default() })
    }

    /// Sets the treatment of standard input and named pipes.
    #[must_use]
    pub fn stdin(self, stdin: Stdin) -> Self {
        Self { stdin, ..self }
    }

    /// Returns a session for queries that are checked while they are typed. It has no pipes and no views, and does not
    /// connect to URLs, which may be half written.
    #[must_use]
    pub fn for_editor(self) -> Self {
        Self { base: self.base, refuses_urls: true, ..Self::default() }
    }

    /// Runs `CREATE VIEW` or `DROP VIEW`. See [`prepare_until`](Self::prepare_until) for `is_stopped`.
    ///
    /// # Errors
    /// Fails, and changes nothing, if the statement or its query is invalid.
    pub fn define(&self, sql: &str, is_stopped: &dyn Fn() -> bool) -> Result<(), InvalidFile> {
        let mut views = self.views.lock().clone();
        let is_taken = |name: &str| name == "stdin" || self.find(name).is_some();
        let created = views.apply(sql, is_taken).map_err(|mistake| mistaken(sql, &mistake))?;

        if let Some(name) = created {
            let trial = Self { views: Arc::new(Mutex::new(views.clone())), stdin: Stdin::Unavailable, ..self.clone() };
            trial.prepare_until(&format!("SELECT * FROM {}", identifier(&name)), is_stopped)?;
        }
        *self.views.lock() = views;
        Ok(())
    }

    /// Returns the query, the file and the format of a `COPY ... TO` statement.
    ///
    /// # Errors
    /// Fails if the statement is invalid. The query is not checked.
    pub fn parse_copy(sql: &str) -> Result<(String, PathBuf, EncodeOptions), InvalidFile> {
        super::copy::parse(sql).map_err(|mistake| mistaken(sql, &mistake))
    }

    /// Returns the spouts, tables and bolts of the pipeline file, the views, and the data files in the working folder.
    pub fn inputs(&self) -> Vec<NamedInput> {
        let names = self.base.iter().flat_map(|base| base.names()).filter(|name| owner(name) == *name);
        let is_data = |path: &String| Format::of_path(Path::new(path)).is_some() || path.ends_with(".log");
        let files = list_folder("", "").into_iter().filter(is_data).map(|path| NamedInput::file(&path, Vec::new()));
        let view =
            |name: &String| NamedInput { name: name.clone(), sql: identifier(name), kind: "view", columns: Vec::new() };
        let views = Vec::from_iter(self.views.lock().names().map(view));
        names.filter_map(|name| self.declared(name)).chain(views).chain(files).collect()
    }

    /// Returns the inputs that `sql` names, with their columns. The query may be incomplete.
    pub fn inputs_of(&self, sql: &str) -> Vec<NamedInput> {
        let mut inputs: Vec<NamedInput> = Vec::new();
        let statement = Statement::new(&sql[..sql.floor_char_boundary(MAX_QUERY_BYTES)]);
        for Mention { text, is_path, hints, .. } in statement.mentions.iter().take(MAX_PATHS) {
            let Some(hints) = hints.as_ref().ok().filter(|_| !TopicUrl::matches(text)) else { continue };
            let sampled = || Input::of_path(String::new(), text, hints).ok().map(|it| it.options.fields.columns());
            let found = if *is_path { sampled().map(|it| NamedInput::file(text, it)) } else { self.declared(text) };
            inputs.extend(found.filter(|found| inputs.iter().all(|known| known.sql != found.sql)));
        }
        inputs
    }

    /// Returns the names of the functions that queries can call.
    pub fn functions(&self) -> Vec<String> {
        let own = self.base.iter().flat_map(|base| base.pipeline.root.section("function")).map(|it| it.key.clone());
        let all: BTreeSet<_> = squall_sql::function_names().map(str::to_owned).chain(own).collect();
        all.into_iter().collect()
    }

    /// Returns the words that start with `word` and can appear in `sql`. After a single quote, they are paths.
    pub fn complete(&self, sql: &str, word: &str) -> Vec<String> {
        if let Some(path) = word.strip_prefix('\'') {
            let (folder, start) = path.split_at(path.rfind('/').map_or(0, |at| at + 1));
            let quote =
                |path: String| format!("'{}{}", path.replace('\'', "''"), if path.ends_with('/') { "" } else { "'" });
            return list_folder(folder, start).into_iter().map(quote).collect();
        }
        let columns = self.inputs_of(sql).into_iter().flat_map(|input| input.columns).map(|it| identifier(&it.name));
        let is_lower = !word.starts_with(char::is_uppercase);
        let keywords = KEYWORDS.iter().map(|it| if is_lower { it.to_lowercase() } else { (*it).to_owned() });
        let mut words: BTreeSet<_> = columns.chain(self.inputs().into_iter().map(|input| input.sql)).collect();
        if !word.is_empty() {
            words.extend(keywords.chain(self.functions().into_iter().map(|name| name + "(")));
        }
        let start = word.trim_start_matches('"').to_lowercase();
        words.into_iter().filter(|it| it.trim_start_matches('"').to_lowercase().starts_with(&start)).collect()
    }

    /// Checks a query and infers the fields of its files. If it reads a pipe, this waits for a sample.
    ///
    /// # Errors
    /// Returns the problems of the query, with their places in `sql`.
    pub fn prepare(&self, sql: &str) -> Result<AdHocQuery, InvalidFile> {
        self.prepare_until(sql, &|| false)
    }

    /// Like [`prepare`](Self::prepare), which reads files to their ends. Once `is_stopped` returns `true`, the fields are
    /// inferred from the records read so far, and a note reports the partial scan.
    ///
    /// # Errors
    /// Fails as `prepare` does. If the query reads views, the places refer to the text that includes them.
    pub fn prepare_until(&self, sql: &str, is_stopped: &dyn Fn() -> bool) -> Result<AdHocQuery, InvalidFile> {
        self.prepare_with(sql, Inference::First, is_stopped)
    }

    /// Like [`prepare_until`](Self::prepare_until), but infers the fields of files from their start if the run can check
    /// the rest. The caller must then treat the result as [provisional](AdHocQuery::is_provisional).
    ///
    /// # Errors
    /// Fails as `prepare_until` does.
    pub fn prepare_provisionally(&self, sql: &str, is_stopped: &dyn Fn() -> bool) -> Result<AdHocQuery, InvalidFile> {
        self.prepare_with(sql, Inference::DuringRun, is_stopped)
    }

    fn prepare_with(
        &self,
        sql: &str,
        inference: Inference,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<AdHocQuery, InvalidFile> {
        let expanded = self.views.lock().expand(sql, MAX_QUERY_BYTES);
        let Some(sql) = expanded.as_deref() else {
            let message = format!("the query is longer than {} KiB", MAX_QUERY_BYTES >> 10);
            return Err(invalid("", codes::INVALID_SQL, None, message, "split it into the bolts of a pipeline file"));
        };

        let sql = &self.base.as_ref().map_or_else(|| sql.to_owned(), |base| base.with_computed_columns(sql));
        let statement = Statement::new(sql);
        for url in statement.mentions.iter().filter(|it| it.is_path && TopicUrl::matches(&it.text)) {
            // The error does not quote the query, which may hold a password.
            TopicUrl::parse(&url.text).map_err(|cause| invalid("", codes::UNUSABLE_SAMPLE, None, cause, ""))?;
            if self.refuses_urls {
                let help = "pass the query to `squall sql`, or declare the source in a file for --with";
                return Err(invalid(
                    sql,
                    codes::INPUT_NOT_QUERYABLE,
                    Some(&url.span),
                    "a URL cannot be read here",
                    help,
                ));
            }
        }
        if let Some(span) = &statement.separator {
            let message = "only one statement can run at a time";
            return Err(invalid(sql, codes::INVALID_SQL, Some(span), message, "remove the others"));
        }
        let mut resolver = Resolver { session: self, statement: &statement, sources: Sources::default() };
        resolver.sources.base.clone_from(&self.base);
        resolver.resolve()?;
        let sources = resolver.sources;
        AdHocQuery::new(statement, sources, inference, is_stopped)
    }

    /// Returns the name in the pipeline file that `name` refers to.
    fn find(&self, name: &str) -> Option<&str> {
        self.base.as_ref()?.names().find(|known| known.eq_ignore_ascii_case(name))
    }

    fn declared(&self, name: &str) -> Option<NamedInput> {
        let (pipeline, name) = (&self.base.as_ref()?.pipeline, self.find(name)?);
        let (kind, columns) = match pipeline.component(name) {
            Some(it) if it.section() == "spout" => ("source", &pipeline.schema_of(it).columns),
            Some(it) => ("bolt", &pipeline.schema_of(it).columns),
            None => ("table", &pipeline.tables.iter().find(|table| table.id == name)?.columns),
        };
        let computed = if kind == "source" { self.base.as_ref()?.table_columns(name) } else { None };
        let columns = computed.as_ref().unwrap_or(columns);
        let columns = columns.iter().filter(|column| !column.name.starts_with("squall.")).cloned().collect();
        Some(NamedInput { name: name.to_owned(), sql: identifier(name), kind, columns })
    }
}

/// Returns the visible entries of a folder whose names begin with `start`. The path of a folder ends with a slash.
fn list_folder(folder: &str, start: &str) -> Vec<String> {
    let entries = fs::read_dir(if folder.is_empty() { "." } else { folder }).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let is_offered =
        |name: &String| name.starts_with(start) && !name.starts_with('.') && !name.contains(char::is_control);
    let paths: BTreeSet<_> = names.filter(is_offered).map(|name| format!("{folder}{name}")).collect();
    paths.into_iter().take(MAX_LISTED).map(|path| if Path::new(&path).is_dir() { path + "/" } else { path }).collect()
}

/// Finds the sources of one query.
struct Resolver<'a> {
    session: &'a Session,
    statement: &'a Statement,
    sources: Sources,
}

impl Resolver<'_> {
    fn resolve(&mut self) -> Result<(), InvalidFile> {
        let paths = self.name_paths()?;
        // Names and syntax are checked first, because sampling a pipe can take long.
        let rewritten = Rewritten::new(self.statement, &self.sources.names, &Edits::default());
        let names = squall_sql::inputs(&rewritten.sql).map_err(|error| {
            let span = error.byte_range(&rewritten.sql).and_then(|range| rewritten.origin(&range));
            self.error(codes::INVALID_SQL, span.as_ref(), error.message, error.help.as_deref().unwrap_or_default())
        })?;
        let mut declared = Vec::new();
        for (name, range) in names.iter().filter(|(name, _)| paths.iter().all(|(id, _)| id != name)) {
            let span = range.as_ref().and_then(|range| rewritten.origin(range));
            declared.push((self.session.find(name).ok_or_else(|| self.unknown(name, span.as_ref()))?, span));
        }
        self.add_declared(&declared)?;
        for (id, mention) in paths {
            let input = self.open(id, mention)?;
            self.sources.inputs.push(input);
        }
        if names.is_empty() {
            let id = self.sources.free_name("nothing");
            self.sources.inputs.push(Input::nothing(id));
        }
        Ok(())
    }

    fn error(&self, code: Code, span: Option<&Span>, message: impl Into<String>, help: &str) -> InvalidFile {
        invalid(&self.statement.sql, code, span, message, help)
    }

    fn unknown(&self, name: &str, span: Option<&Span>) -> InvalidFile {
        let mut problems = Problems::default();
        let problem = problems.general(format!("unknown input `{name}`")).code(codes::INVALID_SQL);
        problem.span = span.cloned();
        match &self.session.base {
            _ if Path::new(name).exists() => problem.help(format!("write the path in single quotes: '{name}'")),
            None if name.contains('.') => {
                problem.help("write a file's path in single quotes, or add --cluster to read the result of a pipeline")
            }
            Some(base) => problem.suggest(name, base.names().filter(|it| name.contains('.') || !it.contains('.'))),
            None => {
                problem.help("write a file's path in single quotes, or add --with FILE for the names of a pipeline")
            }
        };
        super::query::into_error(&self.statement.sql, problems)
    }

    fn add_declared(&mut self, declared: &[(&str, Option<Span>)]) -> Result<(), InvalidFile> {
        let Some(base) = &self.session.base else { return Ok(()) };
        for (name, span) in declared {
            let needed = base.upstream(name);
            for source in base.sources(&needed) {
                let (id, kind) = (&source.id, source.type_name);
                if side_read(source).is_none() {
                    let message = format!(
                        "a query cannot read the {kind} source `{id}`, because that could take its data from the pipeline"
                    );
                    let help =
                        "sample the running pipeline with `squall tap`, or query a file that one of its sinks writes";
                    return Err(self.error(codes::INPUT_NOT_QUERYABLE, span.as_ref(), message, help));
                }
                if source.reads_stdin() && self.sources.declared_pipe.as_ref().is_none_or(|(known, _)| known != id) {
                    let (pipe, pace) = self.sample_pipe(None, span.as_ref())?;
                    (self.sources.declared_pipe, self.sources.pace) =
                        (Some((id.clone(), Some(pipe))), self.sources.pace.max(Some(pace)));
                } else if matches!(&source.kind, Kind::Source { connector, .. } if !connector.is_bounded()) {
                    self.sources.pace = Some(Pace::Live);
                }
            }
            self.sources.reads_late_rows |= name.ends_with(".late");
            self.sources.needed.extend(needed);
        }
        // A query that starts from a lookup table reads it as a source, unless one of the file's bolts joins it.
        for table in &base.pipeline.tables {
            let is_scanned = |it: &Mention| it.is_first && !it.is_path && it.text.eq_ignore_ascii_case(&table.id);
            let joins = |name: &str| name != table.id && base.upstream(name).contains(&table.id);
            if self.statement.mentions.iter().any(is_scanned)
                && !declared.iter().any(|(name, _)| joins(name))
                && self.sources.needed.remove(&table.id)
            {
                self.sources.inputs.push(Input::of_table(table.id.clone(), table.connector.clone(), &table.columns));
            }
        }
        Ok(())
    }

    fn open(&mut self, id: String, mention: &Mention) -> Result<Input, InvalidFile> {
        let (path, span) = (path_of(mention), Some(&mention.span));
        let mut hints = mention.hints.clone().map_err(|mistake| mistaken(&self.statement.sql, &mistake))?;
        hints.names.clone_from(&self.statement.usage.names);

        let input = if path == STDIN || fs::metadata(path).is_ok_and(|it| !it.is_file() && !it.is_dir()) {
            let (pipe, pace) = self.sample_pipe(Some(path).filter(|path| *path != STDIN), span)?;
            Input::of_pipe(id, if path == STDIN { "stdin" } else { path }, pipe, pace, &hints)
        } else {
            Input::of_path(id, path, &hints)
        };
        let help = if TopicUrl::matches(path) {
            "check the URL; for an empty topic, declare the fields with read_json(URL, types => {'id': 'int'})"
        } else if hints.options.format.is_some() {
            "check the path and the options"
        } else {
            "name a file, a folder or a pattern of JSON, CSV, Parquet, logs or lines of text"
        };
        input.map_err(|cause| self.error(codes::UNUSABLE_SAMPLE, span, cause, help))
    }

    /// Samples a named pipe, or standard input if `path` is `None`.
    fn sample_pipe(&mut self, path: Option<&str>, span: Option<&Span>) -> Result<(Sampled, Pace), InvalidFile> {
        let is_taken = path.is_none() && std::mem::replace(&mut self.sources.reads_stdin, true);
        if self.session.stdin == Stdin::Unavailable || is_taken {
            let message = if is_taken { "two sources read standard input" } else { "a pipe cannot be read here" };
            let help = "read a file instead, or pass one query that reads the pipe as the argument of `squall sql`";
            return Err(self.error(codes::INPUT_NOT_QUERYABLE, span, message, help));
        }
        let pipe = path.map_or_else(|| Sampled::new(io::stdin()), |path| File::open(path).and_then(Sampled::new));
        let message = |error| format!("cannot read {}: {error}", path.unwrap_or("standard input"));
        let pipe = pipe.map_err(|error| self.error(codes::UNUSABLE_SAMPLE, span, message(error), ""))?;
        let pace = match (self.session.stdin, pipe.pace) {
            (Stdin::Finite, Pace::Live) => Pace::Bulk,
            (Stdin::Live, Pace::Bulk) => Pace::Live,
            (_, pace) => pace,
        };
        Ok((pipe, pace))
    }
}

impl<'a> Resolver<'a> {
    /// Chooses a source's name for each distinct path, and returns the names with their first mentions.
    fn name_paths(&mut self) -> Result<Vec<(String, &'a Mention)>, InvalidFile> {
        let (statement, mut paths) = (self.statement, Vec::<(String, &Mention)>::new());
        self.sources.taken.extend(statement.defined.iter().cloned());
        let has_own_stdin = self.session.find("stdin").is_some() || self.sources.taken.contains("stdin");
        let is_stdin = |it: &Mention| !has_own_stdin && it.text.eq_ignore_ascii_case("stdin");
        let (files, names): (Vec<_>, Vec<_>) = statement.mentions.iter().partition(|it| it.is_path || is_stdin(it));
        self.sources.taken.extend(names.iter().map(|it| it.text.to_ascii_lowercase()));
        for mention in files {
            let is_same = |known: &Mention| path_of(known) == path_of(mention) && known.hints == mention.hints;
            let known = paths.iter().find(|(_, known)| is_same(known)).map(|(id, _)| id.clone());
            let id = known.clone().unwrap_or_else(|| self.sources.free_name(&stem(path_of(mention))));
            self.sources.names.push((mention.span.clone(), identifier(&id)));
            paths.extend(known.is_none().then_some((id, mention)));
            if paths.len() > MAX_PATHS {
                let message = format!("the query names more than {MAX_PATHS} files");
                return Err(self.error(
                    codes::INVALID_SQL,
                    Some(&mention.span),
                    message,
                    "use a pattern such as '*.csv'",
                ));
            }
        }
        Ok(paths)
    }
}

/// The path that stands for standard input.
const STDIN: &str = "/dev/stdin";

fn path_of(mention: &Mention) -> &str {
    if !mention.is_path || mention.text == "-" { STDIN } else { &mention.text }
}

/// Returns a name for the source of a path: its file name up to the first dot or wildcard.
fn stem(path: &str) -> String {
    let path = path.split_once('?').filter(|_| TopicUrl::matches(path)).map_or(path, |(address, _)| address);
    let name = path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let letters = name.chars().take_while(|it| !matches!(it, '.' | '*' | '?' | '[')).take(48);
    let name: String =
        letters.map(|it| if it.is_ascii_alphanumeric() { it.to_ascii_lowercase() } else { '_' }).collect();
    let name = name.trim_matches('_');
    if name.starts_with(|first: char| first.is_ascii_alphabetic()) { name.to_owned() } else { "input".to_owned() }
}
