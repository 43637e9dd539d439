//! Waits for a terminated worker's executors to migrate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use squall_daemon::http::Readiness;
use squall_types::cluster::{Step, WorkerName};
use squall_types::topology::Topology;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::core::DesiredSlot;

/// The longest wait for executors that can restart elsewhere without a loss.
const RECOVERABLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Longer than an election or a switch to another master takes.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The leader's report that a worker has settled can overtake the desired state that removes its slots.
const DESIRED_STATE_LAG: Duration = Duration::from_secs(1);

/// A worker's desired slots, by slot number.
pub(crate) type DesiredSlots = Arc<BTreeMap<u16, DesiredSlot>>;

/// Decides how long a worker waits before it stops its slots.
#[derive(Clone)]
pub(crate) struct Drain {
    pub worker: WorkerName,
    pub readiness: watch::Receiver<Readiness>,
    pub slots: watch::Receiver<DesiredSlots>,
    /// The `drain_timeout` setting.
    pub timeout: Duration,
}

impl Drain {
    /// Returns once the worker should stop its slots. `settled` completes when the leader has nothing more to move.
    pub async fn wait(mut self, settled: impl Future<Output = ()>) {
        let started_at = Instant::now();
        let cause = tokio::select! {
            biased;
            () = settled => {
                if self.migrates_within(DESIRED_STATE_LAG).await {
                    return;
                }
                "no other worker has room"
            }
            () = sleep(self.timeout.min(RECOVERABLE_TIMEOUT)) => "the migration has not finished",
            () = isolated(self.readiness.clone()) => "no master is reachable",
        };

        let Some(topologies) = self.unsaved() else {
            tracing::warn!("{cause}; stopping the remaining slots");
            return;
        };

        let remaining = self.timeout.saturating_sub(started_at.elapsed());
        if !remaining.is_zero() {
            tracing::warn!(
                "{cause}; waiting up to {:.0} s more to migrate the keyed state of {topologies}, which has no \
                 checkpoints; send SIGTERM again to discard it",
                remaining.as_secs_f64()
            );
        }

        // `settled` does not end this wait, because a worker that has room may still join or return.
        self.migrates_within(remaining).await;
    }

    /// Waits up to `limit` for all unsaved state to leave. Returns `false` if some remains.
    async fn migrates_within(&mut self, limit: Duration) -> bool {
        let migrated = self.slots.wait_for(|slots| !slots.values().any(|it| has_unsaved_state(&self.worker, it)));

        matches!(timeout(limit, migrated).await, Ok(Ok(_)))
    }

    /// Lists the topologies that would lose state if the worker stopped now.
    pub fn unsaved(&self) -> Option<String> {
        let slots = self.slots.borrow().clone();
        let unsaved = slots.values().filter(|slot| has_unsaved_state(&self.worker, slot));
        let names: BTreeSet<_> = unsaved.map(|slot| slot.program.topology.to_string()).collect();

        (!names.is_empty()).then(|| Vec::from_iter(names).join(", "))
    }
}

/// Returns `true` if a slot may have keyed state that no checkpoint can restore.
fn has_unsaved_state(worker: &WorkerName, slot: &DesiredSlot) -> bool {
    let topology = serde_json::from_str::<Topology>(&slot.description).ok().and_then(|it| it.validate().ok());
    // A newer program may run a description that this release cannot read.
    let Some(topology) = topology else { return true };

    // After the switch, an executor is assigned to its target while its state may still be here.
    let sources = slot.placement.change.iter().filter(|it| it.step == Step::Switch).flat_map(|it| &it.others);
    let outgoing = sources.filter(|(source, _)| source.worker == *worker).flat_map(|(_, executors)| executors);

    !topology.unsaved_components(slot.program.executors.iter().chain(outgoing).copied()).is_empty()
}

/// Waits until the worker has been disconnected for [`RECONNECT_TIMEOUT`].
async fn isolated(mut readiness: watch::Receiver<Readiness>) {
    let is_ready = |it: &Readiness| matches!(it, Readiness::Ready);

    while readiness.wait_for(|it| !is_ready(it)).await.is_ok() {
        if !matches!(timeout(RECONNECT_TIMEOUT, readiness.wait_for(is_ready)).await, Ok(Ok(_))) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use squall_types::StreamId;
    use squall_types::cluster::{Change, SlotId};
    use squall_types::topology::{Checkpoints, Component, Fields, Grouping, Input, Kind, StreamDecl};

    use super::*;
    use crate::core::tests::desired_slot;

    const SPOUT: usize = 0;
    const KEYED_BOLT: usize = 1;

    fn worker() -> WorkerName {
        WorkerName::new("w1").unwrap()
    }

    fn slot_with(component: usize, checkpoints: Option<Checkpoints>) -> DesiredSlot {
        let streams = vec![StreamDecl::new(StreamId::default_stream(), Fields::new(["n"]))];
        let inputs = vec![Input::new("s".into(), StreamId::default_stream(), Grouping::Fields(Fields::new(["n"])))];
        let spout = Component { streams, ..Component::new("s".into(), Kind::Spout) };
        let bolt = Component { inputs, ..Component::new("b".into(), Kind::Bolt) };
        let topology = Topology { checkpoints, components: vec![spout, bolt], ..Topology::new("t") };

        let mut slot = DesiredSlot { description: serde_json::to_string(&topology).unwrap(), ..desired_slot(1, true) };
        slot.program.executors = [topology.validate().unwrap().executor(component, 0)].into();
        slot
    }

    /// Drains a worker that settles after 30 s, and whose slot is removed after `removed_after` seconds. Returns the
    /// seconds waited, and whether the state was kept.
    async fn drain(slot: DesiredSlot, readiness: Readiness, removed_after: u64) -> (u64, bool) {
        let (_connection, readiness) = watch::channel(readiness);
        let (leader, slots) = watch::channel(Arc::new(BTreeMap::from([(0, slot)])));
        let drain = Drain { worker: worker(), readiness, slots, timeout: Duration::from_secs(120) };
        let started_at = Instant::now();

        let waited = async {
            drain.clone().wait(sleep(Duration::from_secs(30))).await;
            (started_at.elapsed().as_secs(), drain.unsaved().is_none())
        };
        let removed = async {
            sleep(Duration::from_secs(removed_after)).await;
            leader.send_replace(Arc::default());
        };
        tokio::join!(waited, removed).0
    }

    fn disconnected() -> Readiness {
        Readiness::NotReady { reason: String::new() }
    }

    #[tokio::test(start_paused = true)]
    async fn recoverable_work_delays_a_shutdown_only_briefly() {
        for slot in [slot_with(SPOUT, None), slot_with(KEYED_BOLT, Some(Checkpoints::default()))] {
            assert_eq!(drain(slot.clone(), Readiness::Ready, 999).await, (15, true));
            assert_eq!(drain(slot, disconnected(), 999).await, (5, true));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unsaved_state_delays_a_shutdown_until_it_has_moved_or_the_timeout() {
        for readiness in [Readiness::Ready, disconnected()] {
            assert_eq!(drain(slot_with(KEYED_BOLT, None), readiness.clone(), 70).await, (70, true));
            assert_eq!(drain(slot_with(KEYED_BOLT, None), readiness, 999).await, (120, false));
        }
    }

    #[test]
    fn state_in_transit_is_unsaved_on_its_source() {
        let mut slot = slot_with(KEYED_BOLT, None);
        let others = [(SlotId { worker: worker(), number: 0 }, std::mem::take(&mut slot.program.executors))].into();
        slot.placement.change = Some(Change { step: Step::Switch, others, parallelism: Vec::new() });

        assert!(has_unsaved_state(&worker(), &slot));
        assert!(!has_unsaved_state(&WorkerName::new("w2").unwrap(), &slot));
    }
}
