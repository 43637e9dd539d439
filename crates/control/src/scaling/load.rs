//! Turns two samples into rates.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_types::cluster::WorkerName;
use squall_types::topology::{Checked, Execution, Kind};

use super::sample::{Counters, Sample};

/// A topology's rates over an interval. Times are in seconds per second.
#[derive(Clone, Debug)]
pub(super) struct Load {
    pub components: Vec<ComponentLoad>,
    /// The cores that the topology uses on each worker.
    pub cores: BTreeMap<WorkerName, f64>,
}

/// A component's rates over all slots.
#[derive(Clone, Debug, Default)]
pub(super) struct ComponentLoad {
    pub rows: f64,
    pub inputs: Vec<f64>,
    pub sent: f64,
    /// The number of executors that the component keeps busy. For a source, this includes its reader and decoding
    /// threads.
    pub work: f64,
    /// The share of time that the component waited for downstream queues, in the slot where it waited most.
    pub blocked: f64,
    /// The average number of senders that waited for the component.
    pub waiting: f64,
    pub is_sink: bool,
    /// The unread input at the end of the interval.
    pub lag: f64,
    /// The growth of the unread input.
    pub lag_growth: f64,
    arrived_bytes: Option<f64>,
    /// Each task's share of the work, as relative weights. Empty if the slots do not report per-task counters.
    pub weights: Vec<f64>,
    /// The most frequent key of each task that has one, by the task's position.
    pub top_keys: BTreeMap<usize, (String, f64)>,
}

impl Load {
    /// Computes the rates between two samples of the same processes.
    pub fn between(topology: &Checked, earlier: &Sample, later: &Sample) -> Self {
        let components = vec![ComponentLoad::default(); topology.components().len()];
        let mut load = Self { components, cores: BTreeMap::new() };
        for (slot, now) in &later.slots {
            let Some(then) = earlier.slots.get(slot).filter(|then| then.at < now.at) else { continue };
            let seconds = (now.at - then.at).as_secs_f64();
            *load.cores.entry(slot.worker.clone()).or_default() += share(now.cpu, then.cpu, seconds);
            let mut sources = Vec::new();
            for (&index, now) in now.components.range(..topology.components().len()) {
                let Some(then) = then.components.get(&index) else { continue };
                load.components[index].add(topology, index, (then, now), seconds);
                if topology.component(index).kind == Kind::Spout {
                    sources.push((index, rate(now.rows, then.rows, seconds)));
                }
            }
            // The sources of a slot share its decoding threads.
            let readers = share(now.reader_cpu, then.reader_cpu, seconds);
            let all_rows: f64 = sources.iter().map(|(_, rows)| rows).sum();
            for (index, rows) in sources.into_iter().filter(|(_, rows)| *rows > 0.0) {
                load.components[index].work += readers * rows / all_rows;
            }
        }
        load
    }
}

impl ComponentLoad {
    fn add(&mut self, topology: &Checked, index: usize, (then, now): (&Counters, &Counters), seconds: f64) {
        let component = topology.component(index);
        self.rows += rate(now.rows, then.rows, seconds);
        self.sent += rate(now.sent, then.sent, seconds);
        self.inputs.resize(component.inputs.len(), 0.0);
        for (sum, (now, then)) in self.inputs.iter_mut().zip(now.inputs.iter().zip(&then.inputs)) {
            *sum += rate(*now, *then, seconds);
        }
        let calls_at_once = match component.execution {
            Execution::Async { in_flight, .. } if !now.is_sink => in_flight.max(1),
            _ => 1,
        };
        self.work += share(now.busy, then.busy, seconds) / f64::from(calls_at_once);
        self.blocked = self.blocked.max(share(now.blocked, then.blocked, seconds));
        self.waiting += share(now.senders_blocked, then.senders_blocked, seconds);
        self.is_sink |= now.is_sink;
        self.lag += now.lag as f64;
        self.lag_growth += (now.lag as f64 - then.lag as f64) / seconds;
        if let Some((now, then)) = now.arrived_bytes.zip(then.arrived_bytes) {
            *self.arrived_bytes.get_or_insert(0.0) += rate(now, then, seconds);
        }
        let tasks = topology.tasks_of(index);
        for (task, now) in &now.tasks {
            let Some((position, then)) = tasks.position(*task).zip(then.tasks.get(task)) else { continue };
            self.weights.resize(tasks.count().into(), 0.0);
            // A spout also counts as busy while it polls without result, so only its rows show whether a task has
            // input.
            self.weights[usize::from(position)] += match component.kind {
                Kind::Spout => rate(now.rows, then.rows, seconds),
                Kind::Bolt => share(now.busy, then.busy, seconds),
            };
            self.top_keys.extend(now.top_key.clone().map(|key| (usize::from(position), key)));
        }
    }

    /// Returns the input that a source reads per second, in the unit of its lag.
    pub fn read_rate(&self) -> f64 {
        let Some(arrived) = self.arrived_bytes else { return self.rows };

        // The lag falls only once for each batch. Less than a byte for each row is noise, and would inflate the demand.
        let bytes = arrived - self.lag_growth;
        if bytes < self.rows { 0.0 } else { bytes }
    }
}

fn rate(now: u64, then: u64, seconds: f64) -> f64 {
    now.saturating_sub(then) as f64 / seconds
}

fn share(now: Duration, then: Duration, seconds: f64) -> f64 {
    now.saturating_sub(then).as_secs_f64() / seconds
}
