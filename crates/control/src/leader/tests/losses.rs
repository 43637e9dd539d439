//! A loss of keyed state is recorded although the leader dies or the log refuses it.

use squall_types::cluster::FeatureLevel;

use super::Cluster;
use super::history::{History, id, slot, topology, worker};
use crate::leader::{Job, Proposal};
use crate::{Command, Line, Supported};

/// Kills the keyed bolt's worker, and returns the only proposal that follows, without committing it.
fn proposal_after_death(cluster: &mut Cluster) -> Proposal {
    cluster.held = Some(Vec::new());
    cluster.workers.remove(&cluster.bolt_slot().worker);
    cluster.run_for(10);

    let [proposal] = cluster.held.take().unwrap().try_into().unwrap();
    proposal
}

#[test]
fn a_loss_is_recorded_even_if_the_leader_dies_during_the_failover() {
    for is_committed in [false, true] {
        let mut cluster = Cluster::running(&["w1", "w2"]);
        let lost = cluster.bolt_slot();

        let proposal = proposal_after_death(&mut cluster);
        assert_eq!((proposal.job, cluster.losses()), (Job::Loss, 0), "the plan waits for the loss");
        if is_committed {
            cluster.commit(proposal);
        }
        cluster.elect();
        cluster.run_for(20);

        assert_ne!(cluster.bolt_slot().worker, lost.worker);
        assert!(cluster.losses() >= 1);
    }
}

#[test]
fn a_refused_loss_is_retried_before_the_failover() {
    let mut cluster = Cluster::running(&["w1", "w2"]);
    let lost = cluster.bolt_slot();

    let proposal = proposal_after_death(&mut cluster);
    cluster.refused_losses = 1;
    let refusal = cluster.commit(proposal);
    cluster.handle(vec![refusal]);
    assert_eq!((cluster.bolt_slot(), cluster.losses()), (lost.clone(), 0));

    cluster.run_for(1);
    assert_ne!(cluster.bolt_slot().worker, lost.worker);
    assert_eq!(cluster.losses(), 1);
}

#[test]
fn a_loss_that_stays_refused_is_recorded_by_the_next_leader() {
    let mut cluster = Cluster::running(&["w1", "w2"]);
    let lost = cluster.bolt_slot();

    cluster.refused_losses = usize::MAX;
    cluster.workers.remove(&lost.worker);
    cluster.run_for(30);
    assert_eq!((cluster.bolt_slot(), cluster.losses()), (lost.clone(), 0));

    cluster.refused_losses = 0;
    cluster.elect();
    cluster.run_for(20);
    assert_ne!(cluster.bolt_slot().worker, lost.worker);
    assert_eq!(cluster.losses(), 1);
}

#[test]
fn a_loss_that_needs_a_higher_feature_level_does_not_block_the_failover_and_is_recorded_later() {
    let mut cluster = Cluster::with_history(History::at_level(1, FeatureLevel::new(9)), &["w1", "w2"]);
    cluster.history.submits("words", None);
    cluster.run_for(1);
    let lost = cluster.bolt_slot();

    cluster.workers.remove(&lost.worker);
    cluster.run_for(10);
    assert_ne!(cluster.bolt_slot().worker, lost.worker);
    assert_eq!(cluster.losses(), 0);

    cluster.history.done(Command::ReportMember {
        raft_id: id(1),
        name: "m1".parse().unwrap(),
        address: Line::lossy("m1:7400"),
        level: Supported::NEWEST,
    });
    cluster.run_for(5);
    assert_eq!(cluster.losses(), 1);
}

#[test]
fn a_restart_is_recorded_even_if_the_leader_dies_before_it_commits_the_loss() {
    let mut cluster = Cluster::running(&["w1"]);

    cluster.held = Some(Vec::new());
    cluster.workers.get_mut(&worker("w1")).unwrap().slots.clear();
    cluster.run_for(1);

    let [proposal] = cluster.held.take().unwrap().try_into().unwrap();
    assert_eq!((proposal.job, cluster.losses()), (Job::Loss, 0));

    cluster.elect();
    cluster.run_for(1);
    assert_eq!(cluster.losses(), 1);

    cluster.elect();
    cluster.run_for(1);
    assert_eq!(cluster.losses(), 1, "the new incarnation is recorded");
}

#[test]
fn an_incomplete_migration_does_not_end_before_its_loss_is_recorded() {
    let mut cluster = Cluster::new(&["w1", "w2", "w3"]);
    let name = topology("words");
    cluster.history.submits("words", None);
    cluster.history.assigns("words", &[slot("w1", 0), slot("w2", 0)]);

    // The spout's worker dies just before the switch, and the bolt's worker never transfers its state.
    cluster.workers.remove(&worker("w1"));
    cluster.workers.values_mut().for_each(|it| it.is_frozen = true);
    cluster.history.moves("words", &[slot("w3", 0), slot("w3", 0)]);

    cluster.refused_losses = usize::MAX;
    cluster.run_for(30);
    assert!(cluster.refused_losses < usize::MAX, "the leader has tried to end the migration");
    assert!(cluster.history.state.migration(&name).is_some());

    cluster.refused_losses = 0;
    cluster.elect();
    cluster.run_for(30);
    assert!(cluster.history.state.migration(&name).is_none());
    assert_eq!(cluster.losses(), 1);
}
