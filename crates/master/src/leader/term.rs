//! Creates the tasks of one leadership term and the channels between them.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::{mpsc, watch as channel};
use tokio_util::sync::CancellationToken;

use super::monitor::WorkerMonitor;
use super::settings::Settings;
use super::{planner, recorder};
use crate::core::Core;
use crate::leader::handle::{LeaderHandle, PlannerStatus};

/// The tasks of one leadership term.
pub(crate) struct Term {
    pub leading: Arc<LeaderHandle>,
    pub watch: WorkerMonitor,
    pub planner: planner::Planner,
    pub recorder: recorder::Recorder,
}

impl Term {
    /// Creates the tasks without starting them.
    pub(crate) fn begin(core: &Arc<Core>, settings: Settings, over: CancellationToken) -> Self {
        const INBOX: usize = 4_096;
        let (inbox, said) = mpsc::channel(INBOX);
        let (done, planned) = channel::channel(PlannerStatus::default());
        let (wanted, wants) = channel::channel(0);
        let (standings, seen) = channel::channel(Arc::new(BTreeMap::new()));
        let (records, recorded) = mpsc::channel(INBOX);
        let leading = LeaderHandle {
            inbox,
            planned: planned.clone(),
            wanted,
            over,
            heartbeat: settings.heartbeat,
            #[cfg(feature = "simulation")]
            seen: seen.clone(),
        };
        Self {
            leading: Arc::new(leading),
            watch: WorkerMonitor::new(core.clone(), settings, said, standings, planned, records),
            planner: planner::Planner::new(core.clone(), seen, wants, done),
            recorder: recorder::Recorder::new(core.clone(), recorded),
        }
    }
}
