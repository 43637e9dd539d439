//! Removes killed topologies after their wait, deletes unreferenced packages and raises the feature level.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_types::cluster::{FeatureLevel, TopologyName};

use super::assessment::Assessments;
use super::protocol::Context;
use crate::{Command, Deployed, State, Supported};

/// Returns the commands that are due. A killed topology stays until the commit of its output is confirmed.
pub(super) fn commands(cx: Context<'_>, supported: Supported, assessments: &Assessments) -> Vec<Command> {
    let is_committing = |name: &TopologyName| {
        cx.state.topology(name).is_some_and(Deployed::has_checkpoints)
            && assessments.of(name).may_have_uncommitted_output
    };
    let expired = cx.state.finished(cx.cluster_time).filter(|name| !is_committing(name));
    let unused: BTreeSet<_> = cx.state.collectable_blobs(cx.cluster_time).collect();
    let collect = (!unused.is_empty()).then_some(Command::CollectBlobs(unused));
    let raise = next_level(cx.state, supported).map(Command::RaiseLevel);
    expired.cloned().map(Command::FinishKill).chain(collect).chain(raise).collect()
}

/// Returns the time until the next command is due, or `None` if no command can become due until the state changes.
pub(super) fn due_in(cx: Context<'_>, supported: Supported) -> Option<Duration> {
    match next_level(cx.state, supported) {
        Some(_) => Some(Duration::ZERO),
        None => cx.state.next_due().map(|at| at.since(cx.cluster_time)),
    }
}

fn next_level(state: &State, supported: Supported) -> Option<FeatureLevel> {
    Some(state.reported_level().min(supported.get())).filter(|level| *level > state.level())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Line;
    use crate::leader::tests::history::{History, blob, id, topology};

    fn due(history: &History, seconds: u64, supported: Supported) -> Vec<Command> {
        let cluster_time = history.now.plus(Duration::from_secs(seconds));
        commands(
            Context { state: &history.state, now: Duration::ZERO, cluster_time },
            supported,
            &Assessments::default(),
        )
    }

    #[test]
    fn a_killed_topology_is_removed_after_its_wait() {
        let mut history = History::new(1);
        history.submits("words", None);
        history.done(Command::Kill { name: topology("words"), wait: Some(Duration::from_secs(10)) });
        assert_eq!(due(&history, 9, Supported::newest()), []);
        assert_eq!(due(&history, 10, Supported::newest()), [Command::FinishKill(topology("words"))]);
    }

    #[test]
    fn unreferenced_packages_are_deleted_together_after_an_hour() {
        let mut history = History::new(1);
        (1..=3).for_each(|byte| history.stores(blob(byte), &[1]));
        history.submits("words", Some(blob(2)));
        assert_eq!(due(&history, 0, Supported::newest()), []);
        assert_eq!(due(&history, 3_600, Supported::newest()), [Command::CollectBlobs([blob(1), blob(3)].into())]);
    }

    #[test]
    fn the_level_rises_to_the_highest_that_all_masters_support() {
        let report = |number: u64, level| Command::ReportMember {
            raft_id: id(number),
            name: format!("m{number}").parse().unwrap(),
            address: Line::lossy("m:7400"),
            level: FeatureLevel::new(level),
        };
        let mut history = History::at_level(2, FeatureLevel::new(1));
        history.done(report(1, 99));
        assert_eq!(due(&history, 0, Supported::newest()), []);
        history.done(report(2, 99));
        assert_eq!(due(&history, 0, Supported::newest()), [Command::RaiseLevel(Supported::NEWEST)]);
        assert_eq!(due(&history, 0, Supported::level(FeatureLevel::new(1))), []);
    }
}
