//! Decides whether an edit is rebuilt although nobody has asked for that.
//!
//! An updating result must equal the new query over the whole history. A rebuild is implied if it gives exactly that,
//! while the old version keeps writing. Otherwise the edit is refused, and the user chooses.

use squall_types::topology::rebuild::{Difference, Mode, Writes};

use super::Choices;
use super::comparison::Comparison;
use super::facts::{History, Replay};
use super::plan::{Node, Role};
use super::rebuild::{self, Modes, Request, reads_updates};
use super::refusal::{Doubt, Harm, UnsafeEdit};
use super::rules;

/// Returns the modes of the rebuild that an edit implies, or `None` if it can apply from now on.
pub(super) fn plan<'a>(comparison: &Comparison<'a>, choices: Choices<'_>) -> Result<Option<Modes<'a>>, UnsafeEdit> {
    let harm = match rules::check(comparison) {
        Ok(()) => None,
        Err(UnsafeEdit::NeedsRebuild { harm, obstacle: None, .. }) if choices.may_imply_rebuild() => Some(*harm),
        Err(refusal) => return Err(refusal),
    };
    let allows_later_rows = harm.is_none();

    let partial = comparison.new.nodes.iter().find(|node| is_partial(comparison, node, choices));
    let partial = partial.filter(|_| choices.may_imply_rebuild()).map(|it| Harm::Partial { name: it.name.clone() });
    let Some(harm) = harm.or(partial) else { return Ok(None) };

    let request = Request { is_implied: true, from_savepoint: choices.from_savepoint, has_since: false };
    let modes = match rebuild::plan(comparison, request) {
        Ok(modes) => modes,
        Err(obstacle) if allows_later_rows => {
            return Err(UnsafeEdit::OnlyLaterRows { harm: Box::new(harm), obstacle: Box::new(obstacle) });
        }
        Err(_) => return Err(rules::needs_rebuild(comparison, harm, rules::sufficient_reset(comparison))),
    };
    rules::check_kept(comparison, &modes)?;

    match doubt(comparison, &modes, choices) {
        Some(doubt) => Err(UnsafeEdit::NeedsConsent { harm: Box::new(harm), doubt, allows_later_rows }),
        None => Ok(Some(modes)),
    }
}

/// Returns `true` for an output whose updating rows would mix the two queries, or lack the keys that change no more.
fn is_partial(comparison: &Comparison<'_>, node: &Node, choices: Choices<'_>) -> bool {
    let upstream = comparison.new.upstream(node);
    let is_output = matches!(node.role, Role::Sink | Role::View) || node.is_result;
    let has_edited_input = upstream.iter().any(|it| !comparison.is_unchanged(it));
    let continues = upstream.iter().any(|it| it.role == Role::Source && !comparison.starts_empty(it));

    // `shared_target` is a part of a sink's logic, but changes none of its rows.
    let toggles_sharing = comparison.kept(node).is_some_and(|old| old.shares_target != node.shares_target);
    // A pipeline that moves with a savepoint continues its output in new targets.
    let is_edited = is_output && !comparison.is_unchanged(node) && !toggles_sharing && !choices.from_savepoint;

    (is_output || node.is_alert()) && (has_edited_input || is_edited) && continues && reads_updates(comparison, node)
}

/// Finds the reason why a rebuild needs the user's consent.
fn doubt(comparison: &Comparison<'_>, modes: &Modes<'_>, choices: Choices<'_>) -> Option<Doubt> {
    if choices.from_savepoint {
        return Some(Doubt::Savepoint);
    }
    if !comparison.new.can_shadow {
        return Some(Doubt::EarlierRelease);
    }

    comparison.new.nodes.iter().find_map(|node| {
        let name = node.name.clone();
        match modes.get(node.name.as_str())? {
            Mode::Compute if let Some(feature) = node.varies_by.clone() => Some(Doubt::Varies { name, feature }),
            Mode::Compute if must_load_alone(node) => Some(Doubt::Reloads { name }),
            Mode::Rewrite if may_keep_keys(comparison, node, choices) => {
                Some(Doubt::UnknownKeys { name, can_delete: node.sink.reconciles.is_some() })
            }
            _ => None,
        }
    })
}

/// Returns `true` for a source that cannot load its table while the old version still follows it.
fn must_load_alone(node: &Node) -> bool {
    node.role == Role::Source && node.facts.history == History::Snapshot && node.facts.replay == Replay::Never
}

/// Returns `true` if a sink's target could keep keys that only the old result had.
fn may_keep_keys(comparison: &Comparison<'_>, sink: &Node, choices: Choices<'_>) -> bool {
    let is_edited = rules::follows_edit(comparison, sink);
    let finds_keys = choices.delete_stale && sink.sink.reconciles.is_some();

    sink.role == Role::Sink
        && (sink.sink.writes == Writes::Upserts || sink.sink.remembers.is_some())
        && comparison.kept(sink).is_some()
        && is_edited
        && !(sink.shares_target || finds_keys || knows_keys(comparison, sink))
}

fn knows_keys(comparison: &Comparison<'_>, sink: &Node) -> bool {
    let old = comparison.kept(sink);
    sink.sink.remembers.is_some() && old.is_some_and(|old| old.sink.remembers == sink.sink.remembers)
}

/// Returns the rows that a rewritten sink gets.
pub(super) fn difference(comparison: &Comparison<'_>, sink: &Node, choices: Choices<'_>) -> Difference {
    if choices.since.is_some() || !knows_keys(comparison, sink) {
        return Difference::Ignored;
    }

    // A requested rebuild also repairs the rows that someone has changed in the target.
    if choices.rebuild || choices.delete_stale || !comparison.is_unchanged(sink) {
        Difference::AllRows
    } else {
        Difference::ChangedRows
    }
}

/// Returns `true` if a rebuild can run beside the old version.
pub(super) fn can_run_beside(comparison: &Comparison<'_>, modes: &Modes<'_>) -> bool {
    let must_run_alone = |node: &Node| match modes.get(node.name.as_str()) {
        Some(Mode::Compute) => must_load_alone(node),
        Some(Mode::Rewrite) => node.is_alert() && !node.can_hold_changes(),
        _ => false,
    };
    comparison.new.can_shadow && !comparison.new.nodes.iter().any(must_run_alone)
}
