//! Tells a worker that is cut off from a server from a server that is down, by connecting to it from several workers.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_types::ServerAddress;
use squall_types::cluster::WorkerName;

use crate::leader::protocol::ServerProbe;
use crate::leader::workers::Workers;
use crate::plan::WorkerStatus;

const TIMEOUT: Duration = Duration::from_secs(2);
/// The shortest interval between one worker's probes of one server.
const INTERVAL: Duration = Duration::from_secs(3);
/// An older result is forgotten.
const MAX_AGE: Duration = Duration::from_secs(10);
/// The number of other workers that probe a server. One of them may be cut off too.
const WITNESSES: usize = 2;

/// The conclusion from the probes of one server, for one worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// The worker has connected.
    Connects,
    /// The worker cannot connect, while another one can.
    CutOff,
    /// Neither the worker nor another one has connected.
    ServerDown,
    /// There are too few results. Workers of earlier releases send none.
    Unknown,
}

/// One worker's consecutive probes of a server that had the same result.
struct Streak {
    connected: bool,
    first: Duration,
    last: Duration,
}

/// The recent probes of servers.
#[derive(Default)]
pub(super) struct Probes {
    sent: BTreeMap<(ServerAddress, WorkerName), Duration>,
    results: BTreeMap<ServerAddress, BTreeMap<WorkerName, Streak>>,
}

impl Probes {
    /// Records a result, unless nobody asked for it.
    pub fn record(&mut self, now: Duration, by: WorkerName, address: ServerAddress, connected: bool) {
        if !self.sent.contains_key(&(address.clone(), by.clone())) {
            return;
        }

        let fresh = || Streak { connected, first: now, last: now };
        let streak = self.results.entry(address).or_default().entry(by).or_insert_with(fresh);
        if streak.connected != connected {
            *streak = fresh();
        }
        streak.last = now;
    }

    pub fn expire(&mut self, now: Duration) {
        self.sent.retain(|_, at| now < *at + MAX_AGE);
        self.results.retain(|_, streaks| {
            streaks.retain(|_, streak| now < streak.last + MAX_AGE);
            !streaks.is_empty()
        });
    }

    /// Returns the probe of a server from one worker, if it is due.
    pub fn request(&mut self, now: Duration, by: &WorkerName, address: &ServerAddress) -> Option<ServerProbe> {
        let key = (address.clone(), by.clone());
        if self.sent.get(&key).is_some_and(|at| now < *at + INTERVAL) {
            return None;
        }

        self.sent.insert(key, now);
        Some(ServerProbe { by: by.clone(), address: address.clone(), timeout: TIMEOUT })
    }

    /// Returns the due probes that compare a worker with others.
    pub fn compare(
        &mut self,
        now: Duration,
        workers: &Workers,
        suspect: &WorkerName,
        address: &ServerAddress,
    ) -> Vec<ServerProbe> {
        let others = workers.iter().filter(|(name, it)| *name != suspect && it.status == WorkerStatus::Open);
        let probers = others.map(|(name, _)| name).take(WITNESSES).chain([suspect]);
        probers.filter_map(|by| self.request(now, by, address)).collect()
    }

    pub fn reach(&self, worker: &WorkerName, address: &ServerAddress) -> Reach {
        let Some(streaks) = self.results.get(address) else { return Reach::Unknown };
        let Some(own) = streaks.get(worker) else { return Reach::Unknown };
        if own.connected {
            return Reach::Connects;
        }

        // The failed probe must have begun after the other worker's first success, and that worker must have succeeded
        // again. Otherwise the server may have started or stopped between the two.
        let is_witness = |other: &Streak| other.connected && other.first + TIMEOUT < own.last && other.last > own.first;
        if streaks.values().any(is_witness) {
            Reach::CutOff
        } else if streaks.len() > 1 && streaks.values().all(|it| !it.connected) {
            Reach::ServerDown
        } else {
            Reach::Unknown
        }
    }
}
