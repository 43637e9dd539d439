//! The simulation of one seed.

mod faults;
mod healing;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use squall_control::{Event, State};
use squall_tests::Rng;
use squall_types::cluster::RaftId;
use tokio::sync::watch;
use turmoil::Sim;

use crate::clients::{self, ClientState};
use crate::invariants::{self, Durable, Invariants, Seen, Violation};
use crate::master::Site;
use crate::net::ConnectionBreaker;
use crate::network::{self, Network};
use crate::plant::Bug;
use crate::scenario::{Fault, Kind, SPAN, Scenario};
use crate::trace::Trace;
use crate::workers::WorkerHost;

/// The duration of a step.
const TICK: Duration = Duration::from_millis(10);
/// The interval between the trace's progress lines, in milliseconds.
const CHECK_INTERVAL: u128 = 1_000;
/// The minimum number of acknowledged changes. Clients run for longer if faults have allowed fewer.
pub const COMMANDS: usize = 200;

/// The migration and upgrade steps that seeds must cover.
pub const STEPS: [&str; 6] =
    ["move-prepared", "move-switched", "move-finished", "upgrade-switched", "upgrade-finished", "upgrade-undone"];

/// The result of one seed.
#[derive(Debug)]
pub struct Outcome {
    pub trace: String,
    /// The kinds of fault that occurred.
    pub kinds: BTreeSet<Kind>,
    /// The number of faults.
    pub faults: usize,
    /// The [`STEPS`] that occurred.
    pub steps: BTreeSet<&'static str>,
    /// The number of acknowledged changes.
    pub commands: usize,
    pub violation: Option<Violation>,
}

/// Simulates a seed until its end or its first violation.
pub fn simulate(seed: u64, plant: Bug) -> Outcome {
    let mut world = World::new(Scenario::of(seed), plant);
    let violation = world.run().err();
    if let Some(violation) = &violation {
        world.note(format_args!("VIOLATION {violation}"));
    }
    let World { trace, kinds, faults, client_state, invariants, .. } = world;
    let steps = invariants.events().map(Event::kind).filter(|kind| STEPS.contains(kind)).collect();
    Outcome { trace: trace.text(), kinds, faults, steps, commands: client_state.commands(), violation }
}

/// The master between the two sides of a [`Kind::Swing`].
struct Swing {
    place: usize,
    /// The master's last observed term.
    term: u64,
    /// The time at which the master switches sides. It is set when its term rises.
    due: Option<Duration>,
    seeded_rng: Rng,
}

struct World {
    scenario: Scenario,
    sim: Sim<'static>,
    network: Network,
    sites: Vec<Site>,
    worker_hosts: Vec<WorkerHost>,
    /// The leader's term, while exactly one master claims to be the leader.
    leader_terms: watch::Sender<Option<u64>>,
    client_state: ClientState,
    invariants: Invariants,
    durable: Durable,
    /// The revision up to which the copies of packages have been checked.
    packages_checked_at: u64,
    trace: Trace,
    kinds: BTreeSet<Kind>,
    faults: usize,
    /// The masters whose disk is lost, and that the operator has not replaced yet.
    wiped: BTreeSet<usize>,
    leader: Option<(u64, usize)>,
    /// Chooses the next victim during a [`Kind::Flicker`].
    flicker: Option<Rng>,
    /// The master that crashes whenever its term rises, and its last observed term.
    bridge: Option<(usize, u64)>,
    /// The master that switches sides whenever its term rises.
    swing: Option<Swing>,
    /// The number of completed membership changes.
    changed: usize,
    /// The workers that a fault affects.
    disturbed: BTreeMap<usize, Kind>,
}

impl World {
    fn new(scenario: Scenario, plant: Bug) -> Self {
        let breaks = ConnectionBreaker::default();
        let mut sim = turmoil::Builder::new()
            .rng_seed(scenario.seed)
            .epoch(UNIX_EPOCH + Duration::from_secs(1_800_000_000))
            .tick_duration(TICK)
            .simulation_duration(SPAN * 10)
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(scenario.latency)
            .tcp_capacity(1 << 16)
            .enable_random_order()
            .build();
        let client_state = ClientState::default();
        let sites = Site::all(&scenario, &breaks, plant);
        for site in &sites {
            let software = site.clone();
            sim.host(network::master(site.place()), move || software.clone().run());
        }
        let (leader_terms, leaders) = watch::channel(None);
        let worker_hosts = WorkerHost::all(&scenario, &breaks, &leaders);
        for worker_host in &worker_hosts {
            let software = worker_host.clone();
            sim.host(worker_host.host(), move || software.clone().run());
        }
        let software = (scenario.clone(), breaks.clone(), sites.clone(), client_state.clone());
        sim.host(network::CLIENTS, move || {
            let (scenario, breaks, sites, client_state) = software.clone();
            clients::run(scenario, breaks, sites, client_state)
        });
        Self {
            network: Network::new(&scenario, breaks),
            sim,
            sites,
            worker_hosts,
            leader_terms,
            client_state,
            scenario,
            invariants: Invariants::default(),
            durable: Durable::default(),
            packages_checked_at: 0,
            trace: Trace::default(),
            kinds: BTreeSet::new(),
            faults: 0,
            wiped: BTreeSet::new(),
            leader: None,
            flicker: None,
            bridge: None,
            swing: None,
            changed: 0,
            disturbed: BTreeMap::new(),
        }
    }

    fn run(&mut self) -> Result<(), Violation> {
        self.note(format_args!("{:?}", self.scenario));
        let mut coming = self.scenario.faults.clone().into_iter().peekable();
        let (mut waiting, mut lasting) = (Vec::<Fault>::new(), Vec::<(Fault, usize)>::new());
        while self.sim.elapsed() < SPAN {
            let now = self.sim.elapsed();
            let ended = lasting.extract_if(.., |(fault, _)| fault.to <= now).collect::<Vec<_>>();
            for (fault, victim) in ended {
                self.end(&fault, victim);
            }
            waiting.extend(std::iter::from_fn(|| coming.next_if(|fault| fault.from <= now)));
            while let Some(at) = waiting.iter().position(|fault| self.has_room_for(fault.kind)) {
                let fault = waiting.remove(at).later(now);
                let victim = fault.victim.or(self.leader.map(|(_, place)| place)).unwrap_or(0);
                self.begin(&fault, victim);
                lasting.push((fault, victim));
            }
            self.step()?;
        }
        for (fault, victim) in lasting {
            self.end(&fault, victim);
        }
        self.heal()
    }

    /// Runs one step, and checks all invariants.
    fn step(&mut self) -> Result<(), Violation> {
        self.network.step(&self.sim);
        self.flicker();
        self.bridge();
        self.swing();
        self.sim.step().map_err(|error| format!("a host failed: {error}"))?;
        let now = self.sim.elapsed();
        for number in self.disturbed.keys() {
            self.invariants.disturbed(now, &self.worker_hosts[*number].name());
        }
        self.worker_hosts
            .iter()
            .flat_map(WorkerHost::take_probe_reports)
            .for_each(|probe_report| self.invariants.record_probe(probe_report));
        self.worker_hosts
            .iter()
            .flat_map(WorkerHost::taken)
            .for_each(|(slot, name, version)| self.invariants.taken(slot, name, version));
        let masters: Vec<_> = self.sites.iter().filter_map(Site::seen).collect();
        self.invariants.step(now, &masters)?;
        self.check_disks(&masters)?;
        for revision in self.client_state.acknowledged() {
            self.note(format_args!("acknowledged {revision}"));
            self.invariants.acknowledged(revision)?;
        }
        self.check_stops()?;
        for job in self.client_state.done() {
            self.note(format_args!("done: {job:?}"));
            self.done(&job);
        }
        if let Some(first_error) = self.client_state.first_error() {
            return Err(first_error);
        }
        self.look(&masters, now);
        Ok(())
    }

    /// Checks that committed entries are on a majority of disks, and that each package is on the disks that the index
    /// lists for it.
    fn check_disks(&mut self, masters: &[Seen]) -> Result<(), Violation> {
        let sites = &self.sites;
        // Search all disks, including lost ones, because a master may lose its disk before its acknowledgement of an
        // entry arrives.
        let term_at = |disk: u64, index: u64| sites.iter().find_map(|site| site.machine().log.term_at(disk, index));
        masters.iter().try_for_each(|seen| self.durable.see(seen, term_at))?;
        let keeps = |id: RaftId, file: &str| {
            let site = self.sites.iter().find(|site| site.disk() == Some(id.get()))?;
            Some(site.machine().packages.keeps(file))
        };
        // All masters have the same state at one revision, so the newest suffices.
        let newest = masters.iter().filter_map(|seen| seen.fresh.as_ref()).max_by_key(|fresh| fresh.revision);
        let Some(fresh) = newest.filter(|fresh| fresh.revision > self.packages_checked_at) else { return Ok(()) };
        self.packages_checked_at = fresh.revision;
        invariants::packages(&fresh.packages, keeps)
    }

    /// Checks that no master has stopped by itself, which it does only on an impossible state.
    fn check_stops(&self) -> Result<(), Violation> {
        let stopped = self.sites.iter().find_map(|site| site.stopped().map(|why| (site.place(), why)));
        stopped.map_or(Ok(()), |(place, why)| Err(format!("master {place} has stopped: {why}")))
    }

    /// Traces changes of leader, and once a second each master's progress.
    fn look(&mut self, masters: &[Seen], now: Duration) {
        let leads = masters.iter().filter(|it| it.leads).map(|it| (it.term, it.master)).max();
        if leads.is_some() && leads != self.leader {
            self.note(format_args!("leads: {leads:?}"));
        }
        self.leader = leads.or(self.leader);
        let mut leaders = masters.iter().filter(|it| it.leads).map(|it| it.term);
        let leader_term = leaders.next().filter(|_| leaders.next().is_none());
        self.leader_terms.send_if_modified(|known| std::mem::replace(known, leader_term) != leader_term);
        if now.as_millis().is_multiple_of(CHECK_INTERVAL) {
            for Seen { master, process_number, raft_id, term, leads, commit, applied, workers, .. } in masters {
                let digest = self.sites[*master].read(State::digest).unwrap_or_default();
                let workers = workers.iter().flatten().map(|(name, is)| format!(" {name} {is:?}")).collect::<String>();
                self.note(format_args!(
                    "m{master} process {process_number} {raft_id:016x} term {term} {} commit {commit} applied {applied} {digest:016x}{workers}",
                    if *leads { "leads" } else { "" }
                ));
            }
        }
    }

    fn note(&self, what: std::fmt::Arguments<'_>) {
        self.trace.note(self.sim.elapsed(), what);
    }
}
