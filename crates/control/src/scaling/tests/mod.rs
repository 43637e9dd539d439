//! A fluid model of a running topology, on the real replicated state, planner and autoscaler.
//!
//! The topology is `source → work → sink`. Rows arrive at a given rate, and wait in the source's lag if any stage is
//! too slow.

mod limits;
mod loads;
mod model;
mod record;
mod settings;
mod workers;

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use squall_types::cluster::{SlotId, WorkerName};
use squall_types::topology::Checked;

use super::*;
use crate::leader::tests::history::{History, START, statuses, topology};
use crate::leader::{Context, Workers, planning};
use crate::plan::WorkerStatus;
use crate::{Assign, Autoscale, Command, Deployed, Options, Rebalance, Submit};

const SOURCE: usize = 0;
const WORK: usize = 1;
const SINK: usize = 2;
/// The seconds for which a rescale stops the topology.
const PAUSE: u64 = 2;

/// The behaviour of the simulated topology.
#[derive(Clone)]
struct Model {
    /// The seconds that `source` and `work` spend on a row.
    cost: [f64; 2],
    /// The seconds that reader threads spend on a row.
    reader_cost: f64,
    /// The share of rows that have the key `hot`, which belongs to the first task.
    hot: f64,
    /// The number of source tasks that have input.
    partitions: usize,
    /// The maximum rate of a service that `work` calls. `sink_rate` and `source_rate` limit the sink and the source.
    service_rate: f64,
    sink_rate: f64,
    source_rate: f64,
    /// The bytes in a row, if the source reports its lag in bytes.
    row_bytes: Option<f64>,
    reports_lag: bool,
    /// The rows that fit between the source and `work`, and so do not count as lag.
    buffer: f64,
    /// Whether senders wait for the sink because it aligns barriers.
    sink_aligns: bool,
    /// Whether the time in `work` is CPU time.
    computes: bool,
    disturbance: Option<String>,
}

impl Default for Model {
    fn default() -> Self {
        Self {
            cost: [0.000_01, 0.01],
            reader_cost: 0.0,
            hot: 0.0,
            partitions: usize::MAX,
            service_rate: f64::INFINITY,
            sink_rate: f64::INFINITY,
            source_rate: f64::INFINITY,
            row_bytes: None,
            reports_lag: true,
            buffer: 0.0,
            sink_aligns: false,
            computes: false,
            disturbance: None,
        }
    }
}

/// Returns the description, in which `work` is a blocking bolt with a range of 1..32.
fn description() -> Value {
    let component = |id: &str, execution: Value, tasks: u32, from: Option<&str>| {
        let input = |from| json!({"from": from, "stream": "default", "grouping": "shuffle", "chain": true});
        json!({
            "id": id, "kind": if from.is_some() { "bolt" } else { "spout" }, "execution": execution,
            "parallelism": 1, "tasks": tasks, "inputs": Vec::from_iter(from.map(input)),
            "streams": [{"id": "default", "fields": ["key"], "direct": false}],
            "config": {}, "resources": {"cpu_percent": 10, "memory_mib": 64}, "tags": [],
        })
    };
    let mut description = json!({
        "name": "flow", "delivery": "at-least-once", "key_groups": 128, "message_timeout": "30s",
        "max_spout_pending": 1000, "config": {},
        "components": [
            component("source", json!("sync"), 1, None),
            component("work", json!("blocking"), 32, Some("source")),
            component("sink", json!({"async": {"in_flight": 1, "ordered": true}}), 1, Some("work")),
        ],
    });
    set_range(&mut description, WORK, "1..32");
    description
}

fn set_range(description: &mut Value, component: usize, range: &str) {
    description["components"][component]["config"] = json!({ Policy::RANGE: range });
}

fn remove_range(description: &mut Value) {
    description["components"][WORK]["config"] = json!({});
}

fn key_by_field(description: &mut Value) {
    description["components"][WORK]["inputs"][0]["grouping"] = json!({"fields": ["key"]});
}

fn submission(edit: impl FnOnce(&mut Value)) -> Submit {
    let mut description = description();
    edit(&mut description);
    Submit {
        name: topology("flow"),
        description: description.to_string().into(),
        package: None,
        config: BTreeMap::new(),
        options: Options::default(),
        inactive: false,
        update: true,
    }
}

/// An applied decision, with the second and the lag at which it was made.
#[derive(Debug)]
struct AppliedDecision {
    second: u64,
    lag: f64,
    decision: Decision,
}

struct World {
    history: History,
    workers: Workers,
    autoscaler: Autoscaler,
    model: Model,
    /// The seconds between samples.
    step: u64,
    second: u64,
    elected_at: u64,
    paused_until: u64,
    lag: f64,
    peak_lag: f64,
    sample: Sample,
    made: Vec<AppliedDecision>,
}

impl World {
    fn new(model: Model, edit: impl FnOnce(&mut Value)) -> Self {
        Self::submitted(model, submission(edit))
    }

    /// Starts the topology on one worker with eight cores.
    fn submitted(model: Model, submit: Submit) -> Self {
        let mut world = Self {
            history: History::new(1),
            workers: Workers::new(),
            autoscaler: Autoscaler::default(),
            model,
            step: 2,
            second: 0,
            elected_at: 0,
            paused_until: 0,
            lag: 0.0,
            peak_lag: 0.0,
            sample: Sample::default(),
            made: Vec::new(),
        };
        world.join("w1");
        world.apply(Command::Submit(Box::new(submit)));
        world
    }

    fn join(&mut self, name: &str) {
        self.history.registers(name, 1, "w:7500");
        self.workers.extend(statuses(&[(name, WorkerStatus::Open)]));
    }

    fn elect(&mut self) {
        (self.autoscaler, self.elected_at) = (Autoscaler::default(), self.second);
    }

    /// Applies a command, and then the plan that follows from it.
    fn apply(&mut self, command: Command) {
        self.history.done(command);
        let state = &self.history.state;
        let plan = planning::checked_plan(&planning::input(state, &self.workers, self.history.now)).unwrap();
        if !plan.assignments.is_empty() {
            self.history.done(Command::Assign(Assign { planned_at: state.revision(), assignments: plan.assignments }));
            (self.sample.slots, self.paused_until) = (BTreeMap::new(), self.second + PAUSE);
        }
    }

    fn configure(&mut self, range: Option<&str>, paused: Option<bool>) {
        let ranges = range.map(|range| ("work".into(), Some(range.parse().unwrap()))).into_iter().collect();
        self.apply(Command::Autoscale(Autoscale { name: topology("flow"), ranges, paused }));
    }

    fn rebalance(&mut self, component: &str, executors: u32) {
        let parallelism = [(component.into(), executors)].into();
        self.apply(Command::Rebalance(Rebalance {
            name: topology("flow"),
            parallelism,
            max_slots: None,
            evenly: false,
        }));
    }

    fn deployed(&self) -> &Deployed {
        self.history.state.topology(&topology("flow")).unwrap()
    }

    fn policy(&self) -> Policy {
        self.history.state.scaling_policy(self.deployed())
    }

    fn executors(&self, component: usize) -> u32 {
        self.deployed().shape().checked().component(component).parallelism
    }

    fn report(&self) -> &TopologyReport {
        &self.autoscaler.report().topologies[&topology("flow")]
    }

    fn advice(&self, component: &str) -> &Advice {
        let advice = self.report().advice.iter().find(|it| it.components.contains(&component.into()));
        advice.unwrap_or_else(|| panic!("no advice: {:?}", self.report()))
    }

    fn kinds(&self) -> Vec<&'static str> {
        let name = |made: &AppliedDecision| match made.decision.kind {
            DecisionKind::Grow(_) => "grow",
            DecisionKind::Shrink => "shrink",
            DecisionKind::Undo => "undo",
            DecisionKind::Spread { .. } => "spread",
            DecisionKind::Clamp => "clamp",
            DecisionKind::Hold { .. } => "hold",
        };
        self.made.iter().map(name).collect()
    }

    fn run(&mut self, seconds: u64, rate: f64) {
        self.run_with(seconds, |_| rate);
    }

    /// Runs with a rate that depends on the seconds since this call.
    fn run_with(&mut self, seconds: u64, mut rate: impl FnMut(f64) -> f64) {
        for elapsed in (0..seconds).step_by(self.step as usize) {
            for command in self.advance(rate(elapsed as f64)) {
                let Command::Scale(scale) = &command else { panic!("not a decision: {command:?}") };
                self.made.push(AppliedDecision {
                    second: self.second,
                    lag: self.lag,
                    decision: scale.decision.clone(),
                });
                self.apply(command);
            }
        }
    }

    /// Runs until there is a decision, and returns it without applying it.
    fn next_decision(&mut self, rate: f64) -> Command {
        (0..100).find_map(|_| self.advance(rate).pop()).expect("no decision was made")
    }

    /// Simulates one step, and returns the autoscaler's commands.
    fn advance(&mut self, arrival: f64) -> Vec<Command> {
        self.flow(arrival);
        self.second += self.step;
        self.history.now = self.history.now.max(START.plus(Duration::from_secs(self.second)));
        let now = Duration::from_secs(self.second - self.elected_at);
        let cx = Context { state: &self.history.state, now, cluster_time: self.history.now };
        let sample = Sample { disturbance: self.model.disturbance.clone(), ..self.sample.clone() };
        self.autoscaler.observe(cx, &self.workers, [(topology("flow"), sample)].into())
    }

    /// Returns each executor's slot, component and number, and the share of the rows that each of its tasks gets.
    fn layout(&self) -> Vec<(SlotId, usize, u32, Vec<f64>)> {
        let (checked, mut layout) = (self.deployed().shape().checked(), Vec::new());
        for (executor, slot) in &self.deployed().assignment().unwrap().places {
            let (component, number) =
                checked.component_of(executor.first).zip(checked.executor_of(executor.first)).unwrap();
            let (all, own) = (checked.tasks_of(component), checked.tasks_of_executor(component, number));
            let (count, is_keyed) = (f64::from(all.count()), is_keyed(checked, component));
            let partitions = self.model.partitions.min(all.count().into());
            let share = |task| match (component, usize::from(all.position(task).unwrap())) {
                (SOURCE, position) => f64::from(position < partitions) / partitions as f64,
                (_, position) if is_keyed => (1.0 - self.model.hot) / count + f64::from(position == 0) * self.model.hot,
                _ => 1.0 / f64::from(checked.component(component).parallelism) / f64::from(own.count()),
            };
            layout.push((slot.clone(), component, number, own.iter().map(share).collect()));
        }
        layout
    }

    /// Returns the highest rate that the lanes allow, and the highest that the workers' cores allow.
    fn capacity(&self, layout: &[(SlotId, usize, u32, Vec<f64>)]) -> (f64, f64) {
        let is_chained = self.deployed().shape().checked().local_parent(WORK).is_some();
        let (mut lanes, mut cpu) = (BTreeMap::<_, f64>::new(), BTreeMap::<&WorkerName, f64>::new());
        for (slot, component, number, shares) in layout.iter().filter(|it| it.1 != SINK) {
            let share: f64 = shares.iter().sum();
            let readers = if *component == SOURCE { self.model.reader_cost } else { 0.0 };
            let cost = share * (self.model.cost[*component] + readers);
            *lanes.entry((if is_chained { SOURCE } else { *component }, *number)).or_default() += cost;
            *cpu.entry(&slot.worker).or_default() += cost * f64::from(self.model.computes);
        }
        (1.0 / lanes.into_values().fold(0.0, f64::max), 8.0 / cpu.into_values().fold(0.0, f64::max))
    }

    fn flow(&mut self, arrival: f64) {
        let (layout, seconds, model) = (self.layout(), self.step as f64, self.model.clone());
        let (by_lanes, by_cores) = self.capacity(&layout);
        let inner = by_lanes.min(by_cores).min(model.service_rate);
        let running = 1.0 - (self.paused_until.saturating_sub(self.second) as f64 / seconds).min(1.0);
        let offered = (arrival + self.lag / seconds).min(model.source_rate);
        let rows = (offered.min(inner).min(model.sink_rate) * running * seconds).floor();
        let buffered = self.lag.min(model.buffer);
        self.lag = (self.lag + (arrival * seconds).floor() - rows).max(0.0);
        self.peak_lag = self.peak_lag.max(self.lag);
        let is_held_back = offered > inner.min(model.sink_rate);
        let (read, lag) = (rows + self.lag.min(model.buffer) - buffered, (self.lag - model.buffer).max(0.0));
        let waits_for_sink = model.sink_aligns || is_held_back && model.sink_rate < inner;
        // Calls to an overloaded service take longer, which looks like work.
        let slowdown = if is_held_back && model.service_rate == inner { by_lanes / inner } else { 1.0 };
        let (shape, at) = (self.deployed().shape().clone(), Duration::from_secs(self.second + self.step));
        let (time, unit) = (Duration::from_secs_f64, model.row_bytes.unwrap_or(1.0));
        for (slot, component, number, shares) in layout {
            let slot = self.sample.slots.entry(slot).or_default();
            let counters = slot.components.entry(component).or_default();
            let share: f64 = shares.iter().sum();
            let cost = [model.cost[SOURCE], model.cost[WORK] * slowdown, 1.0 / model.sink_rate][component];
            let rows = if component == SOURCE { read } else { rows };
            // Dithering keeps the fractions of rows from being lost.
            counters.rows +=
                (rows * share + (self.second + u64::from(number) * 7).wrapping_mul(37) as f64 % 101.0 / 101.0) as u64;
            counters.inputs = if component == SOURCE { Vec::new() } else { vec![counters.rows] };
            counters.busy += time(rows * share * cost);
            counters.sent = counters.rows;
            counters.is_sink = component == SINK;
            for (task, share) in shape.checked().tasks_of_executor(component, number).iter().zip(shares) {
                let task = counters.tasks.entry(task).or_default();
                task.rows += (rows * share) as u64;
                task.busy += time(rows * share * cost);
                task.top_key = (component == WORK && model.hot > 0.0 && share > model.hot)
                    .then(|| ("hot".to_owned(), model.hot / share));
            }
            if component == SOURCE {
                counters.blocked += time(seconds * share * f64::from(is_held_back && lag > 0.0) * 0.9);
                counters.lag = (lag * unit * f64::from(model.reports_lag && number == 0)) as u64
                    + counters.lag * u64::from(number > 0);
                counters.arrived_bytes =
                    model.row_bytes.map(|it| counters.arrived_bytes.unwrap_or(0) + (arrival * seconds * it) as u64);
                slot.reader_cpu += time(rows * share * model.reader_cost);
                slot.cpu += time(rows * share * model.reader_cost);
            }
            counters.senders_blocked += time(seconds * f64::from(component == SINK && waits_for_sink));
            slot.cpu += time(rows * share * cost * f64::from(component != SINK && model.computes));
            slot.at = at;
        }
    }
}

fn is_keyed(checked: &Checked, component: usize) -> bool {
    checked
        .component(component)
        .inputs
        .iter()
        .any(|it| matches!(it.grouping, squall_types::topology::Grouping::Fields(_)))
}

/// Returns a generator of reproducible factors between `1 - amplitude` and `1 + amplitude`.
fn noise(amplitude: f64) -> impl FnMut() -> f64 {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    move || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        1.0 + amplitude * ((state >> 40) as f64 / f64::from(1 << 23) - 1.0)
    }
}
