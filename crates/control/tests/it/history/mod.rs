//! Property tests: any command history gives the same state on every master, across retries and snapshot restores.

mod recorded;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::common::{
    Log, blob, kill, name, next_assignment, parallel, raft_id, raft_member, rebalance, register, seed, slot, store,
    submission, token, words, worker,
};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use squall_control::{
    Advance, Assign, Command, Envelope, Event, Line, LivenessChange, NewToken, Outcome, RaftMember, Rebalance,
    RecoveryKind, RollbackReason, Stage, StandbyVersion, State, Submit, Supported, Target, TokenId, Upgrade,
    UpgradeStep, WINDOW, WorkerRecord,
};
use squall_types::cluster::{
    AssignmentVersion, BlobId, FeatureLevel, RequestId, Revision, SlotId, TopologyName, TopologyVersion, UnixMillis,
    WorkerIncarnation,
};

const TOPOLOGIES: [&str; 3] = ["t0", "t1", "t2"];

/// A generated log entry: numbers that select a command and its details.
#[derive(Clone, Debug)]
struct Step {
    kind: u8,
    which: u8,
    detail: u8,
    /// The delay before the entry, in milliseconds.
    delay_ms: u64,
    /// How far the caller's clock is ahead of the leader's, in milliseconds.
    ahead: i64,
    /// Selects the expected revision: 0 for none, 1 for the current one, and 2 for a wrong one.
    expects: u8,
    /// The earlier entry that a retry repeats.
    earlier: Index,
}

fn step() -> impl Strategy<Value = Step> {
    let delay_ms = prop_oneof![40 => 0_u64..2_000, 4 => 0_u64..100_000, 1 => Just(3_700_000)];
    let ahead = prop_oneof![20 => -2_000_i64..2_000, 1 => -130_000_i64..130_000];
    let expects = prop_oneof![8 => Just(0_u8), 1 => Just(1), 1 => Just(2)];
    (0_u8..31, 0_u8..3, any::<u8>(), delay_ms, ahead, expects, any::<Index>()).prop_map(
        |(kind, which, detail, delay_ms, ahead, expects, earlier)| Step {
            kind,
            which,
            detail,
            delay_ms,
            ahead,
            expects,
            earlier,
        },
    )
}

/// Builds a step's command, as a proposer would from `state`.
fn command(step: &Step, state: &State) -> Command {
    let (which, detail) = (usize::from(step.which), step.detail);
    let of = TOPOLOGIES[which];
    let on = ["w0", "w1", "w2"][which];
    match step.kind {
        0..=4 => Command::Submit(Box::new(submit(of, detail, state))),
        5 => Command::Activate(name(of)),
        6 => Command::Deactivate(name(of)),
        7 if detail.is_multiple_of(2) => parallel(of, "count", u32::from(detail % 5)),
        7 => Command::Rebalance(Rebalance { evenly: true, max_slots: Some(u32::from(detail % 3)), ..rebalance(of) }),
        8 => kill(of, u64::from(detail)),
        9 => Command::FinishKill(state.finished(state.now()).next().cloned().unwrap_or_else(|| name(of))),
        10 => Command::Rollback {
            name: name(of),
            to: (detail < 100).then(|| TopologyVersion::new(u64::from(detail % 4))),
        },
        11..=12 if state.migration(&name(of)).is_some() => Command::Advance {
            name: name(of),
            parent: state.topology(&name(of)).map_or(AssignmentVersion::ZERO, squall_control::Deployed::parent),
            to: [Advance::Switch, Advance::Switch, Advance::Finish, Advance::Undo][usize::from(detail % 4)],
        },
        11..=14 => assign(of, detail, state),
        15..=16 => register(on, u64::from(detail % 3), u16::from(detail / 3 % 4)),
        17 if detail < 128 => Command::Drain(worker(on)),
        17 => Command::Undrain(worker(on)),
        18 => Command::ForgetWorker(worker(on)),
        19 => Command::RecordWorkers(vec![WorkerRecord {
            worker: worker(on),
            incarnation: WorkerIncarnation::new(u64::from(detail % 3)),
            liveness_change: LivenessChange::Dead { silent_ms: detail.into() },
        }]),
        20 if detail < 32 => Command::LoseBlobs {
            master: raft_id(u64::from(detail % 4) + 1),
            ids: BTreeSet::from([blob(step.which), blob(9)]),
        },
        20 => store(step.which, &[u64::from(detail % 4) + 1]),
        21 => Command::CollectBlobs(BTreeSet::from([blob(step.which)])),
        22 if detail < 128 => Command::CreateToken(NewToken { ..token(step.which.into(), detail % 4) }),
        22 => Command::RevokeToken(TokenId::new(step.which.into())),
        23 => Command::ReportMember {
            raft_id: raft_id(u64::from(step.which) + 1),
            name: "a".parse().unwrap(),
            address: Line::lossy("here"),
            level: FeatureLevel::new(if detail < 224 { 4 } else { 1 }),
        },
        24 => Command::Quarantine {
            worker: worker(on),
            until: (detail < 128).then(|| UnixMillis::new(detail.into())),
            strikes: 1,
        },
        26 => upgrade(of, detail, state),
        27..=30 => step_upgrade(of, detail, state),
        _ if detail < 192 => {
            let behind = state.members().iter().find(|(_, it)| it.level < Supported::MOVES);
            behind.filter(|_| detail > 8).map_or(Command::RaiseLevel(Supported::MOVES), |(id, it)| {
                let (name, address) = (it.membership.name.clone(), it.membership.address.clone());
                Command::ReportMember { raft_id: *id, name, address, level: Supported::MOVES }
            })
        }
        _ => Command::BeginEpoch(RecoveryKind::Recovered),
    }
}

/// Builds an upgrade to a version with a package, usually on free slots.
fn upgrade(of: &str, detail: u8, state: &State) -> Command {
    let packages: Vec<_> = state.blobs().keys().copied().collect();
    let package = packages.get(usize::from(detail) % packages.len().max(1)).copied();
    let submitted = Submit { package, update: true, ..submit(of, detail, state) };
    let to = if detail.is_multiple_of(5) { Target::Earlier(None) } else { Target::Submitted(submitted) };
    let mut upgrade = Upgrade { name: name(of), to, assignment: None, standby_period: Duration::from_secs(60) };
    let slots =
        slots(state, 1 + usize::from(detail % 2), |slot| detail.is_multiple_of(9) || !state.slots().contains_key(slot));
    let candidate = state.candidate(&upgrade).ok().flatten();
    upgrade.assignment = candidate.filter(|_| !slots.is_empty()).map(|it| next_assignment(&it, &slots));
    Command::Upgrade(Box::new(upgrade))
}

/// Builds a step for an upgrade in progress, usually the valid next one.
fn step_upgrade(of: &str, detail: u8, state: &State) -> Command {
    let any = state.upgrades().next().map(|(name, _)| name.clone());
    let name = Some(name(of)).filter(|name| state.standby(name).is_some() || any.is_none()).or(any).unwrap();
    let standby = state.standby(&name);
    let to = match standby.map(StandbyVersion::stage) {
        _ if detail.is_multiple_of(7) => UpgradeStep::Undo(RollbackReason::Manual),
        _ if detail.is_multiple_of(11) => UpgradeStep::Switch,
        Some(Stage::Prepare) | None => UpgradeStep::Drain,
        Some(Stage::Drain) => UpgradeStep::Transfer,
        Some(Stage::Transfer) => UpgradeStep::Switch,
        Some(Stage::Wait | Stage::Return) => UpgradeStep::Finish,
    };
    Command::StepUpgrade { name: name.clone(), since: standby.map_or(Revision::ZERO, StandbyVersion::since), to }
}

/// Returns up to `count` slots that match `wanted`.
fn slots(state: &State, count: usize, wanted: impl Fn(&SlotId) -> bool) -> Vec<SlotId> {
    let workers = state.workers().iter();
    let all = workers
        .flat_map(|(worker, it)| (0..it.registration.slots).map(|number| SlotId { worker: worker.clone(), number }));
    all.filter(wanted).take(count).collect()
}

fn submit(of: &str, detail: u8, state: &State) -> Submit {
    let mut topology = words(u32::from(detail % 8).min(3));
    if detail > 240 {
        topology.key_groups = 64;
    }
    let known: Vec<_> = state.blobs().keys().copied().collect();
    let stored = known.get(usize::from(detail) % known.len().max(1)).copied();
    Submit {
        description: crate::common::json(&topology).into(),
        package: if detail.is_multiple_of(32) { Some(blob(9)) } else { stored.filter(|_| detail.is_multiple_of(3)) },
        inactive: detail.is_multiple_of(5),
        update: !detail.is_multiple_of(4),
        ..submission(of)
    }
}

/// Builds the next assignment, usually on free or already owned slots, and occasionally invalid.
fn assign(of: &str, detail: u8, state: &State) -> Command {
    let is_own = |slot: &SlotId| state.slots().get(slot).is_none_or(|owner| owner.as_str() == of);
    let mut slots = slots(state, usize::MAX, |slot| detail.is_multiple_of(9) || is_own(slot));
    let turn = usize::from(detail) % slots.len().max(1);
    slots.rotate_left(turn);
    slots.truncate(1 + usize::from(detail % 3));
    if slots.is_empty() {
        slots.push(slot("w0", 7));
    }
    let known = state.topology(&name(of)).map(|it| next_assignment(it, &slots));
    let assignments = known.into_iter().map(|mut assignment| {
        match detail % 16 {
            0 => assignment.parent = AssignmentVersion::new(1),
            1 => drop(assignment.places.pop_first()),
            2 => assignment.topology = TopologyVersion::new(1),
            _ => {}
        }
        (name(of), assignment)
    });
    let assign = Assign { planned_at: state.revision(), assignments: assignments.collect() };
    if detail.is_multiple_of(2) { Command::Prepare(assign) } else { Command::Assign(assign) }
}

/// Builds a log from steps, tracking the state as a leader would. Retries reuse an earlier entry's request ID.
fn written(steps: &[Step]) -> Vec<Envelope> {
    let mut log = Log::at_level(1);
    let mut envelopes: Vec<Envelope> = Vec::new();
    if steps[0].detail < 128 {
        for command in running() {
            let request = RequestId::new(UnixMillis::new(log.now), envelopes.len() as u128);
            let envelope = Envelope { request, ..log.envelope(command(&log.state)) };
            log.apply(&envelope);
            envelopes.push(envelope);
        }
    }
    steps.iter().for_each(|step| write(step, &mut log, &mut envelopes));
    envelopes
}

/// A command that is built from the current state.
type Next = Box<dyn Fn(&State) -> Command>;

/// Returns commands that run `t0` on a cluster at the newest feature level. Half of the histories start with these
/// commands, because few random histories would reach an upgrade.
fn running() -> Vec<Next> {
    let report = |of: usize| -> Box<dyn Fn(&State) -> Command> {
        Box::new(move |state| {
            let (id, it) = state.members().iter().nth(of).unwrap();
            let (name, address) = (it.membership.name.clone(), it.membership.address.clone());
            Command::ReportMember { raft_id: *id, name, address, level: Supported::NEWEST }
        })
    };
    let mut commands: Vec<_> = (0..seed(1).members.len()).map(report).collect();
    commands.push(Box::new(|_| Command::RaiseLevel(Supported::NEWEST)));
    for which in 0..3_u8 {
        commands.push(Box::new(move |_| store(which, &[1])));
        commands.push(Box::new(move |_| register(&format!("w{which}"), 1, 3)));
    }
    commands
        .push(Box::new(|_| Command::Submit(Box::new(Submit { package: Some(blob(0)), ..submission(TOPOLOGIES[0]) }))));
    commands.push(Box::new(|state| {
        let assignment =
            next_assignment(state.topology(&name(TOPOLOGIES[0])).unwrap(), &[slot("w0", 0), slot("w1", 0)]);
        let assignments = [(name(TOPOLOGIES[0]), assignment)].into();
        Command::Assign(Assign { planned_at: state.revision(), assignments })
    }));
    commands
}

fn write(step: &Step, log: &mut Log, envelopes: &mut Vec<Envelope>) {
    log.now += step.delay_ms;
    let mut envelope = if step.detail.is_multiple_of(6) && !envelopes.is_empty() {
        Envelope { at: UnixMillis::new(log.now), ..envelopes[step.earlier.index(envelopes.len())].clone() }
    } else {
        let made_at = UnixMillis::new(log.now.saturating_add_signed(step.ahead));
        let fresh = log.envelope(command(step, &log.state));
        Envelope { request: RequestId::new(made_at, envelopes.len() as u128), ..fresh }
    };
    if let Some(subject) = envelope.command.subject().filter(|_| step.expects > 0) {
        let there = log.state.changed_at(&subject).unwrap_or(Revision::ZERO);
        envelope.expected = Some(if step.expects == 1 { there } else { there.next() });
    }
    log.apply(&envelope);
    envelopes.push(envelope);
}

fn replayed(envelopes: &[Envelope]) -> State {
    let mut state = State::new(seed(1));
    for envelope in envelopes {
        state.apply(state.revision().next(), envelope);
    }
    state
}

/// Checks the invariants of any state.
fn check(state: &State) -> Result<(), TestCaseError> {
    let mut slots = BTreeMap::new();
    let mut used: BTreeMap<BlobId, BTreeSet<(TopologyName, TopologyVersion)>> = BTreeMap::new();
    for (name, it) in state.topologies() {
        prop_assert_eq!(name, it.name());
        let numbers: Vec<_> = it.versions().map(|version| version.version).collect();
        // Rolled-back upgrades leave gaps in the version numbers.
        let follows = |pair: &[TopologyVersion]| {
            pair[0].next() == pair[1] || pair[0] < pair[1] && state.level() >= Supported::UPGRADES
        };
        prop_assert!(numbers.windows(2).all(follows), "{numbers:?}");
        prop_assert!(numbers.len() <= squall_control::MAX_RETAINED_VERSIONS);
        for version in it.versions() {
            if let Some(package) = version.package {
                used.entry(package).or_default().insert((name.clone(), version.version));
            }
        }
        let standby = state.standby(name).map(StandbyVersion::other);
        if let Some((other, package)) = standby.and_then(|it| Some((it, it.current().package?))) {
            used.entry(package).or_default().insert((name.clone(), other.current().version));
        }
        let others = state.migration(name).into_iter().flat_map(|change| change.other.places.values());
        let others = others.chain(standby.into_iter().flat_map(squall_control::Deployed::slots));
        for slot in it.slots().chain(others) {
            let owner = slots.entry(slot.clone()).or_insert(name);
            prop_assert_eq!(*owner, name, "{} belongs to two", slot);
            prop_assert!(state.worker(&slot.worker).is_some(), "{slot} is on a worker that was forgotten");
        }
    }
    for (name, change) in state.migrations() {
        prop_assert!(state.level() >= Supported::MOVES);
        let it = state.topology(name).and_then(|it| it.assignment().cloned());
        prop_assert!(
            it.is_some_and(|it| it.topology == change.other.topology),
            "{name} moves to or from another version"
        );
    }
    prop_assert!(slots.iter().map(|(slot, name)| (slot, *name)).eq(state.slots().iter()));
    for (package, users) in &used {
        prop_assert_eq!(&state.blobs()[package].used_by, users);
    }
    for (package, it) in state.blobs() {
        prop_assert_eq!(it.unused_since.is_none(), used.contains_key(package));
    }
    Ok(())
}

/// Checks the invariants of a state transition.
fn check_step(before: &State, envelope: &Envelope, outcome: &Outcome, after: &State) -> Result<(), TestCaseError> {
    prop_assert!(before.now() <= after.now() && before.revision() < after.revision());
    prop_assert!(before.epoch() <= after.epoch() && before.level() <= after.level());
    if outcome.repeated || outcome.reply.is_err() {
        prop_assert_eq!(&outcome.events, &[] as &[Event]);
        prop_assert_eq!(before.topologies(), after.topologies());
        prop_assert_eq!(before.workers(), after.workers());
        prop_assert_eq!(before.blobs(), after.blobs());
    } else if let Some((expected, subject)) = envelope.expected.zip(envelope.command.subject()) {
        let there = before.changed_at(&subject).unwrap_or(Revision::ZERO);
        prop_assert_eq!(there, expected, "{} was changed despite a stale expected revision", subject);
    }
    for (name, new) in after.topologies() {
        let old = before.topology(name);
        let parent = old.map_or(before.retired(), squall_control::Deployed::parent);
        let follows = new.parent() == parent || new.parent() == parent.next();
        // During an upgrade each version has its own chain. A switch or rollback continues from the higher one.
        let changes_sides = matches!(envelope.command, Command::StepUpgrade { .. }) && new.parent() > parent;
        prop_assert!(follows || changes_sides, "{name}: versions are a chain");
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 128,
        ..ProptestConfig::with_failure_persistence(proptest::test_runner::FileFailurePersistence::Direct(
            "tests/it/history/regressions.txt",
        ))
    })]

    #[test]
    fn any_history_preserves_the_invariants(steps in proptest::collection::vec(step(), 1..80)) {
        let mut state = State::new(seed(1));
        for envelope in written(&steps) {
            let before = state.clone();
            let outcome = state.apply(state.revision().next(), &envelope);
            check_step(&before, &envelope, &outcome, &state)?;
            check(&state)?;
        }
    }

    #[test]
    fn restoring_a_snapshot_at_any_point_gives_the_same_state_and_responses(
        steps in proptest::collection::vec(step(), 1..80),
        cuts in proptest::collection::vec(any::<Index>(), 1..4),
    ) {
        let envelopes = written(&steps);
        let cuts: BTreeSet<_> = cuts.iter().map(|cut| cut.index(envelopes.len())).collect();
        let (mut steady, mut restored) = (State::new(seed(1)), State::new(seed(1)));
        for (number, envelope) in envelopes.iter().enumerate() {
            let bytes = envelope.encode().unwrap();
            let read = Envelope::decode(&bytes, Supported::newest()).unwrap();
            let revision = steady.revision().next();
            let (one, other) = (steady.apply(revision, envelope), restored.apply(revision, &read));
            prop_assert_eq!(one, other);
            prop_assert_eq!(steady.digest(), restored.digest());
            if cuts.contains(&number) {
                restored = State::decode(&restored.encode(), Supported::newest()).unwrap();
                prop_assert_eq!(&steady, &restored);
            }
        }
    }

    #[test]
    fn no_request_is_run_twice(
        steps in proptest::collection::vec(step(), 1..40),
        retries in proptest::collection::vec((any::<Index>(), 0_u64..150_000), 0..60),
    ) {
        let mut envelopes = written(&steps);
        let mut at = envelopes[envelopes.len() - 1].at;
        for (earlier, delay_ms) in retries {
            at = at.plus(Duration::from_millis(delay_ms));
            envelopes.push(Envelope { at, ..envelopes[earlier.index(envelopes.len())].clone() });
        }
        let mut state = State::new(seed(1));
        let mut first: BTreeMap<RequestId, (UnixMillis, Outcome)> = BTreeMap::new();
        for envelope in &envelopes {
            let outcome = state.apply(state.revision().next(), envelope);
            match first.get(&envelope.request) {
                Some((ran, answer)) if state.now() <= ran.plus(WINDOW) => {
                    prop_assert!(outcome.repeated);
                    prop_assert_eq!((&outcome.reply, outcome.revision), (&answer.reply, answer.revision));
                }
                Some(_) => prop_assert!(outcome.reply.is_err() && !outcome.repeated),
                None if outcome.reply.is_ok() => {
                    first.insert(envelope.request, (state.now(), outcome));
                }
                None => {}
            }
        }
    }

    #[test]
    fn omitting_a_command_changes_the_digest(steps in proptest::collection::vec(step(), 2..40), left_out: Index) {
        let mut envelopes = written(&steps);
        let whole = replayed(&envelopes);
        envelopes.remove(left_out.index(envelopes.len()));
        // The revision is part of the state, so omitting even a no-op command changes the digest.
        prop_assert_ne!(replayed(&envelopes).digest(), whole.digest());
    }
}

#[test]
fn generated_histories_cover_every_upgrade_step() {
    let mut runner = TestRunner::deterministic();
    let mut taken = BTreeSet::new();
    for _ in 0..100 {
        let steps = proptest::collection::vec(step(), 80).new_tree(&mut runner).unwrap().current();
        let mut state = State::new(seed(1));
        for envelope in written(&steps) {
            let outcome = state.apply(state.revision().next(), &envelope);
            match &envelope.command {
                _ if outcome.reply.is_err() => {}
                Command::Upgrade(_) => drop(taken.insert("begun")),
                Command::StepUpgrade { to, .. } => drop(taken.insert(match to {
                    UpgradeStep::Drain => "drained",
                    UpgradeStep::Transfer => "handed over",
                    UpgradeStep::Switch => "switched to",
                    UpgradeStep::Finish => "finished",
                    UpgradeStep::Undo(_) => "undone",
                })),
                _ => {}
            }
        }
    }
    assert_eq!(taken.len(), 6, "{taken:?}");
}

#[test]
fn masters_of_two_releases_agree_while_they_are_upgraded_one_by_one() {
    let builds = [1_u64, 2, 2].map(|level| Supported::level(FeatureLevel::new(level)));
    let mut states = [(); 3].map(|()| State::new(seed(1)));
    let mut log = Log::at_level(1);
    let new = || Command::Quarantine { worker: worker("w1"), until: None, strikes: 0 };
    let report = |of: u64, level| Command::ReportMember {
        raft_id: raft_id(of),
        name: raft_member(["a", "b", "c"][usize::try_from(of - 1).unwrap()], true).name,
        address: Line::lossy("here"),
        level: FeatureLevel::new(level),
    };
    let proposals = [
        register("w1", 1, 2),
        report(2, 2),
        report(3, 2),
        new(),
        Command::RaiseLevel(FeatureLevel::new(2)),
        parallel("t", "count", 2),
    ];
    for command in proposals {
        if log.state.may_propose(&command).is_err() {
            continue;
        }
        let envelope = log.envelope(command);
        log.apply(&envelope);
        let bytes = envelope.encode().unwrap();
        for (state, build) in states.iter_mut().zip(builds) {
            let read = Envelope::decode(&bytes, build).expect("only commands that all masters support are proposed");
            state.apply(state.revision().next(), &read);
            assert_eq!(state.digest(), log.state.digest());
        }
    }
    assert_eq!(log.state.level(), FeatureLevel::new(1), "one of three is not upgraded");
    for command in [report(1, 2), Command::RaiseLevel(FeatureLevel::new(2)), new()] {
        assert_eq!(log.state.may_propose(&command), Ok(()));
        log.done(command);
    }
}
