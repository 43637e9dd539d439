//! Lets a simulation that hosts the leader's state machine evaluate metrics with the master's own code.

use std::collections::BTreeMap;

use squall_control::leader::{Assessments, Context, Diagnoses, Leader};
use squall_control::scaling::Samples;
use squall_proto::v1;
use squall_types::cluster::{TopologyName, WorkerName};
use tokio::time::Instant;

use crate::health::assessment;
use crate::health::symptoms::Evidence;
use crate::soft_state::{Applied, Stats, View};

/// The metrics and health issues that workers have sent to one leader.
#[derive(Debug, Default)]
pub struct SlotEvidence {
    stats: Stats,
    issues: BTreeMap<WorkerName, Vec<v1::Concern>>,
}

impl SlotEvidence {
    /// Records a slot's metrics.
    pub fn add_stats(&mut self, leader: &Leader, worker: &WorkerName, stats: v1::SlotStats) {
        self.stats.add(Instant::now(), worker, stats, leader.reports());
    }

    /// Replaces a worker's health issues, and forgets the metrics of the slots that it no longer reports.
    pub fn set_issues(&mut self, leader: &Leader, worker: &WorkerName, issues: Vec<v1::Concern>) {
        self.issues.insert(worker.clone(), issues);
        self.stats.retain_reported(worker, leader.reports());
    }

    /// Answers a request for assessments.
    pub fn assess(&self, leader: &Leader, cx: Context<'_>, names: &[TopologyName]) -> Assessments {
        let now = Instant::now();

        // The simulated workers do not report the revision that they have applied.
        let applied = Applied { revision: cx.state.revision(), ..Applied::default() };
        let view = View {
            applied: cx.state.workers().keys().map(|name| (name.clone(), applied)).collect(),
            workers: leader.workers(cx),
            reported: leader.reports().clone(),
            concerns: self.issues.clone(),
            roots: self.stats.roots(now),
            components: self.stats.components(now),
            checkpoints: self.stats.checkpoints(now),
            shadows: self.stats.shadows(now),
            progress: self.stats.progress(now),
            ..View::default()
        };
        assessment::assess(cx.state, &view, names, cx.cluster_time)
    }

    /// Answers a request for measurements.
    pub fn measure(&self, leader: &Leader, cx: Context<'_>) -> (Diagnoses, Samples) {
        let now = Instant::now();
        let reported = leader.reports();
        let metrics = self.stats.current(now, reported);
        let evidence = Evidence { reported, issues: &self.issues, daemons: &BTreeMap::new(), metrics };

        (evidence.diagnose(cx.state), self.stats.samples(now, cx.state))
    }
}
