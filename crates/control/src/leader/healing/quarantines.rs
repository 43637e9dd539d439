//! The quarantines that healing imposes. One that rests on a test lasts as long as the worker fails that test.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_types::ServerAddress;
use squall_types::cluster::{TopologyName, TopologyVersion, WorkerName};

use super::reach::{Probes, Reach};
use crate::leader::protocol::Context;
use crate::leader::workers::Workers;
use crate::plan::WorkerStatus;
use crate::{Command, Deployed};

/// The length of a quarantine, unless it is renewed. It also ends one whose evidence was lost with a leader.
const QUARANTINE: Duration = Duration::from_secs(10 * 60);

/// The tests that a quarantined worker fails.
#[derive(Default)]
struct Evidence {
    is_unwritable: bool,
    /// Each server that the worker cannot reach, with the topology versions that use it.
    cut_off: BTreeMap<ServerAddress, BTreeMap<TopologyName, TopologyVersion>>,
}

/// The quarantines that rest on a test.
#[derive(Default)]
pub(super) struct Quarantines {
    /// The workers that report that they cannot write.
    pub unwritable: BTreeSet<WorkerName>,
    held: BTreeMap<WorkerName, Evidence>,
}

impl Quarantines {
    /// Records that a worker is quarantined, because it cannot reach a topology's server.
    pub fn hold(&mut self, worker: &WorkerName, address: &ServerAddress, topology: &Deployed) {
        let users = self.held.entry(worker.clone()).or_default().cut_off.entry(address.clone()).or_default();
        users.insert(topology.name().clone(), topology.current().version);
    }

    pub fn is_unwritable(&self, worker: &WorkerName) -> bool {
        self.held.get(worker).is_some_and(|it| it.is_unwritable)
    }

    /// Returns the quarantined workers, each with a server that it cannot reach.
    pub fn cut_off(&self) -> impl Iterator<Item = (&WorkerName, &ServerAddress)> {
        self.held.iter().flat_map(|(worker, it)| it.cut_off.keys().map(move |address| (worker, address)))
    }

    /// Returns the commands that begin, renew and end quarantines.
    pub fn review(&mut self, cx: Context<'_>, workers: &Workers, probes: &Probes) -> Vec<Command> {
        let left = |worker: &WorkerName| {
            let quarantine = cx.state.worker(worker).and_then(|it| it.quarantine);
            quarantine.map_or(Duration::ZERO, |it| it.until.since(cx.cluster_time))
        };

        // An operator may have ended a quarantine.
        self.held.retain(|worker, _| !left(worker).is_zero());
        self.unwritable.retain(|worker| cx.state.worker(worker).is_some());

        let mut commands = Vec::new();
        self.held.retain(|worker, evidence| {
            evidence.is_unwritable = self.unwritable.contains(worker);
            evidence.cut_off.retain(|address, users| {
                users.retain(|name, version| {
                    cx.state.topology(name).is_some_and(|it| it.needs_slots() && it.current().version == *version)
                });
                !users.is_empty() && probes.reach(worker, address) != Reach::Connects
            });

            let is_held = evidence.is_unwritable || !evidence.cut_off.is_empty();
            if !is_held {
                commands.push(release(worker.clone()));
            } else if left(worker) < QUARANTINE / 2 {
                commands.push(impose(cx, worker.clone()));
            }
            is_held
        });

        // One at a time, so that the next round counts this quarantine towards the limit.
        let is_due =
            |worker: &&WorkerName| !self.held.contains_key(*worker) && with_one_more(workers, worker).is_some();
        if let Some(worker) = self.unwritable.iter().find(is_due).cloned() {
            self.held.insert(worker.clone(), Evidence { is_unwritable: true, ..Evidence::default() });
            commands.push(impose(cx, worker));
        }
        commands
    }
}

/// Returns the workers with one more in quarantine, unless the quarantined ones would then be no minority.
pub(super) fn with_one_more(workers: &Workers, name: &WorkerName) -> Option<Workers> {
    let after = without(workers, name)?;

    let count = |status| after.values().filter(|it| it.status == status).count();
    let is_minority = count(WorkerStatus::Quarantined) < count(WorkerStatus::Open);
    is_minority.then_some(after)
}

/// Returns the workers as a topology that leaves one of them sees them, or `None` if that one does not respond.
pub(super) fn without(workers: &Workers, name: &WorkerName) -> Option<Workers> {
    let mut after = workers.clone();
    after.get_mut(name).filter(|it| it.status.accepts_work())?.status = WorkerStatus::Quarantined;
    Some(after)
}

/// Returns the command that quarantines a worker. It always changes the end time, so that a plan follows.
pub(super) fn impose(cx: Context<'_>, worker: WorkerName) -> Command {
    let current = cx.state.worker(&worker).and_then(|it| it.quarantine);
    let until = cx.cluster_time.plus(QUARANTINE);
    let until = current.map_or(until, |it| until.max(it.until.plus(Duration::from_millis(1))));

    Command::Quarantine { worker, until: Some(until), strikes: current.map_or(0, |it| it.strikes) }
}

pub(super) const fn release(worker: WorkerName) -> Command {
    Command::Quarantine { worker, until: None, strikes: 0 }
}
