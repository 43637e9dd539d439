//! Works out which earlier rows a reset reads again and which it loses, for previews and for the advice in refusals.

use std::collections::BTreeSet;

use super::comparison::Comparison;
use super::facts::Position;
use super::plan::{Node, Plan, Role};
use super::positions::{can_read_again, named_position, option_to_change};
use super::rebuild::{Modes, connected};
use super::refusal::UnsafeEdit;

/// A reset that a refusal suggests, with the steps before it and the rows that it loses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResetAdvice {
    /// The components to reset.
    pub components: Vec<String>,
    /// The sources that need a new position, each with the option that names it.
    new_positions: Vec<(String, String)>,
    /// The sources that need an earlier start.
    late_starts: Vec<String>,
    /// The sinks whose targets must be emptied.
    sinks: Vec<String>,
    /// The sources whose earlier rows the new results lack.
    skipped: Vec<String>,
}

impl ResetAdvice {
    /// Describes the reset of exactly these `components`.
    pub(super) fn of(comparison: &Comparison<'_>, components: Vec<String>) -> Self {
        let plan = comparison.new;
        let reset = plan.with_downstream(components.iter().map(String::as_str).collect());
        let is_reset = |node: &Node| reset.contains(node.name.as_str());

        let mut new_positions = Vec::new();
        let mut late_starts = Vec::new();
        let mut skipped = Vec::new();
        for source in sources_of(plan, &reset) {
            let name = source.name.clone();
            if !can_read_again(source) || !is_reset(source) && !comparison.starts_empty(source) {
                skipped.push(name);
            } else if is_reset(source) {
                new_positions.extend(option_to_change(comparison, source).map(|option| (name.clone(), option)));
                late_starts.extend((!source.reads_history).then_some(name));
            }
        }

        let has_rows = |node: &&Node| node.role == Role::Sink && node.has_target() && comparison.kept(node).is_some();
        let sinks = plan.nodes.iter().filter(has_rows).filter(|sink| is_reset(sink));
        let sinks = sinks.map(|sink| sink.name.clone()).collect();

        Self { components, new_positions, late_starts, sinks, skipped }
    }

    /// Describes the reset of all sources that are connected to the component `name`.
    pub(super) fn of_sources(comparison: &Comparison<'_>, name: &str) -> Self {
        let sources = connected_sources(comparison.new, BTreeSet::from([name]));
        Self::of(comparison, names(&sources))
    }

    /// Describes the reset that stands in for a rebuild of `components`: that of their sources, if all of those can
    /// read their input again. Otherwise it empties no more than it must.
    pub(super) fn instead_of_rebuild(comparison: &Comparison<'_>, components: Vec<String>) -> Self {
        let sources = connected_sources(comparison.new, components.iter().map(String::as_str).collect());

        if sources.iter().all(|source| can_read_again(source)) {
            Self::of(comparison, names(&sources))
        } else {
            Self::of(comparison, components)
        }
    }

    /// Returns the advice for an edit that could also be rebuilt.
    pub(super) fn text(&self) -> String {
        format!("{}{}", self.edits(), self.commands())
    }

    /// Returns the advice for an edit that cannot be rebuilt, which includes a way that keeps the old results.
    pub(super) fn text_with_second_pipeline(&self) -> String {
        format!("{}run the new file under another name with new targets, or {}", self.edits(), self.commands())
    }

    /// Lists the changes to the file that come first.
    fn edits(&self) -> String {
        let positions = self.new_positions.iter().map(|(name, option)| format!("`{name}` a new `{option}`"));
        let starts = self.late_starts.iter().map(|name| format!("`{name}` an earlier start"));
        let edits = Vec::from_iter(positions.chain(starts));

        if edits.is_empty() { String::new() } else { format!("give {}; then ", edits.join(" and ")) }
    }

    fn commands(&self) -> String {
        let mut text = String::new();
        if !self.sinks.is_empty() {
            text += &format!("deactivate the pipeline, empty the target of `{}`, and ", self.sinks.join("` and `"));
        }
        text += &format!("pass --reset {}, which ", self.components.join(" --reset "));

        if self.skipped.is_empty() {
            text + "computes the results from the input that still exists"
        } else {
            text + &format!("leaves out the rows that `{}` has already read", self.skipped.join("` or `"))
        }
    }
}

fn names(nodes: &[&Node]) -> Vec<String> {
    nodes.iter().map(|node| node.name.clone()).collect()
}

/// Returns the sources among the nodes with these `names`, and those whose rows reach them.
fn sources_of<'a>(plan: &'a Plan, names: &BTreeSet<&str>) -> Vec<&'a Node> {
    let reaches = |source: &Node| {
        let downstream = plan.with_downstream(BTreeSet::from([source.name.as_str()]));
        downstream.iter().any(|name| names.contains(*name))
    };
    plan.nodes.iter().filter(|node| node.role == Role::Source && reaches(node)).collect()
}

fn connected_sources<'a>(plan: &'a Plan, names: BTreeSet<&str>) -> Vec<&'a Node> {
    let part = connected(plan, names);
    plan.nodes.iter().filter(|node| node.role == Role::Source && part.contains(node.name.as_str())).collect()
}

/// Describes the effects of an accepted reset. `modes` are those of the edit's rebuild.
pub(super) fn warnings(comparison: &Comparison<'_>, modes: &Modes<'_>) -> Vec<String> {
    let emptied = Vec::from_iter(comparison.new.nodes.iter().filter(|node| comparison.is_reset(node)));
    if emptied.is_empty() {
        return Vec::new();
    }

    let mut warnings = vec![format!(
        "the reset empties `{}`; sinks keep the rows in their targets, but replace those whose keys come again",
        names(&emptied).join("`, `")
    )];

    for source in sources_of(comparison.new, &comparison.reset) {
        let name = &source.name;
        let is_unknown = comparison.kept(source).is_some_and(|old| old.facts.position == Position::Unknown);

        warnings.push(match named_position(source) {
            _ if modes.contains_key(name.as_str()) => continue,
            _ if !comparison.starts_empty(source) || !source.reads_history => {
                format!("after the reset, the results leave out the rows that `{name}` has already read")
            }
            Some((option, value)) if is_unknown => {
                format!("`{name}` continues at any position that its server has for the `{option}` {value:?}")
            }
            _ => format!("`{name}` reads the input that still exists, from its start"),
        });
    }
    warnings
}

/// Fails if a rollback would not give all earlier rows to a bolt whose state a reset has dropped.
pub(super) fn check_rollback(comparison: &Comparison<'_>) -> Result<(), UnsafeEdit> {
    let reads_everything =
        |source: &Node| comparison.starts_empty(source) && source.reads_history && named_position(source).is_none();
    let was_reset = |node: &Node| {
        comparison.old.nodes.iter().any(|old| old.base_name() == node.base_name() && old.reset != node.reset)
    };

    for bolt in comparison.new.nodes.iter().filter(|node| node.is_stateful && was_reset(node)) {
        let mut upstream = comparison.new.upstream(bolt).into_iter();
        if let Some(source) = upstream.find(|node| node.role == Role::Source && !reads_everything(node)) {
            return Err(UnsafeEdit::WasReset { name: bolt.name.clone(), input: source.name.clone() });
        }
    }
    Ok(())
}
