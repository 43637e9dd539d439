//! Recommends a parallelism for each unit, or names the reason that more executors would not help.

use std::collections::BTreeSet;

use squall_types::ComponentId;
use squall_types::topology::{Checked, Execution, Kind, Resources};

use super::capacity::Cores;
use super::demand::{self, BLOCKED};
use super::load::Load;
use super::unit::{Chains, Unit};
use super::{HIGH, LOW, Policy, Range, TARGET};

/// An executor that is busy for this share of its time may be holding its sources back.
pub(super) const BUSY: f64 = 0.8;
/// An executor that is busy for this share of its time counts as having no idle time.
const SATURATED: f64 = 0.97;

/// The recommended parallelism of a component, or of a chain of them.
#[derive(Clone, Debug, PartialEq)]
pub struct Advice {
    /// The components, parents first.
    pub components: Vec<ComponentId>,
    /// The current parallelism.
    pub executors: u32,
    /// The recommended parallelism. It equals `executors` if no change is needed, or if none would help.
    pub recommended: u32,
    /// The share of its time that the busiest executor would need to keep up.
    pub utilization: f64,
    /// The reason that more executors alone cannot meet the demand.
    pub limit: Option<Limit>,
    /// The rows per second that the first component handles.
    pub(super) rows: f64,
    /// The rows per second that the component must handle to keep up.
    pub(super) demand: f64,
    /// The number of executors that the demand would keep busy.
    pub(super) work: f64,
    /// The share of its time that the busiest executor was busy.
    pub(super) measured: f64,
    /// The busiest executor's load at the recommended parallelism.
    pub(super) predicted: f64,
    /// The parallelism after one step towards a lower recommendation.
    pub(super) next_smaller: u32,
    /// The parallelism that the demand needs, up to the current one.
    pub(super) needed: u32,
}

/// The reason that more executors alone cannot meet the demand.
#[derive(Clone, Debug, PartialEq)]
pub enum Limit {
    /// One key, or the keys of one task, need more than an executor.
    HotKey {
        /// The key, if one dominates the task.
        key: Option<String>,
        /// The key's share of the component's work, or else the task's share.
        share: f64,
    },
    /// Only this many of a source's tasks have input.
    Partitions(u32),
    /// The component has only this many tasks.
    Tasks(u32),
    /// The workers have no free cores, or no room within a hard limit.
    Cores,
    /// The component is a sink that slows down the whole topology.
    SlowSink,
    /// The component's range ends at this parallelism.
    Maximum(u32),
    /// A recent increase in parallelism did not raise the throughput.
    NoGain,
}

impl Limit {
    /// Describes the limit and suggests a next step. A hot key is named only if `names_key` is set, because keys are
    /// part of the topology's data.
    pub fn describe(&self, names_key: bool) -> String {
        match self {
            Self::HotKey { key, share } => {
                let subject = match key {
                    Some(key) if names_key => format!("the hot key {key} causes"),
                    Some(_) => "one hot key causes".to_owned(),
                    None => "the keys of one task cause".to_owned(),
                };
                format!("{subject} {} of the work; group by a finer key, or aggregate in two steps", percent(*share))
            }
            Self::Partitions(count) => format!("too few partitions: only {count} task(s) have input; add partitions"),
            Self::Tasks(count) => format!(
                "too few tasks: it has {count}; a rebalance to more executors adds tasks, which helps a source only \
                 if it has more partitions"
            ),
            Self::Cores => "the workers have no free cores or memory; add workers".to_owned(),
            Self::SlowSink => "this sink is slow; speed up its target, or give it more tasks".to_owned(),
            Self::Maximum(max) => format!("its range ends at {max}; raise the maximum with `squall autoscale`"),
            Self::NoGain => "more executors gained nothing; check the services that it calls".to_owned(),
        }
    }
}

impl Advice {
    /// Returns the calculation as one line.
    pub fn arithmetic(&self) -> String {
        let Self { demand, work, recommended, executors, .. } = *self;
        let (demand, load) = (number(demand), percent(self.utilization));
        if self.demand <= 0.0 || work <= 0.0 {
            return format!("{demand} rows/s: load {load} on {executors}");
        }
        let each = number(self.demand / work);
        let text = format!("{demand} rows/s needed / {each} rows/s per executor = {work:.1} busy executors");
        match recommended == executors {
            true => format!("{text}: load {load} on {executors}"),
            false => format!("{text}: load {load} on {executors}, {} on {recommended}", percent(self.predicted)),
        }
    }
}

fn percent(share: f64) -> String {
    format!("{:.0}%", share * 100.0)
}

pub(super) fn number(value: f64) -> String {
    if value < 10.0 { format!("{value:.1}") } else { format!("{value:.0}") }
}

/// The advice for a whole topology.
#[derive(Clone, Debug)]
pub(super) struct Analysis {
    pub advice: Vec<Advice>,
    pub has_backlog: bool,
    /// The cores that the topology would use if it ran as fast as its input and its other limits allow.
    pub cores_wanted: f64,
}

impl Analysis {
    /// Returns the advice for the unit of a component.
    pub fn advice_for(&self, component: &ComponentId) -> Option<&Advice> {
        self.advice.iter().find(|it| it.components.contains(component))
    }
}

/// The inputs of an analysis, apart from the load.
#[derive(Clone, Copy)]
pub(super) struct Advisor<'a> {
    pub topology: &'a Checked,
    pub chains: &'a Chains,
    pub policy: &'a Policy,
    pub cores: &'a Cores,
    /// Returns the number of further executors with the given needs that can be placed.
    pub room: &'a dyn Fn(Resources) -> u32,
    /// The components that must not grow, because a recent increase did not raise their throughput.
    pub backed_off: &'a BTreeSet<ComponentId>,
}

impl Advisor<'_> {
    pub fn analyze(&self, load: &Load) -> Analysis {
        let Self { topology, cores, .. } = *self;
        let units = self.chains.units(topology, self.policy, load);
        let is_sink = |unit: &Unit| load.components[unit.root()].is_sink;
        let mut work: Vec<_> = load.components.iter().map(|it| it.work).collect();
        let busiest = |work: &[f64]| {
            units.iter().filter(|it| !is_sink(it)).map(|it| it.utilization(work, it.executors)).fold(0.0, f64::max)
        };
        let is_source = |index: &usize| topology.component(*index).kind == Kind::Spout;
        let mut sources = (0..work.len()).filter(is_source).map(|index| &load.components[index]);
        let mut has_backlog = sources.any(demand::has_backlog);
        // Lanes that share full cores each look partly idle, although none can run faster.
        let is_starved = has_backlog && cores.full_worker(load).is_some();
        let mut busy = busiest(&work);
        if is_starved && busy > 0.0 && busy < 1.0 {
            work.iter_mut().for_each(|work| *work /= busy);
            busy = 1.0;
        }
        has_backlog |= busy >= SATURATED;
        let mut is_busy = vec![false; work.len()];
        units.iter().for_each(|it| is_busy[it.root()] = !is_sink(it) && it.utilization(&work, it.executors) >= BUSY);
        let queue_growth = demand::queue_growth(topology, load, &is_busy);
        // Sources whose queues fill or empty are not held back, so their rate is the demand.
        let is_saturated = busy >= SATURATED && queue_growth.iter().all(|growth| *growth == 0.0);
        // If no executor is busy, something else holds the sources back, such as a rate limit.
        let of_source = |index: usize| {
            let source = &load.components[index];
            if let Some(factor) =
                demand::draining(topology, load, index).filter(|_| is_saturated && !demand::has_backlog(source))
            {
                return factor;
            }
            if busy >= BUSY { demand::of_source(source, is_saturated) } else { 1.0 }
        };
        let advise = |unit: &Unit, factors: &[f64]| match is_sink(unit) {
            true => self.advise_sink(unit, load, has_backlog, busy),
            false => self.advise(unit, load, (&work, factors), has_backlog),
        };
        let factors = demand::propagate(topology, load, &queue_growth, of_source);
        let mut advice: Vec<_> = units.iter().map(|unit| advise(unit, &factors)).collect();
        // Cap each unit at the rate that the tightest limit allows the sources, because more capacity would go unused.
        let mut own = vec![f64::INFINITY; work.len()];
        units.iter().zip(&advice).for_each(|(unit, advice)| own[unit.root()] = self.ceiling(unit, advice, &work));
        let mut ceilings = own.clone();
        demand::pass_upstream(topology, &mut ceilings);
        let reachable = demand::propagate(topology, load, &queue_growth, |index| of_source(index).min(ceilings[index]));
        for (unit, advice) in units.iter().zip(&mut advice) {
            let root = unit.root();
            if reachable[root] < factors[root].min(own[root]) * 0.999 {
                *advice = advise(unit, &reachable);
            }
        }
        let (now, wanted) = work.iter().zip(&reachable).fold((0.0, 0.0), |sum, (w, f)| (sum.0 + w, sum.1 + w * f));
        let cores_wanted = load.cores.values().sum::<f64>() * if now > 0.0 { wanted / now } else { 1.0 };
        Analysis { advice, has_backlog, cores_wanted }
    }

    /// Returns the largest factor by which a unit's rate can rise. Ignores the limit on cores, because workers can be
    /// added.
    fn ceiling(&self, unit: &Unit, advice: &Advice, work: &[f64]) -> f64 {
        let has_range = self.policy.ranges.contains_key(&advice.components[0]);
        let executors = match advice.limit {
            Some(Limit::SlowSink) => return 1.0,
            _ if self.policy.is_active() && !has_range && advice.recommended > advice.executors => advice.executors,
            Some(Limit::Tasks(_)) if !has_range => return f64::INFINITY,
            None | Some(Limit::Cores) => return f64::INFINITY,
            Some(_) => advice.recommended,
        };
        (1.0 / (unit.work(work) * unit.peak(executors))).max(1.0)
    }

    /// Returns the advice for a sink. A sink that commits in batches is busy at any rate, so it counts as slow only if
    /// other components wait for it.
    fn advise_sink(&self, unit: &Unit, load: &Load, has_backlog: bool, others_busy: f64) -> Advice {
        let sink = &load.components[unit.root()];
        let utilization = sink.weights.iter().copied().fold(sink.work / f64::from(unit.tasks), f64::max);
        // Require some load too, because senders also wait for an idle sink while it aligns a checkpoint's barriers.
        let is_waited_for = sink.waiting >= BLOCKED && utilization >= LOW;
        let is_slow = has_backlog && (is_waited_for || utilization >= HIGH && others_busy < BUSY);
        Advice {
            components: self.ids(unit),
            executors: unit.executors,
            recommended: unit.executors,
            utilization,
            limit: is_slow.then_some(Limit::SlowSink),
            rows: sink.rows,
            demand: sink.rows,
            work: 0.0,
            measured: utilization,
            predicted: utilization,
            next_smaller: unit.executors,
            needed: unit.executors,
        }
    }

    fn advise(&self, unit: &Unit, load: &Load, (measured, factors): (&[f64], &[f64]), has_backlog: bool) -> Advice {
        let work: Vec<_> = measured.iter().zip(factors).map(|(work, factor)| work * factor).collect();
        let (executors, utilization) = (unit.executors, unit.utilization(&work, unit.executors));
        let needed = unit.size(&work, executors);
        let (recommended, limit) = if utilization > HIGH {
            self.grow(unit, load, &work)
        } else if utilization < LOW && !has_backlog {
            let least = self.policy.ranges.get(&self.topology.component(unit.root()).id).map_or(1, |it| it.min());
            (needed.max(least).min(executors), None)
        } else {
            (executors, None)
        };
        // Remove at most half of the executors in one step, because idle executors look faster than they are under
        // load. Also check each intermediate size, which can be worse than the recommended one if it puts busy tasks or
        // a chain together.
        let next_smaller =
            (recommended.max(executors.div_ceil(2))..executors).find(|size| unit.utilization(&work, *size) <= BUSY);
        let rows = load.components[unit.root()].rows;
        Advice {
            components: self.ids(unit),
            executors,
            recommended,
            utilization,
            limit,
            rows,
            demand: rows * factors[unit.root()],
            work: unit.work(&work),
            measured: unit.utilization(measured, executors),
            predicted: match recommended > unit.tasks {
                true => unit.work(&work) / f64::from(recommended),
                false => unit.utilization(&work, recommended),
            },
            next_smaller: next_smaller.unwrap_or(executors),
            needed,
        }
    }

    /// Chooses the parallelism of an overloaded unit.
    fn grow(&self, unit: &Unit, load: &Load, work: &[f64]) -> (u32, Option<Limit>) {
        let root = self.topology.component(unit.root());
        if self.backed_off.contains(&root.id) {
            return (unit.executors, Some(Limit::NoGain));
        }
        let range = self.policy.ranges.get(&root.id).copied();
        let cores = if root.execution == Execution::Sync { self.cores.total().ceil() as u32 } else { u32::MAX };
        let needs = unit.members.iter().map(|index| self.topology.component(*index).resources);
        let needs = needs.fold(Resources { cpu_percent: 0, memory_mib: 0 }, |sum, it| Resources {
            cpu_percent: sum.cpu_percent.saturating_add(it.cpu_percent),
            memory_mib: sum.memory_mib.saturating_add(it.memory_mib),
        });
        let cores = cores.min((self.room)(needs).saturating_add(unit.executors));
        let most = unit.tasks.min(range.map_or(u32::MAX, Range::max)).min(cores).max(unit.executors);
        let size = unit.size(work, most).max(unit.executors);
        let is_enough = |executors| unit.work(work) * unit.peak(executors) <= HIGH;
        let skew = self.skew(unit, load, work);
        if skew.is_none() && self.cores.full_worker(load).is_some() && !self.cores.has_room_for(load) {
            return (unit.executors, Some(Limit::Cores));
        }
        match (skew, range) {
            _ if is_enough(size) => (size, None),
            (Some(skew), _) => (size, Some(skew)),
            (None, Some(range)) if most >= range.max() => (size, Some(Limit::Maximum(range.max()))),
            (None, _) if most >= cores => (size, Some(Limit::Cores)),
            (None, Some(_)) => (size, Some(Limit::Tasks(unit.tasks))),
            (None, None) => {
                let needed = ((unit.work(work) / TARGET).ceil() as u32).min(self.topology.topology().key_groups.into());
                (needed.min(cores).max(size), Some(Limit::Tasks(unit.tasks)))
            }
        }
    }

    /// Returns the limit that applies if a unit's busiest task is overloaded on its own, and more tasks would not
    /// divide its work.
    fn skew(&self, unit: &Unit, load: &Load, work: &[f64]) -> Option<Limit> {
        let (task, share) = unit.shares.iter().copied().enumerate().max_by(|a, b| a.1.total_cmp(&b.1))?;
        let is_too_much = |share: f64| unit.work(work) * share > HIGH;
        if !is_too_much(share) {
            return None;
        }
        if self.topology.component(unit.root()).kind == Kind::Spout {
            let reading = unit.shares.iter().filter(|share| **share > 0.0).count();
            return (reading < unit.shares.len()).then_some(Limit::Partitions(reading as u32));
        }
        match load.components[unit.root()].top_keys.get(&task) {
            Some((key, part)) if is_too_much(share * part) => {
                Some(Limit::HotKey { key: Some(key.clone()), share: share * part })
            }
            _ => (share * unit.shares.len() as f64 >= 2.0).then_some(Limit::HotKey { key: None, share }),
        }
    }

    fn ids(&self, unit: &Unit) -> Vec<ComponentId> {
        unit.members.iter().map(|index| self.topology.component(*index).id.clone()).collect()
    }
}
