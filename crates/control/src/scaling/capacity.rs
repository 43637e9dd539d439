//! Compares the cores that topologies use with those that workers have.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::cluster::WorkerName;
use squall_types::topology::Resources;
use xxhash_rust::xxh3::xxh3_64;

use super::TARGET;
use super::load::Load;
use crate::leader::Workers;
use crate::plan::WorkerStatus;
use crate::{Capacity, Deployed, State, Unplaced};

/// A worker has no free cores if its slots use this share of them.
const FULL: f64 = 0.85;
/// A worker can take over load if its slots use less than this share of its cores.
const IDLE: f64 = 0.5;

/// The CPU of the workers that accept work.
#[derive(Clone, Debug, Default)]
pub(super) struct Cores(BTreeMap<WorkerName, WorkerCores>);

#[derive(Clone, Copy, Debug)]
struct WorkerCores {
    total: f64,
    used: f64,
    has_free_slot: bool,
    /// The revision of the worker's last change, such as a registration or the end of a drain.
    revision: u64,
}

impl Cores {
    pub fn new<'a>(state: &State, workers: &Workers, loads: impl Iterator<Item = &'a Load>) -> Self {
        let mut cores = BTreeMap::new();
        for (name, worker) in state.workers() {
            if workers.get(name).is_some_and(|it| it.status == WorkerStatus::Open) {
                let total = f64::from(worker.registration.capacity.cpu_percent) / 100.0;
                let has_free_slot = state.slots_on(name).count() < usize::from(worker.registration.slots);
                cores.insert(
                    name.clone(),
                    WorkerCores { total, used: 0.0, has_free_slot, revision: worker.revision.get() },
                );
            }
        }
        for (name, used) in loads.flat_map(|load| &load.cores) {
            cores.entry(name.clone()).and_modify(|it: &mut WorkerCores| it.used += used);
        }
        Self(cores)
    }

    pub fn total(&self) -> f64 {
        self.0.values().map(|it| it.total).sum()
    }

    /// Returns a worker of the topology that has no free cores.
    pub fn full_worker<'a>(&self, load: &'a Load) -> Option<&'a WorkerName> {
        load.cores.keys().find(|name| self.0.get(*name).is_some_and(|it| it.used >= it.total * FULL))
    }

    /// Returns `true` if a worker that the topology could use has free cores.
    pub fn has_room_for(&self, load: &Load) -> bool {
        self.0.iter().any(|(name, it)| it.used < it.total * FULL && (it.has_free_slot || load.cores.contains_key(name)))
    }

    /// Describes a full worker of the topology, and an idle one to which an even spread would move executors.
    pub fn imbalance(&self, topology: &Deployed, load: &Load) -> Option<String> {
        let full = self.full_worker(load)?;
        let slots = topology.slots().collect::<BTreeSet<_>>().len();
        let can_spread = topology.options().max_slots.is_none_or(|max| slots < max as usize)
            && topology.shape().checked().components().iter().any(|it| it.parallelism as usize > slots);
        let is_idle = |(name, it): &(&WorkerName, &WorkerCores)| {
            it.has_free_slot && it.used < it.total * IDLE && !load.cores.contains_key(*name)
        };
        let (idle, _) = self.0.iter().find(is_idle).filter(|_| can_spread)?;
        Some(format!("worker {full} has no free cores, and worker {idle} has"))
    }

    /// Returns the number of further executors with these needs that fit within the topology's hard limits.
    pub fn room(&self, state: &State, topology: &Deployed, needs: Resources) -> u32 {
        let options = topology.options();
        if !options.hard_cpu && !options.hard_memory {
            return u32::MAX;
        }
        let capacity = |name| Some((name, state.worker(name)?.registration.capacity));
        let mut free: BTreeMap<_, _> = self.0.keys().filter_map(capacity).collect();
        free.retain(|name, _| self.0[*name].has_free_slot || topology.slots().any(|slot| slot.worker == **name));
        for version in state.topologies().values().chain(state.upgrades().map(|(_, it)| it.other())) {
            for (executor, slot) in version.assignment().into_iter().flat_map(|it| &it.places) {
                let component = version.shape().checked().component_of(executor.first);
                let Some((free, component)) = free.get_mut(&slot.worker).zip(component) else { continue };
                let used = version.needs(component);
                free.cpu_percent = free.cpu_percent.saturating_sub(used.cpu_percent);
                free.memory_mib = free.memory_mib.saturating_sub(used.memory_mib.into());
            }
        }
        let fit = |is_hard: bool, free: u64, needed: u32| free.checked_div(needed.into()).filter(|_| is_hard);
        let on_worker = |free: &Capacity| {
            let by_cpu = fit(options.hard_cpu, free.cpu_percent.into(), needs.cpu_percent);
            let fewest = by_cpu.into_iter().chain(fit(options.hard_memory, free.memory_mib, needs.memory_mib)).min();
            fewest.and_then(|it| u32::try_from(it).ok()).unwrap_or(u32::MAX)
        };
        free.values().map(on_worker).fold(0, u32::saturating_add)
    }

    /// Returns a hash of the workers. It also changes if one leaves and returns under the same name.
    pub fn digest(&self) -> u64 {
        xxh3_64(
            self.0.iter().map(|(name, it)| format!("{name} {}", it.revision)).collect::<Vec<_>>().join(" ").as_bytes(),
        )
    }

    /// Returns the number of average-sized workers that are needed to supply `cores` at the target load and to satisfy
    /// all resource requests. The result is at least the current number of workers, unless `may_shrink` is set.
    pub fn workers_wanted(&self, state: &State, cores: f64, may_shrink: bool) -> u32 {
        let open = self.0.len() as f64;
        let registrations = || self.0.keys().filter_map(|name| state.worker(name)).map(|it| &it.registration);
        let running = || state.topologies().values().filter(|it| it.needs_slots());
        let reserved = || running().flat_map(|it| it.shape().executors().values().map(|index| it.needs(*index)));
        let cpu = reserved().map(|it| f64::from(it.cpu_percent)).sum::<f64>() / 100.0;
        let memory = reserved().map(|it| f64::from(it.memory_mib)).sum();
        let needs = [
            (cores / TARGET, self.total()),
            (cpu, self.total()),
            (memory, registrations().map(|it| it.capacity.memory_mib as f64).sum()),
            // One more slot lets an update start.
            (running().count() as f64 + 1.0, registrations().map(|it| f64::from(it.slots)).sum()),
        ];
        let shares = needs.into_iter().filter(|(_, available)| *available > 0.0);
        let wanted = shares.map(|(needed, available)| needed * open / available).fold(1.0, f64::max);
        let lacks_room = |why: &Unplaced| !matches!(why, Unplaced::NoWorkerWithTags(_) | Unplaced::Ceiling { .. });
        let least = match state.unplaced().any(|(_, _, why)| lacks_room(why)) {
            true => open + 1.0,
            false if may_shrink => 0.0,
            false => open,
        };
        wanted.max(least).ceil() as u32
    }
}
