//! Frees the slots of a topology whose input has ended, after saving what users can still read: its views, its firing
//! alerts and its reports of dropped rows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use squall_control::{Assign, Assignment, Command, Deployed, Lifecycle, State};
use squall_proto::v1;
use squall_types::cluster::{AssignmentVersion, ExecutorId, SlotId, TopologyName};
use squall_types::topology::{Delivery, Kind};
use tokio::time::{Instant, MissedTickBehavior, timeout};

use super::wait::until;
use crate::api::services::live;
use crate::cells;
use crate::core::Core;
use crate::health::{dropped, uncommitted};
use crate::leader::handle::LeaderHandle;
use crate::soft_state::View;

/// The interval at which slot reports are checked.
const ROUND: Duration = Duration::from_secs(1);
/// The time for which slots stay after the end of input, so that their last metrics and source positions arrive.
const LINGER: Duration = Duration::from_secs(3);
/// The time that slots have to send their views.
const VIEWS_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a topology could not be finished.
const RETRY: Duration = Duration::from_secs(30);
/// The size limit of a cell.
const MAX_VIEW_BYTES: usize = 1 << 20;

/// Finishes topologies until it is dropped.
pub(crate) async fn run(core: Arc<Core>, leading: Arc<LeaderHandle>) {
    let mut due = BTreeMap::<(TopologyName, AssignmentVersion), Instant>::new();
    let mut rounds = tokio::time::interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        until(&core, |state| !state.slots().is_empty()).await;
        rounds.tick().await;
        let Ok(view) = leading.view().await else { continue };
        let ended: Vec<Deployed> = {
            let state = core.read();
            state.topologies().values().filter(|it| has_ended(&state, &view, it)).cloned().collect()
        };
        let mut earlier = std::mem::take(&mut due);
        for topology in ended {
            let key = (topology.name().clone(), topology.parent());
            let mut at = earlier.remove(&key).unwrap_or_else(|| Instant::now() + LINGER);
            if at <= Instant::now()
                && let Err(cause) = finish(&core, &view, &topology).await
            {
                tracing::warn!(topology = %key.0, "the input has ended, but the slots cannot be freed yet: {cause}");
                at = Instant::now() + RETRY;
            }
            due.insert(key, at);
        }
    }
}

/// Returns `true` if a topology's input has ended, and stopping its processes loses nothing.
fn has_ended(state: &State, view: &View, topology: &Deployed) -> bool {
    let Some(assignment) = topology.assignment() else { return false };
    let checked = topology.shape().checked();
    // Without checkpoints, only acks show that the bolts are done, and keyed state exists only in the processes.
    let is_stateless = || {
        checked.topology().delivery == Delivery::AtLeastOnce
            && checked.components().iter().all(|it| it.keeps.is_empty() && it.tick.is_none())
    };
    let is_done = |(executor, slot): (&ExecutorId, &SlotId)| {
        let is_spout = checked.component_of(executor.first).is_some_and(|it| checked.component(it).kind == Kind::Spout);
        let report = view.reported.of_version(slot, topology).filter(|_| view.is_heard(&slot.worker));
        report.is_some_and(|it| it.state() == v1::SlotState::Running && (it.finished || !is_spout))
    };
    let has_problem =
        || view.components.iter().any(|it| it.problem.is_some() && it.topology == topology.name().as_str());
    !assignment.places.is_empty()
        && assignment.unplaced.is_empty()
        && assignment.places.iter().all(is_done)
        && (topology.has_checkpoints() || is_stateless())
        && !matches!(topology.lifecycle(), Lifecycle::Killed { .. })
        && state.may_finish(topology)
        && !has_problem()
        && uncommitted::kept_output(view, topology).is_none()
}

async fn finish(core: &Arc<Core>, view: &View, topology: &Deployed) -> Result<(), String> {
    let views = timeout(VIEWS_TIMEOUT, live::current_views(core, topology)).await;
    let views = views.map_err(|_| "a slot has not sent its views".to_owned())?.map_err(|it| it.message().to_owned())?;
    let commands = commands(&core.read(), view, topology, views);
    for command in commands {
        core.decide(core.own(), command).await.map_err(|fault| fault.failure().cause.clone())?;
    }
    Ok(())
}

/// Returns the commands that save a topology's results and then free its slots.
fn commands(state: &State, view: &View, topology: &Deployed, views: Vec<v1::ViewUpdate>) -> Vec<Command> {
    let views = views.into_iter().map(|mut update| {
        while update.encoded_len() > MAX_VIEW_BYTES && update.rows.pop().is_some() {}
        (cells::view_key(&update.view), update.encode_to_vec())
    });
    let values = views.chain([(cells::DROPPED_KEY.to_owned(), dropped::save(topology, view))]);
    let writes = values.filter_map(|(key, value)| cells::write(state, topology, &key, value));
    // If the topology has changed since its slots reported, the state machine refuses this assignment.
    let empty = Assignment {
        version: topology.parent().next(),
        parent: topology.parent(),
        topology: topology.current().version,
        places: BTreeMap::new(),
        unplaced: BTreeMap::new(),
    };
    let assign = Assign { planned_at: state.revision(), assignments: [(topology.name().clone(), empty)].into() };
    writes.chain([Command::Assign(assign)]).collect()
}

#[cfg(test)]
mod tests {
    use squall_control::Supported;
    use squall_types::cluster::FeatureLevel;

    use super::*;
    use crate::testing::{History, slot, topology, worker};

    /// Runs `words` with its spout in slot 0 and its bolt in slot 1.
    fn running(level: FeatureLevel, submit: fn(&mut History), finished: bool) -> (History, View) {
        let (mut history, mut view) = (History::at_level(1, level), View::default());
        history.registers("w", 1, "w:7500");
        submit(&mut history);
        history.assigns("words", &[slot("w", 0), slot("w", 1)]);
        let (topology, state) = ("words".to_owned(), v1::SlotState::Running.into());
        let bolt = v1::SlotReport { number: 1, topology, topology_version: 1, state, ..Default::default() };
        view.reported.take(&worker("w"), &[v1::SlotReport { number: 0, finished, ..bolt.clone() }, bolt]);
        view.tickets.insert(worker("w"), String::new());
        (history, view)
    }

    const STATELESS: fn(&mut History) = |it| it.submits("words", None);

    #[test]
    fn only_a_topology_that_loses_nothing_is_finished() {
        let ends = |level, submit, finished| {
            let (history, view) = running(level, submit, finished);
            has_ended(&history.state, &view, history.state.topology(&topology("words")).unwrap())
        };
        assert!(ends(Supported::FINISHED, STATELESS, true));
        assert!(ends(Supported::FINISHED, |it| it.submits_with_checkpoints("words"), true));
        assert!(!ends(Supported::FINISHED, STATELESS, false));
        assert!(!ends(Supported::FINISHED, |it| it.submits_keeping("words", None, &["counts"]), true));
        assert!(!ends(FeatureLevel::new(7), STATELESS, true));
    }

    #[test]
    fn finishing_frees_the_slots_from_level_8_and_survives_a_snapshot() {
        for (level, finishes) in [(Supported::FINISHED, true), (FeatureLevel::new(7), false)] {
            let (mut history, view) = running(level, STATELESS, true);
            let words = history.state.topology(&topology("words")).unwrap().clone();
            let commands = commands(&history.state, &view, &words, Vec::new());
            commands.into_iter().for_each(|command| drop(history.run(command)));
            let state = State::decode(&history.state.encode(), Supported::newest()).unwrap();
            let is_finished = state.topology(words.name()).unwrap().is_finished();
            assert_eq!((is_finished, state.slots().is_empty()), (finishes, finishes));
        }
    }
}
