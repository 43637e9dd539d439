//! Checks a change for the targets, positions and results that another pipeline or a client already uses.

use squall_control::edit::{PLAN, shared_positions};
use squall_control::{Deployed, Lifecycle, State};
use squall_types::Code;
use squall_types::result::RESULT;

use super::draft::Draft;
use crate::api::fault::{Answer, Fault};
use crate::api::services::read;
use crate::pipelines::options::is_same_source;
use crate::pipelines::source::Source;
use crate::results::{Chains, declared_results};

const POSITION_IN_USE: Code = Code::new(5047);

/// Returns the warnings for what a change begins to share.
///
/// # Errors
/// Refuses a source that is certain to take records from another pipeline.
pub(super) fn check(state: &State, draft: &Draft) -> Answer<Vec<String>> {
    let is_other = |it: &&Deployed| *it.name() != draft.name && !it.is_finished();
    let others: Vec<_> = state.topologies().values().filter(is_other).collect();
    let old = state.topology(&draft.name);

    let mut warnings = targets(&others, old, draft);
    warnings.extend(positions(&others, old, draft)?);
    if let Some(old) = old {
        warnings.extend(removed_results(state, old, draft)?);
    }
    Ok(warnings)
}

fn removed_results(state: &State, old: &Deployed, draft: &Draft) -> Answer<Vec<String>> {
    let name = &draft.name;
    let new = read::topology(&draft.header.description)?;
    let kept = Vec::from_iter(new.components.iter().filter_map(|it| it.config.get(RESULT.key())?["name"].as_str()));

    let readers = Chains::of(state).readers(name.as_str()).join(", ");
    let readers =
        if readers.is_empty() { readers } else { format!("; these pipelines read results of {name}: {readers}") };

    let removed = declared_results(old).into_iter().filter(|result| !kept.contains(&result.as_str()));
    Ok(removed.map(|result| format!("clients can no longer read the result {name}.{result}{readers}")).collect())
}

fn targets(others: &[&Deployed], old: Option<&Deployed>, draft: &Draft) -> Vec<String> {
    let targets_of = |it: &Deployed| Source::of(&it.current().description).map_or_default(|it| it.targets);
    let before = old.map_or_default(targets_of);
    let written: Vec<_> = others.iter().map(|it| (it.name(), targets_of(it))).collect();

    let mut warnings = Vec::new();
    for target in draft.change.targets.iter().filter(|it| !before.contains(*it)) {
        if let Some((other, _)) = written.iter().find(|(_, targets)| targets.contains(target)) {
            let name = &draft.name;
            warnings.push(format!("{other} already writes to {target}; if {name} is a copy of it, rows arrive twice"));
        }
    }
    warnings
}

fn positions(others: &[&Deployed], old: Option<&Deployed>, draft: &Draft) -> Answer<Vec<String>> {
    let new = read::topology(&draft.header.description)?;
    let Some(plan) = PLAN.get(&new.config) else { return Ok(Vec::new()) };

    // An edit must not be refused for a position that the pipeline already has.
    let old_plan = old.and_then(|it| PLAN.get(&it.shape().checked().topology().config));
    let kept = old_plan.map_or_default(|it| shared_positions(&it, &plan));

    let mut warnings = Vec::new();
    for other in others.iter().filter(|it| !matches!(it.lifecycle(), Lifecycle::Killed { .. })) {
        let topology = other.shape().checked().topology();
        let Some(running) = PLAN.get(&topology.config) else { continue };

        for shared in shared_positions(&running, &plan) {
            if kept.iter().any(|it| it.source == shared.source) {
                continue;
            }

            let name = other.name();
            let cause = format!("`{}` of {} has the same `{}` as {name}", shared.source, draft.name, shared.option);
            if is_same_source((&new, &shared.source), (topology, &shared.other)) {
                let cause = format!("{cause}, so each would get only a part of the records");
                let next_step = format!("correct `name`, choose another `{}`, or kill {name} first", shared.option);
                return Err(Fault::new(tonic::Code::FailedPrecondition, POSITION_IN_USE, cause, next_step));
            }
            warnings.push(format!("{cause}; if they read the same server, each gets only a part of the records"));
        }
    }
    Ok(warnings)
}
