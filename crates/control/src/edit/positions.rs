//! Refuses a reset that a position on a server would cut short.
//!
//! A reset empties the pipeline's own positions. A source that then finds one on its server would skip the records that
//! the emptied state had counted. That position is not moved back, because the old version needs it if the edit is
//! undone.

use serde::{Deserialize, Serialize};

use super::comparison::Comparison;
use super::facts::{History, Position};
use super::plan::{Node, Plan};
use super::refusal::UnsafeEdit;

/// The most positions of earlier versions that a plan remembers.
const MAX_FORMER: usize = 64;

/// Identifies a position that a server keeps, such as that of a consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerPosition {
    /// The source's `type`.
    kind: String,
    /// The option that names the position.
    option: String,
    /// The value of that option.
    name: String,
    /// The source's target and database, or `None` if the position applies to any.
    target: Option<(String, Option<String>)>,
}

impl ServerPosition {
    /// Returns the position that would hide earlier records from `source`, if they are within its reach.
    fn of(source: &Node) -> Option<Self> {
        let (option, name) = named_position(source).filter(|_| can_read_again(source))?;
        let target = source.target.clone().filter(|_| !source.facts.keeps_positions);

        Some(Self {
            kind: source.kind.clone(),
            option: option.to_owned(),
            name: name.to_owned(),
            target: target.map(|target| (target, source.database.clone())),
        })
    }

    fn overlaps(&self, other: &Self) -> bool {
        let targets = self.target.as_ref().zip(other.target.as_ref());
        self.kind == other.kind && self.name == other.name && targets.is_none_or(|(a, b)| a == b)
    }
}

/// Returns the option and the name under which a server keeps the position that a source would start from.
///
/// A source that begins with a snapshot has none, because it takes a new one after a reset.
pub(super) fn named_position(source: &Node) -> Option<(&str, &str)> {
    match &source.facts.position {
        Position::OnServer { option, name } if source.facts.history != History::Snapshot => {
            Some((option.as_str(), name.as_str()))
        }
        _ => None,
    }
}

/// Returns `true` if a source reads earlier records, or would with another start.
pub(super) fn can_read_again(source: &Node) -> bool {
    // A source that starts late without any option has no other start. Release 0.4 did not record the options.
    let has_chosen_start = match &source.facts.initial.options {
        Some(options) => !options.is_empty(),
        None => named_position(source).is_some(),
    };
    source.reads_history || source.facts.history != History::Live && has_chosen_start
}

/// Lists the positions that the versions up to `plan` have moved, the latest last.
fn used_by(plan: &Plan) -> impl Iterator<Item = ServerPosition> {
    plan.former_positions.iter().cloned().chain(plan.nodes.iter().filter_map(ServerPosition::of))
}

/// Returns the position of `source` if an earlier version has moved it.
fn used_position(comparison: &Comparison<'_>, source: &Node) -> Option<ServerPosition> {
    ServerPosition::of(source).filter(|own| used_by(comparison.old).any(|used| used.overlaps(own)))
}

/// Returns the option that needs a new value before a reset makes `source` read its input again.
pub(super) fn option_to_change(comparison: &Comparison<'_>, source: &Node) -> Option<String> {
    used_position(comparison, source).map(|position| position.option)
}

/// Fails for the first reset source that would continue from a position on its server.
pub(super) fn check(comparison: &Comparison<'_>) -> Result<(), UnsafeEdit> {
    for source in comparison.new.nodes.iter().filter(|node| comparison.is_reset(node)) {
        if let Some(position) = used_position(comparison, source) {
            return Err(UnsafeEdit::KeptPosition {
                name: source.name.clone(),
                option: position.option,
                value: position.name,
                starts_late: !source.reads_history,
            });
        }
    }
    Ok(())
}

/// Returns the value of [`Plan::former_positions`] after the edit.
pub(super) fn former(comparison: &Comparison<'_>) -> Vec<ServerPosition> {
    let current = Vec::from_iter(comparison.new.nodes.iter().filter_map(ServerPosition::of));
    let former = Vec::from_iter(used_by(comparison.old).filter(|used| !current.contains(used)));

    former[former.len().saturating_sub(MAX_FORMER)..].to_vec()
}
