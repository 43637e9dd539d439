//! Tracks the options that count only when a source first starts.
//!
//! A source with a position ignores them. A plan therefore remembers the values with which the source started, until a
//! reset or a rebuild applies the new ones.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::setting::Setting;
use squall_types::topology::rebuild::Mode;

use super::comparison::Comparison;
use super::facts::{Initial, Replay, Start};
use super::plan::Node;
use super::positions::named_position;

/// Tells a source in a rebuild that its start has been edited. Only the source can compare some starts.
pub(super) const NEW_START: Setting<bool> = Setting::new("squall.new_start");

/// The effect of an edit on the initial options of its sources.
#[derive(Default)]
pub(super) struct Effects {
    /// The values that stay in effect, for each source whose file has others.
    pub started_with: BTreeMap<String, Initial>,
    /// The sources that a rebuild replays from their new start.
    pub new_starts: BTreeSet<String>,
    pub warnings: Vec<String>,
}

impl Effects {
    /// `modes` are those of the edit's rebuild, and `has_since` says that it has a start of its own.
    pub fn of(comparison: &Comparison<'_>, modes: &BTreeMap<&str, Mode>, has_since: bool) -> Self {
        let mut effects = Self::default();

        for node in &comparison.new.nodes {
            let Some(old) = comparison.kept(node) else { continue };
            let before = in_effect(old);
            let changed = changed_options(before, &node.facts.initial);
            if changed.is_empty() || comparison.is_reset(node) {
                continue;
            }

            let is_replayed =
                node.facts.replay == Replay::Since && modes.get(node.name.as_str()) == Some(&Mode::Replay);
            if !is_replayed {
                effects.warnings.push(no_effect_yet(node, &changed));
                effects.started_with.insert(node.name.clone(), before.clone());
            } else if !has_since && has_new_start(comparison, node) {
                effects.warnings.push(format!("`{}` is replayed from its new start", node.name));
                effects.new_starts.insert(node.name.clone());
            }
        }
        effects
    }
}

/// Returns `true` if a source's options select another start than the one at which it began.
pub(super) fn has_new_start(comparison: &Comparison<'_>, node: &Node) -> bool {
    comparison.kept(node).map(in_effect).is_some_and(|before| {
        has_other_start(before, &node.facts.initial) && !changed_options(before, &node.facts.initial).is_empty()
    })
}

/// Returns `false` if a rebuild is sure not to honour a source's new start.
pub(super) fn may_start_earlier(old: &Node, node: &Node) -> bool {
    match (in_effect(old).start, node.facts.initial.start) {
        // A source of release 0.4 replays only from where it began.
        (Some(Start::Earliest), _) | (_, Some(Start::Latest | Start::NotLatest)) => false,
        (Some(Start::Time(before)), Some(Start::Time(after))) => after < before,
        (Some(Start::Age(before)), Some(Start::Age(after))) => after > before,
        _ => true,
    }
}

/// Returns the values with which a source started.
fn in_effect(old: &Node) -> &Initial {
    old.started_with.as_ref().unwrap_or(&old.facts.initial)
}

fn has_other_start(before: &Initial, after: &Initial) -> bool {
    match (before.start, after.start) {
        (Some(Start::NotLatest), Some(other)) | (Some(other), Some(Start::NotLatest)) => other == Start::Latest,
        (Some(before), Some(after)) => before != after,
        _ => false,
    }
}

fn changed_options<'a>(before: &'a Initial, after: &'a Initial) -> BTreeSet<&'a str> {
    let (Some(old), Some(new)) = (&before.options, &after.options) else {
        return has_other_start(before, after).then_some("start").into_iter().collect();
    };
    old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)).map(String::as_str).collect()
}

fn no_effect_yet(node: &Node, options: &BTreeSet<&str>) -> String {
    let name = &node.name;
    let options = Vec::from_iter(options.iter().copied()).join("` and `");

    let reset = match named_position(node) {
        Some((option, _)) => format!("--reset {name} with a new `{option}`"),
        None => format!("--reset {name}"),
    };
    let rebuild = if node.facts.replay == Replay::Since { "; --rebuild applies an earlier start" } else { "" };

    format!(
        "the change to `{options}` has no effect yet, because `{name}` continues from its position; {reset} applies \
         it, but empties everything after `{name}`{rebuild}"
    )
}
