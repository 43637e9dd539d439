//! Tests autoscaling in the whole state machine: measurements, proposals, plans and live migrations.

use super::*;
use crate::scaling::{Counters, Policy, Sample, Samples, SlotCounters};

impl Cluster {
    /// Returns counters in which the keyed bolt of `words` keeps [`busy`](Cluster::busy) executors busy.
    pub(super) fn samples(&self) -> Samples {
        let Some((busy, words)) = self.busy.zip(self.history.state.topology(&topology("words"))) else {
            return Samples::new();
        };
        let mut sample = Sample::default();
        for (index, slot) in words.slots().collect::<BTreeSet<_>>().into_iter().enumerate() {
            let mut counters = SlotCounters { at: self.now, ..SlotCounters::default() };
            if index == 0 {
                let rows = self.now.as_secs() * 100;
                let bolt = Counters { rows, inputs: vec![rows], busy: self.now.mul_f64(busy), ..Counters::default() };
                counters.components = [(0, Counters { rows, ..Counters::default() }), (1, bolt)].into();
            }
            sample.slots.insert(slot.clone(), counters);
        }
        [(topology("words"), sample)].into()
    }

    fn decisions(&self) -> usize {
        self.count_events(|event| matches!(event, EventKind::TopologyScaled { .. }))
    }

    fn parallelism(&self) -> u32 {
        self.topology("words").shape().checked().component(1).parallelism
    }
}

/// Starts a cluster in which the only executor of the keyed bolt is 95% busy.
fn overloaded() -> Cluster {
    let mut cluster = Cluster::new(&["w1", "w2"]);
    cluster.history.submits_edited("words", None, &[], |it| {
        it["config"] = serde_json::json!({ Policy::WINDOW: "6s" });
        it["components"][1]["tasks"] = 4.into();
        it["components"][1]["config"] = serde_json::json!({ Policy::RANGE: "1..4" });
    });
    cluster.busy = Some(0.95);
    cluster
}

#[test]
fn a_decision_becomes_a_live_migration_that_loses_no_state() {
    let mut cluster = overloaded();
    cluster.run_for(30);
    assert_eq!((cluster.decisions(), cluster.parallelism()), (1, 2));
    assert!(cluster.topology("words").is_assignment_current());
    assert_eq!((cluster.assignments(), cluster.losses()), (1, 0));
    let advice = &cluster.leader.scaling().topologies[&topology("words")].advice[1];
    assert_eq!((advice.executors, advice.recommended), (2, 2));
}

#[test]
fn only_one_decision_is_in_flight_and_the_next_leader_does_not_repeat_it() {
    let mut cluster = overloaded();
    cluster.run_for(2);
    cluster.held = Some(Vec::new());
    cluster.run_for(28);
    let mut held = cluster.held.take().unwrap();
    assert_eq!(Vec::from_iter(held.iter().map(|it| it.job)), [Job::Scale]);
    cluster.commit(held.remove(0));
    cluster.elect();
    assert_eq!(cluster.leader.scaling().workers_wanted, None);
    cluster.run_for(30);
    assert_eq!((cluster.decisions(), cluster.parallelism()), (1, 2));
    assert!(cluster.topology("words").is_assignment_current());
}

#[test]
fn a_topology_without_metrics_gets_no_advice_and_keeps_its_workers() {
    let mut cluster = overloaded();
    cluster.busy = None;
    cluster.run_for(12);
    let report = cluster.leader.scaling();
    let waiting = report.topologies[&topology("words")].waiting.as_deref().unwrap();
    assert!(waiting.ends_with("has no recent metrics"), "{waiting}");
    assert_eq!((cluster.decisions(), report.workers_wanted), (0, Some(2)));
}

#[test]
fn a_topology_that_waits_for_a_worker_asks_for_one() {
    let mut cluster = Cluster::new(&[]);
    cluster.history.submits("words", None);
    cluster.run_for(4);
    assert_eq!(cluster.leader.scaling().workers_wanted, Some(1));
}
