//! Tests the failure detector against simulated machines.

use proptest::prelude::*;

use super::*;

fn name(text: &str) -> WorkerName {
    text.parse().unwrap()
}

/// The actual state of one worker's machine.
#[derive(Clone, Copy, Debug)]
struct Machine {
    daemon: bool,
    slots: bool,
    /// Whether the machine and the masters can reach each other.
    masters: bool,
    incarnation: u64,
}

/// Simulated machines and a detector, advanced in steps of 100 ms.
struct World {
    detector: Detector,
    machines: BTreeMap<WorkerName, Machine>,
    now: Duration,
    effects: Vec<(Duration, Effect)>,
    /// The time of each worker's last heartbeat or probe response.
    last_activity: BTreeMap<WorkerName, Duration>,
    pending: Vec<Event>,
}

const STEP: Duration = Duration::from_millis(100);

impl World {
    /// Creates workers `w0`, `w1`, … with two slots each, all of which have sent a heartbeat.
    fn new(count: usize) -> Self {
        let mut world = Self::elected(count);
        world.run(Duration::from_millis(600));
        world.effects.clear();
        world
    }

    /// Creates the state just after an election, before any heartbeat.
    fn elected(count: usize) -> Self {
        let names: Vec<_> = (0..count).map(|number| name(&format!("w{number}"))).collect();
        let known = |worker: &WorkerName| {
            (worker.clone(), Known { incarnation: WorkerIncarnation::new(1), strikes: 0, slots: BTreeSet::new() })
        };
        let detector = Detector::new(Settings::default(), Duration::ZERO, names.iter().map(known));
        let machine = Machine { daemon: true, slots: true, masters: true, incarnation: 1 };
        Self {
            detector,
            machines: names.into_iter().map(|name| (name, machine)).collect(),
            now: Duration::ZERO,
            effects: Vec::new(),
            last_activity: BTreeMap::new(),
            pending: Vec::new(),
        }
    }

    fn edit(&mut self, worker: &str, edit: impl FnOnce(&mut Machine)) {
        edit(self.machines.get_mut(&name(worker)).unwrap());
    }

    fn kill(&mut self, worker: &str) {
        self.edit(worker, |it| (it.daemon, it.slots) = (false, false));
    }

    fn send(&mut self, event: Event) {
        let effects = self.detector.handle(self.now, event);
        self.take(effects);
    }

    fn take(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match &effect {
                Effect::Probe { id, by, worker, target, .. } => self.probe(*id, by, worker, *target),
                Effect::Became { worker, liveness_change: LivenessChange::Dead { .. }, .. } => {
                    let silent = self.last_activity.get(worker).map(|last| self.now - *last);
                    let dead_after = Settings::default().dead_after;
                    assert!(silent.is_none_or(|silent| silent >= dead_after), "{worker} is dead after {silent:?}");
                }
                _ => {}
            }
            self.effects.push((self.now, effect));
        }
    }

    fn probe(&mut self, id: ProbeId, by: &Prober, worker: &WorkerName, target: Target) {
        let asked = self.machines[worker];
        let reached = match by {
            Prober::Leader => asked.masters,
            // A prober that is down or partitioned from the masters reports no result.
            Prober::Worker(prober) if !(self.machines[prober].daemon && self.machines[prober].masters) => return,
            Prober::Worker(_) => true,
        };
        let alive = match target {
            Target::Daemon => asked.daemon,
            Target::Slot(_) => asked.slots,
        };
        self.pending.push(Event::Probed { id, answered: reached && alive });
    }

    /// Advances time, delivering probe results and the heartbeats of connected daemons.
    fn run(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.now += STEP;
            for event in std::mem::take(&mut self.pending) {
                if let Event::Probed { id, answered: true } = event {
                    let asked = self.effects.iter().rev().find_map(|(_, effect)| match effect {
                        Effect::Probe { id: it, worker, .. } if *it == id => Some(worker.clone()),
                        _ => None,
                    });
                    self.last_activity.insert(asked.unwrap(), self.now);
                }
                self.send(event);
            }
            if self.now.as_millis().is_multiple_of(500) {
                let up: Vec<_> = self.machines.iter().filter(|(_, it)| it.daemon && it.masters).collect();
                for (worker, machine) in up.into_iter().map(|(name, it)| (name.clone(), *it)).collect::<Vec<_>>() {
                    self.send_heartbeat(&worker, machine);
                }
            }
            self.send(Event::Tick);
        }
    }

    fn send_heartbeat(&mut self, worker: &WorkerName, machine: Machine) {
        self.last_activity.insert(worker.clone(), self.now);
        let slots = if machine.slots { BTreeSet::from([0, 1]) } else { BTreeSet::new() };
        let incarnation = WorkerIncarnation::new(machine.incarnation);
        self.send(Event::Heard { worker: worker.clone(), incarnation, slots });
    }

    fn status(&self, worker: &str) -> WorkerStatus {
        self.detector.status(&name(worker)).unwrap()
    }

    /// Returns the liveness changes so far, in order.
    fn liveness_changes(&self) -> Vec<(String, LivenessChange)> {
        let liveness_change = |(_, effect): &(Duration, Effect)| match effect {
            Effect::Became { worker, liveness_change, .. } => Some((worker.to_string(), *liveness_change)),
            _ => None,
        };
        self.effects.iter().filter_map(liveness_change).collect()
    }

    fn dead(&self) -> BTreeSet<String> {
        self.liveness_changes()
            .into_iter()
            .filter(|(_, liveness_change)| matches!(liveness_change, LivenessChange::Dead { .. }))
            .map(|(worker, _)| worker)
            .collect()
    }

    fn quarantines(&self) -> Vec<(Duration, u32)> {
        let quarantine = |(_, effect): &(Duration, Effect)| match effect {
            Effect::Quarantine { lasting, strikes, .. } => Some((*lasting, *strikes)),
            _ => None,
        };
        self.effects.iter().filter_map(quarantine).collect()
    }
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn a_dead_worker_is_suspect_at_half_the_timeout_and_dead_at_the_timeout() {
    let mut world = World::new(3);
    world.kill("w1");
    world.run(Duration::from_millis(1_400));
    assert_eq!(world.status("w1"), WorkerStatus::Suspect);
    world.run(Duration::from_millis(1_200));
    assert_eq!(world.status("w1"), WorkerStatus::Suspect);
    world.run(Duration::from_millis(400));
    assert_eq!(world.liveness_changes(), [("w1".to_owned(), LivenessChange::Dead { silent_ms: 3_000 })]);
    assert_eq!([world.status("w0"), world.status("w2")], [WorkerStatus::Open; 2]);
}

#[test]
fn the_leader_and_three_live_workers_probe_a_suspects_daemon_and_slots() {
    let mut world = World::new(6);
    world.kill("w1");
    world.run(Duration::from_millis(1_500));
    let mut asked: BTreeMap<Prober, BTreeSet<Target>> = BTreeMap::new();
    for (_, effect) in &world.effects {
        if let Effect::Probe { by, worker, target, .. } = effect {
            assert_eq!(worker, &name("w1"));
            asked.entry(by.clone()).or_default().insert(*target);
        }
    }
    assert_eq!(asked.len(), 4);
    assert!(asked.contains_key(&Prober::Leader) && !asked.contains_key(&Prober::Worker(name("w1"))));
    let all = BTreeSet::from([Target::Daemon, Target::Slot(0), Target::Slot(1)]);
    assert!(asked.values().all(|targets| *targets == all));
}

#[test]
fn the_third_worker_detects_the_death_of_the_other_two() {
    let mut world = World::new(3);
    world.kill("w0");
    world.kill("w1");
    world.run(secs(4));
    assert_eq!(world.dead(), BTreeSet::from(["w0".to_owned(), "w1".to_owned()]));
}

#[test]
fn a_worker_partitioned_from_the_masters_is_unreachable_then_returns() {
    let mut world = World::new(3);
    world.edit("w1", |it| it.masters = false);
    world.run(secs(30));
    assert_eq!(world.status("w1"), WorkerStatus::Unreachable);
    assert_eq!(world.detector.lost(&name("w1")), BTreeSet::new());
    world.edit("w1", |it| it.masters = true);
    world.run(secs(1));
    assert_eq!(
        world.liveness_changes(),
        [("w1".to_owned(), LivenessChange::Unreachable), ("w1".to_owned(), LivenessChange::Back)]
    );
    assert_eq!(world.status("w1"), WorkerStatus::Open);
}

#[test]
fn a_worker_without_a_daemon_is_dead_only_once_its_slots_are_silent() {
    let mut world = World::new(3);
    world.edit("w1", |it| it.daemon = false);
    world.run(secs(20));
    assert_eq!(world.status("w1"), WorkerStatus::Unreachable);
    world.edit("w1", |it| it.slots = false);
    world.run(secs(5));
    assert_eq!(world.status("w1"), WorkerStatus::Dead);
}

#[test]
fn a_silent_slot_without_a_daemon_is_reported_lost() {
    let mut world = World::new(3);
    let mut detector = world.detector.clone();
    world.edit("w1", |it| it.daemon = false);
    let mut now = world.now;
    let mut pending: Vec<Event> = Vec::new();
    let mut lost = BTreeSet::new();
    for step in 0..80_u32 {
        now += STEP;
        let heard = step.is_multiple_of(5).then_some(["w0", "w2"]).into_iter().flatten().map(|worker| Event::Heard {
            worker: name(worker),
            incarnation: WorkerIncarnation::new(1),
            slots: BTreeSet::new(),
        });
        let events: Vec<_> = pending.drain(..).chain(heard).chain([Event::Tick]).collect();
        for effect in events.into_iter().flat_map(|event| detector.handle(now, event)) {
            if let Effect::Probe { id, target, .. } = effect {
                pending.push(Event::Probed { id, answered: target == Target::Slot(0) });
            }
        }
        lost = detector.lost(&name("w1"));
    }
    assert_eq!(detector.status(&name("w1")), Some(WorkerStatus::Unreachable));
    assert_eq!(lost, BTreeSet::from([1]));
}

#[test]
fn the_last_worker_is_unreachable_until_a_witness_confirms_its_death() {
    let mut world = World::new(2);
    world.kill("w0");
    world.kill("w1");
    world.run(secs(4));
    assert_eq!(world.status("w0"), WorkerStatus::Suspect, "a witness may still confirm the death");
    world.run(secs(1));
    let cut_off = ["w0", "w1"].map(|it| (it.to_owned(), LivenessChange::Unreachable));
    assert_eq!((world.status("w0"), world.status("w1")), (WorkerStatus::Unreachable, WorkerStatus::Unreachable));
    world.run(secs(60));
    assert_eq!(world.liveness_changes(), cut_off, "silence alone never makes a worker dead");
    world.edit("w1", |it| (it.daemon, it.incarnation) = (true, 2));
    world.run(secs(2));
    assert_eq!(world.dead(), BTreeSet::from(["w0".to_owned()]));
}

#[test]
fn the_last_worker_returns_without_being_declared_dead() {
    let mut world = World::new(1);
    world.kill("w0");
    world.run(secs(20));
    world.edit("w0", |it| (it.daemon, it.slots, it.incarnation) = (true, true, 2));
    world.run(secs(1));
    assert_eq!(
        world.liveness_changes(),
        [("w0".to_owned(), LivenessChange::Unreachable), ("w0".to_owned(), LivenessChange::Back)]
    );
    assert_eq!(world.status("w0"), WorkerStatus::Open);
}

#[test]
fn a_graceful_shutdown_is_not_a_failure() {
    let mut world = World::new(2);
    world.send(Event::Left(name("w1")));
    world.edit("w1", |it| (it.daemon, it.slots) = (false, false));
    world.run(secs(10));
    assert_eq!(world.liveness_changes(), [("w1".to_owned(), LivenessChange::Left)]);
    for incarnation in 2..8 {
        world.edit("w1", |it| (it.daemon, it.incarnation) = (true, incarnation));
        world.run(secs(1));
        world.edit("w1", |it| it.daemon = false);
        world.send(Event::Left(name("w1")));
    }
    assert_eq!(world.quarantines(), []);
}

#[test]
fn a_closed_stream_triggers_probes_before_half_the_timeout() {
    let mut world = World::new(2);
    world.kill("w1");
    world.send(Event::Closed(name("w1")));
    world.run(Duration::from_millis(600));
    assert_eq!(world.status("w1"), WorkerStatus::Suspect);
    assert_eq!(world.liveness_changes(), []);
}

#[test]
fn a_detector_stall_does_not_count_as_worker_silence() {
    let mut world = World::new(3);
    world.now += secs(20);
    world.run(secs(5));
    assert_eq!(world.liveness_changes(), []);
    assert!(world.effects.iter().all(|(_, effect)| !matches!(effect, Effect::Probe { .. })));
    assert_eq!(world.detector.stalls(), Stalls { count: 1, total: secs(20) });
}

#[test]
fn a_detector_without_workers_records_no_stall() {
    let mut detector = Detector::new(Settings::default(), Duration::ZERO, []);
    let heard = Event::Heard { worker: name("w0"), incarnation: WorkerIncarnation::new(1), slots: BTreeSet::new() };
    detector.handle(secs(3_600), heard);
    assert_eq!(detector.stalls(), Stalls::default());
    detector.handle(secs(3_620), Event::Tick);
    assert_eq!(detector.stalls().count, 1);
}

#[test]
fn a_lease_runs_for_the_full_time_after_an_election() {
    let mut world = World::elected(3);
    world.kill("w1");
    world.run(Duration::from_millis(1_400));
    assert_eq!(world.status("w1"), WorkerStatus::Unreported);
    world.run(Duration::from_millis(1_500));
    assert_eq!(world.status("w1"), WorkerStatus::Suspect);
    world.run(Duration::from_millis(300));
    assert_eq!(world.status("w1"), WorkerStatus::Dead);
}

#[test]
fn the_latest_witnessed_activity_shortens_the_lease() {
    let mut world = World::elected(3);
    world.kill("w1");
    world.run(Duration::from_millis(500));
    let silence =
        |by: &str, millis| Event::Witnessed { by: name(by), worker: name("w1"), silent: Duration::from_millis(millis) };
    world.send(silence("w0", 9_000));
    world.send(silence("w2", 2_000));
    world.run(Duration::from_millis(900));
    assert_eq!(world.status("w1"), WorkerStatus::Suspect);
    world.run(Duration::from_millis(200));
    assert_eq!(world.status("w1"), WorkerStatus::Dead);
}

#[test]
fn stream_traffic_prevents_a_worker_from_being_declared_dead() {
    let mut world = World::new(2);
    world.kill("w1");
    for _ in 0..20 {
        world.run(secs(1));
        world.send(Event::Witnessed { by: name("w0"), worker: name("w1"), silent: Duration::from_millis(50) });
    }
    assert_eq!(world.status("w1"), WorkerStatus::Unreachable);
    world.run(secs(4));
    assert_eq!(world.status("w1"), WorkerStatus::Dead);
}

#[test]
fn flapping_is_quarantined_for_longer_each_time() {
    let mut world = World::new(2);
    for incarnation in 2..8 {
        world.edit("w1", |it| it.incarnation = incarnation);
        world.run(secs(1));
    }
    assert_eq!(world.quarantines(), [(secs(60), 1), (secs(120), 2)]);
}

#[test]
fn heartbeats_from_a_stale_incarnation_are_ignored() {
    let mut world = World::new(2);
    world.edit("w1", |it| it.incarnation = 5);
    world.run(secs(1));
    world.edit("w1", |it| it.incarnation = 4);
    world.run(secs(4));
    assert_eq!(world.status("w1"), WorkerStatus::Unreachable);
}

#[test]
fn a_registered_worker_without_heartbeats_gets_a_lease() {
    let mut world = World::new(2);
    let known = Known { incarnation: WorkerIncarnation::new(1), strikes: 0, slots: BTreeSet::new() };
    let machine = Machine { daemon: false, slots: false, masters: true, incarnation: 1 };
    world.machines.insert(name("w9"), machine);
    world.send(Event::Registered(name("w9"), known));
    assert_eq!(world.status("w9"), WorkerStatus::Unreported);
    world.run(Duration::from_millis(3_200));
    assert_eq!(world.status("w9"), WorkerStatus::Dead);
}

#[test]
fn a_removed_worker_is_no_longer_monitored() {
    let mut world = World::new(2);
    world.send(Event::Forgotten(name("w1")));
    assert_eq!(world.detector.workers().collect::<Vec<_>>(), [&name("w0")]);
}

#[test]
fn a_mass_failure_respects_the_probe_limit() {
    let mut world = World::new(400);
    for number in 1..400 {
        world.kill(&format!("w{number}"));
    }
    world.run(Duration::from_millis(1_500));
    let mut loads: BTreeMap<Prober, usize> = BTreeMap::new();
    for (_, effect) in &world.effects {
        if let Effect::Probe { by, .. } = effect {
            *loads.entry(by.clone()).or_default() += 1;
        }
    }
    assert!(loads.values().all(|load| *load <= 256), "{loads:?}");
    world.run(secs(10));
    assert_eq!(world.dead().len(), 399);
}

/// A fault or recovery to inject.
#[derive(Clone, Debug)]
enum Fault {
    Kill,
    KillDaemon,
    Cut,
    Heal,
    Leave,
    Close,
    Stall(u64),
}

fn fault() -> impl Strategy<Value = Fault> {
    prop_oneof![
        3 => Just(Fault::Kill),
        2 => Just(Fault::KillDaemon),
        3 => Just(Fault::Cut),
        6 => Just(Fault::Heal),
        1 => Just(Fault::Leave),
        2 => Just(Fault::Close),
        1 => (300_u64..8_000).prop_map(Fault::Stall),
    ]
}

fn inject(world: &mut World, worker: &str, fault: &Fault) {
    match fault {
        Fault::Kill => world.kill(worker),
        Fault::KillDaemon => world.edit(worker, |it| it.daemon = false),
        Fault::Cut => world.edit(worker, |it| it.masters = false),
        Fault::Heal => world.edit(worker, |it| {
            it.incarnation += u64::from(!it.daemon);
            (it.daemon, it.slots, it.masters) = (true, true, true);
        }),
        Fault::Leave => {
            world.kill(worker);
            world.send(Event::Left(name(worker)));
        }
        Fault::Close => world.send(Event::Closed(name(worker))),
        Fault::Stall(millis) => world.now += Duration::from_millis(millis / 100 * 100),
    }
}

proptest! {
    /// [`World::take`] checks each death against the last heartbeat or probe response that the detector received.
    #[test]
    fn a_responding_worker_is_never_declared_dead(
        faults in proptest::collection::vec((0_usize..4, fault(), 1_u64..40), 1..30),
    ) {
        let mut world = World::new(4);
        for (worker, fault, steps) in faults {
            inject(&mut world, &format!("w{worker}"), &fault);
            world.run(STEP * u32::try_from(steps).unwrap());
        }
        for worker in 0..4 {
            inject(&mut world, &format!("w{worker}"), &Fault::Heal);
        }
        world.run(secs(2));
        for worker in 0..4 {
            prop_assert_eq!(world.status(&format!("w{worker}")), WorkerStatus::Open);
        }
    }

    #[test]
    fn a_partition_between_the_masters_and_all_workers_kills_no_worker(count in 1_usize..8, seconds in 1_u64..60) {
        let mut world = World::new(count);
        world.machines.values_mut().for_each(|machine| machine.masters = false);
        world.run(secs(seconds));
        prop_assert_eq!(world.dead(), BTreeSet::new());
        let is_not_dead = |it| matches!(world.detector.status(it), Some(WorkerStatus::Open | WorkerStatus::Suspect | WorkerStatus::Unreachable));
        prop_assert!(world.machines.keys().all(is_not_dead));
        prop_assert!(seconds < 6 || world.machines.keys().all(|it| world.detector.status(it) == Some(WorkerStatus::Unreachable)));
        world.machines.values_mut().for_each(|machine| machine.masters = true);
        world.run(secs(1));
        prop_assert!(world.machines.keys().all(|it| world.detector.status(it) == Some(WorkerStatus::Open)));
    }

    #[test]
    fn deaths_are_detected_in_time_if_a_live_worker_remains(
        dead in proptest::collection::btree_set(1_usize..6, 1..5),
        lead_in in 0_u32..20,
    ) {
        let mut world = World::new(6);
        world.run(STEP * lead_in);
        for worker in &dead {
            world.kill(&format!("w{worker}"));
        }
        world.run(Duration::from_millis(3_100));
        prop_assert_eq!(world.dead(), dead.iter().map(|worker| format!("w{worker}")).collect::<BTreeSet<_>>());
    }
}

fn any_event() -> impl Strategy<Value = Event> {
    let worker = || (0_usize..4).prop_map(|number| name(&format!("w{number}")));
    let slots = proptest::collection::btree_set(0_u16..3, 0..3);
    prop_oneof![
        (worker(), 0_u64..4, slots).prop_map(|(worker, incarnation, slots)| {
            Event::Heard { worker, incarnation: WorkerIncarnation::new(incarnation), slots }
        }),
        worker().prop_map(Event::Left),
        worker().prop_map(Event::Closed),
        worker().prop_map(Event::Forgotten),
        (0_u64..200, any::<bool>()).prop_map(|(id, answered)| Event::Probed { id: ProbeId(id), answered }),
        (worker(), worker(), any::<u32>()).prop_map(|(by, worker, millis)| {
            Event::Witnessed { by, worker, silent: Duration::from_millis(millis.into()) }
        }),
        Just(Event::Tick),
        Just(Event::Tick),
    ]
}

proptest! {
    #[test]
    fn the_detector_is_deterministic_and_never_reuses_a_probe_id(
        events in proptest::collection::vec((0_u64..400, any_event()), 0..200),
    ) {
        let run = || {
            let mut detector = Detector::new(Settings::default(), Duration::ZERO, []);
            let mut now = Duration::ZERO;
            let mut effects = Vec::new();
            for (millis, event) in &events {
                now += Duration::from_millis(*millis);
                effects.extend(detector.handle(now, event.clone()));
            }
            (effects, detector.stalls())
        };
        let (effects, stalls) = run();
        let ids: Vec<_> = effects.iter().filter_map(|effect| match effect {
            Effect::Probe { id, .. } => Some(*id),
            _ => None,
        }).collect();
        prop_assert!(ids.is_sorted_by(|one, other| one < other), "a probe ID was reused");
        prop_assert_eq!(run(), (effects, stalls));
    }
}
