//! Whether the cluster is well, and what is the worst thing: a function of what is known.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_control::plan::Standing;
use squall_control::{Admin, Audit, Deployed, State, Stride, Undone, What};
use squall_proto::v1;
use squall_raft::{Health as HostHealth, Role, Status};
use squall_types::cluster::{RaftId, Revision, SlotId, TopologyName, TopologyVersion, UnixMillis, WorkerName};
use squall_types::{Code, codes};

use crate::core::Me;
use crate::leading::{Reported, Roots, View};
use crate::services::show::{self, count};

/// What is known, of one moment.
pub(crate) struct Known<'a> {
    pub me: &'a Me,
    pub state: &'a State,
    pub raft: &'a Status,
    /// What the leader knows of workers; none on another master.
    pub view: Option<&'a View>,
    /// Whether there was no leader to ask.
    pub stale: bool,
    /// The time of this master's clock.
    pub now: UnixMillis,
}

/// From so many failures in a row on a slot's process is a concern.
const FAILING: u32 = 3;
/// How far a member may be behind before it is a concern.
const FAR_BEHIND: u64 = 5_000;

/// For so long it is a concern that state was lost.
const LOST: Duration = Duration::from_secs(10 * 60);

/// One concern for each topology that has lost state that it kept by key a short while ago: the latest loss, and how many there were.
fn losses(state: &State, now: UnixMillis, only: Option<&TopologyName>) -> Vec<v1::Concern> {
    let mut lost: BTreeMap<&TopologyName, (usize, String)> = BTreeMap::new();
    let events = state.events_since(state.oldest_event()).into_iter().flatten();
    for event in events.filter(|event| event.at.plus(LOST) >= now) {
        match &event.what {
            What::Audited(Audit::StateLost { topology, slot, components }) => {
                let entry = lost.entry(topology).or_default();
                entry.0 += 1;
                entry.1 = format!("{components} in slot {slot} at {}", event.at.utc());
            }
            // Another may have its name since.
            What::TopologyForgotten(name) => drop(lost.remove(name)),
            _ => {}
        }
    }
    lost.retain(|name, _| only.is_none_or(|only| only == *name) && state.topology(name).is_some());
    let concern = |(topology, (times, last)): (&TopologyName, (usize, String))| {
        let times = if times == 1 { "once".to_owned() } else { format!("{times} times, the last") };
        let cause = format!(
            "STATE_LOST: what was kept by key is lost with its slot's process ({times}: {last}): those key groups have started empty"
        );
        let next_step = format!(
            "have what it counts built up again from its source, where that matters; squall events --about 'topology {topology}' lists all losses"
        );
        amber(format!("topology {topology}"), codes::STATE_LOST, cause, next_step)
    };
    lost.into_iter().map(concern).collect()
}

/// One concern for each topology whose upgrade was undone a short while ago, and which has had no other version since.
fn undone(state: &State, now: UnixMillis, only: Option<&TopologyName>) -> Vec<v1::Concern> {
    let mut latest: BTreeMap<&TopologyName, String> = BTreeMap::new();
    let events = state.events_since(state.oldest_event()).into_iter().flatten();
    for event in events.filter(|event| event.at.plus(LOST) >= now) {
        match &event.what {
            What::TopologyUpgrading { name, to, .. } => match to {
                // By hand, or with the topology: that is no surprise.
                Some(Stride::Undo(Undone::ByHand | Undone::Killed)) | None => _ = latest.remove(name),
                Some(Stride::Undo(_)) => _ = latest.insert(name, event.text()),
                Some(Stride::Drain | Stride::Hand | Stride::Switch | Stride::Finish) => {}
            },
            What::TopologySubmitted { name, .. } => _ = latest.remove(name),
            _ => {}
        }
    }
    latest.retain(|name, _| only.is_none_or(|only| only == *name) && state.topology(name).is_some());
    let concern = |(name, text): (&TopologyName, String)| {
        let next_step =
            format!("mend the new version, and submit it again; squall events --about 'topology {name}' has its steps");
        amber(format!("topology {name}"), codes::UPGRADE_UNDONE, text, next_step)
    };
    latest.into_iter().map(concern).collect()
}

/// Whether a slot's process doesn't stay up.
pub(crate) const fn is_failing(report: &v1::SlotReport) -> bool {
    report.failures >= FAILING
}

/// Whether it doesn't, and isn't up now: nothing of what it kept is left.
pub(crate) fn is_down(report: &v1::SlotReport) -> bool {
    is_failing(report) && report.state() != v1::SlotState::Running
}

/// A slot whose process doesn't stay up, or can't be started.
pub(crate) fn failing(slot: &SlotId, topology: &Deployed, reported: &Reported) -> Option<v1::Concern> {
    let report = reported.of_version(slot, topology).filter(|report| is_failing(report))?;
    let runs_nowhere = runs_nowhere(topology, reported);
    let back = if topology.versions().nth(1).is_some() {
        format!(", or: squall rollback {}", topology.name())
    } else {
        String::new()
    };
    let topology = topology.name();
    let cause = format!("slot {slot}: {}", report.text);
    let next_step =
        format!("squall logs {topology} shows what its processes said last; mend it and submit it with --update{back}");
    let concern = if runs_nowhere { red } else { amber };
    Some(concern(format!("topology {topology}"), codes::SLOT_FAILING, cause, next_step))
}

/// Whether a topology's processes fail, and none of them is up.
pub(crate) fn runs_nowhere(topology: &Deployed, reported: &Reported) -> bool {
    let slots: BTreeSet<_> = topology.slots().collect();
    let reports: Vec<_> = slots.into_iter().filter_map(|slot| reported.of_version(slot, topology)).collect();
    let runs = |report: &&v1::SlotReport| report.state() == v1::SlotState::Running;
    reports.iter().any(|report| report.failures > 0) && !reports.iter().any(runs)
}

/// What has become of topologies a short while ago that isn't as it should be: of one, or of all.
pub(crate) fn recent(state: &State, now: UnixMillis, only: Option<&TopologyName>) -> Vec<v1::Concern> {
    [losses(state, now, only), undone(state, now, only)].concat()
}

/// A topology of whose tuples many fail: one in ten that end.
fn failing_tuples(name: &TopologyName, roots: Roots) -> Option<v1::Concern> {
    let Roots { ended, failed } = roots;
    (failed > 0 && failed.saturating_mul(10) >= ended).then(|| {
        let cause = format!("of {ended} tuples that ended in the last second, {failed} failed, timed out or were lost");
        let next_step = format!("squall top {name} shows which component fails; squall logs {name}, what it says");
        amber(format!("topology {name}"), codes::TUPLES_FAIL, cause, next_step)
    })
}

/// A topology that is placed, and has nothing that could run there.
pub(crate) fn without_program(topology: &Deployed) -> Option<v1::Concern> {
    let is_placed = topology.assignment().is_some_and(|it| !it.places.is_empty());
    (is_placed && topology.current().package.is_none()).then(|| {
        let cause = "it was submitted without a program, so its slots have nothing to run";
        let next_step = "submit its program: squall submit BINARY --update";
        red(format!("topology {}", topology.name()), codes::NO_PROGRAM, cause, next_step)
    })
}

impl Known<'_> {
    pub(crate) fn status(&self) -> v1::StatusResponse {
        let concerns = self.concerns();
        let worst = concerns.iter().map(v1::Concern::health).max().unwrap_or(v1::Health::Green);
        let counts = self.state.counts();
        let leader = self.raft.leader.and_then(|id| self.state.members().get(&id));
        v1::StatusResponse {
            cluster_id: self.me.cluster.to_string(),
            health: worst.into(),
            concerns,
            revision: self.state.revision().get(),
            term: self.raft.term.get(),
            leader: leader.map_or_else(String::new, |it| it.seat.name.to_string()),
            answered_by: self.me.name.to_string(),
            stale: self.stale,
            masters: count(counts.members),
            masters_alive: count(self.state.members().keys().filter(|id| self.is_alive(**id)).count()),
            workers: count(counts.workers),
            workers_alive: count(self.view.map_or(0, View::alive)),
            topologies: count(counts.topologies),
            executors: count(counts.executors),
            executors_placed: count(counts.placed),
            epoch: self.state.epoch().get(),
            feature_level: self.state.level().get(),
            slots: count(self.state.slots().len()),
            slots_running: count(self.slots_running()),
            // What isn't known of a state: the service adds it.
            ..v1::StatusResponse::default()
        }
    }

    /// The slots that topologies have, each with the version that is to run there.
    fn slots(&self) -> impl Iterator<Item = (&SlotId, &Deployed)> {
        self.state.slots().iter().filter_map(|(slot, name)| Some((slot, self.state.version_in(slot, name)?)))
    }

    /// Those whose process is up. Those of workers that haven't been heard since an election are, until their lease is over.
    fn slots_running(&self) -> usize {
        let Some(view) = self.view else { return 0 };
        let unheard = |slot: &SlotId| view.workers.get(&slot.worker).is_some_and(|it| it.standing == Standing::Unheard);
        let runs = |report: &v1::SlotReport| report.state() == v1::SlotState::Running;
        let is_up = |(slot, topology): &(&SlotId, &Deployed)| {
            unheard(slot) || view.reported.of_version(slot, topology).is_some_and(runs)
        };
        self.slots().filter(is_up).count()
    }

    /// Slots whose process doesn't stay up or can't be started, and what workers say of themselves.
    fn of_slots(&self) -> Vec<v1::Concern> {
        let Some(view) = self.view else { return Vec::new() };
        let failing = |(slot, version): (&SlotId, &Deployed)| {
            let mut concern = failing(slot, version, &view.reported)?;
            // A new version that fails beside the one that runs does no harm yet.
            if self.state.topology(version.name()).is_some_and(|it| it.current().version != version.current().version) {
                concern.health = v1::Health::Amber.into();
            }
            Some(concern)
        };
        self.slots().filter_map(failing).chain(view.concerns.values().flatten().cloned()).collect()
    }

    /// Topologies that run, and of whose tuples many fail.
    fn of_tuples(&self) -> Vec<v1::Concern> {
        let roots = |name: &TopologyName| self.view?.roots.get(name.as_str()).copied();
        self.state.topologies().keys().filter_map(|name| failing_tuples(name, roots(name)?)).collect()
    }

    pub(crate) fn masters(&self) -> v1::MastersResponse {
        let master = |(id, member): (&RaftId, &squall_control::Member)| {
            let progress = self.raft.progress.iter().find(|it| it.id == *id);
            let matched = progress.map_or(0, |it| it.matched.get());
            let applied = if *id == self.me.id { self.raft.applied.get() } else { matched };
            let role = match (self.raft.leader == Some(*id), member.seat.voter) {
                (true, _) => v1::MasterRole::Leader,
                (false, true) => v1::MasterRole::Follower,
                (false, false) => v1::MasterRole::Learner,
            };
            v1::Master {
                name: member.seat.name.to_string(),
                raft_id: id.to_string(),
                address: member.seat.address.to_string(),
                role: role.into(),
                alive: self.is_alive(*id),
                applied,
                lag: self.lag(*id).unwrap_or(0),
                feature_level: member.level.get(),
                missing_blobs: count(self.state.missing_blobs(*id).count()),
            }
        };
        let mut masters: Vec<_> = self.state.members().iter().map(master).collect();
        masters.sort_by(|one, other| one.name.cmp(&other.name));
        v1::MastersResponse { masters, revision: self.state.revision().get(), stale: self.stale }
    }

    pub(crate) fn workers(&self) -> v1::WorkersResponse {
        let workers = self.state.workers().keys().map(|name| self.worker(name)).collect();
        v1::WorkersResponse { workers, revision: self.state.revision().get(), stale: self.stale }
    }

    /// What there is that isn't as it should be, the worst first.
    pub(crate) fn concerns(&self) -> Vec<v1::Concern> {
        let mut concerns = self.of_masters();
        concerns.extend(self.of_workers());
        concerns.extend(self.of_slots());
        concerns.extend(self.of_tuples());
        concerns.extend(recent(self.state, self.now, None));
        concerns.extend(self.of_executors());
        concerns.extend(self.state.topologies().values().filter_map(without_program));
        concerns.extend(self.of_lost_blobs());
        concerns.extend(self.of_blobs());
        concerns.extend(self.of_plans());
        concerns.extend(self.of_drains());
        concerns.sort_by_key(|concern| std::cmp::Reverse(concern.health));
        concerns
    }

    fn is_alive(&self, id: RaftId) -> bool {
        id == self.me.id
            || self.raft.leader == Some(id)
            || self.raft.progress.iter().any(|it| it.id == id && it.recent_active)
    }

    /// Entries that a member lacks of what is committed; none if this master doesn't know, as of one that hasn't answered yet.
    fn lag(&self, id: RaftId) -> Option<u64> {
        let progress = self.raft.progress.iter().find(|it| it.id == id && it.matched > Revision::ZERO)?;
        Some(self.raft.commit.get().saturating_sub(progress.matched.get()))
    }

    fn of_masters(&self) -> Vec<v1::Concern> {
        let mut concerns = Vec::new();
        if self.raft.role == Role::Removed {
            concerns.push(self.of_one_that_was_removed());
        } else if self.stale || self.raft.leader.is_none() {
            let cause = "the masters have no leader: nothing can be changed, and no work is moved; what runs goes on";
            let next_step = "start the masters that are down, and see that they reach each other; if a majority is lost for good, stop \
                             this one, and: squall masters recover (docs/operations.md)";
            concerns.push(red("cluster".to_owned(), codes::NO_QUORUM, cause, next_step));
        }
        if let HostHealth::Stopped(reason) = &self.raft.health {
            concerns.push(red(
                format!("master {}", self.me.name),
                reason.code(),
                crate::error::chain(&**reason),
                reason.next_step(),
            ));
        }
        if self.raft.role != Role::Leader {
            return concerns;
        }
        for (id, member) in self.state.members() {
            let subject = format!("master {}", member.seat.name);
            if !self.is_alive(*id) && !member.seat.voter && self.lag(*id).is_none() {
                let cause = format!("it was let in, and hasn't answered since; it listens at {}", member.seat.address);
                concerns.push(amber(subject, codes::MASTER_AMBER, cause, "wait; if it stays so, see that it runs"));
            } else if !self.is_alive(*id) {
                let cause = format!("it doesn't answer; it listens at {}", member.seat.address);
                let name = &member.seat.name;
                let next_step = format!(
                    "start it; if its disk is lost, start it on an empty one and: squall masters replace {name}"
                );
                concerns.push(amber(subject, codes::MASTER_AMBER, cause, next_step));
            } else if let Some(lag) = self.lag(*id).filter(|lag| *lag > FAR_BEHIND) {
                let cause = format!("it is {lag} entries behind");
                concerns.push(amber(
                    subject,
                    codes::MASTER_AMBER,
                    cause,
                    "wait; if it doesn't catch up, look at its log and its disk",
                ));
            } else if !member.seat.voter {
                let cause = "it has no vote yet: it is catching up";
                concerns.push(amber(subject, codes::MASTER_AMBER, cause, "wait until it has everything"));
            }
        }
        concerns
    }

    fn of_one_that_was_removed(&self) -> v1::Concern {
        let Me { name, address, .. } = self.me;
        let cause =
            "it is no member of its cluster any more: it was taken out, or the cluster began a new life without it";
        let next_step = format!(
            "stop it; to have it back: empty its data directory, start it, and where the others are: squall masters add {address}; or, if \
             `squall masters` still lists its name there: squall masters replace {name}"
        );
        red(format!("master {name}"), codes::MASTER_REMOVED, cause, next_step)
    }

    fn of_workers(&self) -> Vec<v1::Concern> {
        let Some(view) = self.view else { return Vec::new() };
        let concern = |(name, seen): (&WorkerName, &crate::leading::Seen)| {
            let in_use = self.state.slots_on(name).next().is_some();
            let next_step = match seen.standing {
                Standing::Open | Standing::Unheard | Standing::Draining => return None,
                Standing::Left if !in_use => return None,
                Standing::Quarantined => format!("see why it comes and goes: its log, its network, its load; once that is mended: squall undrain {name}"),
                Standing::Suspect => "wait: it answers, or another worker finds it silent too and its work is moved".to_owned(),
                Standing::CutOff => "start its daemon again if it is down, or mend its way to the masters: its slots run on. Should the whole machine be gone, another live worker has to find that: if there is none, start one".to_owned(),
                Standing::Left => "nothing: its work is being moved".to_owned(),
                Standing::Dead => format!("start it again, or if it is gone for good: squall forget {name}"),
            };
            let cause = format!("it {}", seen.standing.words());
            Some(amber(format!("worker {name}"), codes::WORKER_AMBER, cause, next_step))
        };
        let turned_away = view.turned_away.iter().map(|(name, why)| {
            let next_step = format!(
                "two daemons use this name, and the one that was started last has it: give the other another name; or, if it is the one that should have \
                 {name}, end the newer one and start it again"
            );
            amber(format!("worker {name}"), codes::STALE_WORKER, format!("its daemon isn't let in: {why}"), next_step)
        });
        view.workers.iter().filter_map(concern).chain(turned_away).collect()
    }

    /// One concern for each topology and reason.
    fn of_executors(&self) -> Vec<v1::Concern> {
        let mut concerns = Vec::new();
        for topology in self.state.topologies().values() {
            let Some(assignment) = topology.assignment() else { continue };
            let mut reasons: Vec<_> = assignment.unplaced.values().collect();
            reasons.sort();
            for same in reasons.chunk_by(|one, other| one == other) {
                let text = same[0].to_string();
                let (cause, next_step) = text.split_once("; ").unwrap_or((&text, ""));
                let cause = format!(
                    "{} of its {} executors have no place: {cause}",
                    same.len(),
                    topology.shape().executors().len()
                );
                let subject = format!("topology {}", topology.name());
                let none = assignment.places.is_empty();
                let concern = if none { red } else { amber };
                concerns.push(concern(subject, codes::UNPLACED, cause.as_str(), next_step.to_owned()));
            }
        }
        concerns
    }

    /// Packages that no master has: as after a restore, for backups have none.
    fn of_lost_blobs(&self) -> Vec<v1::Concern> {
        let needed = self.state.lost_blobs().filter_map(|(id, blob)| Some((id, blob.used_by.first()?)));
        let concern = |(id, (name, version)): (squall_types::cluster::BlobId, &(TopologyName, TopologyVersion))| {
            let cause = format!("no master has package {}, which {name}@{version} runs from", id.short());
            let next_step = "bring it back: squall blobs put PROGRAM, with the file that was submitted";
            red(format!("blob {}", id.short()), codes::BLOB_COPIES_MISSING, cause, next_step)
        };
        needed.map(concern).collect()
    }

    fn of_blobs(&self) -> Vec<v1::Concern> {
        let held = self.state.blobs().len() - self.state.lost_blobs().count();
        let concern = |(id, member): (&RaftId, &squall_control::Member)| {
            let missing = self.state.missing_blobs(*id).count();
            let cause = format!("it lacks {missing} of the {held} packages");
            let subject = format!("master {}", member.seat.name);
            (missing > 0).then(|| {
                amber(
                    subject,
                    codes::BLOB_COPIES_MISSING,
                    cause,
                    "wait while it fetches them; see that its disk has room",
                )
            })
        };
        self.state.members().iter().filter_map(concern).collect()
    }

    /// One concern for each worker that is being drained and for each reason why it can't be emptied.
    fn of_drains(&self) -> Vec<v1::Concern> {
        let stuck = self.view.map_or(&[][..], |view| &view.stuck);
        let mut counts: BTreeMap<(&WorkerName, String), usize> = BTreeMap::new();
        for it in stuck {
            *counts.entry((&it.slot.worker, it.why.to_string())).or_default() += 1;
        }
        let concern = |((worker, why), count): ((&WorkerName, String), usize)| {
            let (cause, next_step) = why.split_once("; ").unwrap_or((&why, ""));
            let cause = format!("it is being drained, and {count} of its executors have no other place: {cause}");
            amber(format!("worker {worker}"), codes::UNPLACED, cause, next_step)
        };
        counts.into_iter().map(concern).collect()
    }

    fn of_plans(&self) -> Vec<v1::Concern> {
        let broken = self.view.map_or(&[][..], |view| &view.broken);
        let concern = |rule: &String| {
            let cause = format!("a plan was not carried out, for it breaks a rule: {rule}");
            red(
                "cluster".to_owned(),
                codes::PLAN_BREAKS_RULES,
                cause,
                "report this, with squall masters backup; what runs goes on",
            )
        };
        broken.iter().map(concern).collect()
    }

    fn worker(&self, name: &WorkerName) -> v1::Worker {
        let Some(worker) = self.state.worker(name) else { return v1::Worker::default() };
        let seen = self.view.and_then(|view| view.workers.get(name));
        let registration = &worker.registration;
        let used = self.used(name);
        v1::Worker {
            name: name.to_string(),
            state: seen.map_or(v1::WorkerState::Unspecified, |seen| state(seen.standing)).into(),
            admin: match worker.admin {
                Admin::Open => v1::WorkerAdmin::Open,
                Admin::Draining => v1::WorkerAdmin::Draining,
            }
            .into(),
            zone: registration.zone.to_string(),
            tags: registration.tags.iter().map(ToString::to_string).collect(),
            address: registration.address.to_string(),
            slots: registration.slots.into(),
            slots_used: count(self.state.slots_on(name).count()),
            capacity: Some(v1::Resources {
                cpu_percent: registration.capacity.cpu_percent,
                memory_mib: registration.capacity.memory_mib,
            }),
            executors: used.executors,
            used: Some(v1::Resources { cpu_percent: used.cpu_percent, memory_mib: used.memory_mib }),
            incarnation: registration.incarnation.get(),
            silent_ms: seen.map_or(0, |seen| u64::try_from(seen.silent.as_millis()).unwrap_or(u64::MAX)),
            quarantined_until_ms: show::millis(worker.quarantine.map(|it| it.until)),
            revision: worker.revision.get(),
        }
    }

    fn used(&self, name: &WorkerName) -> Used {
        let mut used = Used::default();
        let topologies: BTreeSet<_> = self.state.slots_on(name).map(|(_, topology)| topology).collect();
        for topology in topologies.into_iter().filter_map(|name| self.state.topology(name)) {
            let Some(assignment) = topology.assignment() else { continue };
            for executor in assignment.places.iter().filter(|(_, slot)| slot.worker == *name).map(|(id, _)| id) {
                let Some(index) = topology.shape().executors().get(executor) else { continue };
                let needs = topology.shape().checked().component(*index).resources;
                used.executors += 1;
                used.cpu_percent = used.cpu_percent.saturating_add(needs.cpu_percent);
                used.memory_mib += u64::from(needs.memory_mib);
            }
        }
        used
    }
}

#[derive(Default)]
struct Used {
    executors: u32,
    cpu_percent: u32,
    memory_mib: u64,
}

fn state(standing: Standing) -> v1::WorkerState {
    match standing {
        Standing::Open | Standing::Quarantined | Standing::Draining => v1::WorkerState::Alive,
        Standing::Unheard => v1::WorkerState::Unspecified,
        Standing::Suspect => v1::WorkerState::Suspect,
        Standing::CutOff => v1::WorkerState::CutOff,
        Standing::Left => v1::WorkerState::Left,
        Standing::Dead => v1::WorkerState::Dead,
    }
}

fn amber(subject: String, code: Code, cause: impl Into<String>, next_step: impl Into<String>) -> v1::Concern {
    concern(v1::Health::Amber, subject, code, cause.into(), next_step.into())
}

fn red(subject: String, code: Code, cause: impl Into<String>, next_step: impl Into<String>) -> v1::Concern {
    concern(v1::Health::Red, subject, code, cause.into(), next_step.into())
}

fn concern(health: v1::Health, subject: String, code: Code, cause: String, next_step: String) -> v1::Concern {
    v1::Concern { health: health.into(), subject, code: code.to_string(), cause, next_step }
}

#[cfg(test)]
mod tests;
