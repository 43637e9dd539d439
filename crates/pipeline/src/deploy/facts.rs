//! Writes the facts of connectors into the nodes of a plan.

use std::collections::BTreeMap;
use std::path::Path;

use squall_connectors::facts::{History, OptionRole, Position, Replay, SinkFacts, SourceFacts, Start, Target, Writes};
use squall_control::edit::{self, Facts, Initial, Node, Repeat};
use squall_types::past::Past;

use super::portable::Writer;
use super::released;
use crate::document;
use crate::document::write::inline;
use crate::model::{Component, Pipeline};
use crate::options::property;

impl Pipeline {
    pub(super) fn describe_source(&self, source: &Component, facts: SourceFacts, node: &mut Node) {
        node.reads_history = facts.history != History::Live && facts.start != Start::Latest;
        node.facts = Facts {
            history: history(facts.history),
            replay: replay(facts.replay),
            keeps_positions: facts.keeps_positions,
            initial: Initial { start: Some(start(facts.start)), options: Some(self.initial_options(source)) },
            ..Facts::default()
        };

        if let Position::OnServer { option, name } = &facts.position {
            node.facts.position = edit::Position::OnServer { option: (*option).to_owned(), name: name.clone() };
            if facts.history == History::Snapshot {
                node.slot = Some(name.clone());
            }
        }

        if released::lacks_target(source.type_name, &facts) {
            node.facts.selects = facts.target.map(|target| target.name);
        } else {
            set_target(node, facts.target);
        }
    }

    /// Returns the options that count only when a source first starts, except for those with their default.
    fn initial_options(&self, source: &Component) -> BTreeMap<String, String> {
        let schema = self.connector_schema("spout", &source.id);
        let mut values = BTreeMap::new();

        for option in self.options_of("spout", &source.id).into_iter().flat_map(document::Node::entries) {
            let Some(declared) = property(&schema, &option.key) else { continue };
            let is_default = option.node.as_text().is_some_and(|text| declared["default"] == text);

            if OptionRole::of(declared) == OptionRole::Initial && !is_default {
                // The portable form has a placeholder for a secret.
                let portable = Writer::new(self, Path::new(""), Path::new("")).option(&source.id, option);
                values.insert(option.key.clone(), inline(&portable.item));
            }
        }
        values
    }
}

/// `is_final` says that the sink writes its whole result at the end, which it can do to any target.
pub(super) fn describe_sink(sink: &Component, facts: SinkFacts, is_final: bool, node: &mut Node) {
    let repeat = match facts.writes {
        Writes::Upserts(_) => Repeat::Replaces,
        Writes::Once => Repeat::Ignored,
        _ => Repeat::Adds,
    };
    node.facts = Facts { is_path: sink.local_path().is_some(), repeat, ..Facts::default() };

    if !is_final {
        set_target(node, facts.target);
    }
}

fn set_target(node: &mut Node, target: Option<Target>) {
    if let Some(target) = target {
        node.target = Some(target.name);
        node.database = target.database;
    }
}

fn history(history: History) -> edit::History {
    match history {
        History::Rewinds => edit::History::Rewinds,
        History::Acked => edit::History::Acked,
        History::Snapshot => edit::History::Snapshot,
        _ => edit::History::Live,
    }
}

fn replay(replay: Replay) -> edit::Replay {
    match replay {
        Replay::Whole => edit::Replay::Whole,
        Replay::Since => edit::Replay::Since,
        _ => edit::Replay::Never,
    }
}

fn start(start: Start) -> edit::Start {
    match start {
        Start::At(Past::Time(time)) => edit::Start::Time(time.micros()),
        Start::At(Past::Age(age)) => edit::Start::Age(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
        Start::Latest => edit::Start::Latest,
        _ => edit::Start::Earliest,
    }
}
