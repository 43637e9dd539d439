//! Periodic leader maintenance: finishes expired kills, deletes unreferenced packages and promotes learners.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_control::{Command, Deployed, State, Supported};
use squall_raft::{Standing, Status};
use squall_types::cluster::{RaftId, TopologyName, UnixMillis};

use crate::core::Core;
use crate::health::uncommitted;

/// How often the leader looks for something to do while something happens.
const ROUND: Duration = Duration::from_millis(200);
/// A learner this close to the leader has caught up.
const CLOSE: u64 = 64;

/// A maintenance action that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MaintenanceTask {
    /// Have this decided.
    Decide(Command),
    /// Give this learner a vote.
    Promote(RaftId),
}

/// What there is to do. At most one change of the members at a time.
pub(crate) fn maintenance(state: &State, raft: &Status, supported: Supported, now: UnixMillis) -> Vec<MaintenanceTask> {
    let mut maintenance: Vec<_> =
        state.finished(now).map(|name| MaintenanceTask::Decide(Command::FinishKill(name.clone()))).collect();
    let collectable: BTreeSet<_> = state.collectable_blobs(now).collect();
    if !collectable.is_empty() {
        maintenance.push(MaintenanceTask::Decide(Command::CollectBlobs(collectable)));
    }
    let level = state.reported_level().min(supported.get());
    if level > state.level() {
        maintenance.push(MaintenanceTask::Decide(Command::RaiseLevel(level)));
    }
    maintenance.extend(learner(state, raft).map(MaintenanceTask::Promote));
    maintenance
}

/// A learner that has all of the log and all packages.
fn learner(state: &State, raft: &Status) -> Option<RaftId> {
    let mut learners =
        raft.members.iter().filter(|(_, standing)| *standing == Standing::Learner).map(|(member, _)| member.id);
    learners.find(|id| {
        let progress = raft.progress.iter().find(|it| it.id == *id && it.recent_active && !it.snapshot);
        let close = progress.is_some_and(|it| it.matched.get() + CLOSE >= raft.commit.get());
        close && state.missing_blobs(*id).next().is_none()
    })
}

/// Does chores until it is dropped.
pub(crate) async fn run(core: Arc<Core>, supported: Supported) {
    let (mut applied, mut raft) = (core.shared.applied(), core.log.status());
    loop {
        applied.mark_unchanged();
        let status = raft.borrow_and_update().clone();
        let (due, next) = {
            let now = core.cluster_time();
            let state = core.read();
            (maintenance(&state, &status, supported, now), state.next_due().map(|at| at.since(now)))
        };
        // What couldn't be done is due still.
        let next = if due.is_empty() { next } else { Some(ROUND) };
        for task in due {
            self::due(&core, task).await;
        }
        // However much happens, it isn't looked at more often than that.
        tokio::time::sleep(ROUND).await;
        let later = async {
            match next {
                Some(next) => tokio::time::sleep(next.saturating_sub(ROUND)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = applied.changed() => {}
            _ = raft.changed() => {}
            () = later => {}
        }
    }
}

/// Returns `true` if a killed topology is still trying to commit the output in its checkpoints.
async fn is_committing(core: &Core, name: &TopologyName) -> bool {
    if !core.read().topology(name).is_some_and(Deployed::has_checkpoints) {
        return false;
    }
    let Ok(leading) = core.leading() else { return true };
    let Ok(view) = leading.view().await else { return true };
    let state = core.read();
    state.topology(name).is_some_and(|topology| uncommitted::delays_removal(&state, &view, topology))
}

async fn due(core: &Core, task: MaintenanceTask) {
    if let MaintenanceTask::Decide(Command::FinishKill(name)) = &task
        && is_committing(core, name).await
    {
        return;
    }
    match task {
        MaintenanceTask::Decide(command) => {
            if let Err(fault) = core.decide(core.own(), command).await {
                let failure = fault.failure();
                tracing::debug!(code = %failure.code, "maintenance task postponed: {}", failure.cause);
            }
        }
        MaintenanceTask::Promote(id) => match core.log.promote(id).await {
            Ok(_) => tracing::info!("learner {id} caught up and was promoted to voter"),
            Err(error) => tracing::debug!(code = %error.code(), "cannot promote learner {id} yet: {error}"),
        },
    }
}

#[cfg(test)]
mod tests {
    use squall_control::Line;
    use squall_types::cluster::FeatureLevel;

    use super::*;
    use crate::testing::{History, blob, id, leading, topology, voters};

    fn due(history: &History, raft: &Status) -> Vec<MaintenanceTask> {
        maintenance(&history.state, raft, Supported::newest(), history.now)
    }

    fn after(history: &mut History, seconds: u64) {
        history.now = history.now.plus(Duration::from_secs(seconds));
    }

    #[test]
    fn a_kill_is_finished_once_its_wait_is_over_and_no_sooner() {
        let mut history = History::new(1);
        history.submits("words", None);
        let wait = Some(Duration::from_secs(10));
        history.done(Command::Kill { name: topology("words"), wait });
        after(&mut history, 9);
        assert_eq!(due(&history, &leading(&voters(1))), []);
        after(&mut history, 1);
        assert_eq!(
            due(&history, &leading(&voters(1))),
            [MaintenanceTask::Decide(Command::FinishKill(topology("words")))]
        );
    }

    #[test]
    fn packages_that_nothing_refers_to_are_collected_together_an_hour_later() {
        let mut history = History::new(1);
        (1..=3).for_each(|byte| history.stores(blob(byte), &[1]));
        history.submits("words", Some(blob(2)));
        assert_eq!(due(&history, &leading(&voters(1))), []);
        after(&mut history, 3_600);
        let collected = Command::CollectBlobs(BTreeSet::from([blob(1), blob(3)]));
        assert_eq!(due(&history, &leading(&voters(1))), [MaintenanceTask::Decide(collected)]);
    }

    #[test]
    fn the_level_rises_to_what_all_report_and_this_build_understands() {
        let report = |number: u64, level| Command::ReportMember {
            raft_id: id(number),
            name: format!("m{number}").parse().unwrap(),
            address: Line::lossy("m:7400"),
            level: FeatureLevel::new(level),
        };
        let mut history = History::at_level(2, FeatureLevel::new(1));
        history.done(report(1, 9));
        assert_eq!(due(&history, &leading(&voters(2))), []);
        history.done(report(2, 9));
        let raised = Command::RaiseLevel(Supported::NEWEST);
        assert_eq!(due(&history, &leading(&voters(2))), [MaintenanceTask::Decide(raised)]);
        let old = Supported::level(FeatureLevel::new(1));
        assert_eq!(maintenance(&history.state, &leading(&voters(2)), old, history.now), []);
    }

    #[test]
    fn a_learner_gets_its_vote_once_it_has_the_log_and_the_packages() {
        let mut history = History::new(3);
        history.stores(blob(1), &[1]);
        let mut raft = leading(&[(1, Standing::Voter), (2, Standing::Learner), (3, Standing::Learner)]);
        assert_eq!(due(&history, &raft), [], "both lack a package");
        history.stores(blob(1), &[2, 3]);
        assert_eq!(due(&history, &raft), [MaintenanceTask::Promote(id(2))], "one at a time");
        let mut progress = raft.progress.to_vec();
        progress[0].recent_active = false;
        progress[1].matched = squall_types::cluster::Revision::new(1_000 - CLOSE - 1);
        raft.progress = progress.clone().into();
        assert_eq!(due(&history, &raft), [], "one is silent, the other far behind");
        progress[1].matched = squall_types::cluster::Revision::new(1_000 - CLOSE);
        raft.progress = progress.clone().into();
        assert_eq!(due(&history, &raft), [MaintenanceTask::Promote(id(3))]);
        progress[1].snapshot = true;
        raft.progress = progress.into();
        assert_eq!(due(&history, &raft), [], "what it has is on its way");
    }
}
