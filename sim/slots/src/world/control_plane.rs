//! Simulates the reports, probes and desired states between the leader and the workers, and checks the leader's
//! decisions.

use std::time::Duration;

use squall_control::detector::Prober;
use squall_control::leader::planning::PlanRequest;
use squall_control::leader::{Event, Probe, ServerProbe};
use squall_control::plan::{Move, Reason};
use squall_control::{Audit, Deployed, EventKind, UpgradeStep};
use squall_proto::v1;
use squall_types::cluster::WorkerName;
use squall_worker::{core, wire};

use super::{FAULT_GRACE, World, cluster};
use crate::machine::Machine;
use crate::masters::Output;

/// The first plan waits until all workers have registered.
const FIRST_PLAN: Duration = Duration::from_secs(1);

impl World {
    pub(super) fn reaches_leader(&self, name: &WorkerName) -> bool {
        self.masters.has_leader()
            && !self.down.contains(name)
            && !self.cut_from_masters.contains(name)
            && !self.isolated.contains(name)
    }

    /// Runs one step of the leader, and delivers the desired states that are due.
    pub(super) fn run_leader(&mut self, now: Duration, ms: u64) {
        let mut events = if ms % 100 == 50 { self.heartbeats(now) } else { Vec::new() };
        while let Some(entry) = self.probe_results.first_entry().filter(|entry| entry.key().0 <= now) {
            events.push(entry.remove());
        }
        events.extend(ms.is_multiple_of(100).then_some(Event::Tick));
        if let Some(request) = self.plan_request.take_if(|_| now >= FIRST_PLAN) {
            events.push(self.plan(now, *request));
        }
        for output in self.masters.handle(events) {
            match output {
                Output::Send(worker, desired) => self.send(now, worker, desired),
                Output::Probe(probe) => self.probe(now, probe),
                Output::ProbeServer(probe) => self.probe_server(now, probe),
                Output::Plan(request) => self.plan_request = Some(request),
            }
        }
        self.check_events(now);
        self.deliver(now);
    }

    fn deliver(&mut self, now: Duration) {
        while let Some(entry) = self.in_transit.first_entry().filter(|entry| entry.key().0 <= now) {
            let (name, desired) = entry.remove();
            if !self.reaches_leader(&name) {
                // A lost message breaks the stream, so the worker reconnects.
                self.streams.remove(&name);
            } else if let Some(machine) = self.machines.iter_mut().find(|it| it.name == name) {
                match wire::desired(cluster(), &name, desired) {
                    Ok(desired) => machine.deliver(now, core::Event::Desired(desired)),
                    Err(error) => self.oracle.violated(format!("{name} cannot decode its desired state: {error}")),
                }
            }
        }
    }

    /// Passes the new events of the replicated state to the trace and the oracle.
    fn check_events(&mut self, now: Duration) {
        let events: Vec<_> = self.masters.state().events_since(self.unseen).into_iter().flatten().cloned().collect();
        self.unseen = self.masters.state().revision().next();
        for event in events {
            self.note(now, format_args!("{}", event.what));
            self.check_decision(&event.what);
            match event.what {
                EventKind::TopologyUpgrading { to: Some(UpgradeStep::Switch), .. } => self.oracle.switches(),
                EventKind::TopologyUpgrading { to: Some(UpgradeStep::Undo(_)), ran_ms: Some(_), version, .. } => {
                    self.oracle.rolled_back(version);
                    self.oracle.loss_reported();
                }
                EventKind::Audited(Audit::StateLost { .. }) if self.audit.is_some() => {
                    self.oracle.violated("state that is in checkpoints is reported as lost".to_owned());
                }
                EventKind::Audited(Audit::StateLost { .. }) => {
                    self.oracle.failed_over();
                    self.oracle.loss_reported();
                }
                // Lost executors restart elsewhere.
                EventKind::TopologyAssigned { .. } => self.oracle.failed_over(),
                _ => {}
            }
        }
        let assignment = self.deployed().and_then(Deployed::assignment);
        assignment.into_iter().for_each(|now| self.oracle.assigned(now.version));
    }

    pub(super) fn deployed(&self) -> Option<&Deployed> {
        self.masters.state().topology(&self.operator.name)
    }

    /// Returns a heartbeat, or the opening or closing of its stream, for each worker that reaches the leader.
    fn heartbeats(&mut self, now: Duration) -> Vec<Event> {
        let mut events = Vec::new();
        for machine in &self.machines {
            let (worker, is_reachable) = (machine.name.clone(), self.reaches_leader(&machine.name));
            let Some((registration, reports)) = machine.heartbeat(now).filter(|_| is_reachable) else {
                self.streams.remove(&worker);
                self.masters.observe(&worker, Vec::new(), Vec::new());
                // The leader sees a connection close only if it can reach the worker.
                if is_reachable && self.connected.remove(&worker) {
                    events.push(Event::Disconnected(worker));
                }
                continue;
            };
            self.masters.register(&worker, &registration);
            self.masters.observe(&worker, machine.issues(), machine.take_stats());

            let slots = reports.iter().filter_map(squall_master::slot_report).collect();
            let witnessed = self.witnessed_by(&worker, now);
            self.connected.insert(worker.clone());
            events.push(match self.streams.contains_key(&worker) {
                true => Event::Heartbeat { worker, slots, witnessed, leaving: false },
                false => {
                    self.streams.insert(worker.clone(), None);
                    Event::Connected { worker, incarnation: registration.incarnation, slots, witnessed }
                }
            });
        }
        events
    }

    fn probe(&mut self, now: Duration, Probe { id, by, address, .. }: Probe) {
        let hosts_slot = |it: &&Machine| address.starts_with(&format!("{}-", it.name));
        let Some(machine) = self.machines.iter().find(|it| it.address() == address || hosts_slot(it)) else { return };
        let is_running = if machine.address() == address {
            machine.core.is_some()
        } else {
            let latest = machine.processes.values().filter_map(|all| all.last());
            latest.filter(|it| it.address == address).any(|process| !process.hung && process.seen().runs())
        };
        let is_reachable = match &by {
            Prober::Leader => self.reaches_leader(&machine.name),
            Prober::Worker(by) => {
                let has_daemon = self.machines.iter().any(|it| it.name == *by && it.core.is_some());
                if !(has_daemon && self.reaches_leader(by)) {
                    return;
                }
                self.reach(by, &machine.name)
            }
        };
        let answered = is_running && is_reachable;
        let delay = Duration::from_millis(if answered { 1 + self.random.below(30) } else { 400 });
        self.sent += 1;
        self.probe_results.insert((now + delay, self.sent), Event::Probed { id, answered });
    }

    fn probe_server(&mut self, now: Duration, ServerProbe { by, address, timeout }: ServerProbe) {
        let connected = self.audit.as_ref().is_none_or(|audit| audit.connects_to_server(&by));
        let delay = if connected { Duration::from_millis(1 + self.random.below(30)) } else { timeout };

        self.sent += 1;
        self.probe_results.insert((now + delay, self.sent), Event::ServerProbed { by, address, connected });
    }

    fn plan(&mut self, now: Duration, request: PlanRequest) -> Event {
        let plan = request.run();
        match plan.violations() {
            [] => plan.moves().iter().for_each(|moved| self.check_move(now, moved)),
            violations => self.oracle.violated(format!("a plan violates a rule: {}", violations.join("; "))),
        }
        Event::Planned(Box::new(plan))
    }

    /// Checks that an executor leaves its slot only after a fault or at an operator's request.
    fn check_move(&mut self, now: Duration, moved: &Move) {
        self.note(now, format_args!("{moved}"));
        let Some(from) = moved.from.as_ref().filter(|from| moved.to.as_ref() != Some(*from)) else { return };
        let is_recent = |at: Option<&Duration>| at.is_some_and(|at| now.saturating_sub(*at) < FAULT_GRACE);
        let asked = matches!(moved.reason, Reason::Evenly | Reason::Drained(_) | Reason::Joins | Reason::Ended);
        // With checkpoints, a reachable slot counts as lost once its daemon is cut off.
        let is_stranded = self.audit.is_some() && matches!(moved.reason, Reason::SlotLost(_));
        if !asked
            && !is_stranded
            && !is_recent(self.faulted_at.get(&from.worker))
            && !is_recent(self.slot_faulted_at.get(from))
        {
            self.oracle
                .violated(format!("{} runs on {from}, which can be reached, and is moved: {moved}", moved.executor));
        }
    }

    fn send(&mut self, now: Duration, worker: WorkerName, desired: v1::DesiredState) {
        let Some(last) = self.streams.get_mut(&worker) else { return };
        // A stream delivers in order.
        let arrives = now + Duration::from_millis(1 + self.random.below(20));
        let arrives = last.as_ref().map_or(arrives, |(earlier, _)| arrives.max(*earlier));
        *last = Some((arrives, desired.clone()));
        self.sent += 1;
        self.in_transit.insert((arrives, self.sent), (worker, desired));
    }
}
