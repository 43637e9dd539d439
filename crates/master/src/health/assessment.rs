//! Evaluates metrics and health issues for the leader's decisions.

use squall_control::leader::{Assessment, Assessments};
use squall_control::{Deployed, State};
use squall_types::cluster::{TopologyName, UnixMillis};

use super::{opening, trial, uncommitted};
use crate::soft_state::View;

/// Assesses the named topologies.
pub(crate) fn assess(state: &State, view: &View, names: &[TopologyName], now: UnixMillis) -> Assessments {
    let assess = |topology: &Deployed| {
        let name = topology.name();
        let has_problem = view.components.iter().any(|it| it.problem.is_some() && it.topology == name.as_str());
        let assessment = Assessment {
            verdict: trial::judge(state, view, name, now),
            opening: opening::of_update(state, view, topology),
            secrets: opening::of_secrets(state, view, topology),
            may_reject_more: trial::may_reject_more(state, view, topology),
            may_have_uncommitted_output: uncommitted::delays_removal(state, view, topology),
            has_problem: has_problem || uncommitted::kept_output(view, topology).is_some(),
        };
        (name.clone(), assessment)
    };
    names.iter().filter_map(|name| state.topology(name)).map(assess).collect()
}
