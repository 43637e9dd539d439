//! Chooses the names under which components store their state, positions and commit markers.
//!
//! A component keeps its stored name through renames, so every version finds the same data, also in a rollback. It starts
//! empty by getting a stored name that no checkpoint has.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use squall_types::topology::rebuild::{ADDS_DELETED, DELETE_STALE, DROPPED_COLUMNS, Mode, PART, Part, REBUILD};
use squall_types::topology::settings::{SAME_STATE, STORED_NAME, WRITE_AFTER_CHECKPOINT};

use super::comparison::Comparison;
use super::facts::History;
use super::initial::NEW_START;
use super::plan::{CHANGES_SUFFIX, Node, PLAN, Plan, Role, split_name};

/// A setting that a review gives to a topology.
#[derive(Clone, Debug, PartialEq)]
pub struct Assignment {
    /// The ID of the runtime component, or `None` for the whole topology.
    pub component: Option<String>,
    /// The setting's key.
    pub key: &'static str,
    /// The setting's value.
    pub value: Value,
}

/// Returns the new plan with its stored names.
pub(super) fn assign(comparison: &Comparison<'_>, version: u64) -> Plan {
    let taken: BTreeSet<_> = comparison.old.nodes.iter().map(Node::base_name).collect();
    let reset = comparison.old.last_reset.saturating_add(1).max(version);
    let mut plan = comparison.new.clone();

    for node in &mut plan.nodes {
        let old = comparison.predecessor(node);
        let is_emptied = comparison.is_reset(node) || old.is_some_and(|old| loses_positions(node, old));
        node.reset = if is_emptied { reset } else { old.map_or(0, |old| old.reset) };

        let base = if let Some(old) = old {
            old.base_name().to_owned()
        } else {
            let others = (1..=taken.len()).map(|number| format!("{}.new{number}", node.name));
            let mut names = [node.name.clone()].into_iter().chain(others);
            names.find(|name| !taken.contains(name.as_str())).expect("there are more names than taken ones")
        };
        node.stored_as = (base != node.name).then_some(base);
    }

    plan.last_reset = plan.nodes.iter().map(|node| node.reset).fold(comparison.old.last_reset, u64::max);
    plan
}

/// Returns `true` if the positions of `old` mean nothing to the source `node`.
///
/// A sink always keeps its name, so that it commits the staged output to a corrected target.
fn loses_positions(node: &Node, old: &Node) -> bool {
    let keeps_positions = node.kind == old.kind && node.facts.keeps_positions && node.reader.is_none();
    node.role == Role::Source && !node.has_target_of(old) && !keeps_positions
}

/// Lists the parts whose state has another version only because the version is a hash that covers an input's name, or
/// the spelling of a query.
pub(super) fn same_states(comparison: &Comparison<'_>, is_respelled: bool) -> Vec<(String, u32)> {
    let mut parts = Vec::new();
    for node in &comparison.new.nodes {
        let upstream = comparison.new.upstream(node);
        let has_other_text = is_respelled || upstream.iter().any(|it| comparison.renamed(it).is_some());
        let is_unchanged = upstream.iter().chain([&node]).all(|it| comparison.is_unchanged(it));
        let Some(old) = comparison.kept(node).filter(|_| has_other_text && is_unchanged) else { continue };

        let versions = old.state_versions.iter();
        let changed =
            versions.filter(|(part, version)| node.state_versions.get(*part).is_some_and(|it| it != *version));
        parts.extend(changed.map(|(part, version)| (format!("{}{part}", node.name), *version)));
    }
    parts
}

/// Returns the stored name of the runtime component `id`, given the number of each node's last reset.
fn stored_name(nodes: &BTreeMap<&str, &Node>, id: &str, reset_of: fn(&Node) -> Option<u64>) -> Option<String> {
    let (name, suffix) = split_name(id);
    let node = nodes.get(name)?;

    let (base, reset) = match &node.reader {
        // A shared reader is named after the first of its sources, which a rename can change. If any of them is reset,
        // it reads all tables again, and the others compare the result with their stored rows.
        Some(reader) if matches!(suffix, ".source" | ".route") => {
            let sources = nodes.values().copied().filter(|it| it.reader.as_ref() == Some(reader));
            let reset = sources.clone().map(reset_of).max()??;
            (sources.map(Node::base_name).min()?, reset)
        }
        // A sink's saved data is output that it may still have to commit.
        _ if node.role == Role::Sink && suffix.is_empty() => (node.base_name(), 0),
        _ => (node.base_name(), reset_of(node)?),
    };

    Some(if reset == 0 { format!("{base}{suffix}") } else { format!("{base}{suffix}.reset{reset}") })
}

fn rebuild_part(nodes: &BTreeMap<&str, &Node>, id: &str) -> Option<Part> {
    let node = nodes.get(split_name(id).0)?;
    let mode = node.mode?;
    let before = stored_name(nodes, id, |node| node.reset_before);

    // A shadow must net the changes, although their reader only gets them after the switch.
    let nets_changes = mode == Mode::Rewrite && split_name(id).1 == CHANGES_SUFFIX;

    Some(Part {
        mode: if nets_changes { Mode::Compute } else { mode },
        difference: node.difference,
        follows_edit: node.follows_edit,
        holds_changes: nets_changes && node.is_alert(),
        is_shared: mode == Mode::Compute && node.role == Role::Bolt,
        slice: None,
        before: before.filter(|_| matches!(mode, Mode::Compute | Mode::Replay)),
        has_snapshot: node.facts.history == History::Snapshot,
        watermark: None,
    })
}

pub(super) fn settings<'a>(
    plan: &Plan,
    same_states: &[(String, u32)],
    deletes_stale: &[String],
    replaces: u64,
    components: impl Iterator<Item = &'a str>,
) -> Vec<Assignment> {
    let mut assignments = vec![Assignment { component: None, key: PLAN.key(), value: json!(plan) }];
    if plan.rebuild.number > 0 {
        assignments.push(Assignment { component: None, key: REBUILD.key(), value: json!(plan.rebuild) });
    }
    let nodes = plan.index();

    for id in components {
        let name = stored_name(&nodes, id, |node| Some(node.reset))
            .filter(|name| name != id)
            .map(|name| (STORED_NAME.key(), name.into()));
        let version = same_states.iter().find(|(part, _)| part == id).map(|(_, it)| (SAME_STATE.key(), json!(it)));
        let part = rebuild_part(&nodes, id).map(|part| (PART.key(), json!(part)));
        let defers = nodes.get(id).filter(|node| node.is_deferred).map(|_| (WRITE_AFTER_CHECKPOINT.key(), true.into()));
        let adds = nodes.get(id).filter(|node| node.adds_deleted()).map(|_| (ADDS_DELETED.key(), true.into()));
        let sink = nodes.get(id).filter(|node| !node.dropped_columns.is_empty());
        let dropped = sink.map(|node| (DROPPED_COLUMNS.key(), json!(node.dropped_columns)));
        let deletes = deletes_stale.iter().find(|sink| *sink == id).map(|_| (DELETE_STALE.key(), replaces.into()));
        let source = nodes.get(split_name(id).0).filter(|node| node.has_new_start);
        let start = source.map(|_| (NEW_START.key(), true.into()));

        let assign = |(key, value)| Assignment { component: Some(id.to_owned()), key, value };
        assignments
            .extend([name, version, part, defers, adds, dropped, deletes, start].into_iter().flatten().map(assign));
    }
    assignments
}
