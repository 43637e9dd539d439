//! Decides whether an edit of a pipeline leaves every target right.
//!
//! [`review`] compares two [`Plan`]s from the sources to each sink. It matches their components, refuses an edit that
//! would write wrong rows, and gives each component of the new plan its stored name. Masters, local runs and starts from
//! a savepoint all call it. Whether a bolt's state fits its new query is checked separately, from its layout.

mod comparison;
mod names;
mod plan;
mod refusal;
mod rules;

use squall_types::topology::settings;

use self::comparison::Comparison;
pub use self::names::Assignment;
use self::plan::MAX_PLAN_SIZE;
pub use self::plan::{Node, Output, PLAN, Plan, Role};
pub use self::refusal::{Harm, UnsafeEdit};

/// The user's choices for an edit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Choices<'a> {
    /// The components that start empty, along with everything downstream of them.
    pub reset: &'a [String],
    /// Whether all keyed state is dropped on request, as in an update in place without checkpoints.
    pub discards_state: bool,
    /// The number of the version that is replaced, or 0 outside a cluster. It keeps a reset after a rollback from reusing a name.
    pub version: u64,
}

/// An accepted edit.
#[derive(Clone, Debug)]
pub struct Review {
    plan: Plan,
    /// For each part whose state version differs only because of a rename, its ID and its old version.
    same_states: Vec<(String, u32)>,
    /// The old and new name of each renamed component.
    pub renamed: Vec<(String, String)>,
    /// The components that are reset, from the sources on.
    pub reset: Vec<String>,
    /// The sinks and views for which the edit applies only to later rows.
    pub from_now_on: Vec<String>,
    /// Whether the plans differ at most in their names.
    pub is_unchanged: bool,
}

/// Compares the plan that wrote a pipeline's state with the plan that would continue from it.
///
/// # Errors
/// Fails if the edit would leave a target wrong, or if a name in it is unknown or ambiguous.
pub fn review(old: &Plan, new: &Plan, choices: Choices<'_>) -> Result<Review, UnsafeEdit> {
    check_size(old, new)?;
    let comparison = Comparison::by_definition(old, new, choices.reset)?;
    if !choices.discards_state {
        rules::check(&comparison)?;
    }

    let name = |node: &Node| node.name.clone();
    let renamed = new.nodes.iter().filter_map(|node| Some((name(comparison.renamed(node)?), name(node))));

    Ok(Review {
        plan: names::assign(&comparison, choices.version),
        same_states: names::same_states(&comparison),
        renamed: renamed.collect(),
        reset: new.nodes.iter().filter(|node| comparison.is_reset(node)).map(name).collect(),
        from_now_on: new.nodes.iter().filter(|node| rules::covers_later_rows(&comparison, node)).map(name).collect(),
        is_unchanged: old.has_checkpoints == new.has_checkpoints
            && old.nodes.len() == new.nodes.len()
            && new.nodes.iter().all(|node| comparison.is_unchanged(node)),
    })
}

/// Checks that an `earlier` version, whose stored names are fixed, can continue from the state of the `current` one.
///
/// # Errors
/// Fails if the rollback would leave a target wrong.
pub fn review_rollback(current: &Plan, earlier: &Plan) -> Result<(), UnsafeEdit> {
    check_size(current, earlier)?;
    rules::check(&Comparison::by_stored_name(current, earlier))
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
        renamed.chain(partial).chain(self.reset_warning()).collect()
    }

    /// Describes the effect of a reset, if the edit has one.
    pub fn reset_warning(&self) -> Option<String> {
        let names = self.reset.join("`, `");
        (!names.is_empty())
            .then(|| format!("the reset empties `{names}`; rows that sinks have written stay in their targets"))
    }

    /// Returns `true` if the saved data with this stored name is dropped because of a reset.
    pub fn resets(&self, stored_name: &str) -> bool {
        let reset = self.plan.nodes.iter().filter(|node| self.reset.contains(&node.name));
        reset
            .filter_map(|node| stored_name.strip_prefix(node.base_name()))
            .any(|it| it.is_empty() || it.starts_with('.'))
    }

    /// Returns the settings with which a topology of these components continues from the old state.
    pub fn settings<'a>(&self, components: impl Iterator<Item = &'a str>) -> Vec<Assignment> {
        names::settings(&self.plan, &self.same_states, components)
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
