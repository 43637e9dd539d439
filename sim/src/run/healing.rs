//! The last phase of a simulation, in which the faults have ended and the cluster must recover.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_control::State;
use squall_tests::linear;

use super::{COMMANDS, World};
use crate::invariants::Violation;
use crate::master::Site;
use crate::scenario::{Fault, Kind};
use crate::workers::WorkerHost;

/// The time that the masters have to converge after the last fault.
const HEALING: Duration = Duration::from_secs(40);
/// The number of clients to wait for in addition to those that change topologies. The only one is the package uploader.
const OTHERS: usize = 1;
/// The most states that the linearizability check may visit for one topology.
const LIMIT: usize = 300_000;

impl World {
    /// Checks that, without faults, all masters converge and no acknowledged change is missing.
    pub(super) fn heal(&mut self) -> Result<(), Violation> {
        self.note(format_args!("healed"));
        let deadline = self.sim.elapsed() + HEALING;
        self.until(deadline, "clients that have changed enough", |world| world.client_state.commands() >= COMMANDS)?;
        self.until(deadline, "masters that are one again", Self::converged)?;
        let deadline = self.change_members(deadline)?;
        self.client_state.close();
        let clients = self.scenario.clients + OTHERS;
        let deadline = deadline + HEALING;
        self.until(deadline, "clients that have read everything", |world| world.client_state.closed(clients))?;
        self.until(deadline, "a watcher that has seen everything", Self::all_is_watched)?;
        self.check_watched()?;
        let commands = self.client_state.commands();
        self.note(format_args!("{commands} changes acknowledged"));
        linear::check(&self.client_state.recorder.history(), LIMIT)
    }

    /// Forces a membership change if the scenario had no opportunity for one.
    fn change_members(&mut self, deadline: Duration) -> Result<Duration, Violation> {
        if self.changed > 0 {
            return Ok(deadline);
        }
        let now = self.sim.elapsed();
        let fault = Fault { kind: Kind::Remove, from: now, to: now, victim: None, seed: 0 };
        self.begin(&fault, self.leader.map_or(0, |(_, place)| place));
        let deadline = now + HEALING;
        self.until(deadline, "a master that is back after it was removed", |world| world.changed > 0)?;
        self.until(deadline, "masters that are one again", Self::converged)?;
        Ok(deadline)
    }

    /// Returns `true` if the watcher has received all events except those of the last revision. It holds those back
    /// until it knows that the revision is complete.
    fn all_is_watched(&self) -> bool {
        let last = self.invariants.events().last().map(|event| event.revision);
        let before = self.invariants.events().filter(|event| Some(event.revision) < last).count();
        self.client_state.watched().len() >= before
    }

    /// Checks that the watcher has received the events in order and without gaps.
    fn check_watched(&self) -> Result<(), Violation> {
        for (event, seen) in self.invariants.events().zip(self.client_state.watched()) {
            let (revision, subject) = (event.revision.get(), event.subject().to_string());
            if (revision, event.kind(), &subject) != (seen.revision, seen.kind.as_str(), &seen.subject) {
                return Err(format!("a watcher saw {seen:?}, and not {event:?}"));
            }
        }
        Ok(())
    }

    fn until(&mut self, deadline: Duration, what: &str, holds: impl Fn(&Self) -> bool) -> Result<(), Violation> {
        while !holds(self) {
            if self.sim.elapsed() > deadline {
                let masters: Vec<_> = self.sites.iter().filter_map(Site::observe).collect();
                return Err(format!("healed, and no end: {what}; {masters:?}"));
            }
            self.step()?;
        }
        Ok(())
    }

    fn converged(&self) -> bool {
        let masters: Vec<_> = self.sites.iter().filter_map(Site::observe).collect();
        let level = masters.windows(2).all(|pair| pair[0].applied == pair[1].applied && pair[0].term == pair[1].term);
        let leader: Vec<_> = masters.iter().filter(|it| it.leads).map(|it| it.master).collect();
        let all_there = masters.len() == self.sites.len() && self.client_state.idle() && self.wiped.is_empty();
        let [leader] = leader[..] else { return false };
        all_there && level && self.sites[leader].finds_open(self.worker_hosts.len()) && self.carried_out(leader)
    }

    /// Returns `true` if all topologies are planned, workers run their assignments, and every master has every package.
    fn carried_out(&self, leader: usize) -> bool {
        let done = self.sites[leader].read(|state| {
            let at_rest = state.migrations().next().is_none() && state.upgrades().next().is_none();
            let planned = state.topologies().values().all(squall_control::Deployed::is_assignment_current);
            let voters = state.members().values().filter(|member| member.membership.voter).count();
            let copied = state.members().keys().all(|id| state.missing_blobs(*id).next().is_none());
            at_rest
                && planned
                && copied
                && voters == self.sites.len()
                && self.worker_hosts.iter().all(|worker_host| has_applied(state, worker_host))
        });
        done.unwrap_or(false)
    }
}

/// Returns `true` if a worker runs its assignments.
fn has_applied(state: &State, worker_host: &WorkerHost) -> bool {
    let version = |name| state.topology(name).and_then(|it| it.assignment()).map_or(0, |it| it.version.get());
    let worker = worker_host.name();
    let slots = state.slots_on(&worker);
    let decided: BTreeMap<_, _> =
        slots.map(|(slot, name)| (u32::from(slot.number), (name.to_string(), version(name)))).collect();
    decided == worker_host.runs()
}
