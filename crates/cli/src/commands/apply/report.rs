//! Shows the changes of `squall apply`.

use serde_json::{Value, json};
use squall_proto::v1;
use squall_proto::v1::pipeline_change::{Action, Edit};

use crate::output::View;

/// The changes of one run.
pub(super) struct Report {
    pub changes: Vec<v1::PipelineChange>,
    pub pruned: Vec<String>,
    /// The pipelines that passed the check, but were refused, failed, were rolled back or did not start in time.
    pub failed: Vec<String>,
    pub is_dry_run: bool,
    /// Whether the run has `--reset`, which the class of an edit does not tell.
    pub has_reset: bool,
}

fn action(change: &v1::PipelineChange) -> &'static str {
    match change.action() {
        Action::Create => "create",
        Action::Update | Action::Unspecified => "update",
        Action::None => "none",
    }
}

impl Report {
    /// Returns the diff of each update, and a line for each other change. With `wide`, also the text of new pipelines.
    pub(super) fn diffs(&self, wide: bool) -> String {
        let mut text = String::new();
        for change in self.changes.iter().filter(|change| change.action() != Action::None) {
            let class = match change.edit() {
                Edit::Unspecified => "",
                _ if change.action() == Action::Create => ": continues from the killed pipeline's checkpoint",
                Edit::SameResults => ": the results stay the same",
                Edit::Rebuild => ": computes its results again",
                Edit::FromNowOn if self.has_reset => ": empties the components that are reset",
                Edit::FromNowOn => ": applies from now on; earlier output stays as it is",
            };
            text += &format!("{} {}{class}\n", action(change), change.name);
            if change.action() == Action::Create && !wide {
                continue;
            }

            let plan = change.plan.clone().unwrap_or_default();
            let states = plan.states.iter().filter(|it| !it.text.is_empty());
            let states = states.map(|it| format!("state of {}: {}", it.component, it.text));
            let costs = plan.costs.iter().map(|cost| format!("cost: {cost}"));
            for line in change.diff.lines().map(str::to_owned).chain(states).chain(costs) {
                let is_unsafe = |letter: char| letter.is_control() || squall_types::is_bidi_control(letter);
                text += &format!("  {}\n", line.replace(is_unsafe, " "));
            }
        }

        text.extend(self.pruned.iter().map(|name| format!("remove {name}, with its state\n")));
        text
    }
}

impl View for Report {
    fn text(&self, _: bool) -> String {
        let succeeded = || self.changes.iter().filter(|change| !self.failed.contains(&change.name));
        let count = |action| succeeded().filter(|change| change.action() == action).count();
        let [created, updated, unchanged] = [Action::Create, Action::Update, Action::None].map(count);
        let removed = self.pruned.len();
        let failed = match self.failed.len() {
            0 => String::new(),
            count => format!(", {count} failed or timed out"),
        };

        if self.is_dry_run {
            format!("dry run: {created} to create, {updated} to update, {removed} to remove, {unchanged} unchanged\n")
        } else {
            format!("{created} created, {updated} updated, {removed} removed, {unchanged} unchanged{failed}\n")
        }
    }

    fn json(&self) -> Value {
        let pipeline = |it: &v1::PipelineChange| {
            let edit = match it.edit() {
                Edit::Unspecified => None,
                Edit::SameResults => Some("same-results"),
                Edit::FromNowOn if self.has_reset => Some("reset"),
                Edit::FromNowOn => Some("from-now-on"),
                Edit::Rebuild => Some("rebuild"),
            };
            json!({
                "name": it.name, "action": action(it), "edit": edit, "diff": it.diff, "version": it.version,
                "release": it.release, "warnings": it.warnings,
            })
        };
        let pipelines: Vec<_> = self.changes.iter().map(pipeline).collect();
        json!({ "pipelines": pipelines, "removed": self.pruned, "dry_run": self.is_dry_run })
    }
}
