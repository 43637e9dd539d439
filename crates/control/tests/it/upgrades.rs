//! Tests the steps of a blue-green upgrade.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::common::{
    Log, blob, json, kill, name, next_assignment, register, slot, store, submission, update, with_package, words,
};
use proptest::prelude::*;
use squall_control::{
    Advance, Assign, Assignment, Command, Line, Phase, Refusal, Reply, RollbackReason, Stage, State, Submit, Supported,
    Target, Unplaced, Upgrade, UpgradeStep,
};
use squall_types::cluster::{FeatureLevel, Revision, SlotId, Step, TopologyVersion, UnixMillis};
use squall_types::codes;
use squall_types::topology::{Entry, Fields, Form, Grouping, StateFormat, Topology};

/// Returns a log with `words` on w1, with its package.
fn running() -> Log {
    let mut log = Log::at_level(5);
    (1..=3).for_each(|package| drop(log.done(store(package, &[1]))));
    log.done(register("w1", 1, 4));
    log.done(register("w2", 1, 4));
    log.done(with_package("words", 1, false));
    log.assign("words", &[slot("w1", 0), slot("w1", 1)]).reply.unwrap();
    log
}

fn target(described: &Topology, package: u8) -> Target {
    let description = json(described).into();
    Target::Submitted(Submit { description, package: Some(blob(package)), update: true, ..submission("words") })
}

/// Builds an upgrade to `to` on `slots`, as a leader would from the current state.
fn upgrade(state: &State, to: Target, slots: &[SlotId]) -> Command {
    let mut upgrade = Upgrade { name: name("words"), to, assignment: None, standby_period: Duration::from_secs(60) };
    let candidate = state.candidate(&upgrade);
    upgrade.assignment = candidate.ok().flatten().map(|it| next_assignment(&it, slots));
    Command::Upgrade(Box::new(upgrade))
}

fn to_two(state: &State) -> Command {
    upgrade(state, target(&words(4), 2), &[slot("w2", 0), slot("w2", 1)])
}

fn step(log: &Log, to: UpgradeStep) -> Command {
    let since = log.state.standby(&name("words")).map_or(Revision::ZERO, squall_control::StandbyVersion::since);
    Command::StepUpgrade { name: name("words"), since, to }
}

/// The current version and its slots, and the standby's stage, version and slots.
type Sides = (u64, Vec<SlotId>, Option<(Stage, u64, Vec<SlotId>)>);

fn sides(log: &Log) -> Sides {
    let distinct = |it: &squall_control::Deployed| it.slots().cloned().collect::<BTreeSet<_>>().into_iter().collect();
    let topology = log.deployed("words");
    let standby = log.state.standby(&name("words"));
    let standby = standby.map(|it| (it.stage(), it.other().current().version.get(), distinct(it.other())));
    (topology.current().version.get(), distinct(topology), standby)
}

/// Returns a log with an upgrade at `stage`.
fn at(stage: Stage) -> Log {
    let mut log = running();
    log.done(to_two(&log.state));
    for (reached, next) in [
        (Stage::Prepare, UpgradeStep::Drain),
        (Stage::Drain, UpgradeStep::Transfer),
        (Stage::Transfer, UpgradeStep::Switch),
    ] {
        if reached == stage {
            return log;
        }
        log.done(step(&log, next));
    }
    if stage == Stage::Return {
        log.done(step(&log, UpgradeStep::Undo(RollbackReason::Manual)));
    }
    log
}

fn is_used(log: &Log, package: u8) -> bool {
    let hours = UnixMillis::new(u64::MAX);
    !log.state.collectable_blobs(hours).any(|id| id == blob(package))
}

#[test]
fn the_new_version_is_standby_before_the_switch_and_the_old_one_after_it() {
    let (old, new) = (vec![slot("w1", 0), slot("w1", 1)], vec![slot("w2", 0), slot("w2", 1)]);
    let mut log = running();
    let begun = log.run(to_two(&log.state));
    assert_eq!(begun.reply, Ok(Reply::Version(TopologyVersion::new(2))));
    assert_eq!(begun.events[0].text(), "version 2 of words is starting alongside version 1");
    assert_eq!(sides(&log), (1, old.clone(), Some((Stage::Prepare, 2, new.clone()))));
    for (to, stage, kind) in [
        (UpgradeStep::Drain, Stage::Drain, "upgrade-draining"),
        (UpgradeStep::Transfer, Stage::Transfer, "upgrade-handing"),
    ] {
        assert_eq!(log.done(step(&log, to)), [kind]);
        assert_eq!(sides(&log), (1, old.clone(), Some((stage, 2, new.clone()))));
    }
    let versions =
        |log: &Log| (log.deployed("words").parent(), log.state.standby(&name("words")).unwrap().other().parent());
    let before = versions(&log);
    assert_eq!(log.done(step(&log, UpgradeStep::Switch)), ["upgrade-switched"]);
    assert_eq!(sides(&log), (2, new.clone(), Some((Stage::Wait, 1, old))));
    let change = log.state.migration(&name("words")).unwrap();
    assert_eq!(
        (change.step, change.other.places.len()),
        (Step::Switch, 0),
        "the new version opens as a migration without source slots"
    );
    assert!(versions(&log).0 > before.0.max(before.1), "the assignment is newer than those of both versions");
    assert_eq!(log.state.slots().len(), 4);
    assert_eq!(log.done(step(&log, UpgradeStep::Finish)), ["upgrade-finished"]);
    assert_eq!(sides(&log), (2, new, None));
    assert_eq!(log.state.slots().len(), 2);
    let kept: Vec<_> = log.deployed("words").versions().map(|it| it.version.get()).collect();
    assert_eq!((kept, is_used(&log, 1), is_used(&log, 2)), (vec![1, 2], true, true));
    let moved = Command::Advance { name: name("words"), parent: log.deployed("words").parent(), to: Advance::Finish };
    log.done(moved);
}

#[test]
fn a_rollback_before_the_switch_changes_nothing_and_retires_the_version_number() {
    for stage in [Stage::Prepare, Stage::Drain, Stage::Transfer] {
        let mut log = at(stage);
        let before = log.deployed("words").clone();
        let message = Line::lossy("exit code 1");
        let undone = log.run(step(&log, UpgradeStep::Undo(RollbackReason::Failing { slot: slot("w2", 0), message })));
        let text = undone.events[0].text();
        assert!(text.contains("exit code 1") && text.ends_with("version 1 continues, and nothing is lost"), "{text}");
        assert_eq!((log.deployed("words"), sides(&log).2), (&before, None));
        assert_eq!((log.state.slots().len(), is_used(&log, 2)), (2, false));
        assert_eq!(log.reply(to_two(&log.state)), Reply::Version(TopologyVersion::new(3)));
    }
}

#[test]
fn a_rollback_after_the_switch_resumes_the_old_version_once_the_new_one_stops() {
    let mut log = at(Stage::Wait);
    let ran = log.deployed("words").parent();
    log.advance_secs(7);
    let undone = log.run(step(&log, UpgradeStep::Undo(RollbackReason::Manual)));
    let text = undone.events[0].text();
    assert!(text.contains("an operator requested it") && text.contains("in 7.0 s are discarded"), "{text}");
    let (old, new) = (vec![slot("w1", 0), slot("w1", 1)], vec![slot("w2", 0), slot("w2", 1)]);
    assert_eq!(sides(&log), (1, old.clone(), Some((Stage::Return, 2, new))));
    assert!(log.deployed("words").parent() > ran && log.state.migration(&name("words")).is_none());
    let finished = log.run(step(&log, UpgradeStep::Finish));
    assert_eq!(finished.events[0].text(), "version 2 of words has stopped; version 1 is running again");
    assert_eq!((sides(&log), log.state.slots().len(), is_used(&log, 2)), ((1, old, None), 2, false));
    assert_eq!(log.deployed("words").versions().count(), 1);
    assert_eq!(
        log.reply(update("words", &words(2))),
        Reply::Version(TopologyVersion::new(3)),
        "an in-place update also skips the number"
    );
}

#[test]
fn upgrade_steps_cannot_be_skipped_or_repeated() {
    let all = [
        UpgradeStep::Drain,
        UpgradeStep::Transfer,
        UpgradeStep::Switch,
        UpgradeStep::Finish,
        UpgradeStep::Undo(RollbackReason::Manual),
    ];
    for (stage, fine) in [
        (Stage::Prepare, vec![0, 4]),
        (Stage::Drain, vec![1, 4]),
        (Stage::Transfer, vec![2, 4]),
        (Stage::Wait, vec![3, 4]),
        (Stage::Return, vec![3]),
    ] {
        for (number, upgrade_step) in all.iter().enumerate() {
            let mut log = at(stage);
            let (fresh, stale) = (step(&log, upgrade_step.clone()), log.state.standby(&name("words")).unwrap().since());
            if fine.contains(&number) {
                log.done(fresh);
                let again = Command::StepUpgrade { name: name("words"), since: stale, to: upgrade_step.clone() };
                let code = log.refused(again).code();
                assert!(
                    [codes::UPGRADE_UNDER_WAY, codes::STALE_ASSIGNMENT].contains(&code),
                    "{stage:?} {upgrade_step:?}"
                );
            } else {
                assert_eq!(log.refused(fresh).code(), codes::UPGRADE_UNDER_WAY, "{stage:?} {upgrade_step:?}");
            }
        }
    }
}

#[test]
fn an_upgrade_blocks_updates_rollbacks_rebalances_and_migrations() {
    for stage in [Stage::Prepare, Stage::Drain, Stage::Transfer, Stage::Wait, Stage::Return] {
        let mut log = at(stage);
        let goal = next_assignment(log.deployed("words"), &[slot("w1", 3)]);
        let moves = Assign { planned_at: Revision::new(1), assignments: BTreeMap::from([(name("words"), goal)]) };
        for command in [
            to_two(&log.state),
            update("words", &words(2)),
            Command::Rollback { name: name("words"), to: None },
            crate::common::parallel("words", "count", 3),
        ] {
            let refused = log.refused(command.clone());
            let under_way = matches!(refused, Refusal::Upgrading { .. } | Refusal::Moving { .. });
            assert!(under_way, "{stage:?} {command:?} {refused:?}");
        }
        assert!(matches!(log.refused(Command::Prepare(moves)), Refusal::Upgrading { .. } | Refusal::Moving { .. }));
    }
}

#[test]
fn an_upgrade_needs_free_slots_for_all_executors() {
    let mut log = running();
    let Command::Upgrade(fine) = to_two(&log.state) else { unreachable!("the command is an upgrade") };
    let with = |edit: &dyn Fn(&mut Assignment)| {
        let mut upgrade = (*fine).clone();
        upgrade.assignment.iter_mut().for_each(edit);
        Command::Upgrade(Box::new(upgrade))
    };
    let first = |it: &Assignment| *it.places.keys().next().unwrap();
    let unplaced = with(&|it| {
        let executor = first(it);
        it.places.remove(&executor);
        it.unplaced.insert(executor, Unplaced::NoWorkers);
    });
    assert_eq!(log.refused(unplaced), Refusal::NoRoomForStandby { name: name("words"), unplaced: 1 });
    for edit in [
        &(|it: &mut Assignment| drop(it.places.insert(first(it), slot("w1", 0)))) as &dyn Fn(&mut Assignment),
        &|it| drop(it.places.insert(first(it), slot("w2", 9))),
        &|it| drop(it.places.insert(first(it), slot("w9", 0))),
        &|it| drop(it.places.remove(&first(it))),
        &|it| it.version = it.version.next(),
        &|it| it.topology = TopologyVersion::new(9),
    ] {
        assert_eq!(log.refused(with(edit)), Refusal::ClusterChanged { name: name("words") });
    }
    log.done(Command::Upgrade(fine));
    let taken = log.assign("words", &[slot("w2", 0)]).reply.unwrap_err();
    assert_eq!(taken.code(), codes::ASSIGNMENT_MISFIT, "the current version cannot take the standby's slots");
}

#[test]
fn an_upgrade_requires_level_5_and_an_assigned_topology() {
    let mut log = Log::at_level(4);
    log.done(register("w1", 1, 4));
    log.done(crate::common::submit("words"));
    log.assign("words", &[slot("w1", 0)]).reply.unwrap();
    let to = Target::Submitted(Submit { update: true, ..submission("words") });
    let candidate = Upgrade { name: name("words"), to: to.clone(), assignment: None, standby_period: Duration::ZERO };
    assert!(log.state.may_propose(&Command::Upgrade(Box::new(candidate.clone()))).is_err());
    assert!(log.state.candidate(&candidate).is_err());
    let mut log = Log::at_level(5);
    log.done(crate::common::submit("words"));
    assert!(log.state.candidate(&candidate).is_err(), "it was never placed");
    let mut log = Log::at_level(5);
    let new = Upgrade { name: name("words"), to, assignment: None, standby_period: Duration::ZERO };
    assert_eq!(log.reply(Command::Upgrade(Box::new(new))), Reply::Version(TopologyVersion::new(1)), "it is submitted");
}

#[test]
fn an_upgrade_with_incompatible_state_is_refused_before_it_starts() {
    let refused = |was: StateFormat, edit: &dyn Fn(&mut Topology)| {
        let mut log = running();
        let mut old = words(2);
        old.components[1].state = was;
        log.done(update("words", &old));
        log.assign("words", &[slot("w1", 0)]).reply.unwrap();
        let mut new = words(4);
        edit(&mut new);
        let upgrade =
            Upgrade { name: name("words"), to: target(&new, 2), assignment: None, standby_period: Duration::ZERO };
        log.state.candidate(&upgrade).map(|_| ()).map_err(|refusal| refusal.code())
    };
    let format = |version, reads_from| StateFormat { version, reads_from };
    let to = |now: StateFormat| move |it: &mut Topology| it.components[1].state = now;
    for (was, now) in [(format(0, 0), format(0, 0)), (format(1, 0), format(3, 1)), (format(2, 2), format(2, 2))] {
        assert_eq!(refused(was, &to(now)), Ok(()));
    }
    for (was, now) in [(format(0, 0), format(1, 1)), (format(3, 1), format(2, 1))] {
        assert_eq!(refused(was, &to(now)), Err(codes::STATE_UNREADABLE));
    }
    let none = format(0, 0);
    let shuffled = |it: &mut Topology| it.components[1].inputs[0].grouping = Grouping::Shuffle;
    assert_eq!(refused(none, &shuffled), Err(codes::STATE_UNREADABLE));
    let partial = |it: &mut Topology| it.components[1].inputs[0].grouping = Grouping::PartialKey(Fields::new(["word"]));
    assert_eq!(refused(none, &partial), Err(codes::STATE_UNREADABLE));
    assert_eq!(
        refused(none, &|it| it.components[1].id = "other".into()),
        Ok(()),
        "a renamed component starts with empty state"
    );
    assert_eq!(refused(none, &|it| it.key_groups = 7), Err(codes::KEY_GROUPS_CHANGED));
}

#[test]
fn a_changed_table_type_is_refused_unless_declared_compatible() {
    let entry = |value: &str| Entry { key: Form::new("str"), value: Form::new(value) };
    let add_table = |topology: &mut Topology, value: &str| {
        topology.components[1].keeps.insert("counts".into(), entry(value));
    };
    let upgraded = |was: &str, edit: &dyn Fn(&mut Topology)| {
        let mut log = running();
        let mut old = words(2);
        add_table(&mut old, was);
        log.done(update("words", &old));
        log.assign("words", &[slot("w1", 0)]).reply.unwrap();
        let mut new = words(4);
        edit(&mut new);
        let upgrade =
            Upgrade { name: name("words"), to: target(&new, 2), assignment: None, standby_period: Duration::ZERO };
        log.state.candidate(&upgrade).map(|_| ())
    };
    assert_eq!(upgraded("i64", &|it| add_table(it, "i64")), Ok(()));
    let refusal = upgraded("i64", &|it| add_table(it, "{count: i64}")).unwrap_err();
    assert_eq!(refusal.code(), codes::STATE_UNREADABLE);
    let message = refusal.to_string();
    assert!(
        message.ends_with(r#"stores str → i64 in table "counts", but the new version expects str → {count: i64}"#),
        "{message}"
    );
    let counted = |it: &mut Topology| {
        add_table(it, "{count: i64}");
        it.components[1].state = StateFormat { version: 1, reads_from: 0 };
    };
    assert_eq!(upgraded("i64", &counted), Ok(()), "the state version declares compatibility");
    assert_eq!(upgraded("i64", &|_| ()), Ok(()), "programs from older releases declare no tables");
    let unknown = |it: &mut Topology| {
        let entry = Entry { key: Form::new("str"), value: Form::UNKNOWN };
        it.components[1].keeps.insert("counts".into(), entry);
    };
    assert_eq!(upgraded("i64", &unknown), Ok(()), "an unknown type is checked when the state is read");
}

#[test]
fn reassigning_the_old_version_during_drain_or_transfer_rolls_the_upgrade_back() {
    for (stage, undone) in
        [(Stage::Prepare, false), (Stage::Drain, true), (Stage::Transfer, true), (Stage::Return, false)]
    {
        let mut log = at(stage);
        let outcome = log.assign("words", &[slot("w1", 2)]);
        let kinds: Vec<_> = outcome.events.iter().map(squall_control::Event::kind).collect();
        let wanted: &[&str] = if undone { &["upgrade-undone", "topology-assigned"] } else { &["topology-assigned"] };
        assert_eq!(kinds, wanted, "{stage:?}");
        assert_eq!(log.state.standby(&name("words")).is_none(), undone);
    }
    let mut log = at(Stage::Wait);
    log.assign("words", &[slot("w2", 3)]).reply.unwrap();
    assert_eq!(sides(&log).2, Some((Stage::Wait, 1, vec![slot("w1", 0), slot("w1", 1)])));
}

#[test]
fn a_kill_removes_the_standby_version() {
    for stage in [Stage::Prepare, Stage::Drain, Stage::Transfer, Stage::Wait, Stage::Return] {
        let mut log = at(stage);
        log.done(kill("words", 0));
        assert_eq!((sides(&log).2, log.state.slots().len()), (None, 2), "{stage:?}");
        log.advance_secs(1);
        log.done(Command::FinishKill(name("words")));
        assert!(log.state.slots().is_empty() && !is_used(&log, 1) && !is_used(&log, 2));
    }
}

#[test]
fn deactivation_applies_to_both_versions() {
    let mut log = at(Stage::Wait);
    log.done(Command::Deactivate(name("words")));
    log.done(step(&log, UpgradeStep::Undo(RollbackReason::Manual)));
    assert_eq!(log.deployed("words").lifecycle().phase(), Phase::Inactive);
    let mut log = at(Stage::Prepare);
    log.done(Command::Deactivate(name("words")));
    [UpgradeStep::Drain, UpgradeStep::Transfer, UpgradeStep::Switch]
        .into_iter()
        .for_each(|to| drop(log.done(step(&log, to))));
    assert_eq!(log.deployed("words").lifecycle().phase(), Phase::Inactive);
}

#[test]
fn a_state_with_an_upgrade_round_trips_and_older_builds_reject_it() {
    for stage in [Stage::Prepare, Stage::Transfer, Stage::Wait, Stage::Return] {
        let log = at(stage);
        let bytes = log.state.encode();
        assert_eq!(State::decode(&bytes, Supported::newest()).unwrap(), log.state);
        let older = State::decode(&bytes, Supported::level(FeatureLevel::new(4))).unwrap_err();
        assert_eq!(older.code(), codes::WRITTEN_BY_NEWER);
    }
}

/// Maps generated numbers to a command on `words`, so that commands arrive in any order.
fn command(log: &Log, (kind, detail): (u8, u16)) -> Command {
    let free = |count: usize| {
        let all = (0..4).flat_map(|number| [slot("w1", number), slot("w2", number)]);
        let owned = log.state.slots();
        all.filter(|slot| !owned.contains_key(slot)).skip(usize::from(detail) % 3).take(count).collect::<Vec<_>>()
    };
    let slots = |count| match &*free(count) {
        [] => vec![slot("w1", 0)],
        some => some.to_vec(),
    };
    let package = 1 + u8::try_from(detail % 3).unwrap();
    let upgrade_steps = [
        UpgradeStep::Drain,
        UpgradeStep::Transfer,
        UpgradeStep::Switch,
        UpgradeStep::Finish,
        UpgradeStep::Undo(RollbackReason::Lost(slot("w1", 0))),
    ];
    match kind {
        0 | 1 => upgrade(&log.state, target(&words(u32::from(detail % 3) + 1), package), &slots(2)),
        2 => upgrade(&log.state, Target::Earlier(None), &slots(2)),
        3..=9 => step(log, upgrade_steps[usize::from(detail) % 5].clone()),
        10 => with_package("words", package, true),
        11 => Command::Rollback { name: name("words"), to: None },
        12 => {
            let assignments =
                log.state.topology(&name("words")).map(|it| (name("words"), next_assignment(it, &slots(1))));
            Command::Assign(Assign { planned_at: log.state.revision(), assignments: assignments.into_iter().collect() })
        }
        13 => kill("words", 0),
        14 => Command::FinishKill(name("words")),
        15 => {
            let parent = log.state.topology(&name("words")).map_or_default(squall_control::Deployed::parent);
            Command::Advance { name: name("words"), parent, to: Advance::Finish }
        }
        16 => with_package("words", package, false),
        _ => Command::Deactivate(name("words")),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]
    #[test]
    fn versions_never_share_a_slot_or_number_and_referenced_packages_are_retained(
        commands in prop::collection::vec((0..18u8, any::<u16>()), 1..40),
    ) {
        let mut log = running();
        let mut numbers = BTreeSet::from([TopologyVersion::new(1)]);
        let mut newest = BTreeMap::new();
        for given in commands {
            let command = command(&log, given);
            log.advance_secs(1);
            let forgotten = matches!(command, Command::FinishKill(_));
            let outcome = log.run(command);
            if let Ok(Reply::Version(version)) = outcome.reply {
                prop_assert!(numbers.insert(version), "version {} was reused", version);
            }
            if forgotten && outcome.reply.is_ok() {
                numbers.clear();
            }
            prop_assert!(State::decode(&log.state.encode(), Supported::newest()).unwrap() == log.state);
            let mut owned = BTreeSet::new();
            let mut used = BTreeSet::new();
            if let Some(topology) = log.state.topology(&name("words")) {
                let change = log.state.migration(&name("words")).into_iter().flat_map(|it| it.other.places.values());
                owned.extend(topology.slots().chain(change).cloned());
                used.extend(topology.versions().filter_map(|it| it.package));
                let parent = topology.parent();
                let last = newest.entry(topology.current().version).or_insert(parent);
                prop_assert!(parent >= *last);
                *last = parent;
                if let Some(standby) = log.state.standby(&name("words")) {
                    prop_assert!(standby.other().slots().all(|slot| !owned.contains(slot)));
                    owned.extend(standby.other().slots().cloned());
                    used.extend(standby.other().current().package);
                }
            } else {
                newest.clear();
                prop_assert!(log.state.standby(&name("words")).is_none());
            }
            prop_assert_eq!(&owned, &log.state.slots().keys().cloned().collect());
            let far = UnixMillis::new(u64::MAX);
            let collectable: BTreeSet<_> = log.state.collectable_blobs(far).collect();
            prop_assert!(used.is_disjoint(&collectable));
            let all: BTreeSet<_> = log.state.blobs().keys().copied().collect();
            prop_assert_eq!(all.difference(&used).copied().collect::<BTreeSet<_>>(), collectable);
        }
    }
}
