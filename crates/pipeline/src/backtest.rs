//! Runs a file's alerts and patterns over recorded data, with its sinks turned off.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize as _, Serialize};
use squall::{Bolt, BoltContext, Collector, HealthReporter, Timestamp, TopologyBuilder, Tuple, Value};
use squall_formats::Fields;

use crate::build::Target;
use crate::connectors::Registry;
use crate::document::{Entry, Item, Node};
use crate::model::{Component, Kind, Pipeline};
use crate::options::Reader;
use crate::problem::InvalidFile;

/// The most episodes that a backtest keeps.
const MAX_EPISODES: usize = 1_000_000;
/// The options of a spout that describe its records in any file format.
const RECORD_OPTIONS: [&str; 5] = ["fields", "timezone", "decimal_separator", "null_values", "max_record_size"];

/// An episode of an alert, or a match of a pattern.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Episode {
    /// The time at which the alert fired, or of the match's first row.
    pub started_at: Timestamp,
    /// The bolt's name.
    pub rule: String,
    /// The key's columns and values.
    pub key: Vec<(String, String)>,
    /// `condition`, `no_data` or `match`.
    pub reason: String,
    /// `None` if the alert is still firing at the end of the data.
    pub ended_at: Option<Timestamp>,
    /// The alert's message. Empty for a match.
    pub message: String,
}

/// The totals of one rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RuleTotals {
    /// The number of episodes.
    pub episodes: usize,
    /// The number of those that have not ended.
    pub open: usize,
    /// The summed duration of those that have ended.
    pub duration_ms: i64,
}

/// The results of a backtest, which grow while its topology runs.
#[derive(Clone)]
pub struct Backtest {
    rules: Vec<String>,
    recorded: Arc<Mutex<Recorded>>,
}

#[derive(Default)]
struct Recorded {
    episodes: Vec<Episode>,
    /// The index of each open episode, by its id.
    open: HashMap<String, usize>,
}

impl Backtest {
    /// Returns the episodes in the order of their start, and the totals of every rule.
    pub fn results(&self) -> (Vec<Episode>, BTreeMap<String, RuleTotals>) {
        let mut episodes = self.recorded.lock().episodes.clone();
        episodes.sort();
        let mut totals: BTreeMap<_, _> = self.rules.iter().map(|rule| (rule.clone(), RuleTotals::default())).collect();
        for episode in &episodes {
            let totals = totals.entry(episode.rule.clone()).or_default();
            totals.episodes += 1;
            match episode.ended_at {
                Some(end) => totals.duration_ms += (end.micros() - episode.started_at.micros()) / 1_000,
                None => totals.open += 1,
            }
        }
        (episodes, totals)
    }
}

fn is_rule(component: &Component) -> bool {
    matches!(component.type_name, "alert" | "pattern")
}

impl Pipeline {
    /// Replaces the named spouts with files, and builds a topology that records episodes instead of writing to sinks.
    ///
    /// # Errors
    /// Fails if the file has no rule, a spout is unknown, a live spout is not replaced, or a rule has no event time.
    pub fn backtest(
        &mut self,
        inputs: &[(String, PathBuf)],
        cores: u32,
    ) -> Result<(TopologyBuilder, Backtest), InvalidFile> {
        let mut reader = Reader::default();
        for (index, (spout, path)) in inputs.iter().enumerate() {
            if inputs[..index].iter().any(|(earlier, _)| earlier == spout) {
                let problem = reader.problems.general(format!("--input names `{spout}` twice"));
                problem.help("to read several files, give a folder or a pattern");
            }
            self.replace_spout(spout, &path.to_string_lossy(), &mut reader);
        }
        let problems = &mut reader.problems;
        for component in &self.components {
            let id = &component.id;
            match &component.kind {
                Kind::Source { connector, .. } if !connector.is_bounded() && inputs.iter().all(|(it, _)| it != id) => {
                    problems
                        .at(&component.span, format!("source `{id}` does not end"))
                        .help(format!("add --input {id}=FILE"));
                }
                _ if is_rule(component) && self.streams[&component.inputs[0]].event_time.is_none() => {
                    let problem = problems.at(&component.span, format!("the input of `{id}` has no event time"));
                    problem.help("set `event_time` on its source; a backtest takes its times from the rows");
                }
                _ => {}
            }
        }
        let rules: Vec<_> = self.components.iter().filter(|it| is_rule(it)).map(|it| it.id.clone()).collect();
        if rules.is_empty() {
            problems.general("the file has no rule to test").help("add a bolt with type = \"alert\" or \"pattern\"");
        }
        if !problems.is_empty() {
            return Err(reader.problems.into_error(&self.quotable));
        }
        let mut topology = self.build(cores, Target::Backtest)?;
        let backtest = Backtest { rules, recorded: Arc::default() };
        for rule in self.components.iter().filter(|it| is_rule(it)) {
            let columns = self.schema_of(rule).columns.iter().map(|column| column.name.clone()).collect();
            let (recorded, is_alert) = (Arc::clone(&backtest.recorded), rule.type_name == "alert");
            let recorder = Recorder { rule: rule.id.clone(), is_alert, columns, recorded, health: None };
            topology.bolt(&format!("{}.episodes", rule.id), move || recorder.clone()).global(rule.id.as_str());
        }
        Ok((topology, backtest))
    }

    /// Makes a spout read `path`, with the fields that it declares.
    fn replace_spout(&mut self, id: &str, path: &str, reader: &mut Reader) {
        let spouts = self.root.section("spout");
        let Some((section, component)) =
            spouts.iter().find(|it| it.key == id).zip(self.components.iter_mut().find(|it| it.id == id))
        else {
            reader
                .problems
                .general(format!("unknown source `{id}`"))
                .suggest(id, spouts.iter().map(|it| it.key.as_str()));
            return;
        };
        let Kind::Source { connector, keys } = &mut component.kind else { return };
        let columns = &self.streams[id].columns;
        let entry = |key: &str, item| Entry {
            key: key.to_owned(),
            span: section.span.clone(),
            node: Node::new(item, section.span.clone()),
        };
        let mut entries = section.node.filtered(|key| RECORD_OPTIONS.contains(&key)).entries().to_vec();
        // Some sources' fields describe how to make values, and a broker adds columns of its own.
        let describes_records = section.node.get("fields").is_some_and(|it| Fields::deserialize(it).is_ok());
        let declared = section.node.section("fields").iter().filter(|_| describes_records);
        let field = |column: &squall::Column| {
            let declared = declared.clone().find(|it| it.key == column.name).cloned();
            declared.unwrap_or_else(|| entry(&column.name, Item::Text(column.data_type.name().to_owned())))
        };
        entries.retain(|it| it.key != "fields");
        entries.extend([
            entry("fields", Item::Table(columns.iter().map(field).collect())),
            entry("path", Item::Text(path.to_owned())),
        ]);
        let registry = Registry::new();
        let file = registry.sources.iter().find(|it| it.name == "file").expect("every build has the file source");
        let Some(replacement) = (file.read)(reader, &Node::new(Item::Table(entries), section.span.clone()), &[]) else {
            return;
        };
        for error in replacement.check().err().into_iter().flatten() {
            reader.problems.general(format!("--input {id}: {error}"));
        }
        (*connector, keys.rate, component.type_name) = (replacement, None, "file");
    }
}

/// Turns the rows of a rule into episodes.
#[derive(Clone)]
struct Recorder {
    rule: String,
    is_alert: bool,
    columns: Vec<String>,
    recorded: Arc<Mutex<Recorded>>,
    health: Option<HealthReporter>,
}

impl Bolt for Recorder {
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> squall::Result {
        self.health = Some(context.health());
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, _: &mut Collector<'_>) -> squall::Result {
        let (started_at, at) = (tuple.field("started_at")?, tuple.field("at")?);
        let mut recorded = self.recorded.lock();
        // The key is all that comes before these columns, except for an alert's `rule`.
        let end = if self.is_alert { "state" } else { "started_at" };
        let key = self.columns.iter().cloned().zip(tuple.values().iter().map(Value::to_string));
        let key = key.skip(self.is_alert.into()).take_while(|(name, _)| name != end).collect();
        let (rule, reason) = (self.rule.clone(), "match".to_owned());
        let mut episode = Episode { started_at, rule, key, reason, ended_at: Some(at), message: String::new() };
        if self.is_alert {
            let id: String = tuple.field("alert_id")?;
            if let Some(index) = recorded.open.remove(&id) {
                recorded.episodes[index].ended_at = Some(at);
                return Ok(());
            }
            (episode.reason, episode.message, episode.ended_at) =
                (tuple.field("reason")?, tuple.field("message")?, None);
            let index = recorded.episodes.len();
            recorded.open.extend((index < MAX_EPISODES).then_some((id, index)));
        }
        if recorded.episodes.len() < MAX_EPISODES {
            recorded.episodes.push(episode);
        } else if let Some(health) = &self.health {
            health.fatal("the backtest has over 1,000,000 episodes; use less data or a stricter rule");
        }
        Ok(())
    }
}
