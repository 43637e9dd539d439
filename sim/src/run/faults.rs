//! Injects and repairs the faults of a simulation.

use std::time::Duration;

use squall_tests::Rng;

use super::{Swing, World};
use crate::clients::Job;
use crate::master::Site;
use crate::network;
use crate::scenario::{Fault, Kind};

/// The shortest delay before the victim of a [`Kind::Swing`] switches sides. During the delay, its vote may reach its
/// disk and the candidate.
const SOON: Duration = Duration::from_millis(5);
const LATER: Duration = Duration::from_millis(100);

impl World {
    /// Crashes the master that bridges two sides of a partition whenever its term rises, because it may have voted.
    /// Occasionally crashes the leader too.
    pub(super) fn bridge(&mut self) {
        let Some((place, before)) = self.bridge else { return };
        let Some(seen) = self.sites[place].term() else { return };
        if seen > before {
            self.bridge = Some((place, seen));
            self.crash_and_restart(place);
        }
    }

    /// Moves the victim of a swing to the other side shortly after its term rises, when its vote may be in transit or
    /// already counted.
    pub(super) fn swing(&mut self) {
        let now = self.sim.elapsed();
        let Some(swing) = &mut self.swing else { return };
        let place = swing.place;
        if swing.due.take_if(|due| *due <= now).is_some() {
            self.crash_and_restart(place);
            self.network.swing(&self.sim, place);
            return;
        }
        let Some(term) = self.sites[place].term() else { return };
        if std::mem::replace(&mut swing.term, term) < term && swing.due.is_none() {
            swing.due = Some(now + swing.seeded_rng.between(SOON, LATER));
        }
    }

    /// Crashes either the leader, to cause an election, or a master that has just voted.
    pub(super) fn flicker(&mut self) {
        let Some(seeded_rng) = &mut self.flicker else { return };
        let leads = self.sites.iter().filter_map(Site::observe).find(|seen| seen.leads).map(|seen| seen.master);
        let place = match leads {
            Some(leader) if seeded_rng.percent(3) => leader,
            None if seeded_rng.percent(6) => seeded_rng.below(self.sites.len()),
            _ => return,
        };
        self.crash_and_restart(place);
    }

    /// Crashes and restarts a master at once, unless it is already down.
    fn crash_and_restart(&mut self, place: usize) {
        if self.sim.is_host_running(network::master(place).as_str()) {
            self.crash(place);
            self.restart(place);
        }
    }

    /// Returns `true` if a fault may start now. A fault that changes the membership must wait until the cluster has
    /// formed, no disk is lost and no other change is in progress.
    pub(super) fn has_room_for(&self, kind: Kind) -> bool {
        !Kind::MEMBERS.contains(&kind) || self.client_state.idle() && self.wiped.is_empty() && self.formed()
    }

    pub(super) fn begin(&mut self, fault: &Fault, victim: usize) {
        let words = match fault.kind {
            kind if Kind::WORKERS.contains(&kind) => self.begin_of_workers(fault, victim),
            kind if Kind::NETWORK.contains(&kind) => {
                self.bridge = (kind == Kind::Bridge).then_some((victim, 0));
                self.flicker = (kind == Kind::Bridge).then(|| Rng::new(fault.seed)).or(self.flicker.take());
                self.swing = (kind == Kind::Swing).then(|| self.begin_to_swing(fault, victim));
                self.network.begin(&self.sim, fault, victim)
            }
            Kind::Crash => self.crash(victim),
            Kind::CrashAll => (0..self.sites.len()).map(|place| self.crash(place)).collect(),
            Kind::Flicker => {
                self.flicker = Some(Rng::new(fault.seed));
                String::new()
            }
            Kind::SlowDisk => {
                self.sites[victim].machine().log.slow(true);
                format!(" m{victim}")
            }
            Kind::Wipe => {
                let words = self.crash(victim);
                self.sites[victim].wipe();
                self.wiped.insert(victim);
                words
            }
            Kind::Remove => {
                self.wiped.insert(victim);
                self.client_state.order(Job::Remove(victim));
                format!(" m{victim}")
            }
            Kind::Transfer => {
                self.client_state.order(Job::Transfer);
                String::new()
            }
            _ => unreachable!("a fault of the network, or of workers"),
        };
        self.note(format_args!("begins: {}{words}", fault.kind.name()));
        self.kinds.insert(fault.kind);
        self.faults += 1;
    }

    /// Puts the victim of a [`Kind::Swing`] on the side without a leader, to cause an election.
    fn begin_to_swing(&mut self, fault: &Fault, victim: usize) -> Swing {
        self.crash_and_restart(victim);
        let leader = self.leader.map(|(_, place)| place);
        let due = leader.filter(|leader| self.network.is_near(victim, *leader)).map(|_| self.sim.elapsed());
        Swing { place: victim, term: u64::MAX, due, seeded_rng: Rng::new(fault.seed).fork(1) }
    }

    pub(super) fn end(&mut self, fault: &Fault, victim: usize) {
        match fault.kind {
            kind if Kind::WORKERS.contains(&kind) => self.end_of_workers(fault, victim),
            kind if Kind::NETWORK.contains(&kind) => {
                if matches!(kind, Kind::Bridge | Kind::Swing) {
                    (self.bridge, self.swing, self.flicker) = (None, None, None);
                }
                self.network.end(&self.sim, kind);
            }
            Kind::Crash => self.restart(victim),
            Kind::CrashAll => (0..self.sites.len()).for_each(|place| self.restart(place)),
            Kind::Flicker => self.flicker = None,
            Kind::SlowDisk => {
                // The crash loses the writes that are still pending.
                self.crash(victim);
                self.sites[victim].machine().log.slow(false);
                self.restart(victim);
            }
            Kind::Wipe => {
                self.restart(victim);
                self.client_state.order(Job::Replace(victim));
            }
            _ => {}
        }
        self.note(format_args!("ends: {}", fault.kind.name()));
    }

    fn begin_of_workers(&mut self, fault: &Fault, victim: usize) -> String {
        let number = victim % self.worker_hosts.len();
        let host = self.worker_hosts[number].host();
        match fault.kind {
            Kind::Clock => {
                let millis = i64::try_from(fault.seed % 10_000).expect("it is small") - 5_000;
                self.sites[victim].machine().watch.wrong_by(millis);
                return format!(" m{victim} {millis} ms");
            }
            Kind::WorkerCrash => self.sim.crash(host.as_str()),
            Kind::WorkerHang => self.worker_hosts[number].hang(true),
            _ => drop(self.network.begin(&self.sim, fault, victim)),
        }
        self.disturbed.insert(number, fault.kind);
        format!(" {host}")
    }

    fn end_of_workers(&mut self, fault: &Fault, victim: usize) {
        let number = victim % self.worker_hosts.len();
        match fault.kind {
            Kind::Clock => self.sites[victim].machine().watch.wrong_by(0),
            Kind::WorkerCrash => self.sim.bounce(self.worker_hosts[number].host().as_str()),
            Kind::WorkerHang => self.worker_hosts[number].hang(false),
            kind => self.network.end(&self.sim, kind),
        }
        self.disturbed.remove(&number);
    }

    /// Returns `true` if all masters have a cluster, and one is the leader.
    fn formed(&self) -> bool {
        let masters: Vec<_> = self.sites.iter().filter_map(Site::observe).collect();
        masters.len() == self.sites.len() && masters.iter().any(|it| it.leads)
    }

    /// Reacts to a job that the operator has completed.
    pub(super) fn done(&mut self, job: &Job) {
        match *job {
            Job::Remove(place) => {
                self.crash(place);
                self.sites[place].wipe();
                self.restart(place);
                self.client_state.order(Job::Add(place));
            }
            Job::Add(place) | Job::Replace(place) => {
                self.wiped.remove(&place);
                self.changed += 1;
            }
            Job::Transfer => {}
        }
    }

    fn crash(&mut self, place: usize) -> String {
        let host = network::master(place);
        if self.sim.is_host_running(host.as_str()) {
            self.sim.crash(host.as_str());
            self.sites[place].crash();
        }
        format!(" {host}")
    }

    fn restart(&mut self, place: usize) {
        let host = network::master(place);
        if !self.sim.is_host_running(host.as_str()) {
            self.sim.bounce(host.as_str());
        }
    }
}
