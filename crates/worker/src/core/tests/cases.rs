//! Example-based tests of the worker's state machine.

use squall_types::TaskId;
use squall_types::cluster::ExecutorId;
use squall_types::codes;

use super::*;

/// Returns a core whose slot 0 runs program 1 as incarnation 1000, at 10 ms.
fn running() -> Core {
    let mut core = fresh();
    assert_eq!(core.handle(ms(0), 0, Event::Desired(desired(1, 5, &[(0, 1)]))), [Effect::Fetch(package(1))]);
    let started = core.handle(ms(1), 0, Event::Fetched { package: package(1), result: Ok(()) });
    assert_eq!(started, [Effect::Start { number: 0, incarnation: slot_incarnation(1_000), package: package(1) }]);
    let pid = Event::Started { number: 0, incarnation: slot_incarnation(1_000), result: Ok(77) };
    assert_eq!(core.handle(ms(2), 0, pid), []);
    let ordered = core.handle(ms(3), 0, Event::HandshakeCompleted { number: 0, incarnation: slot_incarnation(1_000) });
    assert!(matches!(ordered.as_slice(), [Effect::Order { number: 0, .. }]), "{ordered:?}");
    let heartbeat = Event::Beat { number: 0, incarnation: slot_incarnation(1_000), beat: beat(Activity::Running) };
    assert_eq!(core.handle(ms(10), 0, heartbeat), []);
    core
}

fn report(core: &Core, now: u64) -> Report {
    core.reports(ms(now)).remove(0)
}

fn exited(incarnation: u64) -> Event {
    Event::Exited { number: 0, incarnation: slot_incarnation(incarnation), exit: exit("exit code 1") }
}

#[test]
fn a_desired_state_starts_a_process() {
    let mut core = running();
    let report = report(&core, 10);
    assert_eq!((report.state, report.pid, report.address.as_str()), (State::Running, Some(77), "h:77"));
    assert!(core.take_dirty() && !core.take_dirty());
    assert_eq!(core.memory().ports.get(&0), Some(&77));
    assert_eq!(core.packages(), [package(1)].into());
}

#[test]
fn a_process_starts_only_once_its_attachments_are_downloaded() {
    let (mut core, mut desired) = (fresh(), desired(1, 5, &[(0, 1)]));
    desired.slots.get_mut(&0).unwrap().attachments.insert("a.csv", package(2)).unwrap();
    let fetched = |number, result| Event::Fetched { package: package(number), result };
    assert_eq!(core.handle(ms(0), 0, Event::Desired(desired)), [Effect::Fetch(package(1))]);
    assert_eq!(core.handle(ms(1), 0, fetched(1, Ok(()))), [Effect::Fetch(package(2))]);
    assert_eq!(core.handle(ms(2), 0, fetched(2, Err("the disk is full".to_owned()))), []);
    assert!(report(&core, 2).text.contains("the disk is full"));
    assert_eq!(core.handle(ms(300), 0, Event::Tick), [Effect::Fetch(package(2))]);
    assert!(matches!(core.handle(ms(301), 0, fetched(2, Ok(())))[..], [Effect::Start { .. }]));
    assert_eq!(core.packages(), [package(1), package(2)].into());
}

#[test]
fn a_repeated_state_is_ignored_and_a_changed_one_is_forwarded() {
    let mut core = running();
    core.take_dirty();
    assert_eq!(core.handle(ms(11), 0, Event::Desired(desired(1, 5, &[(0, 1)]))), []);
    assert!(!core.take_dirty());
    let mut changed = desired(1, 6, &[(0, 1)]);
    changed.slots.get_mut(&0).unwrap().active = false;
    let effects = core.handle(ms(12), 0, Event::Desired(changed));
    let [Effect::Order { orders, .. }] = effects.as_slice() else { panic!("{effects:?}") };
    assert!(!orders.wanted.active && orders.port == 77 && orders.identity.incarnation == slot_incarnation(1_000));
}

#[test]
fn a_failing_process_backs_off_and_is_reported_as_a_crash_loop() {
    let mut core = running();
    let mut waits = Vec::new();
    let mut now = 20;
    for incarnation in 1_000..1_004 {
        core.handle(ms(now), 500, exited(incarnation));
        let failed_at = now;
        while core.reports(ms(now))[0].incarnation.is_none() {
            now += 100;
            core.handle(ms(now), 0, Event::Tick);
        }
        waits.push(now - failed_at);
        now += 1;
    }
    assert_eq!(waits, [0, 500, 1_000, 2_000]);
    let text = report(&core, now).text;
    assert!(text.starts_with("crash loop: failed 4 times in a row, last: exit code 1"), "{text}");
}

#[test]
fn a_failure_report_includes_exit_status_and_stderr() {
    let mut core = running();
    let exit = Exit { how: "exit code 101".to_owned(), stderr: "thread 'main' panicked".to_owned() };
    core.handle(ms(20), 0, Event::Exited { number: 0, incarnation: slot_incarnation(1_000), exit });
    let text = report(&core, 20).text;
    assert_eq!(text, "failed once, last: exit code 101; last lines of stderr:\nthread 'main' panicked");
}

#[test]
fn a_new_program_starts_after_the_old_process_exits() {
    let mut core = running();
    let effects = core.handle(ms(20), 0, Event::Desired(desired(1, 6, &[(0, 2)])));
    assert_eq!(effects, [Effect::Stop { number: 0, drain: ms(250) }]);
    assert_eq!(core.handle(ms(21), 0, Event::Tick), []);
    assert_eq!(core.handle(ms(22), 0, exited(1_000)), [Effect::Fetch(package(2))]);
    let effects = core.handle(ms(23), 0, Event::Fetched { package: package(2), result: Ok(()) });
    assert_eq!(effects, [Effect::Start { number: 0, incarnation: slot_incarnation(1_001), package: package(2) }]);
    assert_eq!(core.packages(), [package(2)].into());
}

#[test]
fn a_new_program_resets_the_backoff() {
    let mut core = running();
    for incarnation in 1_000..1_003 {
        let now = 20_000 * (incarnation - 999);
        core.handle(ms(now - 1), 0, Event::Tick);
        core.handle(ms(now), 500, exited(incarnation));
    }
    assert_eq!(report(&core, 60_000).failures, 3);
    let effects = core.handle(ms(60_001), 0, Event::Desired(desired(1, 6, &[(0, 2)])));
    assert_eq!(effects, [Effect::Fetch(package(2))]);
    assert_eq!(report(&core, 60_001).failures, 0);
}

#[test]
fn only_a_running_process_resets_its_failures() {
    for (activity, failures) in [(Activity::Starting, 1), (Activity::Running, 0)] {
        let mut core = running();
        core.handle(ms(20), 0, exited(1_000));
        core.handle(ms(30), 0, Event::HandshakeCompleted { number: 0, incarnation: slot_incarnation(1_001) });
        core.handle(
            ms(100_000),
            0,
            Event::Beat { number: 0, incarnation: slot_incarnation(1_001), beat: beat(activity) },
        );
        assert_eq!(report(&core, 100_000).failures, failures, "{activity:?}");
    }
}

/// Returns a desired state in which slot 0 runs these executors of program 1.
fn with_executors(revision: u64, firsts: &[u16], shape: u64) -> Event {
    let mut state = desired(1, revision, &[(0, 1)]);
    let executor = |first: &u16| ExecutorId { first: TaskId::new(*first), last: TaskId::new(*first) };
    let program = &mut state.slots.get_mut(&0).unwrap().program;
    (program.executors, program.shape) = (firsts.iter().map(executor).collect(), shape);
    Event::Desired(state)
}

#[test]
fn executor_changes_are_sent_without_a_restart() {
    let mut core = running();
    for (revision, firsts) in [(6, &[1][..]), (7, &[1, 4]), (8, &[4, 5])] {
        let effects = core.handle(ms(20), 0, with_executors(revision, firsts, 0));
        assert!(matches!(effects.as_slice(), [Effect::Order { .. }]), "{effects:?}");
    }
    let effects = core.handle(ms(22), 0, exited(1_000));
    assert_eq!(effects, [Effect::Start { number: 0, incarnation: slot_incarnation(1_001), package: package(1) }]);
}

#[test]
fn a_changed_topology_shape_restarts_the_process() {
    let mut core = running();
    let effects = core.handle(ms(20), 0, with_executors(6, &[1], 7));
    assert_eq!(effects, [Effect::Stop { number: 0, drain: ms(3_000) }]);

    let killed = (21..5_000).find(|now| core.handle(ms(*now), 0, Event::Tick) == [Effect::Kill { number: 0 }]);
    assert_eq!(killed, Some(4_020));
}

#[test]
fn a_replaced_process_has_time_to_clean_up_after_draining() {
    let mut core = running();
    let mut state = desired(1, 6, &[(0, 1)]);
    let program = &mut state.slots.get_mut(&0).unwrap().program;
    program.version = program.version.next();
    core.handle(ms(20), 0, Event::Desired(state));

    let killed = (21..5_000).find(|now| core.handle(ms(*now), 0, Event::Tick) == [Effect::Kill { number: 0 }]);
    assert_eq!(killed, Some(1_270));
}

#[test]
fn an_exiting_process_is_replaced_when_executors_return_to_its_slot() {
    let mut core = running();
    core.handle(ms(20), 0, Event::Desired(desired(1, 6, &[])));
    assert_eq!(core.handle(ms(100), 0, Event::Desired(desired(1, 7, &[(0, 1)]))), []);
    assert_eq!(core.handle(ms(1_349), 0, Event::Tick), []);
    assert_eq!(core.handle(ms(1_350), 0, Event::Tick), [Effect::Kill { number: 0 }]);
    let effects = core.handle(ms(1_351), 0, exited(1_000));
    assert!(matches!(effects.as_slice(), [Effect::Start { .. }]), "{effects:?}");
}

#[test]
fn a_process_that_ignores_stop_is_killed_until_it_exits() {
    let mut core = running();
    core.handle(ms(20), 0, Event::Desired(desired(1, 6, &[])));
    let killed: Vec<u64> = (1..=80)
        .map(|round| 20 + round * 100)
        .filter(|now| core.handle(ms(*now), 0, Event::Tick) == [Effect::Kill { number: 0 }])
        .collect();
    assert_eq!(killed, [4_020, 5_020, 6_020, 7_020, 8_020]);
    core.handle(ms(8_100), 0, exited(1_000));
    assert!(core.is_empty() && core.reports(ms(8_100)).is_empty());
}

#[test]
fn a_silent_process_is_killed_and_started_again() {
    let mut core = running();
    let killed = (1..).map(|round| 10 + round * 100).find(|now| !core.handle(ms(*now), 0, Event::Tick).is_empty());
    assert_eq!(killed, Some(3_110));
    let effects = core.handle(ms(3_120), 0, exited(1_000));
    assert_eq!(effects, [Effect::Start { number: 0, incarnation: slot_incarnation(1_001), package: package(1) }]);
    assert_eq!(report(&core, 3_120).text, "failed once, last: the process stopped responding");
}

#[test]
fn a_daemon_stall_does_not_time_out_its_processes() {
    for first in [Event::Tick, Event::MasterContact] {
        let mut core = running();
        assert_eq!(core.handle(ms(60_000), 0, first), []);
        assert_eq!(core.handle(ms(60_100), 0, Event::Tick), []);
    }
}

#[test]
fn a_process_without_a_handshake_is_killed() {
    let mut core = running();
    core.handle(ms(20), 0, exited(1_000));
    let killed = (1..).map(|round| 20 + round * 100).find(|now| !core.handle(ms(*now), 0, Event::Tick).is_empty());
    assert_eq!(killed, Some(10_120));
}

#[test]
fn stale_and_foreign_states_are_ignored() {
    let mut core = running();
    let other_cluster = Desired { cluster: cluster(2), ..desired(9, 9, &[]) };
    for refused in [desired(1, 4, &[]), desired(0, 900, &[]), other_cluster] {
        assert_eq!(core.handle(ms(20), 0, Event::Desired(refused)), []);
        assert_eq!(core.health_issues().len(), 1);
        assert_eq!(report(&core, 20).state, State::Running);
    }
    core.handle(ms(21), 0, Event::Desired(desired(1, 5, &[(0, 1)])));
    assert!(core.health_issues().is_empty());
}

#[test]
fn unreachable_peers_are_a_health_issue_until_reachable() {
    let mut core = running();
    let heartbeat = |unreachable_peers: &[&str]| {
        let unreachable_peers = unreachable_peers.iter().map(|it| (*it).to_owned()).collect();
        let beat = Beat { unreachable_peers, ..beat(Activity::Running) };
        Event::Beat { number: 0, incarnation: slot_incarnation(1_000), beat }
    };
    core.handle(ms(20), 0, heartbeat(&["w2/0 at h:1 (timed out)", "w3/0 at h:2 (refused)"]));
    let [issue] = &core.health_issues()[..] else { panic!("expected one issue") };
    assert!(issue.cause.ends_with("cannot reach w2/0 at h:1 (timed out), w3/0 at h:2 (refused)"), "{issue:?}");
    core.handle(ms(30), 0, heartbeat(&[]));
    assert_eq!(core.health_issues(), []);
}

#[test]
fn a_process_unknown_to_a_new_epoch_is_kept_and_reported() {
    let mut core = running();
    assert_eq!(core.handle(ms(20), 0, Event::Desired(desired(2, 1, &[]))), []);
    assert_eq!(core.handle(ms(21), 0, Event::Desired(desired(2, 2, &[]))), []);
    let kept = report(&core, 21);
    assert!(kept.state == State::Kept && kept.text.contains("epoch 1") && kept.text.contains("process 77"), "{kept:?}");
    assert!(core.is_empty(), "the process belongs to an earlier epoch");
    assert!(core.health_issues().iter().any(|it| it.code == codes::SLOT_KEPT && it.cause.contains(&kept.text)));
    // A different topology must wait for the slot.
    assert_eq!(core.handle(ms(22), 0, Event::Desired(desired(2, 3, &[(0, 2)]))), []);
    assert_eq!(report(&core, 22).state, State::Kept);
    // Assigning the same topology adopts the process into the new epoch.
    let effects = core.handle(ms(23), 0, Event::Desired(desired(2, 4, &[(0, 1)])));
    assert!(matches!(effects.as_slice(), [Effect::Order { .. }]), "{effects:?}");
    assert_eq!(report(&core, 23).state, State::Running);
    let effects = core.handle(ms(24), 0, Event::Desired(desired(2, 5, &[])));
    assert!(matches!(effects.as_slice(), [Effect::Stop { .. }]), "{effects:?}");
}

#[test]
fn a_restarted_daemon_adopts_its_processes() {
    let before = running();
    let persisted = before.memory().clone();
    let identity = Identity {
        cluster: cluster(1),
        epoch: Epoch::new(1),
        incarnation: slot_incarnation(1_000),
        program: program(1),
    };
    let mut core = Core::new(Timeouts::DEFAULT, ms(0), 0, persisted, [0].into());
    assert_eq!(core.memory().incarnation.get(), 1_001);
    assert_eq!(core.handle(ms(5_000), 0, Event::Tick), [], "the daemon has not checked the slot yet");
    let found = Event::Found { number: 0, found: Some((77, identity)) };
    assert!(matches!(core.handle(ms(5_001), 0, found).as_slice(), [Effect::Order { .. }]));
    assert_eq!(report(&core, 5_001).incarnation, Some(slot_incarnation(1_000)));
}

#[test]
fn a_wiped_daemon_reports_no_orphan_before_a_desired_state() {
    let identity = Identity {
        cluster: cluster(1),
        epoch: Epoch::new(1),
        incarnation: slot_incarnation(1_000),
        program: program(1),
    };
    let mut core = Core::new(Timeouts::DEFAULT, ms(0), 2_000, PersistedState::default(), [0].into());
    core.handle(ms(1), 0, Event::Found { number: 0, found: Some((77, identity)) });
    assert_eq!((report(&core, 1).state, core.health_issues()), (State::Starting, vec![]));
    core.handle(ms(2), 0, Event::Desired(desired(2, 1, &[])));
    assert_eq!(report(&core, 2).state, State::Kept);
}

#[test]
fn persisted_state_alone_never_stops_an_adopted_process() {
    let identity = Identity {
        cluster: cluster(1),
        epoch: Epoch::new(1),
        incarnation: slot_incarnation(1_000),
        program: program(1),
    };
    // The last applied state was not persisted. In the one before, the slot was empty or ran another program.
    for remembered in [desired(1, 4, &[]), desired(1, 4, &[(0, 2)])] {
        let mut before = fresh();
        before.handle(ms(0), 0, Event::Desired(remembered));
        let restarted = || {
            let mut core = Core::new(Timeouts::DEFAULT, ms(0), 0, before.memory().clone(), [0].into());
            let found = Event::Found { number: 0, found: Some((77, identity.clone())) };
            assert_eq!(core.handle(ms(1), 0, found), []);
            assert_eq!(core.handle(ms(60_000), 0, Event::Tick), []);
            core
        };
        let effects = restarted().handle(ms(60_001), 0, Event::Desired(desired(1, 5, &[(0, 1)])));
        assert!(matches!(effects.as_slice(), [Effect::Order { .. }]), "{effects:?}");
        for end in [Event::Desired(desired(1, 5, &[])), Event::Leave] {
            let effects = restarted().handle(ms(60_001), 0, end);
            assert!(matches!(effects.as_slice(), [Effect::Stop { .. }]), "{effects:?}");
        }
    }
}

#[test]
fn without_masters_the_persisted_state_is_used_after_a_delay() {
    let before = running();
    let mut core = Core::new(Timeouts::DEFAULT, ms(0), 0, before.memory().clone(), [0].into());
    assert_eq!(core.handle(ms(1), 0, Event::Found { number: 0, found: None }), []);
    let started = (1..).map(|round| round * 100).find(|now| !core.handle(ms(*now), 0, Event::Tick).is_empty());
    assert_eq!(started, Some(2_000));
}

#[test]
fn a_corrupt_package_is_downloaded_again() {
    let mut core = running();
    core.handle(ms(20), 0, exited(1_000));
    let damaged = StartError::Package("checksum mismatch".to_owned());
    let effects = core.handle(
        ms(21),
        0,
        Event::Started { number: 0, incarnation: slot_incarnation(1_001), result: Err(damaged) },
    );
    assert_eq!(effects, [Effect::Fetch(package(1))]);
    let full = Err("the disk is full".to_owned());
    assert_eq!(core.handle(ms(22), 0, Event::Fetched { package: package(1), result: full }), []);
    assert_eq!(report(&core, 22).text, "the disk is full");
    assert_eq!(core.health_issues()[0].cause, "the disk is full");
    assert_eq!(core.handle(ms(300), 0, Event::Tick), [Effect::Fetch(package(1))]);
}

#[test]
fn a_failed_spawn_is_retried_after_a_delay() {
    let mut core = running();
    core.handle(ms(20), 0, exited(1_000));
    let refused = StartError::System("too many processes".to_owned());
    assert_eq!(
        core.handle(
            ms(21),
            0,
            Event::Started { number: 0, incarnation: slot_incarnation(1_001), result: Err(refused) }
        ),
        []
    );
    assert!(report(&core, 21).text.contains("too many processes"));
    assert_eq!(core.handle(ms(1_000), 0, Event::Tick), []);
    assert!(matches!(core.handle(ms(1_100), 0, Event::Tick).as_slice(), [Effect::Start { .. }]));
}

#[test]
fn a_full_disk_delays_a_start_without_counting_as_a_failure() {
    let mut core = running();
    core.handle(ms(20), 0, exited(1_000));
    for round in 1..10 {
        let now = round * 1_000;
        let full = Err(StartError::DiskFull("the disk is full".to_owned()));
        let started = Event::Started { number: 0, incarnation: slot_incarnation(1_000 + round), result: full };
        assert_eq!(core.handle(ms(now), 0, started), []);
        let waits = report(&core, now);
        assert_eq!((waits.state, waits.failures, waits.text.as_str()), (State::Waiting, 1, "the disk is full"));
        assert!(matches!(core.handle(ms(now + 1_000), 0, Event::Tick).as_slice(), [Effect::Start { .. }]));
    }
}

#[test]
fn shutdown_stops_processes_and_clears_the_desired_slots() {
    let mut core = running();
    assert_eq!(core.handle(ms(20), 0, Event::Leave), [Effect::Stop { number: 0, drain: ms(3_000) }]);
    assert_eq!(core.handle(ms(21), 0, Event::Desired(desired(1, 9, &[(0, 1), (1, 2)]))), []);
    core.handle(ms(22), 0, exited(1_000));
    assert!(core.is_empty() && core.memory().wanted.is_empty());
}

#[test]
fn a_missing_program_is_reported() {
    let mut core = fresh();
    let mut bare = desired(1, 1, &[(0, 1)]);
    bare.slots.get_mut(&0).unwrap().program.package = None;
    assert_eq!(core.handle(ms(0), 0, Event::Desired(bare)), []);
    assert_eq!(report(&core, 0).text, "the topology was submitted without a program");
}

/// Returns a desired state in which slot 0 runs program 1 and stops after 5 s without a master.
fn with_isolation_timeout(revision: u64) -> Event {
    let mut state = desired(1, revision, &[(0, 1)]);
    state.slots.get_mut(&0).unwrap().isolated = Some(ms(5_000));
    Event::Desired(state)
}

#[test]
fn an_isolated_slot_stops_and_restarts_on_master_contact() {
    let mut core = running();
    core.handle(ms(100), 0, with_isolation_timeout(6));
    let beats = |core: &mut Core, from: u64, to: u64| {
        for now in (from..=to).step_by(100) {
            let heartbeat =
                Event::Beat { number: 0, incarnation: slot_incarnation(1_000), beat: beat(Activity::Running) };
            assert_eq!(core.handle(ms(now), 0, heartbeat), [], "{now}");
            assert_eq!(core.handle(ms(now), 0, Event::Tick), [], "{now}");
        }
    };
    beats(&mut core, 200, 3_000);
    core.handle(ms(3_000), 0, Event::MasterContact);
    beats(&mut core, 3_100, 8_000);
    assert_eq!(core.handle(ms(8_001), 0, Event::Tick), [Effect::Stop { number: 0, drain: ms(0) }]);
    core.handle(ms(8_100), 0, exited(1_000));
    assert_eq!(core.handle(ms(9_000), 0, Event::Tick), []);
    let waits = report(&core, 9_000);
    assert_eq!((waits.state, waits.failures), (State::Waiting, 0));
    assert!(waits.text.starts_with("SQ8016: no master is reachable"), "{}", waits.text);
    let back = core.handle(ms(20_000), 0, Event::MasterContact);
    assert_eq!(back, [Effect::Start { number: 0, incarnation: slot_incarnation(1_001), package: package(1) }]);
}

#[test]
fn a_restarted_daemon_honours_the_isolation_timeout() {
    let mut before = running();
    before.handle(ms(100), 0, with_isolation_timeout(6));
    let persisted = before.memory().clone();
    let mut core = Core::new(Timeouts::DEFAULT, ms(0), 2_000, persisted.clone(), [0].into());
    core.handle(ms(1), 0, Event::Found { number: 0, found: None });
    assert_eq!(core.handle(ms(60_000), 0, Event::Tick), []);
    assert!(matches!(core.handle(ms(60_100), 0, Event::MasterContact).as_slice(), [Effect::Fetch(_)]));
    let mut core = Core::new(Timeouts::DEFAULT, ms(0), 2_000, persisted, [0].into());
    let identity = Identity {
        cluster: cluster(1),
        epoch: Epoch::new(1),
        incarnation: slot_incarnation(1_000),
        program: program(1),
    };
    let effects = core.handle(ms(1), 0, Event::Found { number: 0, found: Some((77, identity)) });
    assert!(matches!(effects.as_slice(), [Effect::Order { .. }]), "{effects:?}");
    assert_eq!(core.handle(ms(5_000), 0, Event::Tick), []);
    assert_eq!(core.handle(ms(5_001), 0, Event::Tick), [Effect::Stop { number: 0, drain: ms(0) }]);
}

#[test]
fn a_voluntary_exit_is_a_failure_only_if_immediate() {
    for (at, failures) in [(5_000, 0), (500, 1)] {
        let mut core = running();
        let stops = Event::Beat { number: 0, incarnation: slot_incarnation(1_000), beat: beat(Activity::Stopping) };
        core.handle(ms(at), 0, stops);
        let effects = core.handle(ms(at + 1), 0, exited(1_000));
        assert_eq!(effects, [Effect::Start { number: 0, incarnation: slot_incarnation(1_001), package: package(1) }]);
        assert_eq!(report(&core, at + 1).failures, failures);
    }
}

#[test]
fn a_slot_that_is_cleaning_up_is_killed_only_when_it_goes_silent() {
    let mut core = running();
    assert!(matches!(core.handle(ms(100), 0, Event::Leave).as_slice(), [Effect::Stop { .. }]));
    for at in (200..20_000).step_by(100) {
        let beat = Beat { lifecycle_busy: true, ..beat(Activity::Stopping) };
        assert_eq!(core.handle(ms(at), 0, Event::Beat { number: 0, incarnation: slot_incarnation(1_000), beat }), []);
        assert_eq!(core.handle(ms(at), 0, Event::Tick), []);
    }
    let effects: Vec<_> = (20_000..23_500).step_by(100).flat_map(|at| core.handle(ms(at), 0, Event::Tick)).collect();
    assert_eq!(effects, [Effect::Kill { number: 0 }]);
}

#[test]
fn only_an_exit_that_was_not_requested_counts_as_a_failure() {
    let exited = || Event::Exited { number: 0, incarnation: slot_incarnation(1_000), exit: exit("exit code 0") };
    let (mut crashed, mut stopped) = (running(), running());
    crashed.handle(ms(30), 0, exited());
    stopped.handle(ms(20), 0, Event::Desired(desired(1, 99, &[])));
    stopped.handle(ms(30), 0, exited());
    assert_eq!([crashed.failed_exits(), stopped.failed_exits()], [1, 0]);
}

#[test]
fn a_kill_for_memory_is_an_issue_for_ten_minutes() {
    let (mut core, exit) = (running(), exit(&format!("killed by signal 9: {}", Exit::OUT_OF_MEMORY)));
    core.handle(ms(30), 0, Event::Exited { number: 0, incarnation: slot_incarnation(1_000), exit });
    let mut causes = |at| {
        core.handle(ms(at), 0, Event::Tick);
        core.health_issues().into_iter().map(|it| it.cause).collect::<String>()
    };
    assert_eq!(causes(599_000), "slot 0 of t1 was killed because it ran out of memory");
    assert_eq!(causes(601_000), "");
}

#[test]
fn a_worker_reports_the_issues_of_its_slots() {
    let mut core = running();
    let issue =
        squall_proto::internal::SlotIssue { code: 2313, cause: "state was lost".into(), next_step: String::new() };
    let beat = crate::wire::beat(squall_proto::internal::Beat { issues: vec![issue], ..Default::default() });
    core.handle(ms(20), 0, Event::Beat { number: 0, incarnation: slot_incarnation(1_000), beat });
    let issues = core.health_issues();
    assert!(
        matches!(&*issues, [it] if it.code.number() == 2313 && it.cause.ends_with(": state was lost")),
        "{issues:?}"
    );
}
