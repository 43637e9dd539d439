//! Decides whether an edit of a pipeline leaves every target right.
//!
//! [`review`] compares two [`Plan`]s from the sources to each sink. It matches their components, refuses an edit that
//! would write wrong rows, and gives each component of the new plan its stored name. Masters, local runs and starts from
//! a savepoint all call it. Whether a bolt's state fits its new query is checked separately, from its layout.

mod comparison;
mod facts;
mod implied;
mod initial;
mod names;
mod open_choices;
mod overwrite;
mod plan;
mod positions;
mod rebuild;
mod refusal;
mod released;
mod reset;
mod revised;
mod rules;
mod sharing;

use std::collections::BTreeMap;

use squall_types::Timestamp;
use squall_types::topology::rebuild::{ADDS_DELETED, DELETE_STALE, DISCARD_BACKLOG, Mode, PART, Rebuild};
use squall_types::topology::settings;

use self::comparison::Comparison;
pub use self::facts::{Facts, History, Initial, Position, Repeat, Replay, Start};
use self::initial::{Effects, NEW_START};
pub use self::names::Assignment;
pub use self::open_choices::{ChoiceKind, OpenChoice, OpenChoices};
pub use self::overwrite::{HeldBack, Overwrite, held_after_restore, may_overwrite, overwritten_after_kill};
use self::plan::MAX_PLAN_SIZE;
pub use self::plan::{Node, Output, PLAN, Plan, Role, SAVEPOINT_PLAN_FILE};
pub use self::positions::ServerPosition;
use self::rebuild::{Modes, Request};
pub use self::refusal::{Doubt, Harm, Obstacle, UnsafeEdit};
pub use self::reset::ResetAdvice;
pub use self::revised::{Reach, Revised};
pub use self::sharing::{Clash, SharedPosition, clash, shared_positions};

/// The user's choices for an edit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Choices<'a> {
    /// The components that start empty, along with everything downstream of them.
    pub reset: &'a [String],
    /// Whether the results are computed again from the history.
    pub rebuild: bool,
    /// Whether the results so far are kept, so that the edit applies only to later rows.
    pub from_now_on: bool,
    /// Whether the new version starts beside the running one, so that it can replay the history there.
    pub starts_beside: bool,
    /// The time from which that rebuild replays topics, if not from the pipeline's start.
    pub since: Option<Timestamp>,
    /// Whether sinks that get a complete result delete the other keys of their targets.
    pub delete_stale: bool,
    /// Whether the state is that of a savepoint, so that the targets may be ahead of it.
    pub from_savepoint: bool,
    /// Whether all keyed state is dropped on request, as in an update in place without checkpoints.
    pub discards_state: bool,
    /// The number of the version that is replaced, or 0 outside a cluster. It keeps a reset after a rollback from reusing a name.
    pub version: u64,
}

impl Choices<'_> {
    /// Returns `true` if the user has left open how the edit treats the history.
    const fn may_imply_rebuild(&self) -> bool {
        !self.from_now_on && self.reset.is_empty()
    }
}

/// An accepted edit.
#[derive(Clone, Debug)]
pub struct Review {
    plan: Plan,
    /// For each part whose state version differs only because of a rename or of spelling, its ID and its old version.
    same_states: Vec<(String, u32)>,
    /// The number of the old version.
    replaces: u64,
    /// The effects of the reset, of an upgrade, and on where sources start.
    start_warnings: Vec<String>,
    /// Whether a removed sink loses the rows that its target still lacks.
    discards_backlog: bool,
    /// The old and new name of each renamed component.
    pub renamed: Vec<(String, String)>,
    /// The components that are reset, from the sources on.
    pub reset: Vec<String>,
    /// The sinks and views for which the edit applies only to later rows.
    pub from_now_on: Vec<String>,
    /// Whether the plans differ at most in their names.
    pub is_unchanged: bool,
    /// Whether the plans differ at most in placement, connections and initial options. Secrets are not compared.
    pub has_same_options: bool,
    /// Whether the edit starts a rebuild.
    pub rebuilds: bool,
    /// The sinks that delete the keys which their complete result lacks.
    pub deletes_stale: Vec<String>,
}

/// Compares the plan that wrote a pipeline's state with the plan that would continue from it.
///
/// # Errors
/// Fails if the edit would leave a target wrong, or if a name in it is unknown or ambiguous.
pub fn review(old: &Plan, new: &Plan, choices: Choices<'_>) -> Result<Review, UnsafeEdit> {
    check_size(old, new)?;
    if let Some(choice) = new.open_choices.first_since(&old.open_choices) {
        return Err(UnsafeEdit::OpenChoice(Box::new(choice.clone())));
    }

    let respelled = old.respelled_as(new);
    let old = respelled.as_ref().unwrap_or(old);

    let mut comparison = Comparison::by_definition(old, new, choices.reset)?;
    let is_unchanged = new.keeps_mode_of(old)
        && old.nodes.len() == new.nodes.len()
        && new.nodes.iter().all(|node| comparison.is_unchanged(node));

    let planned = plan_rebuild(&comparison, choices, is_unchanged)?;
    let rebuilds = planned.is_some();
    let modes = planned.unwrap_or_default();

    positions::check(&comparison)?;

    let initial = Effects::of(&comparison, &modes, choices.since.is_some());
    let revised =
        new.nodes.iter().filter_map(|it| revised::note(&comparison, it, modes.contains_key(it.name.as_str())));
    let start_warnings = [reset::warnings(&comparison, &modes), initial.warnings, revised.collect()].concat();

    let names =
        |test: &dyn Fn(&Node) -> bool| Vec::from_iter(new.nodes.iter().filter(|it| test(it)).map(|it| it.name.clone()));
    let mode = |node: &Node| modes.get(node.name.as_str()).copied();

    let renamed = new.nodes.iter().filter_map(|node| Some((comparison.renamed(node)?.name.clone(), node.name.clone())));
    let renamed = renamed.collect();
    let reset = names(&|node| comparison.is_reset(node));
    let from_now_on = names(&|node| {
        mode(node).is_none_or(|it| it == Mode::Mute) && !choices.rebuild && rules::covers_later_rows(&comparison, node)
    });

    let is_complete = |sink: &Node| match mode(sink) {
        Some(mode) => mode == Mode::Rewrite && choices.since.is_none(),
        None => sink.sink.follows_snapshots && loads_again(&comparison, sink),
    };
    let deletes_stale = names(&|node| choices.delete_stale && node.sink.reconciles.is_some() && is_complete(node));
    if choices.delete_stale && deletes_stale.is_empty() {
        return Err(UnsafeEdit::NothingComplete);
    }

    let same_states = names::same_states(&comparison, respelled.is_some());
    let rewritten = new.nodes.iter().filter(|node| node.role == Role::Sink && mode(node) == Some(Mode::Rewrite));
    let differences =
        BTreeMap::from_iter(rewritten.map(|it| (&it.name, implied::difference(&comparison, it, choices))));

    let follows_edit = names(&|node| rebuilds && rules::follows_edit(&comparison, node));

    let emptied = new.nodes.iter().filter(|node| mode(node).is_some_and(|mode| rebuild::empties(node, mode)));
    comparison.reset.extend(emptied.map(|node| node.name.as_str()));

    let mut plan = names::assign(&comparison, choices.version);
    plan.former_positions = positions::former(&comparison);
    for node in &mut plan.nodes {
        node.started_with = initial.started_with.get(&node.name).cloned();
        node.has_new_start = initial.new_starts.contains(&node.name);
        node.difference = differences.get(&node.name).copied().unwrap_or_default();
        node.follows_edit = follows_edit.contains(&node.name);
        node.dropped_columns = comparison.kept(node).map_or_default(|old| dropped_columns(old, node, is_unchanged));
    }
    record_rebuild(&mut plan, &comparison, Choices { rebuild: rebuilds, ..choices }, &modes, is_unchanged);

    Ok(Review {
        plan,
        same_states,
        renamed,
        reset,
        from_now_on,
        is_unchanged,
        has_same_options: is_unchanged && old.options.is_some() && old.options == new.options,
        rebuilds,
        discards_backlog: choices.from_now_on,
        replaces: choices.version,
        start_warnings,
        deletes_stale,
    })
}

/// Returns the columns that a sink has written, and whose values must not stay in the rows that it writes again.
fn dropped_columns(old: &Node, new: &Node, is_unchanged: bool) -> Vec<String> {
    let mut dropped = if is_unchanged { old.dropped_columns.clone() } else { old.columns.clone() };
    dropped.retain(|column| !new.shares_target && !new.columns.contains(column));
    dropped
}

/// Returns the modes of the edit's rebuild, or `None` if it needs none.
fn plan_rebuild<'a>(
    comparison: &Comparison<'a>,
    choices: Choices<'_>,
    is_unchanged: bool,
) -> Result<Option<Modes<'a>>, UnsafeEdit> {
    let is_upgrade = !choices.rebuild && is_unchanged && must_rebuild(comparison, choices);
    if choices.rebuild || is_upgrade {
        let request =
            Request { has_since: choices.since.is_some(), from_savepoint: choices.from_savepoint, is_implied: false };
        let modes =
            rebuild::plan(comparison, request).map_err(|obstacle| rules::cannot_rebuild(comparison, obstacle))?;
        rules::check_kept(comparison, &modes)?;

        if is_upgrade {
            revised::check_stale_keys(comparison, &modes, choices.delete_stale)?;
        }
        return Ok(Some(modes));
    }

    let modes = if choices.discards_state { None } else { implied::plan(comparison, choices)? };
    if choices.from_savepoint {
        rules::check_slots(comparison)?;
    }
    Ok(modes)
}

/// Returns `true` if the state of an earlier release must be computed again, and can be.
fn must_rebuild(comparison: &Comparison<'_>, choices: Choices<'_>) -> bool {
    !choices.discards_state
        && comparison.new.nodes.iter().any(|node| revised::unmatched_removals(comparison, node).is_some())
        && rebuild::plan(comparison, Request { from_savepoint: choices.from_savepoint, ..Request::default() }).is_ok()
}

/// Reviews a start of `new` from state that records no plan, which releases before 0.4 have written.
///
/// The state is assumed to be the pipeline's own. It has no history to replay, so changed expressions apply from now
/// on. The restore refuses the state of a bolt that has stored their earlier values.
///
/// # Errors
/// Fails like [`review`].
pub fn review_unplanned(new: &Plan, choices: Choices<'_>) -> Result<Review, UnsafeEdit> {
    let mut review = review(new, new, choices)?;

    let old = Plan { sql_revision: 0, sql_values: 0, ..new.clone() };
    let comparison = Comparison::by_definition(&old, new, choices.reset)?;
    review.start_warnings.extend(new.nodes.iter().filter_map(|node| revised::note(&comparison, node, false)));
    Ok(review)
}

/// Returns `true` if everything before a sink starts empty, including the readers that its sources share.
fn loads_again(comparison: &Comparison<'_>, sink: &Node) -> bool {
    let is_shared = |source: &Node| {
        let mut others = comparison.new.nodes.iter().filter(|it| it.reader.is_some() && it.reader == source.reader);
        others.any(|other| !comparison.starts_empty(other))
    };
    let starts_empty = |node: &Node| comparison.is_reset(node) || comparison.starts_empty(node) && !is_shared(node);

    comparison.new.upstream(sink).into_iter().all(starts_empty)
}

/// Writes a new rebuild into the plan, or carries the last one over.
///
/// That one may still be running. A version that only repairs a password, say, can take it over, and others cannot.
fn record_rebuild(
    plan: &mut Plan,
    comparison: &Comparison<'_>,
    choices: Choices<'_>,
    modes: &Modes<'_>,
    is_unchanged: bool,
) {
    let last = comparison.old.rebuild;
    plan.rebuild = if choices.rebuild {
        let number = last.number.saturating_add(1).max(choices.version);
        Rebuild {
            number,
            after: Some(last.number),
            replaces: choices.version,
            since: choices.since.map(Timestamp::micros),
            has_shadow: choices.starts_beside && implied::can_run_beside(comparison, modes),
        }
    } else {
        Rebuild { after: last.after.filter(|_| is_unchanged), has_shadow: false, ..last }
    };

    for node in &mut plan.nodes {
        let old = comparison.kept(node);
        if choices.rebuild {
            node.mode = modes.get(node.name.as_str()).copied();
            node.reset_before = old.map(|old| old.reset);
        } else if let Some(old) = old.filter(|_| is_unchanged) {
            node.mode = old.mode;
            node.difference = old.difference;
            node.follows_edit = old.follows_edit;
            node.has_new_start = old.has_new_start;
            node.reset_before = old.reset_before;
        }

        // Later versions must be able to commit the output that this one has staged.
        let was_deferred = comparison.predecessor(node).is_some_and(|old| old.is_deferred);
        node.is_deferred = was_deferred || node.role == Role::Sink && node.mode == Some(Mode::Rewrite);
    }
}

/// Checks that an `earlier` version, whose stored names are fixed, can continue from the state of the `current` one.
///
/// # Errors
/// Fails if the rollback would leave a target wrong.
pub fn review_rollback(current: &Plan, earlier: &Plan) -> Result<(), UnsafeEdit> {
    check_size(current, earlier)?;
    if current.rebuild.number != earlier.rebuild.number {
        return Err(UnsafeEdit::Rebuilt);
    }

    let respelled = current.respelled_as(earlier);
    let comparison = Comparison::by_stored_name(respelled.as_ref().unwrap_or(current), earlier);
    rules::check(&comparison)?;
    reset::check_rollback(&comparison)
}

/// Bounds the time of a comparison.
fn check_size(old: &Plan, new: &Plan) -> Result<(), UnsafeEdit> {
    let size = |plan: &Plan| plan.nodes.iter().map(|node| 1 + node.inputs.len()).sum::<usize>();
    if size(old).max(size(new)) > MAX_PLAN_SIZE { Err(UnsafeEdit::TooLarge) } else { Ok(()) }
}

impl Review {
    /// Returns the new plan, with its stored names.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Describes the effects of the edit, one sentence each.
    pub fn notes(&self) -> Vec<String> {
        let renamed = self.renamed.iter().map(|(old, new)| format!("`{new}` continues where `{old}` stopped"));
        let partial = self.from_now_on.iter().map(|name| format!("`{name}` shows the edit only for later rows"));
        renamed.chain(partial).chain(self.warnings()).collect()
    }

    /// Describes the effects of a reset, a new start, a rebuild and the deletion of stale keys.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.start_warnings.clone();
        warnings.extend(self.plan.outdated.iter().cloned());
        warnings.extend(self.plan.open_choices.list.iter().map(OpenChoice::note));

        if self.rebuilds {
            warnings.push(match self.plan.rebuild.has_shadow {
                true => {
                    "the results are computed again from the history; the running version writes until then".to_owned()
                }
                false => "output pauses until the rebuild is finished".to_owned(),
            });
            warnings.extend(self.plan.nodes.iter().filter_map(|node| rebuild::note(&self.plan, node)));
        }

        for sink in self.plan.nodes.iter().filter(|node| self.deletes_stale.contains(&node.name)) {
            let target = sink.target.as_deref().unwrap_or("its target");
            warnings.push(format!("`{}` deletes the keys in {target} that are not in its result", sink.name));
        }
        warnings
    }

    /// Returns `true` if the saved data with this stored name is dropped because of a reset or a rebuild.
    pub fn resets(&self, stored_name: &str) -> bool {
        let reset = self
            .plan
            .nodes
            .iter()
            .filter(|node| self.reset.contains(&node.name) || self.rebuilds && node.mode.is_some());
        reset
            .filter_map(|node| stored_name.strip_prefix(node.base_name()))
            .any(|it| it.is_empty() || it.starts_with('.'))
    }

    /// Returns the settings with which a topology of these components continues from the old state.
    pub fn settings<'a>(&self, components: impl Iterator<Item = &'a str>) -> Vec<Assignment> {
        let mut settings =
            names::settings(&self.plan, &self.same_states, &self.deletes_stale, self.replaces, components);
        if self.discards_backlog {
            settings.push(Assignment { component: None, key: DISCARD_BACKLOG.key(), value: true.into() });
        }
        settings
    }

    /// Writes the [settings](Self::settings) into a topology's description, in place of those from an earlier review.
    ///
    /// # Panics
    /// Panics if `description` or a `config` in it is not an object.
    pub fn write(&self, description: &mut serde_json::Value) {
        let components = description["components"].as_array().into_iter().flatten();
        let assignments = self.settings(components.filter_map(|component| component["id"].as_str()));

        let components = description["components"].as_array_mut().into_iter().flatten();
        for component in components.filter_map(serde_json::Value::as_object_mut) {
            if let Some(config) = component.get_mut("config").and_then(serde_json::Value::as_object_mut) {
                config.remove(settings::STORED_NAME.key());
                config.remove(settings::SAME_STATE.key());
                config.remove(PART.key());
                config.remove(ADDS_DELETED.key());
                config.remove(DELETE_STALE.key());
                config.remove(NEW_START.key());
            }

            let id = component.get("id").and_then(serde_json::Value::as_str).map(str::to_owned);
            for it in assignments.iter().filter(|it| it.component.is_some() && it.component == id) {
                component.entry("config").or_insert(serde_json::Value::Null)[it.key] = it.value.clone();
            }
        }

        for it in assignments.into_iter().filter(|it| it.component.is_none()) {
            description["config"][it.key] = it.value;
        }
    }
}
