//! Tests the replicated record across elections, rebalances and snapshots.

use squall_types::cluster::FeatureLevel;

use super::*;
use crate::{Refusal, State, Supported};

fn texts(world: &World, kind: &str) -> Vec<String> {
    let state = &world.history.state;
    let events = state.events_since(state.oldest_event()).unwrap();
    events.filter(|event| event.kind() == kind).map(crate::Event::text).collect()
}

fn is_refused(world: &mut World, command: Command) -> bool {
    matches!(world.history.run(command).reply, Err(Refusal::ClusterChanged { .. }))
}

#[test]
fn each_decision_is_an_event_with_its_reason() {
    let mut world = World::new(Model::default(), |_| {});
    world.run(100, 95.0);
    let events = texts(&world, "topology-scaled");
    assert_eq!(events.len(), 1);
    assert!(events[0].starts_with("flow was scaled: work from 1 to 2: 9"), "{events:?}");
    assert!(events[0].contains(" rows/s needed / 100 rows/s per executor = "), "{events:?}");
}

#[test]
fn a_new_leader_does_not_repeat_a_decision() {
    for election in [0, 2, 10, 24] {
        let mut world = World::new(Model::default(), |_| {});
        let decision = world.next_decision(300.0);
        world.apply(decision.clone());
        world.run(election, 300.0);
        world.elect();
        assert!(is_refused(&mut world, decision), "the old leader's proposal arrives twice");
        world.run(300, 300.0);
        assert_eq!((world.kinds(), world.lag), (vec![], 0.0));
    }
}

#[test]
fn a_decision_is_refused_until_the_previous_one_has_been_planned() {
    let mut world = World::new(Model::default(), |_| {});
    let decision = world.next_decision(300.0);
    world.history.done(decision.clone());
    assert!(is_refused(&mut world, decision));
}

#[test]
fn a_decision_that_was_lost_with_its_leader_is_made_again() {
    let mut world = World::new(Model::default(), |_| {});
    world.next_decision(300.0);
    world.elect();
    world.run(30, 300.0);
    assert_eq!(world.kinds(), ["grow"]);
}

#[test]
fn a_new_leader_judges_the_last_step_and_keeps_the_wait_after_a_failed_one() {
    let mut world = World::new(Model { service_rate: 90.0, ..Model::default() }, |_| {});
    for _ in 0..12 {
        world.run(40, 200.0);
        world.history.state = State::decode(&world.history.state.encode(), Supported::newest()).unwrap();
        world.elect();
    }
    assert_eq!(world.kinds(), ["grow", "hold"]);
}

#[test]
fn a_hold_is_applied_once_and_moves_no_executor() {
    let mut world = World::new(Model { service_rate: 90.0, ..Model::default() }, |_| {});
    let step = world.next_decision(200.0);
    world.apply(step);
    let (hold, assignment) = (world.next_decision(200.0), world.deployed().parent());
    world.apply(hold.clone());
    assert_eq!((texts(&world, "topology-scaled").len(), world.deployed().parent()), (2, assignment));
    assert!(is_refused(&mut world, hold));
}

#[test]
fn a_rebalance_wins_over_a_decision_in_flight_and_pauses_autoscaling() {
    let mut world = World::new(Model::default(), |_| {});
    let decision = world.next_decision(600.0);
    world.rebalance("work", 2);
    assert!(is_refused(&mut world, decision));
    assert_eq!(texts(&world, "autoscaling-changed"), ["autoscaling of flow was paused"]);
    world.run(100, 600.0);
    assert_eq!((world.kinds(), world.executors(WORK)), (vec![], 2));
    assert!(world.advice("work").recommended > 2, "advice continues");
    world.configure(None, Some(false));
    world.run(4, 600.0);
    assert_eq!(world.kinds(), ["grow"]);
}

#[test]
fn a_pause_wins_over_a_decision_in_flight() {
    let mut world = World::new(Model::default(), |_| {});
    let decision = world.next_decision(600.0);
    world.configure(None, Some(true));
    assert!(is_refused(&mut world, decision));
}

#[test]
fn a_rebalance_of_another_component_does_not_pause_autoscaling() {
    let mut world = World::new(Model::default(), |it| it["components"][SOURCE]["tasks"] = json!(2));
    world.rebalance("source", 2);
    assert!(world.policy().is_active());
    assert_eq!(texts(&world, "autoscaling-changed"), [""; 0]);
}

#[test]
fn a_decision_leaves_the_revision_that_operators_compare() {
    let mut world = World::new(Model::default(), |_| {});
    let revision = world.deployed().revision();
    world.run(40, 300.0);
    assert_eq!((world.kinds(), world.deployed().revision()), (vec!["grow"], revision));
}

#[test]
fn an_inactive_topology_is_not_scaled() {
    let mut world = World::new(Model::default(), |_| {});
    world.apply(Command::Deactivate(topology("flow")));
    world.configure(Some("4..8"), None);
    world.run(60, 600.0);
    assert_eq!((world.kinds(), world.report().waiting.as_deref()), (vec![], Some("it is not running")));
}

#[test]
fn a_new_range_takes_effect_at_once_and_only_ten_decisions_are_kept() {
    let mut world = World::new(Model::default(), |_| {});
    for size in 2..=13 {
        world.configure(Some(&format!("{size}..{size}")), None);
        world.run(4, 10.0);
        assert_eq!(world.executors(WORK), size);
    }
    assert_eq!(world.kinds(), ["clamp"; 12]);
    let decisions = world.history.state.scaling(&topology("flow")).decisions();
    let sizes: Vec<_> = decisions.iter().map(|it| it.decision.changes[&"work".into()].to).collect();
    assert_eq!(sizes, Vec::from_iter(4..=13));
    assert_eq!(texts(&world, "autoscaling-changed")[0], "autoscaling of flow was changed; work scales within 2..2");
}

#[test]
fn the_record_survives_a_snapshot_and_is_removed_with_its_topology() {
    let mut world = World::new(Model::default(), |_| {});
    world.configure(Some("2..16"), None);
    world.run(60, 600.0);
    let bytes = world.history.state.encode();
    assert_eq!(State::decode(&bytes, Supported::newest()).unwrap(), world.history.state);
    assert!(State::decode(&bytes, Supported::level(FeatureLevel::new(7))).is_err());
    world.history.done(Command::Kill { name: topology("flow"), wait: Some(Duration::ZERO) });
    world.history.done(Command::FinishKill(topology("flow")));
    assert_eq!(world.history.state.scaling(&topology("flow")), &crate::Scaling::default());
    assert_eq!(State::decode(&world.history.state.encode(), Supported::newest()).unwrap(), world.history.state);
}
