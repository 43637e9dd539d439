//! Names the pipelines that stay without checkpoints, because their sinks may lack the rights to commit exactly once.
//!
//! These are notes and not issues, so that an upgrade does not turn a cluster amber.

use squall_control::edit::PLAN;
use squall_control::{Deployed, State};

/// Returns a note for each pipeline whose file has not chosen yet.
pub(crate) fn notes(state: &State) -> Vec<String> {
    state.topologies().values().filter_map(note).collect()
}

fn note(topology: &Deployed) -> Option<String> {
    if topology.has_checkpoints() || !PLAN.get(&topology.shape().checked().topology().config)?.keeps_old_default {
        return None;
    }

    Some(format!(
        "{} has run without checkpoints and stays so, and a crash can repeat rows; add [checkpoints] once its sinks may \
         use transactions or their table of commits, or set enabled = false in that section",
        topology.name()
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::History;

    #[test]
    fn only_a_pipeline_that_has_not_chosen_is_named() {
        for (plan, count) in
            [(json!({ "keeps_old_default": true }), 1), (json!({ "has_new_default": true }), 0), (json!({}), 0)]
        {
            let mut history = History::new(1);
            history.submits_edited("words", None, &[], |description| description["config"][PLAN.key()] = plan.clone());

            assert_eq!(notes(&history.state).len(), count, "{plan}");
        }
    }
}
