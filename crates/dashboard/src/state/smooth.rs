//! Smooths the rates of components and edges.
//!
//! A window emits its rows in bursts, so a rate over a fixed period depends on how many bursts fall into it. Rates here
//! are measured from one increase of a counter to a later one, which always covers a whole number of bursts.

use std::collections::{BTreeMap, VecDeque};

use squall_api::rates::Topology;
use squall_proto::v1;

use super::errors::bad_records;
use crate::types::TaskRows;

/// Rates cover about this many seconds, or the time between two bursts if that is longer.
const SPAN_S: f64 = 10.0;
/// A counter has stopped once it has been unchanged for twice its usual pause, plus this many seconds.
const GRACE_S: f64 = 1.5;
/// Bursts that are further apart than this many seconds are unrelated.
const LONGEST_PAUSE_S: f64 = 330.0;

/// A counter's value in one report. Times are in seconds.
#[derive(Clone, Copy, Debug)]
struct Reading {
    at: f64,
    total: u64,
    /// The time for which earlier reports showed no increase. It does not include the time between two reports.
    pause: f64,
}

/// The recent increases of one counter.
#[derive(Debug, Default)]
struct Meter {
    /// The readings that first showed each new total.
    steps: VecDeque<Reading>,
    latest: Option<Reading>,
}

impl Meter {
    fn observe(&mut self, at: f64, total: u64) {
        let reading = Reading { at, total, pause: 0.0 };
        let Some(before) = self.latest.replace(reading).filter(|before| before.total != total) else { return };
        if total < before.total {
            return self.steps.clear();
        }
        if self.steps.back().is_none_or(|last| at - last.at > LONGEST_PAUSE_S) {
            // The first burst has no period yet, so it counts for the time since the previous report.
            self.steps = [before].into();
        } else if self.is_stopped(before.at) {
            // The rate before the pause no longer matters, but the pause may be the period.
            self.steps.drain(..self.steps.len() - 1);
        }
        let pause = self.steps.back().map_or(0.0, |last| before.at - last.at);
        self.steps.push_back(Reading { pause, ..reading });
        // Three increases soon after a long pause are a flow that has resumed, and not a burst.
        if self.steps.len() > 3 && self.steps[1].pause > 2.0 * (at - self.steps[1].at) {
            self.steps.pop_front();
        }
        while self.steps.len() > 2 && at - self.steps[1].at >= SPAN_S {
            self.steps.pop_front();
        }
    }

    fn is_stopped(&self, now: f64) -> bool {
        let usual_pause = self.steps.iter().skip(1).map(|step| step.pause).fold(0.0, f64::max);
        self.steps.back().is_none_or(|last| now - last.at > 2.0 * usual_pause + GRACE_S)
    }

    /// Returns the increase per second, or `None` if the counter has not increased yet.
    fn rate(&self) -> Option<f64> {
        let (first, last, latest) = (self.steps.front()?, self.steps.back()?, self.latest?);
        let is_running = last.at > first.at && !self.is_stopped(latest.at);
        Some(if is_running { (last.total - first.total) as f64 / (last.at - first.at) } else { 0.0 })
    }
}

/// A counter of a component.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Counter {
    Executed,
    Emitted,
    Acked,
    Failed,
    Rejected,
    /// The rows from one component and stream.
    Input(String, String),
    /// The rows of one task.
    Task(u32),
}

fn counters(it: &v1::ComponentStats) -> impl Iterator<Item = (Counter, u64)> {
    let own = [
        (Counter::Executed, it.executed),
        (Counter::Emitted, it.emitted),
        (Counter::Acked, it.acked),
        (Counter::Failed, it.failed + it.timed_out + it.lost),
        (Counter::Rejected, bad_records(it)),
    ];
    let inputs = it.inputs.iter().map(|input| (Counter::Input(input.from.clone(), input.stream.clone()), input.taken));
    own.into_iter().chain(inputs).chain(it.task_loads.iter().map(|load| (Counter::Task(load.task), load.rows)))
}

/// A topology, a component and one of its counters.
type Key = (String, String, Counter);
/// A worker, a slot number and an incarnation.
type Process = (String, u32, u64);

/// The meters of all counters that slots currently report.
#[derive(Default)]
pub(super) struct Smoother(BTreeMap<Key, BTreeMap<Process, Meter>>);

impl Smoother {
    /// Records the current reports, and forgets the counters that are not among them.
    pub fn observe(&mut self, slots: &[v1::SlotStats]) {
        let mut known = std::mem::take(&mut self.0);
        for (slot, component) in slots.iter().flat_map(|slot| slot.components.iter().map(move |it| (slot, it))) {
            let place = slot.slot.clone().unwrap_or_default();
            let process = (place.worker, place.number, slot.incarnation);
            for (counter, total) in counters(component) {
                let key = (slot.topology.clone(), component.component.clone(), counter);
                let mut meter = known.get_mut(&key).and_then(|meters| meters.remove(&process)).unwrap_or_default();
                meter.observe(slot.at_ns as f64 / 1e9, total);
                self.0.entry(key).or_default().insert(process.clone(), meter);
            }
        }
    }

    fn rate(&self, topology: &str, component: &str, counter: Counter) -> Option<f64> {
        let meters = self.0.get(&(topology.to_owned(), component.to_owned(), counter))?;
        meters.values().filter_map(Meter::rate).reduce(|a, b| a + b)
    }

    /// Returns the number of records that a topology has rejected or skipped, and their rate.
    pub fn rejected(&self, topology: &Topology) -> (u64, f64) {
        let keys = topology.components.iter().map(|it| (topology.name.clone(), it.id.clone(), Counter::Rejected));
        let meters = keys.filter_map(|key| self.0.get(&key)).flat_map(BTreeMap::values);
        meters.fold((0, 0.0), |(total, rate), meter| {
            (total + meter.latest.map_or(0, |it| it.total), rate + meter.rate().unwrap_or(0.0))
        })
    }

    /// Returns the rows of each task of a topology, by component and task.
    pub fn tasks(&self, topology: &str) -> impl Iterator<Item = TaskRows> {
        let own = self.0.range((topology.to_owned(), String::new(), Counter::Executed)..);
        own.take_while(move |(key, _)| key.0 == topology).filter_map(|((_, component, counter), meters)| {
            let Counter::Task(task) = counter else { return None };
            let rows = meters.values().filter_map(|meter| meter.latest).map(|it| it.total).sum();
            let rows_per_s = meters.values().filter_map(Meter::rate).fold(0.0, |sum, rate| sum + rate);
            Some(TaskRows { component: component.clone(), task: *task, rows, rows_per_s })
        })
    }

    /// Replaces a topology's rates with smooth ones, where those are known.
    pub fn apply(&self, Topology { name, components, edges, .. }: &mut Topology) {
        for it in components {
            let rates = [&mut it.executed, &mut it.emitted, &mut it.acked, &mut it.failed];
            let counters = [Counter::Executed, Counter::Emitted, Counter::Acked, Counter::Failed];
            for (rate, counter) in rates.into_iter().zip(counters) {
                *rate = self.rate(name, &it.id, counter).unwrap_or(*rate);
            }
        }
        for edge in edges {
            let counter = Counter::Input(edge.from.clone(), edge.stream.clone());
            edge.rows = self.rate(name, &edge.to, counter).unwrap_or(edge.rows);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the rate at each second of a counter, in hundredths.
    fn rates(seconds: u64, total: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut meter = Meter::default();
        let observe = |second| {
            // The masters repeat a report until the slot sends a new one.
            (0..2).for_each(|_| meter.observe(second as f64, total(second)));
            (meter.rate().unwrap_or(0.0) * 100.0).round() as u64
        };
        (0..seconds).map(observe).collect()
    }

    #[test]
    fn bursts_give_a_constant_rate() {
        assert_eq!(rates(60, |second| second / 2 * 5)[15..], [250; 45]);
        assert_eq!(rates(400, |second| second / 60 * 30)[120..], [50; 280]);
    }

    #[test]
    fn a_steady_flow_shows_at_once_and_drops_to_zero_soon_after_it_stops() {
        let rates = rates(30, |second| second.min(20) * 7);
        assert_eq!((&rates[1..=20], &rates[24..]), (&[700; 20][..], &[0; 6][..]));
    }

    #[test]
    fn rare_samples_do_not_prolong_a_flow_that_has_stopped() {
        let mut meter = Meter::default();
        [(0.0, 0), (5.0, 50), (10.0, 100), (12.0, 100)].into_iter().for_each(|(at, total)| meter.observe(at, total));
        assert_eq!(meter.rate(), Some(0.0));
    }

    #[test]
    fn a_flow_that_resumes_soon_reaches_its_rate() {
        assert_eq!(rates(120, |second| second.min(20) + second.saturating_sub(100) * 9)[103..], [900; 17]);
    }

    #[test]
    fn each_task_has_its_own_rate() {
        let mut smoother = Smoother::default();
        for second in 0..3 {
            let load = |task: u32| v1::TaskLoad { task, rows: second * u64::from(task), ..Default::default() };
            let components = vec![v1::ComponentStats { task_loads: vec![load(1), load(9)], ..Default::default() }];
            let slot = v1::SlotStats { at_ns: second * 1_000_000_000, components, ..Default::default() };
            smoother.observe(&["a", "b", "c"].map(|name| v1::SlotStats { topology: name.to_owned(), ..slot.clone() }));
        }
        let tasks: Vec<_> = smoother.tasks("b").map(|it| (it.task, it.rows, it.rows_per_s)).collect();
        assert_eq!(tasks, [(1, 2, 1.0), (9, 18, 9.0)]);
    }

    #[test]
    fn a_counter_that_restarts_is_measured_afresh() {
        assert_eq!(rates(20, |second| if second < 10 { second * 100 } else { second - 10 })[11..], [100; 9]);
    }
}
