//! What the rest of a master knows about its result server.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use squall_control::Deployed;
use squall_proto::internal::PipelineCondition;
use squall_proto::v1;
use squall_types::cluster::RaftId;
use squall_types::result::{Declaration, RESULT, SOURCE_ROWS};
use squall_types::setting::Setting;
use tokio::sync::{Notify, watch};
use tonic::transport::Channel;

/// The most issues that are kept for one master.
const MAX_ISSUES: usize = 8;

/// Returns the names of the results that a topology's current version has.
pub(crate) fn declared_results(topology: &Deployed) -> Vec<String> {
    declared(topology, &RESULT)
}

/// Returns the names of the keyed sources of a topology's current version, if the masters store their rows.
pub(crate) fn declared_sources(topology: &Deployed) -> Vec<String> {
    match &topology.shape().checked().topology().checkpoints {
        Some(checkpoints) if checkpoints.store.is_default() => declared(topology, &SOURCE_ROWS),
        _ => Vec::new(),
    }
}

fn declared(topology: &Deployed, setting: &Setting<Declaration>) -> Vec<String> {
    // Reading only the name also works for a pipeline of a newer release.
    let components = topology.shape().checked().components().iter();
    components.filter_map(|it| Some(it.config.get(setting.key())?["name"].as_str()?.to_owned())).collect()
}

#[derive(Default)]
pub(crate) struct ResultServer {
    /// The connection to the server, while it answers.
    pub channel: watch::Sender<Option<Channel>>,
    /// Notified by each call that needs the server. Without results, no server starts before that.
    pub wanted: Notify,
    /// The leader's latest report, by topology.
    pub conditions: watch::Sender<HashMap<String, PipelineCondition>>,
    /// Whether this process has ever caught up with a quorum. Before that, its state can be older than the one that it has
    /// served before a restart.
    pub has_caught_up: AtomicBool,
    /// The reason why the server has ended, until its successor has run for a while.
    pub failure: Mutex<Option<v1::Concern>>,
    /// The issues that the server has reported.
    issues: Mutex<Vec<v1::Concern>>,
    /// The issues that other masters have reported to this one as the leader.
    of_members: Mutex<BTreeMap<RaftId, Vec<v1::Concern>>>,
}

impl ResultServer {
    pub fn set_issues(&self, mut issues: Vec<v1::Concern>) {
        issues.truncate(MAX_ISSUES);
        *self.issues.lock() = issues;
    }

    pub fn own_issues(&self) -> Vec<v1::Concern> {
        let failure = self.failure.lock().clone();
        failure.into_iter().chain(self.issues.lock().iter().cloned()).collect()
    }

    /// Records the issues from a member's latest response.
    pub fn record(&self, member: RaftId, mut issues: Vec<v1::Concern>) {
        issues.truncate(MAX_ISSUES);
        self.of_members.lock().insert(member, issues);
    }

    /// Returns the issues of all current members.
    pub fn all_issues(&self, is_member: impl Fn(RaftId) -> bool) -> Vec<v1::Concern> {
        let mut reported = self.of_members.lock();
        reported.retain(|id, _| is_member(*id));
        self.own_issues().into_iter().chain(reported.values().flatten().cloned()).collect()
    }
}
