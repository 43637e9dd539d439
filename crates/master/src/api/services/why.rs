//! Explains a topology's health and the placement of its executors.

use std::collections::BTreeSet;

use squall_control::leader::planning;
use squall_control::plan::{self, Candidate, Explanation, Refused, WorkerStatus};
use squall_control::{Deployed, Lifecycle};
use squall_proto::v1;
use squall_types::cluster::{ExecutorId, TopologyName, UnixMillis};
use squall_types::nearest;

use crate::api::convert;
use crate::api::fault::{Answer, Fault};
use crate::health::issues::topology_of;
use crate::health::{ClusterSnapshot, components};
use crate::soft_state::Flows;

/// Explains a topology's issues and the placement of `wanted`: an executor such as `count[3 5]`, a component, or all.
pub(crate) fn why(
    snapshot: &ClusterSnapshot<'_>,
    name: &TopologyName,
    wanted: &str,
    now: UnixMillis,
    flows: &Flows,
    sees_rows: bool,
) -> Answer<v1::WhyResponse> {
    let topology = snapshot.state.topology(name).ok_or_else(|| Fault::from(snapshot.state.unknown_topology(name)))?;
    let asked = |id: &ExecutorId| {
        let component = convert::component(topology, *id);
        wanted.is_empty() || wanted == component || wanted == format!("{component}{id}") || wanted == id.to_string()
    };
    let ids: Vec<_> = topology.shape().executors().keys().copied().filter(asked).collect();
    if ids.is_empty() {
        return Err(unknown_executor(topology, wanted));
    }
    let executors = ids.iter().map(|id| convert::executor(topology, *id)).collect();
    if topology.is_restored() {
        let lines = vec![lifecycle(topology)];
        return Ok(v1::WhyResponse { executors, lines, stale: snapshot.stale, ..Default::default() });
    }
    if topology.is_finished() {
        let line =
            format!("{name}@{} has finished: its input has ended, so it needs no slots", topology.current().version);
        return Ok(v1::WhyResponse { executors, lines: vec![line], stale: snapshot.stale, ..Default::default() });
    }
    let mut lines = vec![lifecycle(topology)];
    lines.extend(issues(snapshot, name));
    lines.extend(decision(topology));
    let explained = match ids[..] {
        [id] => explain(snapshot, name, id, now),
        _ => None,
    };
    lines.extend(failing(snapshot, topology, &ids));
    match (&explained, &ids[..]) {
        (Some(explained), [id]) => {
            let executor = format!("{}{id}", convert::component(topology, *id));
            lines.push(format!("{executor}: {}", explained.verdict()));
            lines.extend(explained.unit.iter().map(|unit| format!("{executor}: {unit}")));
        }
        (None, [id]) => lines.push(line(snapshot, topology, *id)),
        _ => lines.extend(unavailable_workers(snapshot, topology, &ids)),
    }
    lines.extend(snapshot.view.into_iter().flat_map(|view| components::explain(snapshot.state, view, name)));
    lines.extend(flows.waits());
    let scaling = snapshot.view.map(|view| super::scaling::describe(snapshot.state, view, topology, sees_rows));
    let scaling = scaling.filter(|it| !it.ranges.is_empty() || !it.advice.is_empty());
    let considered = explained.map_or_default(candidates_to_proto);
    Ok(v1::WhyResponse { executors, lines, stale: snapshot.stale, considered, scaling })
}

/// Lists a topology's health issues, each with its consequences and its next step. A cause may be a worker's issue.
fn issues(snapshot: &ClusterSnapshot<'_>, name: &TopologyName) -> Vec<String> {
    let (concerns, mut lines) = (snapshot.concerns(), Vec::new());
    let is_own = |it: &&v1::Concern| topology_of(it) == Some(name.as_str());
    for group in concerns.chunk_by(|_, next| next.consequence).filter(|group| group.iter().any(|it| is_own(&it))) {
        let (cause, color) = (&group[0], if group[0].health() == v1::Health::Red { "red" } else { "amber" });
        let subject = if cause.subject.starts_with("worker ") { format!("{}: ", cause.subject) } else { String::new() };
        lines.push(format!("{color}: {subject}{} [{}]", cause.cause.replace('\n', " | "), cause.code));
        lines.push(format!("  next: {}", cause.next_step));
        let consequences = group[1..].iter().filter(is_own);
        lines.extend(consequences.map(|it| format!("  as a result: {} [{}]", it.cause.replace('\n', " | "), it.code)));
    }
    lines
}

fn unknown_executor(topology: &Deployed, wanted: &str) -> Fault {
    let shape = topology.shape();
    let components = shape.checked().components().iter().map(|it| it.id.as_str());
    let executors: Vec<_> =
        shape.executors().keys().map(|id| format!("{}{id}", convert::component(topology, *id))).collect();
    let suggestion = nearest(wanted, components.chain(executors.iter().map(String::as_str)));
    let suggestion = suggestion.map_or_else(String::new, |near| format!("; did you mean {near}?"));
    let cause = format!("topology {} has no executor or component {wanted:?}{suggestion}", topology.name());
    let next_step = "name a component, or an executor as `squall describe` lists it, such as count[3 5]";
    Fault::new(tonic::Code::NotFound, squall_types::codes::NO_SUCH_COMPONENT, cause, next_step)
}

/// Returns the planner's explanation for one executor, or `None` if this master is not the leader.
fn explain(
    snapshot: &ClusterSnapshot<'_>,
    name: &TopologyName,
    id: ExecutorId,
    now: UnixMillis,
) -> Option<Explanation> {
    plan::explain(&planning::input(snapshot.state, &snapshot.view?.workers, now), name, id)
}

fn candidates_to_proto(explained: Explanation) -> Vec<v1::Considered> {
    let Explanation { at, candidates, refused, .. } = explained;
    let candidate = |it: Candidate| v1::Considered {
        worker: it.slot.worker.to_string(),
        slot: Some(convert::slot(&it.slot)),
        opens: it.opens,
        here: at.as_ref() == Some(&it.slot),
        reason: it.behind.map_or_else(String::new, |behind| behind.to_string()),
    };
    let refused = refused.into_iter().map(|Refused { worker, why }| v1::Considered {
        here: at.as_ref().is_some_and(|at| at.worker == worker),
        worker: worker.to_string(),
        reason: why.to_string(),
        ..v1::Considered::default()
    });
    candidates.into_iter().map(candidate).chain(refused).collect()
}

fn lifecycle(topology: &Deployed) -> String {
    let (name, version) = (topology.name(), topology.current().version);
    match topology.lifecycle() {
        Lifecycle::Active => format!("{name}@{version} is active and should be running"),
        Lifecycle::Inactive => format!("{name}@{version} is inactive: it keeps its slots, and its spouts are paused"),
        Lifecycle::Restored => format!("{name}@{version} was restored, and gets no slots until it is activated"),
        Lifecycle::Killed { stops_at } => {
            format!("{name}@{version} was killed: it keeps its slots until {}", stops_at.utc())
        }
    }
}

fn decision(topology: &Deployed) -> Option<String> {
    let assignment = topology.assignment()?;
    let (version, parent) = (assignment.version, assignment.parent);
    Some(format!(
        "assignment {version}, derived from {parent}, is in effect: executors keep their slots where possible"
    ))
}

/// Describes the workers of these executors that accept no work, one line each.
fn unavailable_workers(snapshot: &ClusterSnapshot<'_>, topology: &Deployed, ids: &[ExecutorId]) -> Vec<String> {
    let (Some(view), Some(assignment)) = (snapshot.view, topology.assignment()) else { return Vec::new() };
    let workers: BTreeSet<_> = ids.iter().filter_map(|id| assignment.places.get(id)).map(|slot| &slot.worker).collect();
    let status = |worker| Some((worker, view.workers.get(worker)?.status));
    let unavailable_workers =
        workers.into_iter().filter_map(status).filter(|(_, status)| *status != WorkerStatus::Open);
    unavailable_workers.map(|(worker, status)| format!("{worker} {}", status.describe())).collect()
}

/// Describes the processes of these executors that are not running or have failed, one line each.
fn failing(snapshot: &ClusterSnapshot<'_>, topology: &Deployed, ids: &[ExecutorId]) -> Vec<String> {
    let (Some(view), Some(assignment)) = (snapshot.view, topology.assignment()) else { return Vec::new() };
    let slots: BTreeSet<_> = ids.iter().filter_map(|id| assignment.places.get(id)).collect();
    let reports = slots.into_iter().filter_map(|slot| Some((slot, view.reported.of(slot, topology.name())?)));
    let failing = reports.filter(|(_, report)| report.failures > 0 || !report.is_running());
    failing.map(|(slot, report)| format!("slot {slot}: {}", convert::process(report))).collect()
}

fn line(snapshot: &ClusterSnapshot<'_>, topology: &Deployed, id: ExecutorId) -> String {
    let component = convert::component(topology, id);
    let Some(assignment) = topology.assignment() else {
        return format!("{component}{id}: not assigned yet; the leader plans within a second");
    };
    if let Some(reason) = assignment.unplaced.get(&id) {
        return format!("{component}{id}: unplaced: {reason}");
    }
    let Some(slot) = assignment.places.get(&id) else {
        return format!("{component}{id}: added after the current assignment; the leader plans within a second");
    };
    let status = snapshot
        .view
        .and_then(|view| view.workers.get(&slot.worker))
        .map_or("", |worker_view| worker_view.status.describe());
    let worker = if status.is_empty() { String::new() } else { format!("; that worker {status}") };
    format!("{component}{id}: placed in slot {slot}{worker}")
}
