//! Computes cluster status and health from a snapshot of the replicated state, Raft and the leader's soft state.

pub(crate) mod assessment;
mod blame;
pub(crate) mod causes;
pub(crate) mod certificates;
pub(crate) mod checkpoints;
pub(crate) mod components;
pub(crate) mod dropped;
mod isolated;
pub(crate) mod issues;
mod nodes;
pub(crate) mod opening;
pub(crate) mod outdated;
pub(crate) mod progress;
pub(crate) mod rejected;
mod restored;
pub(crate) mod rollouts;
pub(crate) mod shadows;
pub(crate) mod shortfall;
mod silence;
pub(crate) mod symptoms;
pub(crate) mod trial;
pub(crate) mod uncommitted;

use std::collections::{BTreeMap, BTreeSet};

use squall_control::leader::planning::Blocked;
use squall_control::leader::{SlotReport, WorkerView, platforms};
use squall_control::plan::WorkerStatus;
use squall_control::{Admin, Deployed, State};
use squall_proto::v1;
use squall_raft::{Health as HostHealth, Role, Status};
use squall_types::cluster::{RaftId, Revision, SlotId, TopologyName, TopologyVersion, UnixMillis, WorkerName};
use squall_types::codes;

use crate::api::convert::{self, count};
use crate::core::MasterIdentity;
use crate::health::issues::{amber, failing, last_failure, recent, red, topology_of, without_program};
use crate::health::shortfall::Shortfall;
use crate::soft_state::View;

/// The inputs to a status or health response.
pub(crate) struct ClusterSnapshot<'a> {
    pub local: &'a MasterIdentity,
    pub state: &'a State,
    pub raft: &'a Status,
    /// The leader's soft state, or `None` on another master.
    pub view: Option<&'a View>,
    /// Whether the data may be stale, because there is no leader.
    pub stale: bool,
    /// The time of this master's clock.
    pub now: UnixMillis,
}

/// A member that is more log entries behind than this is reported.
const FAR_BEHIND: u64 = 5_000;

/// Returns the issues of all topologies, or of one, apart from failing processes and unplaced executors.
pub(crate) fn topology_issues(
    state: &State,
    view: &View,
    now: UnixMillis,
    only: Option<&TopologyName>,
) -> Vec<v1::Concern> {
    let is_selected = |name: &str| only.is_none_or(|only| only.as_str() == name);
    let sees_rows = !view.hides_rows;
    let slot_issues = view.concerns.values().flatten().filter(|it| topology_of(it).is_some_and(is_selected));
    let mut concerns: Vec<_> = slot_issues.cloned().collect();
    concerns.extend(components::concerns(state, view, only));
    concerns.extend(progress::tuples(state, view, only));
    for topology in state.topologies().values().filter(|it| is_selected(it.name().as_str())) {
        concerns.extend(silence::concern(topology, view));
        concerns.extend(shadows::concern(state, view, topology));
        concerns.extend(dropped::saved(state, topology, sees_rows));
        concerns.extend(dropped::kept(state, topology, view.progress_of(topology)));
        concerns.extend(rejected::concerns(state, topology));
        if let Some(measured) = view.progress_of(topology) {
            concerns.extend(dropped::concerns(topology, measured));
            concerns.extend(progress::lag(topology, measured));
        }
    }
    concerns.extend(view.blocked.iter().filter(|it| is_selected(it.topology.as_str())).map(blocked));
    concerns.extend(restored::concern(state, only));
    concerns.extend(rollouts::concerns(state, only, sees_rows));
    concerns.extend(isolated::concerns(state, view, now, only));
    concerns.extend(recent(state, now, only, sees_rows));
    concerns
}

/// Reports a topology that stays in its slots because a move would lose state.
fn blocked(Blocked { topology, slot, holder }: &Blocked) -> v1::Concern {
    let cause = format!(
        "its executors cannot move as planned: topology {holder} holds slot {slot}, and cannot leave it first without \
         losing state"
    );
    let next_step = format!("give worker {} another slot, or free one of its slots", slot.worker);
    amber(format!("topology {topology}"), codes::UNPLACED, cause, next_step)
}

impl ClusterSnapshot<'_> {
    pub(crate) fn status(&self) -> v1::StatusResponse {
        let concerns = self.concerns();
        let worst = concerns.iter().map(v1::Concern::health).max().unwrap_or(v1::Health::Green);
        let counts = self.state.counts();
        let leader = self.raft.leader.and_then(|id| self.state.members().get(&id));
        v1::StatusResponse {
            cluster_id: self.local.cluster.to_string(),
            health: worst.into(),
            concerns,
            revision: self.state.revision().get(),
            term: self.raft.term.get(),
            leader: leader.map_or_else(String::new, |it| it.membership.name.to_string()),
            answered_by: self.local.name.to_string(),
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
            // The service adds the clock and the release.
            ..v1::StatusResponse::default()
        }
    }

    /// Returns the assigned slots, each with the version that should run there.
    fn slots(&self) -> impl Iterator<Item = (&SlotId, &Deployed)> {
        self.state.slots().iter().filter_map(|(slot, name)| Some((slot, self.state.version_in(slot, name)?)))
    }

    /// Counts running slots. After an election, the slots of a worker that has not reconnected count as running until
    /// its lease expires.
    fn slots_running(&self) -> usize {
        let Some(view) = self.view else { return 0 };
        let unreported =
            |slot: &SlotId| view.workers.get(&slot.worker).is_some_and(|it| it.status == WorkerStatus::Unreported);
        let is_up = |(slot, topology): &(&SlotId, &Deployed)| {
            unreported(slot) || view.reported.of_version(slot, topology).is_some_and(SlotReport::is_running)
        };
        self.slots().filter(is_up).count()
    }

    /// Reports slots whose process keeps failing or cannot start, and the workers' own issues.
    fn slot_issues(&self) -> Vec<v1::Concern> {
        let Some(view) = self.view else { return Vec::new() };
        // Slots of one version that fail with the same error share an issue.
        let mut seen = BTreeSet::new();
        let failing = |(slot, version): (&SlotId, &Deployed)| {
            let mut concern = failing(slot, version, &view.reported)?;
            let error = |slot: &SlotId| view.reported.of_version(slot, version).and_then(last_failure);
            if !seen.insert((version.name().clone(), version.current().version, error(slot).map(str::to_owned))) {
                return None;
            }
            let others: BTreeSet<_> = version.slots().filter(|it| *it != slot && error(it) == error(slot)).collect();
            if !others.is_empty() {
                concern.cause += &format!(" (the same in {} more of its slots)", others.len());
            }
            if blame::write_error(view, &slot.worker).is_some() {
                concern.next_step = format!("repair the disk of {0}, or run: squall drain {0}", slot.worker);
            }
            // A standby version that fails does not affect the current one.
            if self.state.topology(version.name()).is_some_and(|it| it.current().version != version.current().version) {
                concern.health = v1::Health::Amber.into();
            }
            Some(concern)
        };
        let worker_issues = view.concerns.values().flatten().filter(|it| topology_of(it).is_none());
        self.slots().filter_map(failing).chain(worker_issues.cloned()).collect()
    }

    /// Reports the issues of running topologies, changes that workers do not apply, and wrong clocks.
    fn progress_issues(&self) -> Vec<v1::Concern> {
        // Only a view says whether the caller may see rows.
        let Some(view) = self.view else { return recent(self.state, self.now, None, false) };
        [topology_issues(self.state, view, self.now, None), progress::workers_behind(view), view.clocks.clone()]
            .concat()
    }

    pub(crate) fn masters(&self) -> v1::MastersResponse {
        let master = |(id, member): (&RaftId, &squall_control::Member)| {
            let progress = self.raft.progress.iter().find(|it| it.id == *id);
            let matched = progress.map_or(0, |it| it.matched.get());
            let applied = if *id == self.local.id { self.raft.applied.get() } else { matched };
            let role = match (self.raft.leader == Some(*id), member.membership.voter) {
                (true, _) => v1::MasterRole::Leader,
                (false, true) => v1::MasterRole::Follower,
                (false, false) => v1::MasterRole::Learner,
            };
            v1::Master {
                name: member.membership.name.to_string(),
                raft_id: id.to_string(),
                address: member.membership.address.to_string(),
                role: role.into(),
                alive: self.is_alive(*id),
                applied,
                lag: self.lag(*id).unwrap_or(0),
                feature_level: member.level.get(),
                missing_blobs: count(self.state.missing_blobs(*id).count()),
                missing_checkpoint_files: self.shortfall(*id).missing_files,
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

    /// Returns all health issues: the most severe first, and each cause before its consequences.
    pub(crate) fn concerns(&self) -> Vec<v1::Concern> {
        let mut concerns = self.master_issues();
        concerns.extend(self.view.into_iter().flat_map(|view| view.certificates.clone()));
        concerns.extend(self.view.into_iter().flat_map(|view| view.result_servers.clone()));
        concerns.extend(self.shortfall_issues());
        concerns.extend(self.view.and_then(|view| view.bucket.clone()));
        concerns.extend(self.worker_issues());
        concerns.extend(self.slot_issues());
        concerns.extend(self.progress_issues());
        concerns.extend(self.executor_issues());
        concerns.extend(self.state.topologies().values().filter_map(without_program));
        concerns.extend(self.lost_blob_issues());
        concerns.extend(self.blob_issues());
        concerns.extend(self.plan_issues());
        concerns.extend(self.drain_issues());
        causes::order(Some(self.state), concerns)
    }

    fn shortfall(&self, id: RaftId) -> Shortfall {
        self.view.and_then(|view| view.shortfalls.get(&id)).cloned().unwrap_or_default()
    }

    fn shortfall_issues(&self) -> impl Iterator<Item = v1::Concern> {
        self.state.members().iter().flat_map(|(id, member)| self.shortfall(*id).issues(&member.membership.name))
    }

    fn is_alive(&self, id: RaftId) -> bool {
        id == self.local.id
            || self.raft.leader == Some(id)
            || self.raft.progress.iter().any(|it| it.id == id && it.recent_active)
    }

    /// Returns the number of committed entries that a member lacks, or `None` if it has not responded yet.
    fn lag(&self, id: RaftId) -> Option<u64> {
        let progress = self.raft.progress.iter().find(|it| it.id == id && it.matched > Revision::ZERO)?;
        Some(self.raft.commit.get().saturating_sub(progress.matched.get()))
    }

    fn master_issues(&self) -> Vec<v1::Concern> {
        let mut concerns = Vec::new();
        if self.raft.role == Role::Removed {
            concerns.push(self.removed_master_issue());
        } else if self.stale || self.raft.leader.is_none() {
            let cause = "the masters have no leader: topologies keep running, but changes, rescheduling and \
                 checkpoints on the masters wait";
            let next_step = "start the masters that are down and check their connectivity; if this master's log says \
                 that it was removed, keep it stopped; otherwise, if a majority is permanently lost, stop this master and run: squall masters recover --config FILE";
            concerns.push(red("cluster".to_owned(), codes::NO_QUORUM, cause, next_step));
        }
        if let HostHealth::Stopped(reason) = &self.raft.health {
            concerns.push(red(
                format!("master {}", self.local.name),
                reason.code(),
                crate::error::chain(&**reason),
                reason.next_step(),
            ));
        }
        if self.raft.role != Role::Leader {
            return concerns;
        }
        for (id, member) in self.state.members() {
            let subject = format!("master {}", member.membership.name);
            if !self.is_alive(*id) && !member.membership.voter && self.lag(*id).is_none() {
                let cause = format!("the master at {} has not responded since it was added", member.membership.address);
                concerns.push(amber(
                    subject,
                    codes::MASTER_AMBER,
                    cause,
                    "wait; if this persists, check that the master is running",
                ));
            } else if !self.is_alive(*id) {
                let cause = format!("the master at {} is not responding", member.membership.address);
                let next_step = nodes::for_silent_master(self.state, &member.membership.name);
                concerns.push(amber(subject, codes::MASTER_AMBER, cause, next_step));
            } else if let Some(lag) = self.lag(*id).filter(|lag| *lag > FAR_BEHIND) {
                let cause = format!("the master is {lag} log entries behind");
                concerns.push(amber(
                    subject,
                    codes::MASTER_AMBER,
                    cause,
                    "wait; if the master does not catch up, check its log and its disk",
                ));
            } else if !member.membership.voter {
                let cause = "the master is catching up and cannot vote yet";
                concerns.push(amber(subject, codes::MASTER_AMBER, cause, "wait until the master has caught up"));
            }
        }
        concerns.extend(nodes::two_masters(self.state));
        concerns
    }

    fn removed_master_issue(&self) -> v1::Concern {
        let MasterIdentity { name, address, .. } = self.local;
        let cause =
            "this master is no longer a member of its cluster: it was removed, or the cluster was recovered without it";
        let next_step = nodes::for_removed_master(self.state, name, address);
        red(format!("master {name}"), codes::MASTER_REMOVED, cause, next_step)
    }

    fn worker_issues(&self) -> Vec<v1::Concern> {
        let Some(view) = self.view else { return Vec::new() };
        let concern = |(name, seen): (&WorkerName, &WorkerView)| {
            let in_use = self.state.slots_on(name).next().is_some();
            let next_step = match seen.status {
                WorkerStatus::Open | WorkerStatus::Unreported | WorkerStatus::Draining => return None,
                WorkerStatus::Left if !in_use => return None,
                WorkerStatus::Quarantined if blame::explains_quarantine(seen) => return None,
                WorkerStatus::Quarantined if let Some(issue) = issues::healed(self.state, name, !view.hides_rows) => {
                    return Some(issue);
                }
                WorkerStatus::Quarantined => format!(
                    "check the worker's log, network and load for why it keeps disconnecting; after \
                     fixing the cause: squall undrain {name}"
                ),
                WorkerStatus::Suspect => {
                    "wait: the worker either responds, or another worker confirms the failure and its \
                     executors are reassigned"
                        .to_owned()
                }
                WorkerStatus::Unreachable => {
                    "restart the worker daemon or fix its connection to the masters; its slots keep \
                     running. If the whole machine is down, another live worker must confirm that: \
                     start one if there is none"
                        .to_owned()
                }
                WorkerStatus::Left => "no action needed: its executors are being reassigned".to_owned(),
                WorkerStatus::Dead => format!(
                    "restart the worker, or if it is permanently gone, run {}",
                    nodes::removal(self.state, name)
                ),
            };
            let cause = format!("the worker {}", seen.status.describe());
            Some(amber(format!("worker {name}"), codes::WORKER_AMBER, cause, next_step))
        };
        let rejected = view.rejected.iter().map(|(name, why)| {
            let next_step = format!(
                "two daemons use this name, and the newer one holds it: rename the older one; or, to keep the \
                 older one as {name}, stop the newer one and restart the older"
            );
            amber(
                format!("worker {name}"),
                codes::STALE_WORKER,
                format!("the worker daemon was rejected: {why}"),
                next_step,
            )
        });
        let blamed = view.workers.iter().flat_map(|(name, seen)| blame::concerns(view, name, seen));
        view.workers.iter().filter_map(concern).chain(blamed).chain(rejected).collect()
    }

    /// Reports unplaced executors, with one issue for each topology and reason.
    fn executor_issues(&self) -> Vec<v1::Concern> {
        let mut concerns = Vec::new();
        for topology in self.state.topologies().values() {
            let Some(assignment) = topology.assignment() else { continue };
            let mut reasons: Vec<_> = assignment.unplaced.values().collect();
            reasons.sort();
            for same in reasons.chunk_by(|one, other| one == other) {
                let text = same[0].to_string();
                let (cause, next_step) = text.split_once("; ").unwrap_or((&text, ""));
                let cause = format!(
                    "{} of its {} executors are unplaced: {cause}",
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

    /// Reports packages that no master has. This follows the restore of a backup without packages.
    fn lost_blob_issues(&self) -> Vec<v1::Concern> {
        let needed = self.state.lost_blobs().filter_map(|(id, blob)| Some((id, blob.used_by.first()?)));
        let concern = |(id, (name, version)): (squall_types::cluster::BlobId, &(TopologyName, TopologyVersion))| {
            let cause = format!("no master has package {}, which {name}@{version} needs", id.short());
            let next_step = "upload the submitted file again: squall blobs put PROGRAM";
            red(format!("blob {}", id.short()), codes::BLOB_COPIES_MISSING, cause, next_step)
        };
        needed.map(concern).collect()
    }

    fn blob_issues(&self) -> Vec<v1::Concern> {
        let held = self.state.blobs().len() - self.state.lost_blobs().count();
        let concern = |(id, member): (&RaftId, &squall_control::Member)| {
            let missing = self.state.missing_blobs(*id).count();
            let cause = format!("the master is missing {missing} of {held} packages");
            let subject = format!("master {}", member.membership.name);
            (missing > 0).then(|| {
                amber(
                    subject,
                    codes::BLOB_COPIES_MISSING,
                    cause,
                    "wait for the master to fetch them; check its free disk space",
                )
            })
        };
        self.state.members().iter().filter_map(concern).collect()
    }

    /// Reports each reason why a draining worker cannot be emptied.
    fn drain_issues(&self) -> Vec<v1::Concern> {
        let stuck = self.view.map_or(&[][..], |view| &view.stuck);
        let mut counts: BTreeMap<(&WorkerName, String), usize> = BTreeMap::new();
        for it in stuck {
            *counts.entry((&it.slot.worker, it.why.to_string())).or_default() += 1;
        }
        let concern = |((worker, why), count): ((&WorkerName, String), usize)| {
            let (cause, next_step) = why.split_once("; ").unwrap_or((&why, ""));
            let cause =
                format!("the worker is draining, but {count} of its executors cannot be placed elsewhere: {cause}");
            amber(format!("worker {worker}"), codes::UNPLACED, cause, next_step)
        };
        counts.into_iter().map(concern).collect()
    }

    fn plan_issues(&self) -> Vec<v1::Concern> {
        let violations = self.view.map_or(&[][..], |view| &view.violations);
        let concern = |rule: &String| {
            let cause = format!("a plan was rejected because it violates a placement rule: {rule}");
            red(
                "cluster".to_owned(),
                codes::PLAN_BREAKS_RULES,
                cause,
                "report this bug with a backup from `squall masters backup FILE`; running topologies continue",
            )
        };
        violations.iter().map(concern).collect()
    }

    fn worker(&self, name: &WorkerName) -> v1::Worker {
        let Some(worker) = self.state.worker(name) else { return v1::Worker::default() };
        let seen = self.view.and_then(|view| view.workers.get(name));
        let registration = &worker.registration;
        let used = self.used(name);
        let tags = || registration.tags.iter().map(squall_control::Line::as_str);
        let daemon = self.view.and_then(|view| view.daemons.get(name));

        // The state keeps expired quarantines. The leader's status uses the cluster time, so it overrides this clock.
        let quarantine = worker.quarantine.filter(|it| match seen.map(|seen| seen.status) {
            Some(WorkerStatus::Quarantined) => true,
            Some(WorkerStatus::Open) => false,
            _ => self.now < it.until,
        });

        v1::Worker {
            usage: daemon.and_then(|it| it.usage.clone()),
            release: daemon.map_or_default(|it| it.release.clone()),
            name: name.to_string(),
            state: seen.map_or(v1::WorkerState::Unspecified, |seen| state(seen.status)).into(),
            admin: match worker.admin {
                Admin::Open => v1::WorkerAdmin::Open,
                Admin::Draining => v1::WorkerAdmin::Draining,
            }
            .into(),
            zone: registration.zone.to_string(),
            tags: tags().filter(|tag| platforms::host_of(tag).is_none()).map(str::to_owned).collect(),
            platform: tags().find_map(platforms::host_of).map_or_else(String::new, |host| host.to_string()),
            stopping: self.view.map_or_default(|view| progress::stopping(self.state, view, name)),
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
            quarantined_until_ms: convert::millis(quarantine.map(|it| it.until)),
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
                let needs = topology.needs(*index);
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

fn state(status: WorkerStatus) -> v1::WorkerState {
    match status {
        WorkerStatus::Open | WorkerStatus::Quarantined | WorkerStatus::Draining => v1::WorkerState::Alive,
        WorkerStatus::Unreported => v1::WorkerState::Unspecified,
        WorkerStatus::Suspect => v1::WorkerState::Suspect,
        WorkerStatus::Unreachable => v1::WorkerState::CutOff,
        WorkerStatus::Left => v1::WorkerState::Left,
        WorkerStatus::Dead => v1::WorkerState::Dead,
    }
}

#[cfg(test)]
mod tests;
