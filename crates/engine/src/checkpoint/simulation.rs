//! A seeded simulation of the protocol, with the real coordinator and alignment.
//!
//! Four sources in two slots feed keyed counters, and the counters feed transactional sinks. The sources of a slot
//! share one channel to each counter. Each step runs one random actor, so a crash can fall between any two operations.
//! A new generation has a random parallelism, and the previous one may live on as a zombie.

use std::collections::{BTreeMap, VecDeque};

use super::{Action, Alignment, Coordinator, Event};
use crate::edges::EdgeIds;
use crate::marks::Barriers;

const SOURCES: usize = 4;
const RECORDS: usize = 12;
const KEYS: usize = 6;
const CAPACITY: usize = 2;

/// A deliberate deviation from the protocol, which the simulation must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    NoAlignment,
    NoProxyAlignment,
    CommitBeforeSwap,
    NoRepeatedCommits,
    UnfencedSwap,
}

/// A key and its count so far.
type Row = (usize, usize);

#[derive(Clone, Copy)]
enum Message {
    Row(Row),
    Barrier(u64),
}

#[derive(Default)]
struct Queue {
    alignment: Alignment,
    messages: VecDeque<(usize, Message)>,
}

impl Queue {
    fn try_send(&mut self, sender: usize, message: Message, aligns: bool) -> bool {
        let id = (0, sender as u16);
        if self.messages.len() >= CAPACITY || self.alignment.holds(id) {
            return false;
        }
        if aligns && matches!(message, Message::Barrier(_)) {
            self.alignment.arrive(id);
        }
        self.messages.push_back((sender, message));
        true
    }
}

#[derive(Clone, Default)]
struct Manifest {
    checkpoint: u64,
    positions: [usize; SOURCES],
    counts: [usize; KEYS],
    /// The staged rows of each sink task.
    staged: BTreeMap<usize, Vec<Row>>,
}

/// The store and the sinks' target, which survive crashes.
#[derive(Default)]
struct World {
    generation: u64,
    manifest: Manifest,
    markers: BTreeMap<usize, u64>,
    output: Vec<Row>,
}

#[derive(Default)]
struct Lane {
    inbox: Queue,
    barriers: Option<Barriers>,
    /// The messages to send before the lane continues, each with its receiver.
    outbox: VecDeque<(usize, Message)>,
    commands: VecDeque<Action>,
    reports: VecDeque<Event>,
    running: bool,
    written: Vec<Row>,
    staged: Vec<Row>,
    /// The task, checkpoint and rows of each commit that is due.
    commits: VecDeque<(usize, u64, Vec<Row>)>,
}

/// One generation. Its lanes are the sources, then `width` counters, then `width` sinks. Each lane is a participant.
struct Generation {
    number: u64,
    bug: Option<Bug>,
    width: usize,
    coordinator: Coordinator,
    lanes: Vec<Lane>,
    /// The channels, by slot and counter.
    proxies: Vec<Queue>,
    live: Manifest,
    saved: Manifest,
    swapping: bool,
    ended: bool,
}

impl Generation {
    fn claim(world: &mut World, width: usize, bug: Option<Bug>) -> Self {
        world.generation += 1;
        let manifest = world.manifest.clone();
        let mut lanes: Vec<Lane> = (0..SOURCES + 2 * width).map(|_| Lane::default()).collect();
        for (index, lane) in lanes.iter_mut().enumerate() {
            lane.barriers = Some(Barriers::new(if index < SOURCES + width { SOURCES } else { width }));
            lane.reports.push_back(Event::Ready);
            lane.reports.extend((index >= SOURCES).then_some(Event::Finished));
        }
        for (task, rows) in manifest.staged.iter().filter(|_| bug != Some(Bug::NoRepeatedCommits)) {
            lanes[SOURCES + width + task % width].commits.push_back((*task, manifest.checkpoint, rows.clone()));
        }
        Self {
            number: world.generation,
            bug,
            width,
            coordinator: Coordinator::new(lanes.len(), manifest.checkpoint, 150),
            lanes,
            proxies: (0..2 * width).map(|_| Queue { alignment: Alignment::of(2), ..Queue::default() }).collect(),
            live: manifest,
            saved: Manifest::default(),
            swapping: false,
            ended: false,
        }
    }

    fn step(&mut self, world: &mut World, now: u64, draw: usize) {
        let (lane, proxy) = (draw / 8 % self.lanes.len(), draw / 8 % self.proxies.len());
        match draw % 8 {
            0 => self.coordinate(world, now),
            1 => self.lanes[lane].reports.pop_front().into_iter().for_each(|it| _ = self.coordinator.report(lane, it)),
            2 | 3 => self.carry(proxy),
            _ => self.run_lane(world, lane),
        }
    }

    fn coordinate(&mut self, world: &mut World, now: u64) {
        if self.swapping {
            if world.generation == self.number || self.bug == Some(Bug::UnfencedSwap) {
                (world.manifest, self.swapping) = (self.saved.clone(), false);
                self.coordinator.published();
            }
            return;
        }
        let command = match self.coordinator.poll(now) {
            Some(Action::Publish(checkpoint)) => {
                (self.saved.checkpoint, self.swapping) = (checkpoint, true);
                (self.bug == Some(Bug::CommitBeforeSwap)).then_some(Action::Commit(checkpoint))
            }
            Some(Action::End(_)) => {
                self.ended = true;
                None
            }
            command => command,
        };
        self.lanes.iter_mut().for_each(|lane| lane.commands.extend(command));
    }

    /// Moves the first message of a channel to its counter. A refused message blocks the whole channel.
    fn carry(&mut self, proxy: usize) {
        let Some(&(sender, message)) = self.proxies[proxy].messages.front() else { return };
        let inbox = &mut self.lanes[SOURCES + proxy % self.width].inbox;
        if inbox.try_send(sender, message, self.bug != Some(Bug::NoAlignment)) {
            self.proxies[proxy].messages.pop_front();
        }
    }

    fn run_lane(&mut self, world: &mut World, index: usize) {
        if let Some(&(to, message)) = self.lanes[index].outbox.front() {
            let sent = if index < SOURCES {
                let aligns = !matches!(self.bug, Some(Bug::NoAlignment | Bug::NoProxyAlignment));
                self.proxies[index / 2 * self.width + to].try_send(index, message, aligns)
            } else {
                self.lanes[SOURCES + self.width + to].inbox.try_send(index - SOURCES, message, true)
            };
            self.lanes[index].outbox.drain(..usize::from(sent));
        } else if let Some((task, checkpoint, rows)) = self.lanes[index].commits.pop_front() {
            let marker = world.markers.entry(task).or_default();
            if *marker < checkpoint {
                *marker = checkpoint;
                world.output.extend(rows);
            }
        } else if let Some(command) = self.lanes[index].commands.pop_front() {
            self.execute(index, command);
        } else if index < SOURCES {
            self.read(index);
        } else {
            self.receive(index);
        }
    }

    fn execute(&mut self, index: usize, command: Action) {
        let lane = &mut self.lanes[index];
        match command {
            Action::Start => lane.running = true,
            Action::Barrier { checkpoint, .. } if index < SOURCES => {
                self.saved.positions[index] = self.live.positions[index];
                self.pass_barrier(index, checkpoint);
            }
            Action::Commit(checkpoint) if !lane.staged.is_empty() => {
                lane.commits.push_back((index - SOURCES - self.width, checkpoint, std::mem::take(&mut lane.staged)));
                // The command is answered on the next visit, after the commit.
                lane.commands.push_front(command);
            }
            Action::Commit(checkpoint) => lane.reports.push_back(Event::Committed(checkpoint)),
            Action::Close(_) => lane.reports.push_back(Event::Closed),
            _ => {}
        }
    }

    fn read(&mut self, index: usize) {
        let (lane, position) = (&mut self.lanes[index], &mut self.live.positions[index]);
        if lane.running && *position < RECORDS {
            let key = (*position + index) % KEYS;
            lane.outbox.push_back((key % self.width, Message::Row((key, 0))));
            *position += 1;
        } else if std::mem::take(&mut lane.running) {
            lane.reports.push_back(Event::Finished);
        }
    }

    fn receive(&mut self, index: usize) {
        let (lane, is_counter) = (&mut self.lanes[index], index < SOURCES + self.width);
        match lane.inbox.messages.pop_front() {
            Some((_, Message::Row((key, _)))) if is_counter => {
                self.live.counts[key] += 1;
                let count = self.live.counts[key];
                lane.outbox.push_back((count % self.width, Message::Row((key, count))));
            }
            Some((_, Message::Row(row))) => lane.written.push(row),
            Some((sender, Message::Barrier(checkpoint))) => {
                if !lane.barriers.as_mut().is_some_and(|barriers| barriers.arrive(sender, checkpoint)) {
                    return;
                }
                lane.inbox.alignment.release();
                if is_counter {
                    (index - SOURCES..KEYS)
                        .step_by(self.width)
                        .for_each(|key| self.saved.counts[key] = self.live.counts[key]);
                } else {
                    lane.staged = std::mem::take(&mut lane.written);
                    self.saved.staged.insert(index - SOURCES - self.width, lane.staged.clone());
                }
                self.pass_barrier(index, checkpoint);
            }
            None => {}
        }
    }

    fn pass_barrier(&mut self, index: usize, checkpoint: u64) {
        let receivers = if index < SOURCES + self.width { self.width } else { 0 };
        self.lanes[index].outbox.extend((0..receivers).map(|to| (to, Message::Barrier(checkpoint))));
        self.lanes[index].reports.push_back(Event::Saved { checkpoint, pause_ns: 0 });
    }
}

/// Runs one history. Fails if the output differs from that of a run without faults, or if the run does not end.
fn simulate(seed: u64, bug: Option<Bug>) -> Result<(), &'static str> {
    let mut random = EdgeIds::new(seed);
    let mut draw = || (random.next().to_bits() >> 33) as usize;
    let mut world = World::default();
    let (mut current, mut zombie) = (Generation::claim(&mut world, 2, bug), None);
    let mut crashes = seed % 6;
    for now in 0..100_000 {
        if crashes > 0 && draw() % 700 == 0 {
            let old = std::mem::replace(&mut current, Generation::claim(&mut world, 1 + draw() % 3, bug));
            (zombie, crashes) = ((draw() % 2 == 0).then_some(old), crashes - 1);
        }
        match zombie.as_mut().filter(|_| draw() % 3 == 0) {
            Some(zombie) => zombie.step(&mut world, now, draw()),
            None => current.step(&mut world, now, draw()),
        }
        if current.ended {
            world.output.sort_unstable();
            let expected = (0..KEYS).flat_map(|key| (1..=SOURCES * RECORDS / KEYS).map(move |count| (key, count)));
            return world.output.into_iter().eq(expected).then_some(()).ok_or("wrong output");
        }
    }
    Err("deadlock")
}

#[test]
fn the_output_is_exactly_once_under_crashes_zombies_and_rescaling() {
    for seed in 0..1_000 {
        assert_eq!(simulate(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn the_simulation_detects_each_deviation_from_the_protocol() {
    for (bug, symptom) in [
        (Bug::NoAlignment, "wrong output"),
        (Bug::NoProxyAlignment, "deadlock"),
        (Bug::CommitBeforeSwap, "wrong output"),
        (Bug::NoRepeatedCommits, "wrong output"),
        (Bug::UnfencedSwap, "wrong output"),
    ] {
        assert!((0..5_000).any(|seed| simulate(seed, Some(bug)) == Err(symptom)), "{bug:?} was not detected");
    }
}
