//! Promotes learners to voters once they have caught up.

use std::sync::Arc;
use std::time::Duration;

use squall_control::State;
use squall_raft::{MemberRole, Status};
use squall_types::cluster::RaftId;

use crate::core::Core;

/// The shortest interval between two checks.
const INTERVAL: Duration = Duration::from_millis(200);
/// A learner that lacks at most this many log entries has caught up.
const MAX_LAG: u64 = 64;

/// Returns one learner that has the log and all packages. Raft allows one membership change at a time.
fn caught_up(state: &State, raft: &Status) -> Option<RaftId> {
    let mut learners =
        raft.members.iter().filter(|(_, role)| *role == MemberRole::Learner).map(|(member, _)| member.id);
    learners.find(|id| {
        let progress = raft.progress.iter().find(|it| it.id == *id && it.recent_active && !it.snapshot);
        let has_log = progress.is_some_and(|it| it.matched.get() + MAX_LAG >= raft.commit.get());
        has_log && state.missing_blobs(*id).next().is_none()
    })
}

/// Runs until it is dropped.
pub(super) async fn run(core: Arc<Core>) {
    let (mut applied, mut raft) = (core.shared.applied(), core.log.status());
    loop {
        applied.mark_unchanged();
        let status = raft.borrow_and_update().clone();
        let learner = caught_up(&core.read(), &status);
        if let Some(id) = learner {
            match core.log.promote(id).await {
                Ok(_) => tracing::info!("learner {id} caught up and was promoted to voter"),
                Err(error) => tracing::debug!(code = %error.code(), "cannot promote learner {id} yet: {error}"),
            }
        }
        tokio::time::sleep(INTERVAL).await;
        if learner.is_none() {
            tokio::select! {
                _ = applied.changed() => {}
                _ = raft.changed() => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{History, blob, id, leading};

    #[test]
    fn a_learner_is_promoted_once_it_has_the_log_and_the_packages() {
        let mut history = History::new(3);
        history.stores(blob(1), &[1]);
        let mut raft = leading(&[(1, MemberRole::Voter), (2, MemberRole::Learner), (3, MemberRole::Learner)]);
        assert_eq!(caught_up(&history.state, &raft), None, "both lack a package");
        history.stores(blob(1), &[2, 3]);
        assert_eq!(caught_up(&history.state, &raft), Some(id(2)), "one at a time");
        let mut progress = raft.progress.to_vec();
        progress[0].recent_active = false;
        progress[1].matched = squall_types::cluster::Revision::new(1_000 - MAX_LAG - 1);
        raft.progress = progress.clone().into();
        assert_eq!(caught_up(&history.state, &raft), None, "one is silent, the other far behind");
        progress[1].matched = squall_types::cluster::Revision::new(1_000 - MAX_LAG);
        raft.progress = progress.clone().into();
        assert_eq!(caught_up(&history.state, &raft), Some(id(3)));
        progress[1].snapshot = true;
        raft.progress = progress.into();
        assert_eq!(caught_up(&history.state, &raft), None, "its snapshot is still in transit");
    }
}
