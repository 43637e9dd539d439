//! Property test with random desired states, process exits and daemon restarts. No slot may have two processes, and all
//! slots must converge on the newest desired state.

use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

#[derive(Clone, Debug)]
enum Step {
    /// A newer desired state arrives, with these programs in slots 0, 1 and 2.
    Desire([Option<u8>; 3]),
    /// A stale desired state arrives.
    DesireStale([Option<u8>; 3]),
    /// The cluster begins a new epoch.
    Epoch([Option<u8>; 3]),
    /// One of the pending events is delivered.
    Arrive(Index),
    /// A process dies.
    Die(Index),
    /// All processes send a heartbeat.
    Heartbeats,
    Wait(u64),
    /// The daemon is killed and restarted.
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let slots = || prop::array::uniform3(prop::option::of(1_u8..4));
    prop_oneof![
        4 => slots().prop_map(Step::Desire),
        1 => slots().prop_map(Step::DesireStale),
        1 => slots().prop_map(Step::Epoch),
        8 => any::<Index>().prop_map(Step::Arrive),
        3 => any::<Index>().prop_map(Step::Die),
        2 => Just(Step::Heartbeats),
        4 => (1_u64..4_000).prop_map(Step::Wait),
        1 => Just(Step::Restart),
    ]
}

/// A simulated process. It has an identity once it has received instructions.
#[derive(Clone, Debug)]
struct FakeProcess {
    incarnation: SlotIncarnation,
    identity: Option<Identity>,
    ordered: Option<DesiredSlot>,
}

fn slot_of(event: &Event) -> Option<u16> {
    match event {
        Event::Found { number, .. }
        | Event::Started { number, .. }
        | Event::HandshakeCompleted { number, .. }
        | Event::Beat { number, .. }
        | Event::Exited { number, .. } => Some(*number),
        Event::Desired(_) | Event::Fetched { .. } | Event::MasterContact | Event::Leave | Event::Tick => None,
    }
}

struct World {
    core: Core,
    now: u64,
    epoch: u64,
    revision: u64,
    newest: [Option<u8>; 3],
    processes: BTreeMap<u16, FakeProcess>,
    /// Events that have not been delivered yet.
    pending: Vec<Event>,
}

impl World {
    fn new() -> Self {
        let newest = [None; 3];
        Self { core: fresh(), now: 0, epoch: 1, revision: 1, newest, processes: BTreeMap::new(), pending: Vec::new() }
    }

    fn handle(&mut self, event: Event) {
        for effect in self.core.handle(ms(self.now), self.now, event) {
            self.perform(effect);
        }
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Fetch(package) => self.pending.push(Event::Fetched { package, result: Ok(()) }),
            Effect::Start { number, incarnation, .. } => {
                let before = self.processes.insert(number, FakeProcess { incarnation, identity: None, ordered: None });
                assert!(before.is_none(), "slot {number} has two processes");
                self.pending.push(Event::Started { number, incarnation, result: Ok(1) });
                self.pending.push(Event::HandshakeCompleted { number, incarnation });
            }
            Effect::Order { number, orders } => {
                let process = self.processes.get_mut(&number);
                if let Some(process) = process.filter(|it| it.incarnation == orders.identity.incarnation) {
                    process.identity = Some(orders.identity);
                    process.ordered = Some(orders.wanted);
                }
            }
            Effect::Stop { number, .. } | Effect::Kill { number } => self.die(number),
        }
    }

    fn die(&mut self, number: u16) {
        if let Some(FakeProcess { incarnation, .. }) = self.processes.remove(&number) {
            self.pending.push(Event::Exited { number, incarnation, exit: exit("gone") });
        }
    }

    fn state(&self, slots: [Option<u8>; 3]) -> Desired {
        let slots: Vec<_> = (0_u16..).zip(slots).filter_map(|(number, program)| Some((number, program?))).collect();
        desired(self.epoch, self.revision, &slots)
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Desire(slots) => {
                self.revision += 1;
                self.newest = *slots;
                self.handle(Event::Desired(self.state(*slots)));
            }
            Step::DesireStale(slots) => {
                let old = Desired { age: StateVersion::default(), ..self.state(*slots) };
                self.handle(Event::Desired(old));
            }
            Step::Epoch(slots) => {
                self.epoch += 1;
                self.newest = *slots;
                self.handle(Event::Desired(self.state(*slots)));
            }
            Step::Arrive(index) => {
                if !self.pending.is_empty() {
                    self.arrive(index.index(self.pending.len()));
                }
            }
            Step::Die(index) => {
                if !self.processes.is_empty() {
                    let number = *self.processes.keys().nth(index.index(self.processes.len())).unwrap();
                    self.die(number);
                }
            }
            Step::Heartbeats => self.send_heartbeats(),
            Step::Wait(time) => self.wait(*time),
            Step::Restart => self.restart(),
        }
    }

    /// Delivers a pending event. The events of one slot stay in order.
    fn arrive(&mut self, index: usize) {
        let slot = slot_of(&self.pending[index]);
        let first = self.pending.iter().position(|it| slot.is_some() && slot_of(it) == slot).unwrap_or(index);
        let event = self.pending.remove(first);
        self.handle(event);
    }

    fn send_heartbeats(&mut self) {
        for (number, process) in self.processes.clone() {
            let incarnation = process.incarnation;
            self.handle(Event::Beat { number, incarnation, beat: beat(Activity::Running) });
        }
    }

    fn wait(&mut self, time: u64) {
        let until = self.now + time;
        while self.now < until {
            self.now += 100;
            self.handle(Event::Tick);
        }
    }

    /// Restarts the daemon. Pending events are lost, and the new daemon checks each slot's directory. It kills
    /// processes that have had no instructions, because they cannot identify themselves.
    fn restart(&mut self) {
        self.pending.clear();
        let persisted = self.core.memory().clone();
        let folders = [0, 1, 2];
        self.core = Core::new(Timeouts::DEFAULT, ms(self.now), 0, persisted, folders.into());
        self.processes.retain(|_, process| process.identity.is_some());
        for number in folders {
            let found = self.processes.get(&number).and_then(|process| Some((1, process.identity.clone()?)));
            self.pending.push(Event::Found { number, found });
        }
    }

    /// Delivers all events and heartbeats for long enough that every backoff expires.
    fn heal(&mut self) {
        self.handle(Event::Desired(self.state(self.newest)));
        for _ in 0..450 {
            while !self.pending.is_empty() {
                self.arrive(0);
            }
            self.send_heartbeats();
            self.now += 100;
            self.handle(Event::Tick);
        }
    }

    /// Returns the program in each slot, ignoring processes of earlier epochs.
    fn run(&self) -> [Option<u8>; 3] {
        let runs = |number: u16| {
            let identity = self.processes.get(&number)?.identity.as_ref()?;
            let program = (1..4).find(|it| program(*it) == identity.program);
            program.filter(|_| identity.epoch.get() == self.epoch)
        };
        [0, 1, 2].map(runs)
    }

    fn has_orphan(&self, number: u16) -> bool {
        let identity = self.processes.get(&number).and_then(|it| it.identity.as_ref());
        identity.is_some_and(|identity| identity.epoch.get() != self.epoch)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn slots_converge_on_the_newest_desired_state(steps in prop::collection::vec(step(), 0..80)) {
        let mut world = World::new();
        for step in &steps {
            world.step(step);
        }
        world.heal();
        for number in 0_u16..3 {
            let index = usize::from(number);
            // A process of an earlier epoch keeps its slot until an operator stops it.
            if !world.has_orphan(number) {
                prop_assert_eq!(world.run()[index], world.newest[index], "slot {}", number);
            }
        }
        let controlled = world.processes.iter().filter(|(number, _)| !world.has_orphan(**number));
        for (number, process) in controlled {
            prop_assert_eq!(process.ordered.as_ref(), world.core.memory().wanted.get(number));
        }
    }
}
