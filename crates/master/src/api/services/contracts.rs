//! Refuses the changes after which a pipeline could not read the result of another.

use squall_control::{Deployed, Lifecycle, State};
use squall_proto::contract::to_declared;
use squall_proto::v1::{self, plan_request::What};
use squall_types::Code;
use squall_types::cluster::TopologyName;
use squall_types::contract::{self, ResultCatalog, ResultRead, ResultSchemas};
use squall_types::topology::Topology;

use super::pipeline_input::latest;
use super::{read, upgrade};
use crate::api::fault::{Answer, Fault};
use crate::results::Chains;

const BREAKS_READERS: Code = Code::new(5054);
const UNREADABLE_RESULT: Code = Code::new(9024);

/// The other changes of the command that makes an edit.
#[derive(Clone, Copy, Default)]
pub(super) struct Together<'a> {
    /// The results of the pipelines that change before it.
    pub planned: &'a [v1::PipelineResults],
    /// The pipelines that change or end after it.
    pub next: &'a [String],
    /// Whether a reader may wait for a pipeline that does not exist yet.
    pub may_wait: bool,
}

impl<'a> Together<'a> {
    pub(super) fn of(request: &'a v1::PipelineRequest) -> Self {
        Self { planned: &request.planned_results, next: &request.changed_next, may_wait: false }
    }
}

fn topology_of(deployed: &Deployed) -> &Topology {
    deployed.shape().checked().topology()
}

/// Returns the newest version of each pipeline that is not killed.
fn pipelines(state: &State) -> impl Iterator<Item = &Deployed> {
    let living = state.topologies().values().filter(|it| !matches!(it.lifecycle(), Lifecycle::Killed { .. }));
    living.filter_map(|it| latest(state, it.name()))
}

/// Returns the results of all pipelines, once the `planned` ones have been applied.
pub(super) fn catalog(state: &State, planned: &[v1::PipelineResults]) -> ResultCatalog {
    let declared = pipelines(state).map(|it| (it.name().to_string(), contract::declared_by(topology_of(it))));
    declared.chain(squall_proto::contract::catalog(planned)).collect()
}

/// Lists the results and the readers of each pipeline.
pub(super) fn list(state: &State) -> Vec<v1::PipelineResults> {
    let chains = Chains::of(state);
    let describe = |(pipeline, results): (String, ResultSchemas)| {
        let readers = chains.readers(&pipeline).into_iter().map(str::to_owned).collect();
        v1::PipelineResults { pipeline, results: to_declared(results), readers }
    };
    catalog(state, &[]).into_iter().map(describe).collect()
}

/// Checks a new version against its readers, and against the results that it reads. Returns the warnings.
pub(super) fn check(state: &State, description: &str, together: Together<'_>) -> Answer<Vec<String>> {
    // An invalid description is refused later, with a better message.
    let Ok(new) = read::topology(description) else { return Ok(Vec::new()) };
    let Ok(name) = new.name.parse::<TopologyName>() else { return Ok(Vec::new()) };

    let mut warnings = check_reads(state, &name, &new, together)?;
    for old in [state.topology(&name), latest(state, &name)].into_iter().flatten() {
        warnings.extend(check_readers(state, old, &new, together.next)?);
    }
    warnings.dedup();
    Ok(warnings)
}

/// Checks a submission that is not part of an `apply`.
pub(super) fn check_submitted(state: &State, description: &str) -> Answer<Vec<String>> {
    check(state, description, Together { may_wait: true, ..Together::default() })
}

/// Checks the version to which a rollback returns against the readers. Returns the warnings.
pub(super) fn check_rollback(state: &State, request: &v1::RollbackRequest) -> Answer<Vec<String>> {
    let (name, to) = read::earlier(request)?;
    let Some(current) = state.topology(&name) else { return Ok(Vec::new()) };

    let is_undo = upgrade::to_undo(state, &name, to, false)?.is_some();
    let earlier = match state.standby(&name).filter(|_| is_undo) {
        // The readers have not seen the new version yet.
        Some(standby) if standby.is_new() => None,
        Some(standby) => Some(standby.other().current()),
        None => current.earlier_version(to).ok(),
    };
    let Some(earlier) = earlier else { return Ok(Vec::new()) };
    check_readers(state, current, &read::topology(&earlier.description)?, &[])
}

/// Checks a previewed change, and returns its effects on other pipelines.
pub(super) fn check_preview(state: &State, what: &What) -> Answer<Vec<String>> {
    match what {
        What::Submit(header) => check_submitted(state, &header.description),
        What::Rollback(request) => check_rollback(state, request),
        What::Kill(name) => {
            let readers = Chains::of(state).readers(name).join(", ");
            let effect = format!("these pipelines read results of {name}, and will turn red: {readers}");
            Ok(Vec::from_iter((!readers.is_empty()).then_some(effect)))
        }
        What::Rebalance(_) | What::Drain(_) => Ok(Vec::new()),
    }
}

/// Returns the lines of a diff for the reads that differ between two versions with the same text.
pub(super) fn diff(old: &Deployed, description: &str) -> String {
    let before = contract::read_by(topology_of(old));
    let reads = read::topology(description).map_or_default(|new| contract::read_by(&new));

    let line = |read: &ResultRead| {
        let columns = Vec::from_iter(read.columns.iter().map(|it| format!("{} {}", it.name, it.data_type)));
        format!("~ {} now has {}, with the key ({})\n", read.name(), columns.join(", "), read.key.join(", "))
    };
    reads.iter().filter(|read| !before.contains(read)).map(line).collect()
}

fn check_reads(state: &State, name: &TopologyName, new: &Topology, together: Together<'_>) -> Answer<Vec<String>> {
    let reads = contract::read_by(new);
    if reads.is_empty() {
        return Ok(Vec::new());
    }

    let before = latest(state, name).map_or_default(|old| contract::read_by(topology_of(old)));
    let current = catalog(state, &[]);
    let planned = squall_proto::contract::catalog(together.planned);

    let mut warnings = Vec::new();
    for read in &reads {
        let pipeline = &read.pipeline;
        // A read that already fails must not block other edits.
        let is_failing = current.get(pipeline).is_none_or(|results| !read.obstacles(results).is_empty());
        if is_failing && before.contains(read) {
            continue;
        }

        let Some(results) = planned.get(pipeline).or_else(|| current.get(pipeline)) else {
            let cause = format!("{name} reads {}, but there is no pipeline {pipeline}", read.name());
            if together.may_wait {
                warnings.push(format!("{cause}; {name} is red until that is deployed"));
                continue;
            }
            let next_step = format!("correct the name, or apply {pipeline} first or in the same command");
            return Err(Fault::new(tonic::Code::FailedPrecondition, UNREADABLE_RESULT, cause, next_step));
        };

        let obstacles = Vec::from_iter(read.obstacles(results).iter().map(ToString::to_string));
        if !obstacles.is_empty() {
            let cause = format!("{name} reads {}, which {}", read.name(), obstacles.join(", and "));
            let next_step = "correct the source; or remove it, and name the result in the query's FROM";
            return Err(Fault::new(tonic::Code::FailedPrecondition, UNREADABLE_RESULT, cause, next_step));
        }
    }
    Ok(warnings)
}

/// Checks that the readers of `old` can read `new`, except for those that change `next`. Returns the warnings.
fn check_readers(state: &State, old: &Deployed, new: &Topology, next: &[String]) -> Answer<Vec<String>> {
    let name = old.name().as_str();
    let before = contract::declared_by(topology_of(old));
    let after = contract::declared_by(new);
    if before == after {
        return Ok(Vec::new());
    }

    let removed = before.keys().filter(|result| !after.contains_key(*result));
    let mut warnings = Vec::from_iter(removed.map(|it| format!("clients can no longer read the result {name}.{it}")));

    let chains = Chains::of(state);
    let mut causes = Vec::new();
    let mut broken = Vec::new();
    for reader in pipelines(state).filter(|it| !next.iter().any(|other| other == it.name().as_str())) {
        let reader_name = reader.name().as_str();
        let mut reads = contract::read_by(topology_of(reader));
        reads.retain(|read| read.pipeline == name);

        if reads.is_empty() && chains.readers(name).contains(&reader_name) && state.standby(reader.name()).is_none() {
            warnings.push(format!(
                "{reader_name} reads results of {name}, but its release does not record which columns; it turns red if \
                 they change"
            ));
        }
        for read in reads {
            let mismatches = Vec::from_iter(read.broken_by(&before, &after).iter().map(ToString::to_string));
            if !mismatches.is_empty() {
                causes.push(format!("{reader_name} reads {}, which then {}", read.name(), mismatches.join(", and ")));
                broken.push(reader_name);
            }
        }
    }
    if broken.is_empty() {
        return Ok(warnings);
    }

    broken.dedup();
    let broken = broken.join(", ");
    let cause = format!("the change to {name} would break other pipelines: {}", causes.join("; "));
    let next_step = format!("adapt {broken}, and pass all the files to one `squall apply`; or kill {broken} first");
    Err(Fault::new(tonic::Code::FailedPrecondition, BREAKS_READERS, cause, next_step))
}
