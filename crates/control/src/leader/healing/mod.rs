//! Moves a topology off a live worker on which it makes no progress.
//!
//! A move is a failover. The worker is quarantined only if there is evidence against it: its disk, a broken link, or a
//! server that only it cannot reach. Any other move is an experiment, after which only that topology avoids the
//! worker. If the topology still has its fault after a move, the leader backs off.
//!
//! Invariants:
//! - a topology is moved only if that loses no rows and no state;
//! - a recovery after a move never causes a quarantine, because the server may have recovered at the same time;
//! - healing never raises the number of quarantined workers to half of the live ones;
//! - a silent server moves one topology at a time, until a move has helped.

mod quarantines;
mod reach;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::time::Duration;

use squall_types::ServerAddress;
use squall_types::cluster::{SlotId, TopologyName, WorkerName};

use self::quarantines::Quarantines;
use self::reach::{Probes, Reach};
use super::diagnosis::{Diagnoses, Diagnosis, Fault, Symptom};
use super::protocol::{Context, ServerProbe, Witnessed};
use super::stranded::has_room;
use super::workers::{Avoidance, Blame, Workers};
use crate::plan::WorkerStatus;
use crate::{Audit, Command, Deployed, Lifecycle, Line, State};

/// The time for which a topology must be stuck before it moves. A database that pauses for 10 s stays below it.
const PATIENCE: Duration = Duration::from_secs(15);
/// A symptom that is absent for less than this still counts as present, because retries clear and repeat their reports.
const GAP: Duration = Duration::from_secs(5);
/// A move has helped once the topology has run without a symptom for this long. Connectors report a silent server
/// after 5 s.
const SETTLE: Duration = Duration::from_secs(7);
/// A move that has no result after this long is forgotten.
const MOVE_LIMIT: Duration = Duration::from_secs(2 * 60);
/// After a move has helped, the worker's other topologies that cannot reach a server may follow for this long.
const CONFIRMED_FOR: Duration = Duration::from_secs(2 * 60);
/// A topology avoids the worker that it left in an experiment for this long.
const AVOIDED_FOR: Duration = Duration::from_secs(10 * 60);
/// The first pause of a topology whose move did not help. Connectors hold a doubtful row for 10 minutes, and a restart
/// begins that time again, so this must be longer.
const RETRY_PAUSE: Duration = Duration::from_secs(15 * 60);
/// The first pause of the other topologies that wait for a server.
const PROBE_PAUSE: Duration = Duration::from_secs(2 * 60);
const MAX_PAUSE: Duration = Duration::from_secs(60 * 60);
/// A worker's report of a neighbour's silence counts as a broken link from this length.
const SILENT_LINK: Duration = Duration::from_secs(3);

/// A period in which a topology has had symptoms and made no progress.
struct Stall {
    since: Duration,
    last_seen: Duration,
    progress: u64,
    /// The last server to which each worker could not connect.
    unreachable: BTreeMap<WorkerName, ServerAddress>,
}

/// A move whose result is not known yet.
struct Move {
    from: WorkerName,
    /// The slots that the topology must leave.
    slots: BTreeSet<SlotId>,
    fault: Fault,
    cause: String,
    /// Whether the worker is not quarantined for this move.
    is_experiment: bool,
    began: Duration,
    healthy_since: Option<Duration>,
}

/// The moves of a topology that did not help.
#[derive(Default)]
struct Backoff {
    failures: u32,
    until: Duration,
    /// The worker that the topology left last.
    tried: Option<WorkerName>,
}

/// Decides which topologies leave which workers.
#[derive(Default)]
pub(super) struct Healer {
    stalls: BTreeMap<TopologyName, Stall>,
    moves: BTreeMap<TopologyName, Move>,
    backoffs: BTreeMap<TopologyName, Backoff>,
    /// The workers that are quarantined only on suspicion, and are released if no move helps.
    suspects: BTreeSet<WorkerName>,
    quarantines: Quarantines,
    probes: Probes,
    /// The topologies that avoid each worker, with the time at which they left it.
    avoided: BTreeMap<WorkerName, BTreeMap<TopologyName, (Duration, Avoidance)>>,
    /// The workers from which an experiment has helped, with the time at which that was shown.
    confirmed: BTreeMap<WorkerName, Duration>,
    /// The consecutive moves that did not make a server reachable.
    failed_probes: u32,
    /// The neighbours that each worker cannot reach.
    silent: BTreeMap<WorkerName, Vec<WorkerName>>,
}

impl Healer {
    /// Records a worker's probes of its neighbours.
    pub fn witnessed(&mut self, by: &WorkerName, witnessed: &[Witnessed]) {
        let silent: Vec<_> =
            witnessed.iter().filter(|it| it.silent >= SILENT_LINK).map(|it| it.worker.clone()).collect();
        if silent.is_empty() {
            self.silent.remove(by);
        } else {
            self.silent.insert(by.clone(), silent);
        }
    }

    /// Records a worker's check of its data directory.
    pub fn set_writable(&mut self, worker: WorkerName, is_writable: bool) {
        if is_writable {
            self.quarantines.unwritable.remove(&worker);
        } else {
            self.quarantines.unwritable.insert(worker);
        }
    }

    /// Records the result of a worker's probe of a server.
    pub fn probed(&mut self, now: Duration, by: WorkerName, address: ServerAddress, connected: bool) {
        self.probes.record(now, by, address, connected);
    }

    /// Returns the probes that are due: of the servers that topologies wait for, and of those that keep a worker in
    /// quarantine.
    pub fn probes(&mut self, now: Duration, workers: &Workers, diagnoses: &Diagnoses) -> Vec<ServerProbe> {
        let mut due = Vec::new();
        for (_, diagnosis) in diagnoses.iter().filter(|(name, it)| it.can_restart && self.stalls.contains_key(*name)) {
            for symptom in &diagnosis.symptoms {
                if let Fault::Unreachable(address) = &symptom.fault {
                    due.extend(self.probes.compare(now, workers, &symptom.worker, address));
                }
            }
        }

        for (worker, address) in self.quarantines.cut_off() {
            due.extend(self.probes.request(now, worker, address));
        }
        due
    }

    /// Returns the faults that were found on a worker, or are suspected.
    pub fn blame(&self, worker: &WorkerName) -> Blame {
        let cut_off = self.quarantines.cut_off().filter(|(it, _)| *it == worker);
        let avoiding = self.avoided.get(worker).into_iter().flatten();
        Blame {
            is_unwritable: self.quarantines.is_unwritable(worker),
            cut_off_from: cut_off.map(|(_, address)| address.clone()).collect(),
            avoided_by: avoiding.map(|(name, (_, reason))| (name.clone(), reason.clone())).collect(),
        }
    }

    /// Marks the slots that topologies must leave as lost, so that the next plan replaces them.
    pub fn mark_lost(&self, cx: Context<'_>, workers: &mut Workers) {
        for (name, moving) in &self.moves {
            // Without the quarantine, the plan could choose another slot of the same worker.
            let quarantine = cx.state.worker(&moving.from).and_then(|it| it.quarantine);
            let is_quarantined = quarantine.is_some_and(|it| cx.cluster_time < it.until);
            let is_avoided = is_quarantined || moving.is_experiment;
            let is_wanted = is_avoided && cx.state.topology(name).is_some_and(|it| is_steady(cx.state, it));

            if is_wanted && let Some(worker) = workers.get_mut(&moving.from) {
                worker.lost.extend(moving.remaining(cx.state, name).map(|slot| slot.number));
            }
        }
    }

    /// Restores the addresses that a stall has shown before. A server that drops packets looks silent during each attempt
    /// to connect, and unreachable only after it.
    pub fn add_addresses(&self, diagnoses: &mut Diagnoses) {
        for (name, diagnosis) in diagnoses {
            let Some(stall) = self.stalls.get(name) else { continue };
            for symptom in diagnosis.symptoms.iter_mut().filter(|it| it.fault == Fault::Server) {
                if let Some(address) = stall.unreachable.get(&symptom.worker) {
                    symptom.fault = Fault::Unreachable(address.clone());
                }
            }
        }
    }

    /// Takes the latest diagnoses, and returns the commands to propose in order.
    pub fn observe(&mut self, cx: Context<'_>, workers: &Workers, diagnoses: &Diagnoses) -> Vec<Command> {
        let is_steady = |name: &TopologyName| cx.state.topology(name).is_some_and(|it| is_steady(cx.state, it));
        self.stalls.retain(|name, stall| is_steady(name) && cx.now < stall.last_seen + GAP);
        // A migration can follow a failover, and must not hide its result.
        self.moves.retain(|name, moving| cx.state.topology(name).is_some() && cx.now < moving.began + MOVE_LIMIT);
        self.backoffs.retain(|name, it| cx.state.topology(name).is_some() && cx.now < it.until + RETRY_PAUSE);
        self.confirmed.retain(|_, at| cx.now < *at + CONFIRMED_FOR);
        self.silent.retain(|name, _| is_connected(workers, name));
        self.probes.expire(cx.now);
        self.avoided.retain(|_, topologies| {
            topologies.retain(|name, (since, _)| cx.state.topology(name).is_some() && cx.now < *since + AVOIDED_FOR);
            !topologies.is_empty()
        });

        for (name, diagnosis) in diagnoses.iter().filter(|(name, it)| is_steady(name) && !it.symptoms.is_empty()) {
            let fresh = || Stall {
                since: cx.now,
                last_seen: cx.now,
                progress: diagnosis.progress,
                unreachable: BTreeMap::new(),
            };
            let stall = self.stalls.entry(name.clone()).or_insert_with(fresh);
            if stall.progress != diagnosis.progress {
                *stall = fresh();
            }

            // The component gets the full time to reconnect once its server is back, or accepts rows again.
            let waits_for_server = |symptom: &Symptom| match &symptom.fault {
                Fault::Refused => true,
                Fault::Unreachable(address) => self.probes.reach(&symptom.worker, address) == Reach::ServerDown,
                Fault::Disk | Fault::Start | Fault::Link(_) | Fault::Server => false,
            };
            if diagnosis.symptoms.iter().all(waits_for_server) && !self.moves.contains_key(name) {
                stall.since = cx.now;
            }
            stall.last_seen = cx.now;

            for symptom in &diagnosis.symptoms {
                if let Fault::Unreachable(address) = &symptom.fault {
                    stall.unreachable.insert(symptom.worker.clone(), address.clone());
                }
            }
        }
        if self.stalls.is_empty() && self.moves.is_empty() {
            self.failed_probes = 0;
        }

        // A released worker still counts as quarantined until the command is applied, so new moves wait for a round.
        let mut results = self.judge_moves(cx, diagnoses);
        results.extend(self.quarantines.review(cx, workers, &self.probes));
        if results.is_empty() { self.start_moves(cx, workers, diagnoses) } else { results }
    }

    fn is_stuck(&self, name: &TopologyName, now: Duration) -> bool {
        self.stalls.get(name).is_some_and(|stall| stall.last_seen == now && now >= stall.since + PATIENCE)
    }

    /// Ends the moves whose result is known. Returns the commands for those that did not help.
    fn judge_moves(&mut self, cx: Context<'_>, diagnoses: &Diagnoses) -> Vec<Command> {
        let mut commands = Vec::new();
        let mut doubted = BTreeSet::new();

        for (name, mut moving) in std::mem::take(&mut self.moves) {
            let has_left = moving.remaining(cx.state, &name).next().is_none();
            let is_healthy = has_left && diagnoses.get(&name).is_some_and(|it| it.is_up && it.symptoms.is_empty());
            moving.healthy_since = is_healthy.then(|| moving.healthy_since.unwrap_or(cx.now));

            if moving.healthy_since.is_some_and(|since| cx.now >= since + SETTLE) {
                self.backoffs.remove(&name);
                self.suspects.remove(&moving.from);
                if moving.fault == Fault::Server {
                    self.confirmed.insert(moving.from, cx.now);
                } else if moving.fault == Fault::Start {
                    self.avoid(cx.now, &name, &moving.from, Avoidance::CannotStart(moving.cause));
                }
            } else if self.is_stuck(&name, cx.now) && has_left && moving.is_replaced_in(diagnoses.get(&name)) {
                // A second fault struck before the move had settled. It says nothing against the move.
                self.suspects.remove(&moving.from);
            } else if self.is_stuck(&name, cx.now) {
                self.back_off(cx.now, &name, &moving, diagnoses);
                self.avoided.entry(moving.from.clone()).or_default().remove(&name);
                doubted.insert(moving.from.clone());
                commands.push(Command::Audit(Audit::HealingFailed { topology: name, worker: moving.from }));
            } else {
                self.moves.insert(name, moving);
            }
        }

        for worker in doubted {
            let is_undecided = self.moves.values().any(|it| it.from == worker);
            if !is_undecided && self.suspects.remove(&worker) {
                commands.push(quarantines::release(worker));
            }
        }
        commands
    }

    fn avoid(&mut self, now: Duration, name: &TopologyName, worker: &WorkerName, reason: Avoidance) {
        self.avoided.entry(worker.clone()).or_default().insert(name.clone(), (now, reason));
    }

    fn back_off(&mut self, now: Duration, name: &TopologyName, failed: &Move, diagnoses: &Diagnoses) {
        // The other topologies probably wait for the same server.
        if failed.fault == Fault::Server {
            let until = now + doubled(PROBE_PAUSE, self.failed_probes);
            self.failed_probes = self.failed_probes.saturating_add(1);
            self.confirmed.remove(&failed.from);

            let waits_for_server = |it: &Diagnosis| it.symptoms.iter().all(|symptom| is_of_server(&symptom.fault));
            for other in self.stalls.keys().filter(|other| diagnoses.get(*other).is_some_and(waits_for_server)) {
                let backoff = self.backoffs.entry(other.clone()).or_default();
                backoff.until = backoff.until.max(until);
            }
        }

        // A broken link has two ends, so the other one is tried without a pause.
        let backoff = self.backoffs.entry(name.clone()).or_default();
        let is_first_end = matches!(failed.fault, Fault::Link(_)) && backoff.failures == 0;
        backoff.until = if is_first_end { now } else { now + doubled(RETRY_PAUSE, backoff.failures) };
        backoff.failures = backoff.failures.saturating_add(1);
        backoff.tried = Some(failed.from.clone());
    }

    /// Starts the moves that are due, and returns their commands.
    fn start_moves(&mut self, cx: Context<'_>, workers: &Workers, diagnoses: &Diagnoses) -> Vec<Command> {
        let stuck: Vec<_> = diagnoses.iter().filter(|(name, _)| self.is_stuck(name, cx.now)).collect();
        if stuck.is_empty() {
            return Vec::new();
        }

        let links = self.broken_links(diagnoses);
        let mut workers = workers.clone();
        let mut quarantined = BTreeSet::new();
        let mut records = Vec::new();

        for (name, diagnosis) in stuck {
            let Some(topology) = cx.state.topology(name) else { continue };
            let Some((worker, symptom)) = self.culprit(name, diagnosis, &links, &workers) else { continue };
            let (fault, with_quarantine) = self.weigh(worker, &symptom.fault, &workers);
            if !self.may_move(cx.now, topology, diagnosis, worker, &fault) {
                continue;
            }

            let is_experiment = matches!(fault, Fault::Server | Fault::Start);
            let after = if is_experiment { quarantines::without(&workers, worker) } else { with_quarantine };
            let Some(after) = after.filter(|it| has_room(cx.state, it, topology)) else { continue };

            if is_experiment {
                self.avoid(cx.now, name, worker, Avoidance::Experiment);
            } else {
                if let Fault::Unreachable(address) = &fault {
                    self.quarantines.hold(worker, address, topology);
                } else if workers[worker].status == WorkerStatus::Open {
                    self.suspects.insert(worker.clone());
                }
                workers = after;
                quarantined.insert(worker.clone());
            }

            let moving = Move {
                from: worker.clone(),
                slots: topology.slots().filter(|slot| slot.worker == *worker).cloned().collect(),
                fault,
                cause: symptom.cause.clone(),
                is_experiment,
                began: cx.now,
                healthy_since: None,
            };
            self.stalls.remove(name);
            self.moves.insert(name.clone(), moving);

            let cause = Line::lossy(&symptom.cause);
            records.push(Command::Audit(Audit::Healing { topology: name.clone(), worker: worker.clone(), cause }));
        }

        quarantined.into_iter().map(|worker| quarantines::impose(cx, worker)).chain(records).collect()
    }

    /// Returns the fault on which to act, and the workers after a quarantine if the limit allows one. An unreachable
    /// server is treated like a silent one, unless probes show that the worker is cut off.
    fn weigh(&self, worker: &WorkerName, fault: &Fault, workers: &Workers) -> (Fault, Option<Workers>) {
        let after = quarantines::with_one_more(workers, worker);
        match fault {
            Fault::Unreachable(address) if after.is_none() || self.probes.reach(worker, address) != Reach::CutOff => {
                (Fault::Server, None)
            }
            _ => (fault.clone(), after),
        }
    }

    fn may_move(
        &self,
        now: Duration,
        topology: &Deployed,
        diagnosis: &Diagnosis,
        worker: &WorkerName,
        fault: &Fault,
    ) -> bool {
        // With checkpoints, a broken link has already rolled the topology back, so a move costs nothing more.
        let is_safe = diagnosis.can_restart || (topology.has_checkpoints() && matches!(fault, Fault::Link(_)));

        // Probes outweigh the failure of an earlier move from another worker.
        let is_proved =
            |backoff: &Backoff| matches!(fault, Fault::Unreachable(_)) && backoff.tried.as_ref() != Some(worker);
        let is_paused = self.backoffs.get(topology.name()).is_some_and(|it| now < it.until && !is_proved(it));

        let is_probe = *fault == Fault::Server && !self.confirmed.contains_key(worker);
        let awaits_probe = is_probe && self.moves.values().any(|it| it.fault == Fault::Server);

        is_safe && !is_paused && !awaits_probe
    }

    /// Returns the workers that each worker has a broken link with.
    fn broken_links(&self, diagnoses: &Diagnoses) -> Links {
        let probed = self.silent.iter().flat_map(|(from, silent)| silent.iter().map(move |to| (from, to)));
        let reported = diagnoses.values().flat_map(|it| &it.symptoms).filter_map(|symptom| match &symptom.fault {
            Fault::Link(peer) => Some((&symptom.worker, peer)),
            _ => None,
        });

        let mut links = Links::new();
        for (from, to) in probed.chain(reported) {
            links.entry(from.clone()).or_default().insert(to.clone());
            links.entry(to.clone()).or_default().insert(from.clone());
        }
        links
    }

    /// Returns the worker that a topology should leave, and the evidence.
    fn culprit<'d>(
        &self,
        name: &TopologyName,
        diagnosis: &'d Diagnosis,
        links: &Links,
        workers: &Workers,
    ) -> Option<(&'d WorkerName, &'d Symptom)> {
        let symptoms = &diagnosis.symptoms;
        if let Some(full) = symptoms.iter().find(|it| it.fault == Fault::Disk) {
            return Some((&full.worker, full));
        }

        // A slot that is down explains the symptoms of its peers. If it is down on two workers, the program is at fault.
        let mut down = symptoms.iter().filter(|it| it.fault == Fault::Start);
        if let Some(first) = down.next() {
            return down.all(|it| it.worker == first.worker).then_some((&first.worker, first));
        }

        // The failure detector handles a link to a worker that has lost the masters too.
        let ends = symptoms.iter().filter_map(|symptom| match &symptom.fault {
            Fault::Link(peer) if is_connected(workers, peer) => Some([(&symptom.worker, symptom), (peer, symptom)]),
            _ => None,
        });
        let tried = self.backoffs.get(name).and_then(|it| it.tried.as_ref());
        let suspicion = |(worker, _): &(&WorkerName, &Symptom)| {
            let is_quarantined = workers.get(*worker).is_some_and(|it| it.status == WorkerStatus::Quarantined);
            (links.get(*worker).map_or(0, BTreeSet::len), Some(*worker) != tried, is_quarantined)
        };
        if let Some(end) = ends.flatten().max_by_key(suspicion) {
            return Some(end);
        }

        // A server that two workers cannot reach is not the fault of either, and one that is down or refuses would
        // stop the topology anywhere.
        let first = symptoms.first()?;
        let may_be_local = |symptom: &Symptom| match &symptom.fault {
            Fault::Unreachable(address) => self.probes.reach(&symptom.worker, address) != Reach::ServerDown,
            fault => *fault == Fault::Server,
        };
        let is_local = symptoms.iter().all(|it| it.worker == first.worker && may_be_local(it));
        is_local.then_some((&first.worker, first))
    }
}

type Links = BTreeMap<WorkerName, BTreeSet<WorkerName>>;

impl Move {
    /// Returns `true` if the topology now has only faults of other kinds than the one that it left.
    fn is_replaced_in(&self, diagnosis: Option<&Diagnosis>) -> bool {
        let differs = |symptom: &Symptom| {
            let are_of_servers = is_of_server(&symptom.fault) && is_of_server(&self.fault);
            !are_of_servers && discriminant(&symptom.fault) != discriminant(&self.fault)
        };
        diagnosis.is_some_and(|it| it.symptoms.iter().all(differs))
    }

    /// Returns the slots that the topology has not left yet.
    fn remaining(&self, state: &State, name: &TopologyName) -> impl Iterator<Item = &SlotId> {
        self.slots.iter().filter(move |slot| state.slots().get(*slot) == Some(name))
    }
}

/// Returns `true` if a topology is meant to run, and no migration or upgrade is changing it.
fn is_steady(state: &State, topology: &Deployed) -> bool {
    topology.lifecycle() == Lifecycle::Active
        && state.migration(topology.name()).is_none()
        && state.standby(topology.name()).is_none()
}

fn is_connected(workers: &Workers, name: &WorkerName) -> bool {
    workers.get(name).is_some_and(|it| it.status.accepts_work())
}

const fn is_of_server(fault: &Fault) -> bool {
    matches!(fault, Fault::Unreachable(_) | Fault::Refused | Fault::Server)
}

fn doubled(pause: Duration, times: u32) -> Duration {
    pause.saturating_mul(2_u32.saturating_pow(times)).min(MAX_PAUSE)
}
