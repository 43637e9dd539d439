//! Simulated workers that follow the protocol without running topologies: they register, send heartbeats, apply desired
//! states, and send and answer probes.

mod link;
mod pulse;
mod slots;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use squall_proto::v1;
use squall_tests::Rng;
use squall_types::cluster::{AssignmentVersion, SlotId, TopologyName, WorkerName};
use tokio::sync::watch;
use tonic::transport::Server;
use tonic_health::pb::health_server::HealthServer;

use self::link::Link;
use self::pulse::ProbeResponder;
use self::slots::Slots;
use crate::invariants::ProbeReport;
use crate::net::ConnectionBreaker;
use crate::network;
use crate::scenario::Scenario;

/// The port on which a worker's daemon answers probes.
const DAEMON: u16 = 7500;
/// The port on which a worker's slots answer probes.
const SLOTS: u16 = 7501;

/// The leader's term, while exactly one master claims to be the leader. Workers read it directly from the simulation,
/// not through the protocol.
pub type LeaderTerms = watch::Receiver<Option<u64>>;

/// The host of one worker. Clones share it.
#[derive(Clone)]
pub struct WorkerHost {
    number: usize,
    masters: usize,
    breaks: ConnectionBreaker,
    leader_terms: LeaderTerms,
    now: Arc<Mutex<CurrentProcess>>,
    /// Whether the daemon answers probes. Slots answer as long as the machine runs.
    daemon: watch::Sender<bool>,
}

/// The host's current process, and the data that outlives it.
struct CurrentProcess {
    seeded_rng: Rng,
    incarnation: u64,
    cluster: String,
    desired: v1::DesiredState,
    slots: Slots,
    probe_reports: Vec<ProbeReport>,
}

impl WorkerHost {
    /// Creates all workers of a scenario.
    pub fn all(scenario: &Scenario, breaks: &ConnectionBreaker, leader_terms: &LeaderTerms) -> Vec<Self> {
        let seeded_rng = Rng::new(scenario.seed).fork(200);
        let new = |number: usize| Self {
            number,
            masters: scenario.masters,
            breaks: breaks.clone(),
            leader_terms: leader_terms.clone(),
            now: Arc::new(Mutex::new(CurrentProcess {
                seeded_rng: seeded_rng.fork(number as u64),
                incarnation: 0,
                cluster: String::new(),
                desired: v1::DesiredState::default(),
                slots: Slots::default(),
                probe_reports: Vec::new(),
            })),
            daemon: watch::Sender::new(true),
        };
        (0..scenario.workers).map(new).collect()
    }

    pub fn name(&self) -> WorkerName {
        self.host().parse().expect("a letter and a digit")
    }

    pub fn host(&self) -> String {
        network::worker(self.number)
    }

    /// Runs the worker.
    ///
    /// # Errors
    /// Fails if it cannot listen.
    pub async fn run(self) -> turmoil::Result {
        self.boot();
        let always = watch::Sender::new(true);
        self.answer(DAEMON, self.daemon.subscribe()).await?;
        self.answer(SLOTS, always.subscribe()).await?;
        let mut daemon = self.daemon.subscribe();
        loop {
            // This cannot fail, because `self` holds the sender.
            let _ = daemon.wait_for(|runs| *runs).await;
            let link = self.link();
            tokio::select! {
                () = link.keep() => {}
                _ = daemon.wait_for(|runs| !*runs) => {}
            }
        }
    }

    /// Discards the old processes, and restarts those in the last desired state.
    fn boot(&self) {
        let now = &mut *self.lock();
        now.slots.die();
        now.slots.apply_desired(&self.host(), &now.desired);
    }

    fn link(&self) -> Link {
        let mut now = self.lock();
        now.incarnation += 1;
        let incarnation = now.incarnation;
        let seeded_rng = now.seeded_rng.fork(incarnation);
        Link::new(self.clone(), incarnation, self.masters, seeded_rng)
    }

    async fn answer(&self, port: u16, runs: watch::Receiver<bool>) -> turmoil::Result {
        let server = Server::builder().add_service(HealthServer::new(ProbeResponder(runs)));
        tokio::spawn(server.serve_with_incoming(self.breaks.listen(port).await?));
        Ok(())
    }

    /// Hangs the daemon, or restarts it with a new incarnation.
    pub fn hang(&self, hangs: bool) {
        self.daemon.send_replace(!hangs);
    }

    /// Returns the successful probes reported to leaders since the last call.
    pub fn take_probe_reports(&self) -> Vec<ProbeReport> {
        std::mem::take(&mut self.lock().probe_reports)
    }

    /// Returns the steps that slots have completed since the last call.
    pub fn taken(&self) -> Vec<(SlotId, TopologyName, AssignmentVersion)> {
        let taken = self.lock().slots.taken().into_iter();
        let typed = |(number, topology, version): (u32, String, u64)| {
            let number = u16::try_from(number).expect("a worker has a handful");
            let topology = topology.parse().expect("a master said so");
            (SlotId { worker: self.name(), number }, topology, AssignmentVersion::new(version))
        };
        taken.map(typed).collect()
    }

    /// Returns the topology and assignment version of each slot in the last desired state.
    pub fn runs(&self) -> BTreeMap<u32, (String, u64)> {
        let now = self.lock();
        let slots = now.desired.slots.iter();
        slots.map(|slot| (slot.number, (slot.topology.clone(), slot.assignment_version))).collect()
    }

    fn hello(&self, incarnation: u64) -> v1::Hello {
        let now = self.lock();
        v1::Hello {
            name: self.host(),
            incarnation,
            cluster_id: now.cluster.clone(),
            address: network::address(&self.host(), DAEMON),
            slots: 4,
            capacity: Some(v1::Resources { cpu_percent: 800, memory_mib: 8_192 }),
            epoch: now.desired.epoch,
            revision: now.desired.revision,
            reports: self.reports(&now),
            slot_level: squall_proto::slot::LEVEL,
            ..v1::Hello::default()
        }
    }

    fn beat(&self, number: u64) -> v1::Heartbeat {
        let now = &mut *self.lock();
        now.slots.work(&now.desired, &mut now.seeded_rng);
        let v1::DesiredState { epoch, revision, .. } = now.desired;
        v1::Heartbeat { number, epoch, revision, reports: self.reports(now), ..v1::Heartbeat::default() }
    }

    fn reports(&self, now: &CurrentProcess) -> Vec<v1::SlotReport> {
        now.slots.reports(&network::address(&self.host(), SLOTS))
    }

    /// Applies a desired state, unless it is older than the current one.
    fn apply_desired(&self, desired: v1::DesiredState) {
        let mut now = self.lock();
        let order = |it: &v1::DesiredState| (it.epoch, it.revision);
        if order(&desired) >= order(&now.desired) {
            now.slots.apply_desired(&self.host(), &desired);
            now.desired = desired;
        }
    }

    fn belongs(&self, cluster: String) {
        self.lock().cluster = cluster;
    }

    fn record_probe(&self, probe_report: ProbeReport) {
        self.lock().probe_reports.push(probe_report);
    }

    fn lock(&self) -> MutexGuard<'_, CurrentProcess> {
        self.now.lock()
    }
}

/// The time without a response after which a stream counts as dead.
const SILENCE: Duration = Duration::from_millis(1_500);
