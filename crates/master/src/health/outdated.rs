//! Names the results that an earlier revision of SQL computes.
//!
//! These are notes and not issues, so that an upgrade does not turn a cluster amber.

use squall_control::{Deployed, State};
use squall_types::topology::settings::PLAN;

/// Returns the notes of all pipelines. Expressions are part of a pipeline's text, so they need `shows_text`.
pub(crate) fn notes(state: &State, shows_text: bool) -> Vec<String> {
    state.topologies().values().flat_map(|topology| notes_of(topology, shows_text)).collect()
}

fn notes_of(topology: &Deployed, shows_text: bool) -> Vec<String> {
    let name = topology.name();
    let plan = topology.shape().checked().topology().config.get(PLAN.key());
    let Some(warnings) = plan.and_then(|plan| plan["outdated"].as_array()) else { return Vec::new() };

    if !shows_text {
        return vec![format!("{name} keeps the SQL rules of release 0.3 for its state; a rebuild corrects that")];
    }

    let warnings = warnings.iter().filter_map(|warning| warning.as_str());
    warnings.map(|warning| format!("{name}: {}", warning.replace(char::is_control, " "))).collect()
}
