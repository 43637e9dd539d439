//! Decides whether removing a topology could lose output that is only in its checkpoints.

use squall_control::leader::SlotReport;
use squall_control::{Deployed, State};
use squall_proto::v1;
use squall_types::Code;
use squall_types::cluster::SlotId;
use squall_types::cluster::checkpoint_files::{LOCATION_KEY, OUTPUT_COMMITTED};
use squall_types::topology::Kind;

use super::components::printable;
use crate::api::fault::Fault;
use crate::health::issues::red;
use crate::soft_state::View;

/// The error code for a kill that would lose output.
const UNCOMMITTED: Code = Code::new(2923);
/// The error code for a topology whose coordinator keeps the output of a removed sink.
const OUTPUT_KEPT: Code = Code::new(2948);

/// The reason why a topology cannot commit the output in its checkpoints now.
pub(crate) struct Uncommitted {
    cause: String,
    next_step: String,
}

impl Uncommitted {
    /// Returns `None` if the topology has no checkpoint, or nothing is known to block its commits.
    pub(crate) fn of(state: &State, view: &View, topology: &Deployed) -> Option<Self> {
        let name = topology.name();
        if !may_have_output(state, topology) || has_no_checkpoint(view, topology) || waits_for_room(view, topology) {
            return None;
        }
        let blocker = blocker(state, view, topology)?;
        Some(Self {
            cause: format!("killing {name} could lose output that its sinks have not committed: {blocker}"),
            next_step: format!(
                "fix the cause and wait until squall status is green, or discard the output with squall kill {name} \
                 --after 0s"
            ),
        })
    }

    /// Converts the reason to the error of a refused kill.
    pub(crate) fn refusal(self) -> Fault {
        Fault::new(tonic::Code::FailedPrecondition, UNCOMMITTED, self.cause, self.next_step)
    }

    /// Converts the reason to an issue in a plan.
    pub(crate) fn concern(self, topology: &Deployed) -> v1::Concern {
        red(format!("topology {}", topology.name()), UNCOMMITTED, self.cause, self.next_step)
    }
}

/// Returns `true` if a topology has opened its checkpoint store, and is meant to run.
fn may_have_output(state: &State, topology: &Deployed) -> bool {
    topology.has_checkpoints()
        && topology.needs_slots()
        && state.topology_cell(topology.name(), LOCATION_KEY).is_some_and(|cell| {
            // A topology whose store was refused or unreachable from the start has written nothing.
            !serde_json::from_slice::<serde_json::Value>(&cell.value).is_ok_and(|it| it["started"] == false)
        })
}

/// Returns `true` if the coordinator has reported that the store has no checkpoint.
fn has_no_checkpoint(view: &View, topology: &Deployed) -> bool {
    let mut reports = view.checkpoints.iter().filter(|it| topology.slots().any(|slot| *slot == it.slot));
    // Generation 0 means that the coordinator has not read the store yet, so its checkpoint number means nothing.
    reports.any(|it| it.stats.generation > 0 && it.stats.number == 0)
}

/// Returns `true` if a full store holds up a checkpoint, and the sinks have committed all earlier output.
fn waits_for_room(view: &View, topology: &Deployed) -> bool {
    let mut reports = view.checkpoints.iter().filter(|it| topology.slots().any(|slot| *slot == it.slot));
    reports.any(|it| it.stats.late.contains(OUTPUT_COMMITTED)) && kept_output(view, topology).is_none()
}

/// Describes a known obstacle to a topology's commits.
fn blocker(state: &State, view: &View, topology: &Deployed) -> Option<String> {
    bolt_problem(view, topology)
        .or_else(|| super::checkpoints::concerns(state, view, Some(topology.name())).pop().map(|it| it.cause))
        .or_else(|| missing_slot(view, topology))
        .or_else(|| kept_output(view, topology))
}

/// Describes the output that a topology keeps for a removed sink.
pub(crate) fn kept_output(view: &View, topology: &Deployed) -> Option<String> {
    let mut issues = view.concerns.values().flatten();
    let kept = issues.find(|it| it.code.parse() == Ok(OUTPUT_KEPT) && it.topology == topology.name().as_str())?;
    Some(kept.cause.clone())
}

/// Returns `true` if a killed topology must not be removed after its wait, because its last commit is not confirmed.
///
/// The absence of a reported problem does not confirm the commit: a sink that waits for a lock reports none.
pub(crate) fn delays_removal(state: &State, view: &View, topology: &Deployed) -> bool {
    let has_stopped = |slot: &SlotId| {
        view.reported.of_version(slot, topology).is_some_and(|report| report.upgraded >= topology.revision())
    };
    let is_at_rest = topology.slots().next().is_some() && topology.slots().all(has_stopped);
    let cannot_begin = || has_no_checkpoint(view, topology) && blocker(state, view, topology).is_some();
    may_have_output(state, topology) && !is_at_rest && !cannot_begin() && !waits_for_room(view, topology)
}

/// Describes a problem of a bolt or sink. A source's problem blocks no commit.
fn bolt_problem(view: &View, topology: &Deployed) -> Option<String> {
    let checked = topology.shape().checked();
    view.components.iter().filter(|it| topology.slots().any(|slot| *slot == it.slot)).find_map(|report| {
        let (problem, index) = (report.problem.as_ref()?, checked.index_of(&report.component.as_str().into())?);
        (checked.component(index).kind != Kind::Spout)
            .then(|| format!("component {} has a problem: {}", printable(&report.component), printable(&problem.cause)))
    })
}

/// Describes a slot that cannot take part in a last checkpoint. Checkpoint statistics do not show this if the missing
/// slot is the coordinator.
fn missing_slot(view: &View, topology: &Deployed) -> Option<String> {
    if topology.slots().next().is_none() {
        return Some("its executors have no slot".to_owned());
    }
    let is_missing = |slot: &&SlotId| {
        !view.is_connected(&slot.worker) || view.reported.of_version(slot, topology).is_some_and(SlotReport::is_down)
    };
    topology.slots().find(is_missing).map(|slot| format!("slot {slot} is down or cannot be reached"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use squall_control::{CellScope, Command, Options, Submit, SwapCell};
    use squall_types::cluster::Revision;

    use super::*;
    use crate::soft_state::{CheckpointReport, ComponentReport};
    use crate::testing::{History, slot, topology, worker};

    /// Returns a cluster in which `words` has opened its store.
    fn running(checkpoints: Value) -> History {
        let (mut history, name) = (History::new(1), topology("words"));
        history.registers("w", 1, "w:7500");
        history.submits("words", None);
        let mut description: Value =
            serde_json::from_str(&history.state.topology(&name).unwrap().current().description).unwrap();
        description["checkpoints"] = checkpoints;
        history.done(Command::Submit(Box::new(Submit {
            name: name.clone(),
            description: description.to_string().into(),
            package: None,
            config: [].into(),
            options: Options::default(),
            inactive: false,
            update: true,
        })));
        history.assigns("words", &[slot("w", 0)]);
        let store_id = history.state.topology(&name).unwrap().store_id();
        let scope = CellScope { worker: worker("w"), topology: name, store_id };
        let location = SwapCell { scope, key: LOCATION_KEY.to_owned(), expected: Revision::ZERO, value: [1].into() };
        history.done(Command::SwapCell(Box::new(location)));
        history
    }

    fn view(number: u64, failures: u32, with_problem: Option<&str>) -> View {
        let stats = v1::CheckpointStats { generation: 1, number, failures, ..v1::CheckpointStats::default() };
        let report = |component: &str| ComponentReport {
            has_backlog: false,
            slot: slot("w", 0),
            topology: "words".to_owned(),
            component: component.to_owned(),
            task_times: Vec::new(),
            problem: Some(v1::TaskProblem {
                task: 2,
                fatal: false,
                cause: "connection refused".to_owned(),
                ..Default::default()
            }),
        };
        View {
            checkpoints: vec![CheckpointReport { slot: slot("w", 0), topology: "words".to_owned(), stats }],
            components: with_problem.map(report).into_iter().collect(),
            tickets: [(worker("w"), String::new())].into(),
            ..View::default()
        }
    }

    #[test]
    fn only_a_topology_that_cannot_commit_a_checkpoint_is_protected() {
        let (with, without) = (running(json!({ "interval": "1s" })), running(Value::Null));
        for (case, history, view, expected) in [
            ("healthy", &with, view(7, 0, None), None),
            ("sink down", &with, view(7, 0, Some("count")), Some("count has a problem: connection refused")),
            ("source down", &with, view(7, 0, Some("words")), None),
            ("failing", &with, view(7, 1, None), Some("failed once")),
            ("worker lost", &with, View::default(), Some("slot w/0 is down")),
            ("no checkpoint yet", &with, view(0, 3, Some("count")), None),
            ("no checkpoints", &without, view(7, 0, Some("count")), None),
        ] {
            let words = history.state.topology(&topology("words")).unwrap();
            let cause = Uncommitted::of(&history.state, &view, words).map(|it| it.cause);
            assert_eq!(cause.is_some(), expected.is_some(), "{case}: {cause:?}");
            assert_eq!(delays_removal(&history.state, &view, words), !case.starts_with("no checkpoint"), "{case}");
            assert!(expected.is_none_or(|text| cause.as_ref().unwrap().contains(text)), "{case}: {cause:?}");
        }
    }
}
