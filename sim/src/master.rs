//! Runs the production master daemon on a simulated network, clock and disk.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use squall_control::plan::WorkerStatus;
use squall_control::{State, Supported};
use squall_master::config::MasterConfig;
use squall_master::{Node, Secured};
use squall_raft::Role;
use squall_tests::Rng;
use squall_types::cluster::Revision;

use crate::blob_disk::SimBlobDisk;
use crate::environment::{Machine, Watch};
use crate::invariants::{Seen, StateChanges};
use crate::net::ConnectionBreaker;
use crate::network;
use crate::plant::Bug;
use crate::scenario::Scenario;

pub const PORT: u16 = 7400;
/// The feature level of the previous release.
const BEFORE: u32 = Supported::PREVIOUS_RELEASE.get() as u32;
/// The number of revisions between two hashes of the whole state. Hashing at every revision would cost as much as the
/// rest of the simulation. An idle state is always hashed.
const HASHED: u64 = 8;

/// The host of one master, which outlives its processes. Clones share it.
#[derive(Clone)]
pub struct Site {
    place: usize,
    masters: usize,
    upgrade: bool,
    plant: Bug,
    machine: Machine,
    now: Arc<Mutex<CurrentProcess>>,
}

/// The host's current process.
struct CurrentProcess {
    process_number: u64,
    seeded_rng: Rng,
    running: Option<Arc<Node>>,
    /// The revision up to which the state has been inspected.
    looked: Revision,
    stopped: Option<String>,
}

impl Site {
    /// Creates the hosts of all masters, with empty disks.
    pub fn all(scenario: &Scenario, breaks: &ConnectionBreaker, plant: Bug) -> Vec<Self> {
        let seeded_rng = Rng::new(scenario.seed).fork(100);
        let new = |place: usize| {
            let seeded_rng = seeded_rng.fork(place as u64);
            let machine = Machine {
                breaks: breaks.clone(),
                watch: Watch::default(),
                log: crate::disk::SimDisk::default(),
                packages: SimBlobDisk::new(seeded_rng.fork(1)),
            };
            let now =
                CurrentProcess { process_number: 0, seeded_rng, running: None, looked: Revision::ZERO, stopped: None };
            Self {
                place,
                masters: scenario.masters,
                upgrade: scenario.upgrade,
                plant,
                machine,
                now: Arc::new(Mutex::new(now)),
            }
        };
        (0..scenario.masters).map(new).collect()
    }

    /// Returns the master's index.
    pub const fn place(&self) -> usize {
        self.place
    }

    pub const fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Returns the Raft id of the current disk.
    pub fn disk(&self) -> Option<u64> {
        self.machine.log.id()
    }

    /// Runs the master.
    ///
    /// # Errors
    /// Never fails. [`Site::stopped`] reports a master that stops by itself.
    pub async fn run(self) -> turmoil::Result {
        let seeded_rng = {
            let mut now = self.lock();
            (now.process_number, now.looked) = (now.process_number + 1, Revision::ZERO);
            let process_number = now.process_number;
            now.seeded_rng.fork(1_000 + process_number)
        };
        let started = Node::start(self.config(), Secured::plain(), self.machine.env(&seeded_rng, self.plant)).await;
        let ended = match started {
            Ok(node) => {
                let node = Arc::new(node);
                self.lock().running = Some(node.clone());
                node.over().await;
                self.lock().running = None;
                match Arc::into_inner(node) {
                    Some(node) => node.ended().await,
                    None => Ok(()),
                }
            }
            Err(error) => Err(error),
        };
        self.lock().stopped = Some(ended.map_or_else(|error| chain(&error), |()| "it was asked to".to_owned()));
        Ok(())
    }

    fn config(&self) -> MasterConfig {
        let mut config = MasterConfig::new("/var/lib/squall");
        let address = |place: usize| network::address(&network::master(place), PORT);
        config.name = network::master(self.place).parse().ok();
        config.listen = ([0, 0, 0, 0], PORT).into();
        config.advertise = address(self.place).parse().ok();
        config.masters = (0..self.masters).filter_map(|place| address(place).parse().ok()).collect();
        config.http.listen = None;
        config.hold_level = (self.upgrade && self.lock().process_number == 1).then_some(BEFORE);
        config.insecure = true;
        config
    }

    /// Returns the master's error, if it has stopped by itself.
    pub fn stopped(&self) -> Option<String> {
        self.lock().stopped.clone()
    }

    /// Kills the master, and discards its unsynced writes.
    pub fn crash(&self) {
        let mut now = self.lock();
        (now.running, now.stopped) = (None, None);
        self.machine.crash();
    }

    /// Replaces the master's disks with empty ones.
    pub fn wipe(&self) {
        self.machine.wipe();
    }

    /// Returns a snapshot without the state's changes, if the master is running and has a cluster.
    pub fn observe(&self) -> Option<Seen> {
        let now = self.lock();
        let node = now.running.clone()?;
        let status = node.log()?;
        Some(Seen {
            master: self.place,
            process_number: now.process_number,
            cluster: status.cluster.get(),
            raft_id: status.id.get(),
            term: status.term.get(),
            leads: status.role == Role::Leader,
            commit: status.commit.get(),
            applied: status.applied.get(),
            voters: status.members.voters().map(|member| member.id.get()).collect(),
            workers: node.workers(),
            fresh: None,
        })
    }

    /// Like [`observe`](Self::observe), with the changes since the last call.
    pub fn seen(&self) -> Option<Seen> {
        let seen = self.observe()?;
        let fresh = self.read(|state| {
            let looked = std::mem::replace(&mut self.lock().looked, state.revision());
            (looked != state.revision()).then(|| fresh(state, looked))
        });
        Some(Seen { fresh: fresh.flatten(), ..seen })
    }

    /// Returns the term, if the master is running and has a cluster.
    pub fn term(&self) -> Option<u64> {
        let node = self.lock().running.clone()?;
        node.log().map(|status| status.term.get())
    }

    /// Reads the state, if the master is running and has a cluster.
    pub fn read<T>(&self, read: impl FnOnce(&State) -> T) -> Option<T> {
        let node = self.lock().running.clone()?;
        node.read(read)
    }

    /// Returns `true` if the master is the leader, and sees this many open workers.
    pub fn finds_open(&self, workers: usize) -> bool {
        let node = self.lock().running.clone();
        let statuses = node.and_then(|node| node.workers()).unwrap_or_default();
        statuses.len() == workers
            && statuses.values().all(|it| matches!(it, WorkerStatus::Open | WorkerStatus::Quarantined))
    }

    fn lock(&self) -> MutexGuard<'_, CurrentProcess> {
        self.now.lock()
    }
}

/// Returns the changes to a state after the revision `looked`.
fn fresh(state: &State, looked: Revision) -> StateChanges {
    let revision = state.revision().get();
    let events = state.events_since(looked.next()).map(|events| events.cloned().collect());
    let assignment =
        |topology: &squall_control::Deployed| topology.assignment().map(|it| (topology.name().clone(), it.clone()));
    StateChanges {
        revision,
        digest: revision.is_multiple_of(HASHED).then(|| state.digest()),
        events: events.unwrap_or_default(),
        assignments: state.topologies().values().filter_map(assignment).collect(),
        changes: state.migrations().map(|(name, change)| (name.clone(), change.clone())).collect(),
        packages: state.blobs().iter().map(|(id, blob)| (*id, blob.held_by.clone())).collect(),
    }
}

/// Formats an error with its causes.
fn chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    std::iter::once(error.to_string()).chain(causes.map(ToString::to_string)).collect::<Vec<_>>().join(": ")
}
