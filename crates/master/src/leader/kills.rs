//! Removes a killed topology early, once all tuples from its spouts have finished.

use std::sync::Arc;
use std::time::Duration;

use squall_control::{Command, Deployed, Lifecycle, State};
use squall_types::cluster::{SlotId, TopologyName, UnixMillis};
use tokio::time::MissedTickBehavior;

use super::wait::until;
use crate::core::Core;
use crate::health::issues::is_down;
use crate::health::uncommitted::delays_removal;
use crate::leader::handle::LeaderHandle;

/// How often slots are looked at, while a killed topology waits.
const ROUND: Duration = Duration::from_millis(100);

/// Ends killed topologies until it is dropped.
pub(crate) async fn run(core: Arc<Core>, leading: Arc<LeaderHandle>) {
    let mut rounds = tokio::time::interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        until(&core, |state| state.topologies().values().any(is_killed)).await;
        rounds.tick().await;
        // It ends with this.
        let Ok(view) = leading.view().await else { continue };
        // Before the state is read: it looks there too, and who waits to write would stop both.
        let now = core.cluster_time();
        let rested = {
            let state = core.read();
            // A topology that cannot take its first checkpoint never reports a last one, and has no output to lose.
            let is_empty = |it: &&Deployed| it.has_checkpoints() && !delays_removal(&state, &view, it);
            let empty: Vec<_> = waiting(&state, now).filter(is_empty).map(Deployed::name).collect();
            rested(&state, now, |slot, topology| {
                let report = view.reported.of_version(slot, topology)?;
                // A process that does not stay up has no tuples in flight.
                Some(if is_down(report) || empty.contains(&topology.name()) { u64::MAX } else { report.upgraded })
            })
        };
        for name in rested {
            let command = Command::Kill { name, wait: Some(Duration::ZERO) };
            if let Err(fault) = core.decide(core.own(), command).await {
                let failure = fault.failure();
                tracing::debug!(code = %failure.code, "removal of a killed topology postponed: {}", failure.cause);
            }
        }
    }
}

fn is_killed(topology: &Deployed) -> bool {
    matches!(topology.lifecycle(), Lifecycle::Killed { .. })
}

/// Killed topologies whose wait isn't over.
fn waiting(state: &State, now: UnixMillis) -> impl Iterator<Item = &Deployed> {
    let waits = move |it: &&Deployed| matches!(it.lifecycle(), Lifecycle::Killed { stops_at } if now < stops_at);
    state.topologies().values().filter(waits)
}

/// Those of which all slots have said, since the kill, that nothing is under way any more. `told` is the last kill of which a slot said so.
fn rested(state: &State, now: UnixMillis, told: impl Fn(&SlotId, &Deployed) -> Option<u64>) -> Vec<TopologyName> {
    let rests = |topology: &&Deployed| {
        let killed = topology.revision().get();
        // One that has a program and no place has nothing under way; slots without a program never say so.
        let would_say = topology.current().package.is_some() || topology.slots().next().is_some();
        would_say
            && state.change(topology.name()).is_none()
            && topology.slots().all(|slot| told(slot, topology).is_some_and(|rested| rested >= killed))
    };
    waiting(state, now).filter(rests).map(|topology| topology.name().clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{History, blob, slot, topology};

    #[test]
    fn a_killed_topology_ends_once_all_its_slots_have_said_that_they_rest() {
        let mut history = History::new(1);
        history.registers("w", 1, "w:7500");
        history.submits("words", None);
        history.assigns("words", &[slot("w", 0), slot("w", 1)]);
        let all = |_: &SlotId, _: &Deployed| Some(u64::MAX);
        assert_eq!(rested(&history.state, history.now, all), [], "it isn't killed");
        history.done(Command::Kill { name: topology("words"), wait: Some(Duration::from_secs(30)) });
        let killed = history.state.topology(&topology("words")).unwrap().revision().get();
        let rested = |first, second, seconds| {
            let now = history.now.plus(Duration::from_secs(seconds));
            rested(&history.state, now, |slot, _| if slot.number == 0 { first } else { second })
        };
        assert_eq!(rested(Some(killed), Some(killed - 1), 1), [], "one has said so of something before");
        assert_eq!(rested(Some(killed), None, 1), [], "one has said nothing");
        assert_eq!(rested(Some(killed), Some(killed), 1), [topology("words")]);
        assert_eq!(rested(Some(killed), Some(killed), 30), [], "its wait is over anyway");
    }

    #[test]
    fn one_that_has_come_nowhere_is_not_waited_for() {
        let mut history = History::new(1);
        history.stores(blob(1), &[1]);
        history.submits("words", Some(blob(1)));
        history.done(Command::Kill { name: topology("words"), wait: Some(Duration::from_secs(30)) });
        assert_eq!(rested(&history.state, history.now, |_, _| None), [topology("words")]);
    }
}
