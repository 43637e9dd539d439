//! Computes rates, latencies and queue depths per component and edge from slot reports.

mod history;

use std::collections::BTreeMap;

use squall_proto::v1;
use squall_types::{Mark, Spread};

pub use history::History;

/// A topology's metrics.
#[derive(Clone, Debug, Default)]
pub struct Topology {
    /// The name.
    pub name: String,
    /// The number of reporting slots.
    pub slots: usize,
    /// The number of times that a slot has lost a peer since it started.
    pub slots_lost: u64,
    /// The number of peers and streams that the slots rejected or disconnected.
    pub refused: u64,
    /// The components, by their distance from the sources and then by name.
    pub components: Vec<Component>,
    /// The edges between components, ordered by receiver.
    pub edges: Vec<Edge>,
}

/// A component's metrics. Rates are per second.
#[derive(Clone, Debug, Default)]
pub struct Component {
    /// The name.
    pub id: String,
    /// Whether it is a spout.
    pub is_spout: bool,
    /// The number of reporting tasks.
    pub tasks: u64,
    /// Rows received.
    pub executed: f64,
    /// Rows emitted.
    pub emitted: f64,
    /// Rows acked; for a spout, roots.
    pub acked: f64,
    /// Rows failed; for a spout, roots that failed, timed out or were lost.
    pub failed: f64,
    /// The share of time that its tasks spend in its code.
    pub busy: f64,
    /// The share of time that its lanes are blocked by back-pressure.
    pub blocked: f64,
    /// Nanoseconds in `execute` per row.
    pub execute: Spread,
    /// Nanoseconds from the sending of a row to its ack.
    pub process: Spread,
    /// Nanoseconds from a root's emission to its ack.
    pub complete: Spread,
    /// The component's input queues.
    pub queue: Queue,
    /// The number of pending roots.
    pub pending: u64,
    /// The age of the oldest pending root.
    pub oldest_ms: u64,
    /// The number of errors and panics since the processes started.
    pub errors: u64,
    /// The latest error.
    pub last_error: String,
    /// User-defined counters, summed over slots.
    pub counters: BTreeMap<String, u64>,
    /// User-defined gauges, summed over slots.
    pub gauges: BTreeMap<String, i64>,
    /// User-defined text metrics. If several slots set one, the last slot wins.
    pub texts: BTreeMap<String, String>,
    /// The watermark or idle mark in each slot.
    pub marks: Vec<Option<Mark>>,
    /// The most severe problem that a task reports.
    pub problem: Option<v1::TaskProblem>,
    /// The most severe issue of each code that a task has raised.
    pub issues: Vec<v1::ComponentIssue>,
    /// The sum of the slots' [lag](v1::ComponentStats::lag).
    pub behind: Option<u64>,
}

/// A component's input queues.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Queue {
    /// The number of queued rows.
    pub rows: u64,
    /// The capacity, or 0 if the component is chained and has no queue.
    pub bound: u64,
    /// The average number of blocked senders.
    pub waiting: f64,
}

/// A stream from one component to another.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Edge {
    /// The emitting component.
    pub from: String,
    /// The stream.
    pub stream: String,
    /// The receiving component.
    pub to: String,
    /// Rows per second.
    pub rows: f64,
    /// The receiver's queues.
    pub queue: Queue,
}

/// Returns the metrics of all reporting topologies.
pub fn topologies(history: &History) -> Vec<Topology> {
    let mut found: Vec<Topology> = Vec::new();
    for (id, reports) in history.slots() {
        if found.last().is_none_or(|it| it.name != id.topology) {
            found.push(Topology { name: id.topology.clone(), ..Topology::default() });
        }
        let Some(topology) = found.last_mut() else { continue };
        topology.slots += 1;
        topology.slots_lost += reports.now.slots_lost;
        topology.refused += reports.now.refused;
        let before = reports.before();
        for now in &reports.now.components {
            let then = before.components.iter().find(|it| it.component == now.component).cloned().unwrap_or_default();
            topology.add(now, &then, reports.seconds());
        }
    }
    found.iter_mut().for_each(Topology::end);
    found
}

/// Returns a counter's increase per second.
fn rate(now: u64, then: u64, seconds: f64) -> f64 {
    now.saturating_sub(then) as f64 / seconds
}

fn since(now: &Option<v1::Spread>, then: &Option<v1::Spread>) -> Spread {
    let spread = |it: &Option<v1::Spread>| it.as_ref().map_or_default(Spread::from);
    spread(now).since(&spread(then))
}

impl Topology {
    fn add(&mut self, now: &v1::ComponentStats, then: &v1::ComponentStats, seconds: f64) {
        let at = self.components.iter().position(|it| it.id == now.component).unwrap_or_else(|| {
            let (id, is_spout) = (now.component.clone(), now.is_spout);
            self.components.push(Component { id, is_spout, ..Component::default() });
            self.components.len() - 1
        });
        self.components[at].add(now, then, seconds);
        for input in &now.inputs {
            let same = |it: &&v1::InputStats| (&it.from, &it.stream) == (&input.from, &input.stream);
            let taken = then.inputs.iter().find(same).map_or(0, |it| it.taken);
            let rows = rate(input.taken, taken, seconds);
            let ends = |it: &&mut Edge| (&it.from, &it.stream, &it.to) == (&input.from, &input.stream, &now.component);
            match self.edges.iter_mut().find(ends) {
                Some(edge) => edge.rows += rows,
                None => {
                    let (from, stream, to) = (input.from.clone(), input.stream.clone(), now.component.clone());
                    self.edges.push(Edge { from, stream, to, rows, queue: Queue::default() });
                }
            }
        }
    }

    /// Sorts the components and edges, and gives each edge its receiver's queue.
    fn end(&mut self) {
        let mut depths: BTreeMap<String, usize> = BTreeMap::new();
        let most = self.components.len();
        // The depth is the longest path from a source. The number of components bounds it in a cycle.
        for _ in 0..most {
            for edge in &self.edges {
                let depth = (depths.get(&edge.from).copied().unwrap_or(0) + 1).min(most);
                let known = depths.entry(edge.to.clone()).or_default();
                *known = depth.max(*known);
            }
        }
        self.components.sort_by_cached_key(|it| (depths.get(&it.id).copied().unwrap_or(0), it.id.clone()));
        for edge in &mut self.edges {
            let receiver = self.components.iter().find(|it| it.id == edge.to);
            edge.queue = receiver.map_or_default(|it| it.queue);
        }
        let place: BTreeMap<_, _> = self.components.iter().enumerate().map(|(at, it)| (it.id.clone(), at)).collect();
        self.edges.sort_by_key(|edge| (place.get(&edge.to).copied(), place.get(&edge.from).copied()));
    }
}

impl Component {
    fn add(&mut self, now: &v1::ComponentStats, then: &v1::ComponentStats, seconds: f64) {
        let (had, tasks, lanes) = (self.tasks as f64, f64::from(now.tasks), f64::from(now.lanes.max(1)));
        // Each slot's share is weighted by its number of tasks.
        let mean = |old: f64, new: f64| if tasks > 0.0 { (old * had + new * tasks) / (had + tasks) } else { old };
        self.busy = mean(self.busy, rate(now.busy_ns, then.busy_ns, seconds) / 1e9 / tasks.max(1.0));
        self.blocked = mean(self.blocked, rate(now.blocked_ns, then.blocked_ns, seconds) / 1e9 / lanes);
        self.tasks += u64::from(now.tasks);
        self.executed += rate(now.executed, then.executed, seconds);
        self.emitted += rate(now.emitted, then.emitted, seconds);
        self.acked += rate(now.acked, then.acked, seconds);
        let failed = |it: &v1::ComponentStats| it.failed + it.timed_out + it.lost;
        self.failed += rate(failed(now), failed(then), seconds);
        self.execute.merge(&since(&now.execute, &then.execute));
        self.process.merge(&since(&now.process, &then.process));
        self.complete.merge(&since(&now.complete, &then.complete));
        self.queue.rows += now.queued_rows;
        self.queue.bound += now.bound_rows;
        self.queue.waiting += rate(now.senders_blocked_ns, then.senders_blocked_ns, seconds) / 1e9;
        self.pending += now.pending;
        self.oldest_ms = self.oldest_ms.max(now.oldest_pending_ms);
        self.errors += now.errors + now.panics;
        if !now.last_error.is_empty() {
            self.last_error.clone_from(&now.last_error);
        }
        now.counters.iter().for_each(|(name, count)| *self.counters.entry(name.clone()).or_default() += count);
        now.gauges.iter().for_each(|(name, value)| *self.gauges.entry(name.clone()).or_default() += value);
        self.texts.extend(now.texts.clone());
        self.marks.push(now.event_time.as_ref().and_then(v1::EventTime::mark));
        self.problem = self.problem.iter().chain(&now.problem).min_by_key(|it| !it.fatal).cloned();
        self.issues = v1::ComponentIssue::worst(self.issues.iter().chain(&now.issues)).into_iter().cloned().collect();
        self.behind = self.behind.into_iter().chain(now.lag()).reduce(u64::saturating_add);
    }

    /// Returns the component's watermark or idle mark over all slots.
    pub fn mark(&self) -> Option<Mark> {
        Mark::combine(self.marks.iter().copied()).filter(|_| !self.marks.is_empty())
    }

    /// Returns a source's unread input plus its pending rows, or the rows that a sink has yet to commit.
    pub fn lag(&self) -> Option<i64> {
        self.behind.map(|lag| i64::try_from(lag).unwrap_or(i64::MAX))
    }

    /// Returns a source's unread records or bytes.
    pub fn unread(&self) -> Option<i64> {
        self.gauges.get("lag").copied().filter(|_| self.is_spout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(id: &str, executed: u64, busy_ns: u64) -> v1::ComponentStats {
        let mut execute = Spread::default();
        execute.add(100, executed);
        let input = v1::InputStats { from: "s".to_owned(), stream: "default".to_owned(), taken: executed };
        v1::ComponentStats {
            component: id.to_owned(),
            tasks: 2,
            lanes: 1,
            executed,
            busy_ns,
            execute: Some((&execute).into()),
            queued_rows: 3,
            bound_rows: 10,
            senders_blocked_ns: busy_ns,
            inputs: vec![input],
            ..v1::ComponentStats::default()
        }
    }

    fn slot(number: u32, at_ns: u64, components: Vec<v1::ComponentStats>) -> v1::SlotStats {
        let slot = Some(v1::Slot { worker: "w".to_owned(), number });
        v1::SlotStats { slot, topology: "t".to_owned(), incarnation: 1, at_ns, components, ..v1::SlotStats::default() }
    }

    #[test]
    fn rates_sum_all_slots_each_by_its_own_clock() {
        let mut history = History::default();
        const S: u64 = 1_000_000_000;
        history.take(vec![slot(0, S, vec![component("b", 100, 0)]), slot(1, 7 * S, vec![component("b", 50, 0)])]);
        history.take(vec![slot(0, 2 * S, vec![component("b", 300, S)]), slot(1, 9 * S, vec![component("b", 90, 0)])]);
        let found = topologies(&history);
        assert_eq!((found.len(), found[0].slots), (1, 2));
        let it = &found[0].components[0];
        assert_eq!((it.tasks, it.executed), (4, 200.0 + 20.0));
        assert_eq!(it.execute.count(), 240, "of the time between alone");
        // Two tasks of four were busy half of the time each.
        assert!((it.busy - 0.25).abs() < 1e-9, "{}", it.busy);
        assert_eq!(it.queue, Queue { rows: 6, bound: 20, waiting: 1.0 });
        let edge = &found[0].edges[0];
        assert_eq!((edge.from.as_str(), edge.to.as_str(), edge.rows, edge.queue), ("s", "b", 220.0, it.queue));
    }

    #[test]
    fn components_are_ordered_by_data_flow_across_slots() {
        let taking = |id: &str, from: &[&str]| {
            let input = |&from: &&str| v1::InputStats { from: from.to_owned(), ..v1::InputStats::default() };
            v1::ComponentStats { inputs: from.iter().map(input).collect(), ..component(id, 1, 0) }
        };
        let all = [taking("z", &[]), taking("a", &["m", "a"]), taking("m", &["z"]), taking("b", &["z"])];
        for turn in 0..all.len() {
            let mut history = History::default();
            let slots =
                (0..all.len()).map(|number| slot(number as u32, 1, vec![all[(number + turn) % all.len()].clone()]));
            history.take(slots.collect());
            let found = topologies(&history);
            assert_eq!(found[0].components.iter().map(|it| it.id.as_str()).collect::<Vec<_>>(), ["z", "b", "m", "a"]);
        }
    }

    #[test]
    fn lag_includes_the_rows_that_were_read_but_not_committed() {
        let with = |gauge: &str, value, it| v1::ComponentStats { gauges: [(gauge.to_owned(), value)].into(), ..it };
        let source = || with("lag", 5, v1::ComponentStats { is_spout: true, pending: 100, ..component("s", 0, 0) });
        let sink = with(squall_proto::live::STAGED_METRIC, 70, component("out", 0, 0));
        let mut history = History::default();
        history.take(vec![
            slot(0, 1, vec![source(), sink]),
            slot(1, 1, vec![source(), with("lag", 9, component("b", 0, 0))]),
        ]);
        let found = topologies(&history);
        let of =
            |id: &str| found[0].components.iter().find(|it| it.id == id).map(|it| (it.lag(), it.unread())).unwrap();
        assert_eq!(["s", "out", "b"].map(of), [(Some(210), Some(10)), (Some(70), None), (None, None)]);
    }
}
