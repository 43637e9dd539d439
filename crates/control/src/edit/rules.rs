//! Finds the edits that would leave a target wrong.

use std::collections::BTreeSet;

use super::comparison::Comparison;
use super::plan::{Node, Output, Role};
use super::rebuild::{self, Modes, Request};
use super::refusal::{Harm, Obstacle, UnsafeEdit};
use super::reset::ResetAdvice;
use super::revised::unmatched_removals;

/// After this many attempts to find a smaller reset, a refusal suggests all sources.
const MAX_ROUNDS: usize = 16;

/// Fails for the first component that would get or write wrong rows.
pub(super) fn check(comparison: &Comparison<'_>) -> Result<(), UnsafeEdit> {
    let nodes = &comparison.new.nodes;

    // Without checkpoints, the old processes hand their state to the bolts that have the same IDs.
    let changes_name = |node: &&Node| comparison.renamed(node).is_some() || comparison.is_reset(node);
    let mut with_state = nodes.iter().filter(|node| node.is_stateful && comparison.kept(node).is_some());
    if let Some(node) = with_state.find(changes_name).filter(|_| !comparison.old.has_checkpoints) {
        return Err(UnsafeEdit::NeedsCheckpoints { name: node.name.clone() });
    }

    let harm = nodes.iter().find_map(|node| harm(comparison, node));
    harm.map_or(Ok(()), |harm| Err(needs_rebuild(comparison, harm, sufficient_reset(comparison))))
}

/// Like [`check`], for the edited nodes that a rebuild does not reach.
pub(super) fn check_kept(comparison: &Comparison<'_>, modes: &Modes<'_>) -> Result<(), UnsafeEdit> {
    let kept = comparison.new.nodes.iter().filter(|node| !modes.contains_key(node.name.as_str()));
    let mut edited = kept.filter(|node| !comparison.is_unchanged(node));

    let Some(harm) = edited.find_map(|node| missed_changes(comparison, node).or_else(|| stale_rows(comparison, node)))
    else {
        return Ok(());
    };
    Err(Obstacle::Unreached { name: harm.components_to_reset().0.to_owned() }.into())
}

/// Fails if a start from a savepoint reloads a table. Sinks would get only the difference from the savepoint.
pub(super) fn check_slots(comparison: &Comparison<'_>) -> Result<(), UnsafeEdit> {
    let reloaded = comparison.new.nodes.iter().filter(|it| comparison.has_new_slot(it) && !comparison.is_reset(it));
    let names: Vec<_> = reloaded.map(|node| node.name.clone()).collect();

    names.first().cloned().map_or(Ok(()), |name| Err(needs_rebuild(comparison, Harm::NewSlot { name }, names)))
}

pub(super) fn needs_rebuild(comparison: &Comparison<'_>, harm: Harm, reset: Vec<String>) -> UnsafeEdit {
    let obstacle = rebuild::plan(comparison, Request::default()).err();
    let reset = match obstacle.as_ref().and_then(Obstacle::without_history) {
        Some(_) => ResetAdvice::instead_of_rebuild(comparison, reset),
        None => ResetAdvice::of(comparison, reset),
    };

    UnsafeEdit::NeedsRebuild { harm: Box::new(harm), reset: Box::new(reset), obstacle: obstacle.map(Box::new) }
}

/// Refuses a rebuild, and suggests a reset of its sources unless a smaller step removes the obstacle.
pub(super) fn cannot_rebuild(comparison: &Comparison<'_>, obstacle: Obstacle) -> UnsafeEdit {
    let reset = obstacle.without_history().map(|name| Box::new(ResetAdvice::of_sources(comparison, name)));
    UnsafeEdit::CannotRebuild { obstacle, reset }
}

/// Returns `true` if the edit changes a node, or one whose rows can reach it.
pub(super) fn follows_edit(comparison: &Comparison<'_>, node: &Node) -> bool {
    comparison.new.upstream(node).into_iter().chain([node]).any(|it| !comparison.is_unchanged(it))
}

/// Returns `true` for a sink, view or result whose rows so far were computed without the edit.
pub(super) fn covers_later_rows(comparison: &Comparison<'_>, node: &Node) -> bool {
    let upstream = comparison.new.upstream(node);
    let is_edited = follows_edit(comparison, node);
    let continues = upstream.iter().any(|it| it.role == Role::Source && !comparison.starts_empty(it));

    (matches!(node.role, Role::Sink | Role::View) || node.is_result) && is_edited && continues
}

fn harm(comparison: &Comparison<'_>, node: &Node) -> Option<Harm> {
    unmatched_removals(comparison, node)
        .or_else(|| missed_changes(comparison, node))
        .or_else(|| stale_rows(comparison, node))
        .or_else(|| undeleted_totals(comparison, node))
        .or_else(|| repeated_rows(comparison, node))
        .or_else(|| overwritten_totals(comparison, node))
        .or_else(|| changed_layout(comparison, node))
}

/// Finds a result that cannot read its stored rows.
fn changed_layout(comparison: &Comparison<'_>, node: &Node) -> Option<Harm> {
    let old = comparison.kept(node).filter(|_| node.is_result && !comparison.is_reset(node))?;
    (old.state_versions != node.state_versions).then(|| Harm::Layout { name: node.name.clone() })
}

/// Returns `true` if `reader` gives wrong results unless it gets all rows of `producer`.
fn needs_all_rows(reader: &Node, producer: &Node) -> bool {
    match producer.output {
        Output::Appends => false,
        // Such a query gets each total as the removal of the one before, and the new one.
        Output::Totals => reader.is_result || reader.is_query() && reader.is_stateful,
        Output::Changes => true,
    }
}

/// Returns the node that has already emitted rows which the later rows of `producer` replace or remove.
fn earlier_output<'a>(comparison: &Comparison<'a>, producer: &'a Node) -> Option<&'a Node> {
    if !comparison.starts_empty(producer) {
        return Some(producer);
    }

    // A new bolt without state passes on the totals of the bolts before it.
    let upstream = comparison.new.upstream(producer).into_iter();
    let mut kept = upstream.filter(|it| it.output != Output::Appends && !comparison.starts_empty(it));
    kept.next().filter(|_| !producer.is_stateful)
}

/// Finds a new or changed reader of an updating result that has already been emitted.
fn missed_changes(comparison: &Comparison<'_>, node: &Node) -> Option<Harm> {
    if comparison.is_unchanged(node) {
        return None;
    }

    let mut needed = comparison.producers(node).into_iter().filter(|producer| needs_all_rows(node, producer));
    let input = needed.find_map(|producer| earlier_output(comparison, producer))?.name.clone();
    let name = node.name.clone();

    Some(if comparison.starts_empty(node) { Harm::Missed { name, input } } else { Harm::Changed { name, input } })
}

/// Finds a changed node whose earlier rows nothing would remove: an updating source, or a former reader of changes.
fn stale_rows(comparison: &Comparison<'_>, node: &Node) -> Option<Harm> {
    let old = comparison.kept(node).filter(|_| !comparison.is_reset(node) && !comparison.is_unchanged(node))?;
    let name = node.name.clone();
    if old.role == Role::Source && (old.output != Output::Appends || node.output != Output::Appends) {
        return Some(Harm::Stored { name });
    }

    // A view starts empty when the components before it change.
    let input = comparison
        .old_producers(old)
        .into_iter()
        .find(|it| needs_all_rows(old, it))
        .filter(|_| old.role != Role::View)?;
    Some(Harm::Changed { name, input: input.name.clone() })
}

/// Finds a sink that deletes rows, behind a step that has changed and through which removals pass.
///
/// A key is deleted only if its previous row passes a condition. One that passed only the old condition would stay.
fn undeleted_totals(comparison: &Comparison<'_>, node: &Node) -> Option<Harm> {
    // Only a sink that gets removals has a part with state, unless a bolt before it has turned them into rows.
    let deletes =
        node.is_result || node.gets_change_rows() || node.role == Role::Sink && !node.state_versions.is_empty();
    if !deletes || comparison.starts_empty(node) {
        return None;
    }

    let has_other_filter =
        |it: &Node| it.filter.is_some() && comparison.kept(it).is_none_or(|old| old.filter != it.filter);
    let has_other_step = |it: &Node| {
        let differs = |(name, hash): (&String, &String)| it.removal_steps.get(name).is_some_and(|new| new != hash);
        comparison.kept(it).is_some_and(|old| old.logic != it.logic && old.removal_steps.iter().any(differs))
    };

    let bolt = comparison.new.upstream(node).into_iter().find(|it| has_other_filter(it) || has_other_step(it))?;
    Some(Harm::Undeleted { name: bolt.name.clone(), sink: node.name.clone() })
}

/// Finds a bolt that keeps its state while a new source before it reads rows that the state may already hold.
fn repeated_rows(comparison: &Comparison<'_>, node: &Node) -> Option<Harm> {
    let old = comparison.kept(node).filter(|old| old.is_stateful && node.is_stateful && !comparison.is_reset(node))?;
    let mut before = comparison.old.upstream(old);
    before.retain(|it| it.role == Role::Source);

    let upstream = comparison.new.upstream(node).into_iter();
    let mut added = upstream.filter(|it| it.reads_history && comparison.starts_empty(it));
    added.find_map(|source| {
        let overlaps =
            |it: &&&Node| comparison.successor(it).is_none() || source.target.is_some() && source.has_target_of(it);
        let earlier = before.iter().find(overlaps)?;

        let name = node.name.clone();
        let added = source.name.clone();
        Some(match earlier.target.clone().zip(source.target.clone()) {
            Some((before, after)) if earlier.name == added && before != after => {
                Harm::Moved { name, added, before, after }
            }
            _ => Harm::Repeated { name, added, earlier: earlier.name.clone() },
        })
    })
}

/// Finds a sink that keeps its target while a bolt before it loses its state to one that starts empty.
fn overwritten_totals(comparison: &Comparison<'_>, node: &Node) -> Option<Harm> {
    let has_target = node.role == Role::Sink || node.is_result;
    let old = comparison.kept(node).filter(|_| has_target && !comparison.is_reset(node))?;
    let upstream = comparison.new.upstream(node);
    let names: BTreeSet<_> = upstream.iter().map(|it| &it.name).collect();

    let continues = |old: &Node| {
        let successor = comparison.successor(old).filter(|new| names.contains(&new.name));
        successor.is_some_and(|new| new.is_stateful && !replaces_parts(new, old))
    };
    let earlier = comparison.old.upstream(old).into_iter().find(|it| it.is_stateful && !continues(it))?;

    let is_empty = |it: &&&Node| comparison.kept(it).is_none_or(|old| !old.is_stateful || replaces_parts(it, old));
    let bolt = upstream.iter().filter(|it| it.is_stateful).find(is_empty)?;
    Some(Harm::Emptied { name: bolt.name.clone(), sink: node.name.clone(), earlier: earlier.name.clone() })
}

/// Returns `true` if a query's state moves to parts with other names, which start empty.
fn replaces_parts(new: &Node, old: &Node) -> bool {
    let has_own_part =
        |one: &Node, other: &Node| one.state_versions.keys().any(|it| !other.state_versions.contains_key(it));
    has_own_part(new, old) && has_own_part(old, new)
}

/// Returns the fewest components whose reset makes the edit acceptable.
pub(super) fn sufficient_reset(comparison: &Comparison<'_>) -> Vec<String> {
    let plan = comparison.new;
    let mut trial = comparison.clone();

    // A reset can make a further one necessary, if it empties a join whose other input is kept.
    for round in 0..=MAX_ROUNDS {
        if round == MAX_ROUNDS {
            trial.reset = plan.nodes.iter().map(|node| node.name.as_str()).collect();
        }

        let harms: Vec<_> = plan.nodes.iter().filter_map(|node| harm(&trial, node)).collect();
        if harms.is_empty() {
            break;
        }

        for harm in &harms {
            let (first, second) = harm.components_to_reset();
            let needed = trial.new_node(first).filter(|node| !trial.is_reset(node)).or_else(|| trial.new_node(second));
            trial.reset.extend(needed.map(|node| node.name.as_str()));
        }
        trial.reset = plan.with_downstream(trial.reset);
    }

    let is_first = |node: &&Node| trial.is_reset(node) && !plan.upstream(node).iter().any(|it| trial.is_reset(it));
    plan.nodes.iter().filter(is_first).map(|node| node.name.clone()).collect()
}
