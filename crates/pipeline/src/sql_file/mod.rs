//! Reads a pipeline that is written as a SQL script for Flink, Arroyo or RisingWave.
//!
//! A script is translated into the same [document](crate::document) as a TOML file, with the places of its values in the
//! script. Checks, deployment and edits then treat both alike, and slots see only the portable TOML form.

mod connectors;
mod constants;
mod inserts;
mod json_forms;
mod nodes;
mod nominal;
mod options;
mod queries;
pub(crate) mod secrets;
mod settings;
mod sources;
mod topic_keys;
mod topics;
mod translate;
mod unknown_options;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use squall_control::edit::OpenChoice;
use squall_sql::Dialect;
use squall_sql::front::ParsedQuery;
use squall_sql::front::script::{self, DIALECT, Property, Script, Word};
use squall_sql::sqlparser::ast;
use squall_types::strip_bom;

use self::queries::Graph;
use self::translate::{Translation, Translator};
use crate::codes;
use crate::document::Node;
use crate::model::{Component, DeployedSinks, Original, Pipeline};
use crate::problem::{InvalidFile, Problems, Span, printable};

/// The first words of scripts. None is a top-level key of a TOML file.
const FIRST_WORDS: [&str; 12] =
    ["ADD", "BEGIN", "CREATE", "DROP", "END", "EXECUTE", "INSERT", "SELECT", "SET", "SHOW", "USE", "WITH"];

/// Returns `true` if a pipeline is written in SQL. A master gets the text without the name of its file.
pub(crate) fn is_script(file: &str, text: &str) -> bool {
    let text = text.trim_start();
    let first = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_').next().unwrap_or_default();

    stem(file).is_some()
        || ["--", "/*", ";"].iter().any(|start| text.starts_with(start))
        || FIRST_WORDS.iter().any(|word| word.eq_ignore_ascii_case(first))
}

/// Returns the statements of a script in the form in which they are translated.
fn read(text: &str) -> Script {
    let mut script = script::parse(text);
    topics::split(&mut script);
    constants::add_inputs(&mut script);
    script
}

/// Returns the name of a `.sql` file without its extension.
fn stem(file: &str) -> Option<&str> {
    let path = Path::new(file);
    path.extension().filter(|extension| extension.eq_ignore_ascii_case("sql"))?;
    path.file_stem()?.to_str()
}

/// The remarks from the translation of a script.
#[derive(Default)]
pub(crate) struct Remarks {
    pub warnings: Vec<String>,
    /// The tables that Flink's dialect would read or write differently, if the script names no dialect.
    pub flink_differences: Vec<(String, Span)>,
    /// Whether the script has Flink's syntax, and names no dialect.
    pub may_expect_flink: bool,
    /// The choices that the tables leave open.
    pub choices: Vec<(OpenChoice, Span)>,
    /// Whether a Kafka sink uses transactions, although the script does not say so.
    pub has_default_transactions: bool,
    /// The topic of each sink that has the keys of Arroyo or RisingWave, by the sink's name.
    pub dialect_keys: BTreeMap<String, String>,
}

/// Returns the document of a script and its remarks, or `None` if it has problems.
///
/// The bolts in `clocked` follow the clock.
/// `check` returns the valid components of a document that has no sinks yet.
pub(crate) fn parse(
    file: &str,
    text: &str,
    clocked: &BTreeSet<String>,
    sinks: &DeployedSinks,
    check: impl Fn(Node, &mut Problems) -> Vec<Component>,
    problems: &mut Problems,
) -> Option<(Node, Remarks)> {
    let mut script = read(text);
    for bolt in clocked {
        let key = format!("squall.bolt.{bolt}.follow_clock");
        script.settings.push(Property::implied(&key, Word::new("true", &(0..0))));
    }
    for span in script.unused_values.iter().chain(&script.possible_values).chain(secrets::doubtful_values(&script)) {
        problems.hide(span);
    }
    for error in &script.errors {
        problems.at(&error.span, &error.message).code(codes::INVALID_SQL).help.clone_from(&error.help);
    }
    if !problems.is_empty() {
        return None;
    }

    let translate = |with_flink_time: &BTreeSet<String>| {
        let mut found = Problems::default();
        let graph = Graph::new(&script, text, with_flink_time, &mut found);
        if graph.bolts.is_empty() && found.is_empty() {
            found.general("the file has no result").help("add INSERT INTO, SELECT or CREATE MATERIALIZED VIEW");
        }

        Translator::new(&script, &graph, stem(file), sinks, found).translate(&check)
    };

    // Arrival times can be replayed, and open windows lose no removal. So only a query that needs Flink's time gets it.
    let mut translation = translate(&BTreeSet::new());
    if script.dialect() == Some(Dialect::Flink) && !translation.refused.is_empty() {
        let second = translate(&translation.refused);
        if second.root.problems.len() <= translation.root.problems.len() {
            translation = second;
        }
    }

    let Translation { mut root, has_default_transactions, dialect_keys, .. } = translation;
    root.finish("setting");
    problems.append(root.problems);
    unknown_options::refuse(&script, problems);

    let remarks = Remarks {
        warnings: root.warnings.iter().map(|warning| printable(warning)).collect(),
        flink_differences: root.flink_differences,
        may_expect_flink: script.dialect().is_none() && !script.tables.is_empty() && script.is_for_flink(),
        choices: root.choices,
        has_default_transactions,
        dialect_keys,
    };
    problems.is_empty().then_some((root.section, remarks))
}

impl Pipeline {
    pub(crate) fn text(&self) -> &str {
        strip_bom(str::from_utf8(&self.original.contents).unwrap_or_default())
    }

    pub(crate) fn is_script(&self) -> bool {
        is_script(&self.original.file, self.text())
    }

    /// Returns the pipeline as it continues from a version whose Kafka sinks were at least once by default. Transactions
    /// need a right that its user may lack.
    ///
    /// # Errors
    /// Fails if a file that the pipeline reads has become invalid since the check.
    pub fn keeping_at_least_once(self) -> Result<Self, InvalidFile> {
        if !self.findings.script.has_default_transactions {
            return Ok(self);
        }

        let mut original = self.original.clone();
        original.sinks.are_at_least_once = true;
        self.parse_again(&original)
    }

    fn parse_again(self, original: &Original) -> Result<Self, InvalidFile> {
        let mut kept = Self::parse_clocked(original, self.readable, self.revision, self.findings.clocked)?;
        kept.findings.clock_obstacle = self.findings.clock_obstacle;
        Ok(kept)
    }

    /// Returns the queries through which `reader` sees the tables whose columns differ from their sources' fields. Their
    /// spans point into the script.
    pub(crate) fn table_queries(&self, reader: Option<&ParsedQuery>) -> BTreeMap<String, ast::Query> {
        if !self.is_script() {
            return BTreeMap::new();
        }

        let reads_clock = reader.is_some_and(|reader| reader.uses_arrival_time(&|_| false, false));
        let mut tables = read(self.text()).tables;
        tables.retain(|table| self.component(&table.name.text).is_some_and(|it| it.section() == "spout"));
        tables
            .iter()
            .filter_map(|it| Some((it.name.text.clone(), sources::definition(it, reads_clock)?.parsed().tree.clone())))
            .collect()
    }

    /// Returns this pipeline's `text` as a master needs it.
    ///
    /// A script that is named after its file gets a last statement with that name, so its lines keep their numbers.
    pub fn text_to_submit(&self, text: &str) -> String {
        let has_name = || script::parse(text).settings.iter().any(|it| it.key.is(settings::NAME));
        if !is_script("", text) || has_name() {
            return text.to_owned();
        }

        with_setting(text, settings::NAME, self.name())
    }
}

/// The names of the dialects.
pub const DIALECTS: [&str; 4] =
    [Dialect::Squall.name(), Dialect::Flink.name(), Dialect::RisingWave.name(), Dialect::Arroyo.name()];

/// Returns a script with a last statement that names its dialect, so that the choice is stored with it. Returns `None`
/// if the file is not a script.
pub fn script_in_dialect(file: &str, contents: &[u8], dialect: &str) -> Option<Vec<u8>> {
    match str::from_utf8(contents) {
        Ok(text) => is_script(file, text).then(|| with_setting(text, DIALECT, dialect).into_bytes()),
        // The check reports the encoding.
        Err(_) => Some(contents.to_vec()),
    }
}

fn with_setting(script: &str, key: &str, value: &str) -> String {
    let separator = if script::parse(script).is_terminated { "\n" } else { "\n;\n" };
    format!("{script}{separator}SET '{key}' = '{}';\n", value.replace('\'', "''"))
}
