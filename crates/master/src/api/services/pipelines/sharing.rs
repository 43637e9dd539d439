//! Checks a change for the targets and positions that another pipeline already uses.

use squall_control::edit::{Clash, Node, PLAN, Plan, Role, clash, shared_positions};
use squall_control::{Deployed, Lifecycle, State};
use squall_types::Code;
use squall_types::topology::Topology;

use super::draft::Draft;
use crate::api::fault::{Answer, Fault};
use crate::api::services::read;
use crate::pipelines::options::Servers;
use crate::pipelines::source::Source;

const POSITION_IN_USE: Code = Code::new(5047);
const TARGET_IN_USE: Code = Code::new(5052);

/// Returns the warnings for what a change begins to share.
///
/// # Errors
/// Fails as [`check_description`] does.
pub(super) fn check(state: &State, draft: &Draft) -> Answer<Vec<String>> {
    let is_other = |it: &&Deployed| *it.name() != draft.name && !it.is_finished();
    let others: Vec<_> = state.topologies().values().filter(is_other).collect();
    let old = state.topology(&draft.name);

    let mut warnings = targets(&others, old, draft);
    warnings.extend(check_description(state, &draft.header.description)?);
    Ok(warnings)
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

/// Checks the positions and targets of a description against those of the running pipelines. Returns the warnings.
///
/// # Errors
/// Refuses a source that is certain to take records from another pipeline, and a sink that is certain to double or
/// overwrite its rows.
pub(in crate::api::services) fn check_description(state: &State, description: &str) -> Answer<Vec<String>> {
    // An invalid description is refused later, with a better message.
    let Some(new) = read::topology(description).ok().and_then(|it| Version::of(&it)) else { return Ok(Vec::new()) };

    // An edit must not be refused for what the pipeline already shares.
    let mut old = Plan::default();
    let mut others = Vec::new();
    for deployed in state.topologies().values().filter(|it| !matches!(it.lifecycle(), Lifecycle::Killed { .. })) {
        match Version::of(deployed.shape().checked().topology()) {
            Some(version) if version.name == new.name => old = version.plan,
            Some(version) if !deployed.is_finished() => others.push(version),
            _ => {}
        }
    }

    let mut warnings = Vec::new();
    for other in &others {
        warnings.extend(check_positions(&old, &new, other)?);
        check_sinks(&old, &new, other)?;
    }
    Ok(warnings)
}

/// The parts of a pipeline that are compared.
struct Version {
    name: String,
    plan: Plan,
    servers: Servers,
}

impl Version {
    fn of(topology: &Topology) -> Option<Self> {
        let plan = PLAN.get(&topology.config)?;
        Some(Self { name: topology.name.to_string(), plan, servers: Servers::of(topology) })
    }

    fn node(&self, name: &str) -> Option<&Node> {
        self.plan.nodes.iter().find(|node| node.name == name)
    }
}

fn check_positions(old: &Plan, new: &Version, other: &Version) -> Answer<Vec<String>> {
    let kept = shared_positions(old, &new.plan);
    let name = &other.name;

    let mut warnings = Vec::new();
    for shared in shared_positions(&other.plan, &new.plan) {
        if kept.iter().any(|it| it.source == shared.source) {
            continue;
        }

        let cause = format!("`{}` of {} has the same `{}` as {name}", shared.source, new.name, shared.option);
        let sources = new.node(&shared.source).zip(other.node(&shared.other));
        if sources.is_some_and(|(own, theirs)| new.servers.is_same(own, &other.servers, theirs)) {
            let cause = format!("{cause}, so each would get only a part of the records");
            let next_step = format!("correct `name`, choose another `{}`, or kill {name} first", shared.option);
            return Err(Fault::new(tonic::Code::FailedPrecondition, POSITION_IN_USE, cause, next_step));
        }
        warnings.push(format!("{cause}; if they read the same server, each gets only a part of the records"));
    }
    Ok(warnings)
}

fn check_sinks(old: &Plan, new: &Version, other: &Version) -> Answer<()> {
    let is_kept = |sink: &Node| old.nodes.iter().any(|it| it.role == Role::Sink && it.target == sink.target);
    let is_checked = |node: &&Node| node.role == Role::Sink && !is_kept(node) && !new.servers.shares_target(node);
    let is_same_server = |own: &Node, theirs: &Node| new.servers.is_same(own, &other.servers, theirs);

    for sink in new.plan.nodes.iter().filter(is_checked) {
        let with = |theirs| clash((&new.plan, sink), (&other.plan, theirs), is_same_server);
        let harm = match other.plan.nodes.iter().find_map(with) {
            Some(Clash::File) => "and a single file can have only one writer",
            Some(Clash::Doubles) => "with the same rows, so they would arrive twice",
            Some(Clash::Overwrites) => "from the same input, so each would overwrite the other's keys",
            None => continue,
        };

        let name = &other.name;
        let target = sink.target.as_deref().unwrap_or_default();
        let cause = format!("{name} already writes to {} {target}, {harm}", sink.kind);
        let next_step = format!(
            "correct `name`, choose another target, or kill {name} first; to write it from both, give `{}` \
             shared_target = true",
            sink.name
        );
        return Err(Fault::new(tonic::Code::FailedPrecondition, TARGET_IN_USE, cause, next_step));
    }
    Ok(())
}
