//! Converts domain types to protobuf messages.

pub(crate) mod link;
pub(crate) mod settings;
pub(crate) mod usage;

use std::collections::BTreeSet;

use squall_control::leader::{SlotReport, SlotReports, SlotState};
use squall_control::{
    Audit, Deployed, Event, EventKind, Lifecycle, Options, Origin, Outcome, Reply, Stage, StandbyVersion, State,
    Unplaced, Version,
};
use squall_daemon::redact::Redaction;
use squall_proto::v1;
use squall_types::cluster::{ExecutorId, Role, SlotId, TopologyName, UnixMillis};
use squall_types::codes;

use crate::health::issues::{failing, is_down_everywhere, topology_of, without_program};
pub(crate) use link::slot;

/// Converts a count to the width of its protobuf field, saturating.
pub(crate) fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

pub(crate) fn millis(at: Option<UnixMillis>) -> u64 {
    at.map_or(0, UnixMillis::get)
}

pub(crate) fn applied(outcome: &Outcome) -> v1::Applied {
    v1::Applied { revision: outcome.revision.get(), repeated: outcome.repeated }
}

/// Returns the version that a submission or rollback created, or 0.
pub(crate) fn version(outcome: &Outcome) -> u64 {
    match outcome.reply {
        Ok(Reply::Version(version)) => version.get(),
        Ok(Reply::Done | Reply::StopsAt(_) | Reply::Epoch(_)) | Err(_) => 0,
    }
}

/// Reports an unplaced executor as a health issue.
pub(crate) fn unplaced(topology: &Deployed, executor: ExecutorId, reason: &Unplaced) -> v1::Concern {
    let text = reason.to_string();
    let (cause, next_step) = text.split_once("; ").unwrap_or((&text, ""));
    v1::Concern {
        health: v1::Health::Amber.into(),
        subject: format!("executor {}/{}{executor}", topology.name(), component(topology, executor)),
        code: codes::UNPLACED.to_string(),
        cause: cause.to_owned(),
        next_step: next_step.to_owned(),
        ..v1::Concern::default()
    }
}

/// Returns the name of an executor's component, or an empty string if the topology no longer has the executor.
pub(crate) fn component(topology: &Deployed, executor: ExecutorId) -> String {
    let shape = topology.shape();
    shape.executors().get(&executor).map_or_else(String::new, |index| shape.checked().component(*index).id.to_string())
}

/// Returns all executors of a topology, each with its slot or the reason why it has none.
pub(crate) fn executors(topology: &Deployed) -> Vec<v1::Executor> {
    topology.shape().executors().keys().map(|id| executor(topology, *id)).collect()
}

pub(crate) fn executor(topology: &Deployed, id: ExecutorId) -> v1::Executor {
    let assignment = topology.assignment();
    v1::Executor {
        component: component(topology, id),
        first_task: id.first.get().into(),
        last_task: id.last.get().into(),
        slot: assignment.and_then(|it| it.places.get(&id)).map(slot),
        reason: assignment.and_then(|it| it.unplaced.get(&id)).map(|reason| unplaced(topology, id, reason)),
    }
}

/// Returns the executors that are still unplaced.
pub(crate) fn unplaced_executors(topology: &Deployed) -> Vec<v1::Executor> {
    executors(topology).into_iter().filter(|executor| executor.slot.is_none() && topology.needs_slots()).collect()
}

/// Summarises a topology. Without reports, its health depends only on its placement.
pub(crate) fn summary(topology: &Deployed, reported: &SlotReports) -> v1::TopologySummary {
    let state = match lifecycle(topology.lifecycle()).0 {
        v1::TopologyState::Active | v1::TopologyState::Inactive if topology.is_finished() => {
            v1::TopologyState::Finished
        }
        state => state,
    };
    let current = topology.current();
    let workers: BTreeSet<_> = topology.slots().map(|slot| &slot.worker).collect();
    let shape = topology.shape();
    let placed = topology.assignment().map_or(0, |it| it.places.len());
    v1::TopologySummary {
        name: topology.name().to_string(),
        state: state.into(),
        version: current.version.get(),
        revision: topology.revision().get(),
        components: count(shape.checked().components().len()),
        executors: count(shape.executors().len()),
        tasks: shape.checked().task_count().into(),
        placed: count(placed),
        workers: count(workers.len()),
        health: health(topology, reported).into(),
        submitted_at_ms: current.submitted_at.get(),
        submitted_by: current.submitted_by.as_ref().map_or_else(String::new, ToString::to_string),
        release: release(topology),
        group: shape.origin().map_or_default(|origin| origin.group.clone()),
        has_text: shape.origin().is_some_and(|origin| origin.has_text),
        usage: None,
        idle: false,
    }
}

/// Returns the release that runs a pipeline, or an empty string for another program.
pub(crate) fn release(topology: &Deployed) -> String {
    release_of(topology.shape().origin(), topology)
}

fn release_of(origin: Option<&Origin>, topology: &Deployed) -> String {
    let is_pipeline = squall_types::topology::settings::PIPELINE.is_set(&topology.shape().checked().topology().config);
    origin.map_or(if is_pipeline { "0.3 or older" } else { "" }, |origin| &origin.release).to_owned()
}

/// Lowers a topology's health to that of its worst issue.
pub(crate) fn with_issues(mut summary: v1::TopologySummary, concerns: &[v1::Concern]) -> v1::TopologySummary {
    let own = concerns.iter().filter(|concern| topology_of(concern) == Some(&summary.name)).map(v1::Concern::health);
    summary.health = own.chain([summary.health()]).max().unwrap_or_default().into();
    summary
}

fn health(topology: &Deployed, reported: &SlotReports) -> v1::Health {
    let placed = topology.assignment().map_or(0, |it| it.places.len());
    let slots: BTreeSet<_> = topology.slots().collect();
    let reports: Vec<_> = slots.into_iter().filter_map(|slot| reported.of_version(slot, topology)).collect();
    let is_well = reports.iter().all(|report| report.is_running() && !report.is_failing());
    match placed {
        0 if topology.is_restored() => v1::Health::Amber,
        0 if topology.is_finished() => v1::Health::Green,
        0 => v1::Health::Red,
        _ if is_down_everywhere(topology, reported) || without_program(topology).is_some() => v1::Health::Red,
        all if all >= topology.shape().executors().len() && is_well => v1::Health::Green,
        _ => v1::Health::Amber,
    }
}

/// Returns the status of each of a topology's slots.
pub(crate) fn slots(topology: &Deployed, reported: &SlotReports) -> Vec<v1::SlotStatus> {
    let places: BTreeSet<_> = topology.slots().collect();
    places.into_iter().map(|slot| status(slot, reported.of_version(slot, topology))).collect()
}

/// Describes the state of a slot's process.
pub(crate) fn process(report: &SlotReport) -> String {
    let state = match report.state {
        SlotState::Running => "its process is running",
        SlotState::Starting => "its process is starting",
        SlotState::Stopping => "its process is stopping",
        SlotState::Waiting | SlotState::Exited => "its process is not running",
        SlotState::Kept => "a process from an earlier cluster epoch occupies the slot",
        SlotState::Unknown => "its process is in a state unknown to this release",
    };
    if report.text.is_empty() { state.to_owned() } else { format!("{state}: {}", report.text.replace('\n', " | ")) }
}

fn status(slot: &SlotId, report: Option<&SlotReport>) -> v1::SlotStatus {
    let slot = Some(self::slot(slot));
    let Some(report) = report else { return v1::SlotStatus { slot, ..v1::SlotStatus::default() } };
    v1::SlotStatus {
        slot,
        state: link::slot_state(report.state).into(),
        address: report.address.clone(),
        incarnation: report.incarnation,
        pid: report.pid,
        failures: report.failures.max(report.failed_generations),
        assignment_version: report.assignment_version.get(),
        text: report.text.clone(),
        usage: None,
    }
}

pub(crate) fn topology(topology: &Deployed, reported: &SlotReports, redaction: Redaction) -> v1::Topology {
    let current = topology.current();
    let (_, stops_at) = lifecycle(topology.lifecycle());
    let executors = executors(topology);
    let places: BTreeSet<_> = topology.slots().collect();
    v1::Topology {
        summary: Some(summary(topology, reported)),
        description: settings::description(current, redaction),
        package: package(current),
        config: settings::overrides(current, redaction),
        assignment_version: topology.assignment().map_or(0, |it| it.version.get()),
        concerns: without_program(topology)
            .into_iter()
            .chain(places.into_iter().filter_map(|slot| failing(slot, topology, reported)))
            .chain(executors.iter().filter_map(|executor| executor.reason.clone()))
            .collect(),
        executors,
        stops_at_ms: millis(stops_at),
        options: Some(options(topology.options(), topology.lifecycle())),
        parallelism: topology.parallelism().iter().map(|(id, spread)| (id.to_string(), spread.executors)).collect(),
        slots: slots(topology, reported),
        stale: false,
        beside: None,
        moving: false,
        unapplied: Vec::new(),
        guarantees: settings::guarantees(topology),
        scaling: None,
        log_level: String::new(),
        opening: Vec::new(),
        unproven: Vec::new(),
        rebuilding: false,
        sql_revision: settings::sql_revision(topology),
        implies_results: settings::implies_results(topology),
    }
}

/// Returns `true` if a migration is in progress, or the topology is waiting for a plan.
pub(crate) fn is_moving(state: &State, name: &TopologyName) -> bool {
    let is_to = |it: &Deployed| !it.is_assignment_current() || it.evenly_since().is_some();
    state.migration(name).is_some() || state.topology(name).filter(|it| !it.is_restored()).is_some_and(is_to)
}

/// Describes a topology's standby version.
pub(crate) fn standby(standby: &StandbyVersion, reported: &SlotReports) -> v1::Beside {
    use v1::beside::Stage as Shown;
    let stage = match standby.stage() {
        Stage::Prepare => Shown::Prepare,
        Stage::Drain => Shown::Drain,
        Stage::Transfer => Shown::Hand,
        Stage::Wait => Shown::Wait,
        Stage::Return => Shown::Return,
    };
    let ends_at = (standby.stage() == Stage::Wait).then(|| standby.since_at().plus(standby.standby_period()));
    v1::Beside {
        version: standby.other().current().version.get(),
        stage: stage.into(),
        since_ms: standby.since_at().get(),
        ends_at_ms: millis(ends_at),
        executors: executors(standby.other()),
        slots: slots(standby.other(), reported),
        on_trial: false,
        shadow: None,
    }
}

pub(crate) fn options(options: &Options, lifecycle: Lifecycle) -> v1::SubmitOptions {
    v1::SubmitOptions {
        inactive: lifecycle == Lifecycle::Inactive,
        update: false,
        max_slots: options.max_slots.unwrap_or(0),
        anti_affinity: options.anti_affinity.iter().map(ToString::to_string).collect(),
        hard_memory: options.hard_memory,
        hard_cpu: options.hard_cpu,
        in_place: false,
        keep_old_ms: None,
        reset_parallelism: false,
        reset: Vec::new(),
        rebuild: None,
        delete_stale: false,
        from_now_on: false,
        start_empty: false,
    }
}

fn package(version: &Version) -> String {
    version.package.map_or_else(String::new, |id| id.to_string())
}

fn lifecycle(lifecycle: Lifecycle) -> (v1::TopologyState, Option<UnixMillis>) {
    match lifecycle {
        Lifecycle::Active => (v1::TopologyState::Active, None),
        Lifecycle::Inactive => (v1::TopologyState::Inactive, None),
        Lifecycle::Restored => (v1::TopologyState::Restored, None),
        Lifecycle::Killed { stops_at } => (v1::TopologyState::Killed, Some(stops_at)),
    }
}

/// Lists a topology's versions, with the description of version `described`.
pub(crate) fn versions(topology: &Deployed, described: u64, redaction: Redaction) -> v1::VersionsResponse {
    let current = topology.current().version;
    let is_described = |it: &Version| it.version.get() == described;
    let version = |it: &Version| v1::TopologyVersion {
        version: it.version.get(),
        revision: it.revision.get(),
        package: package(it),
        submitted_at_ms: it.submitted_at.get(),
        submitted_by: it.submitted_by.as_ref().map_or_else(String::new, ToString::to_string),
        current: it.version == current,
        release: release_of(Origin::of(&it.description).as_ref(), topology),
        description: if is_described(it) { settings::description(it, redaction) } else { String::new() },
        config: if is_described(it) { settings::overrides(it, redaction) } else { Default::default() },
    };
    v1::VersionsResponse { versions: topology.versions().map(version).collect(), stale: false }
}

/// Converts an event. Its text quotes no rows unless the caller `sees_rows`.
pub(crate) fn event(state: &State, event: &Event, sees_rows: bool) -> v1::Event {
    let text = match &event.what {
        // The event holds only a Raft id, so add the master's name.
        EventKind::Audited(Audit::LeadershipTransferred { to }) => {
            let name = state.members().get(to).map(|member| &member.membership.name);
            name.map_or_else(|| event.text(), |name| format!("leadership was transferred to {name}"))
        }
        _ if sees_rows => event.text(),
        _ => event.redacted_text(),
    };
    v1::Event {
        revision: event.revision.get(),
        at_ms: event.at.get(),
        kind: event.kind().to_owned(),
        subject: event.subject().to_string(),
        text,
        actor: event.actor.as_ref().map_or_else(String::new, ToString::to_string),
        origin: event.origin.as_ref().map_or_else(String::new, ToString::to_string),
        request_id: event.request.map_or_else(String::new, |id| id.to_string()),
    }
}

pub(crate) fn role(role: Role) -> v1::TokenRole {
    match role {
        Role::Read => v1::TokenRole::Read,
        Role::Operate => v1::TokenRole::Operate,
        Role::Admin => v1::TokenRole::Admin,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{History, blob, slot, topology, worker};

    #[test]
    fn a_topology_is_green_only_if_its_processes_are_running() {
        let mut history = History::new(1);
        (1..=2).for_each(|number| history.registers(&format!("w{number}"), 1, "w:7500"));
        history.stores(blob(1), &[1]);
        history.submits("words", Some(blob(1)));
        history.assigns("words", &[slot("w1", 0), slot("w2", 0)]);
        let words = history.state.topology(&topology("words")).unwrap();
        let seen = |first: (SlotState, u32), second: (SlotState, u32)| {
            let mut reported = SlotReports::default();
            for (name, (state, failures)) in [("w1", first), ("w2", second)] {
                let report = SlotReport {
                    state,
                    failures,
                    text: "exit code 2".to_owned(),
                    ..crate::testing::running(0, "words")
                };
                reported.update(&worker(name), &[report]);
            }
            let concerns = super::topology(words, &reported, Redaction::LikelySecrets).concerns;
            (health(words, &reported), concerns.into_iter().map(|it| it.cause).collect::<Vec<_>>())
        };
        use SlotState::{Running, Starting, Waiting};
        assert_eq!(health(words, &SlotReports::default()), v1::Health::Green, "nothing is known against it");
        assert_eq!(seen((Running, 0), (Running, 1)), (v1::Health::Green, vec![]));
        assert_eq!(seen((Running, 0), (Starting, 0)), (v1::Health::Amber, vec![]));
        let (loops, cause) = ((Waiting, 3), |name| format!("slot {name}/0: exit code 2"));
        assert_eq!(seen((Running, 0), loops), (v1::Health::Amber, vec![cause("w2")]));
        assert_eq!(seen(loops, loops), (v1::Health::Red, vec![cause("w1"), cause("w2")]));
    }
}
