//! Keeps an hour of metrics per topology, component and worker, in bounded memory.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use squall_api::rates::{Component, Topology};
use squall_proto::v1;
use squall_types::Spread;

use super::sample::Sample;
use crate::types::{History, WorkerHistory};

/// The interval between points.
pub(super) const STEP: Duration = Duration::from_secs(5);
/// The points of one hour.
const POINTS: usize = 720;
/// The points of a sparkline.
const SPARKLINE: usize = 60;
/// The most topologies, components and workers, each, that have a history. A series takes up to 32 KB.
const MAX_SERIES: usize = 1_000;

/// A value that may be missing, in four bytes.
#[derive(Clone, Copy)]
pub(super) struct Reading(f32);

impl Default for Reading {
    fn default() -> Self {
        Self(f32::NAN)
    }
}

impl Reading {
    fn of(value: impl Into<Option<f64>>) -> Self {
        // Adding zero turns the negative zero of an empty sum positive.
        value.into().map_or_default(|value| Self(value as f32 + 0.0))
    }

    fn quantile(spread: &Spread, share: f64) -> Self {
        Self::of(spread.quantile(share).map(|ns| ns as f64))
    }

    pub fn get(self) -> Option<f32> {
        Some(self.0).filter(|value| value.is_finite())
    }
}

/// The metrics of a topology, component or worker during one step. The default is a gap.
#[derive(Clone, Copy, Default)]
pub(super) struct Point {
    pub emitted: Reading,
    executed: Reading,
    pub failed: Reading,
    p50_ns: Reading,
    pub p99_ns: Reading,
    busy: Reading,
    blocked: Reading,
    lag: Reading,
    executors: Reading,
    cpu_percent: Reading,
    memory_bytes: Reading,
}

impl Point {
    fn with_usage(self, usage: Option<v1::Usage>) -> Self {
        let cpu_percent = Reading::of(usage.map(|it| f64::from(it.cpu_percent)));
        let memory_bytes = Reading::of(usage.map(|it| it.memory_bytes as f64));
        Self { cpu_percent, memory_bytes, ..self }
    }

    fn of_component(it: &Component) -> Self {
        let latency = if it.is_spout { &it.complete } else { &it.execute };
        Self {
            emitted: Reading::of(it.emitted),
            executed: Reading::of((!it.is_spout).then_some(it.executed)),
            failed: Reading::of(it.failed),
            p50_ns: Reading::quantile(latency, 0.5),
            p99_ns: Reading::quantile(latency, 0.99),
            busy: Reading::of(it.busy),
            blocked: Reading::of(it.blocked),
            lag: Reading::of(it.lag().map(|lag| lag as f64)),
            ..Self::default()
        }
    }

    pub fn of_topology(topology: &Topology) -> Self {
        let all = || topology.components.iter();
        let spouts = || all().filter(|it| it.is_spout);
        let mut complete = Spread::default();
        spouts().for_each(|spout| complete.merge(&spout.complete));
        Self {
            emitted: Reading::of(spouts().map(|it| it.emitted).sum::<f64>()),
            executed: Reading::of(all().filter(|it| !it.is_spout).map(|it| it.executed).sum::<f64>()),
            failed: Reading::of(spouts().map(|it| it.failed).sum::<f64>()),
            p50_ns: Reading::quantile(&complete, 0.5),
            p99_ns: Reading::quantile(&complete, 0.99),
            busy: Reading::of(all().map(|it| it.busy).reduce(f64::max)),
            blocked: Reading::of(all().map(|it| it.blocked).reduce(f64::max)),
            lag: Reading::of(all().filter_map(Component::lag).map(|lag| lag as f64).reduce(|a, b| a + b)),
            ..Self::default()
        }
    }
}

/// An hour of one metric. The latest run of equal values is only counted, so an idle metric takes no memory.
#[derive(Default)]
struct Column {
    earlier: VecDeque<Reading>,
    latest: Reading,
    repeats: usize,
}

impl Column {
    fn push(&mut self, reading: Reading) {
        if self.len() == POINTS && self.earlier.pop_front().is_none() {
            self.repeats -= 1;
        }

        if reading.get() != self.latest.get() {
            self.earlier.extend(std::iter::repeat_n(self.latest, self.repeats));
            self.latest = reading;
            self.repeats = 0;
        }
        self.repeats += 1;
        self.earlier.shrink_to(if self.earlier.is_empty() { 0 } else { POINTS });
    }

    fn len(&self) -> usize {
        self.earlier.len() + self.repeats
    }

    fn values(&self) -> impl Iterator<Item = Option<f32>> {
        self.earlier.iter().copied().chain(std::iter::repeat_n(self.latest, self.repeats)).map(Reading::get)
    }
}

/// Points from a series' first report up to the latest step.
#[derive(Default)]
struct Series {
    emitted: Column,
    executed: Column,
    failed: Column,
    p50_ns: Column,
    p99_ns: Column,
    busy: Column,
    blocked: Column,
    lag: Column,
    executors: Column,
    cpu_percent: Column,
    memory_bytes: Column,
}

impl Series {
    fn push(&mut self, point: Point) {
        self.emitted.push(point.emitted);
        self.executed.push(point.executed);
        self.failed.push(point.failed);
        self.p50_ns.push(point.p50_ns);
        self.p99_ns.push(point.p99_ns);
        self.busy.push(point.busy);
        self.blocked.push(point.blocked);
        self.lag.push(point.lag);
        self.executors.push(point.executors);
        self.cpu_percent.push(point.cpu_percent);
        self.memory_bytes.push(point.memory_bytes);
    }

    fn has_values(&self) -> bool {
        self.emitted.values().chain(self.memory_bytes.values()).any(|value| value.is_some())
    }
}

/// The history of all topologies and workers.
#[derive(Default)]
pub(super) struct Recorder {
    times: VecDeque<u64>,
    topologies: BTreeMap<String, Series>,
    components: BTreeMap<(String, String), Series>,
    workers: BTreeMap<String, Series>,
}

impl Recorder {
    /// Appends one step. Series that are missing from `topologies` and `sample` get a gap.
    pub fn record(&mut self, at_ms: u64, topologies: &[Topology], sample: &Sample) {
        let Sample { slots, summaries, workers, .. } = sample;

        // The charts need ascending times, even if the clock is set back.
        let at_ms = self.times.back().map_or(at_ms, |last| at_ms.max(last + 1));
        push(&mut self.times, at_ms);
        let mut lanes = BTreeMap::<(&str, Option<&str>), f64>::new();
        for (slot, it) in slots.iter().flat_map(|slot| slot.components.iter().map(move |it| (slot, it))) {
            for component in [None, Some(it.component.as_str())] {
                *lanes.entry((&slot.topology, component)).or_default() += f64::from(it.lanes);
            }
        }
        let lanes = &lanes;
        let usage: BTreeMap<_, _> = summaries.iter().filter_map(|it| Some((&it.name, it.usage?))).collect();
        let wholes = topologies.iter().map(|it| {
            let executors = Reading::of(lanes.get(&(it.name.as_str(), None)).copied());
            let point = Point { executors, ..Point::of_topology(it) };
            (it.name.clone(), point.with_usage(usage.get(&it.name).copied()))
        });
        append(&mut self.topologies, wholes);
        let components = topologies.iter().flat_map(|topology| {
            topology.components.iter().map(move |it| {
                let executors = Reading::of(lanes.get(&(topology.name.as_str(), Some(it.id.as_str()))).copied());
                ((topology.name.clone(), it.id.clone()), Point { executors, ..Point::of_component(it) })
            })
        });
        append(&mut self.components, components);

        let measured = workers.iter().filter_map(|it| Some((it.name.clone(), it.usage.as_ref()?.total?)));
        append(&mut self.workers, measured.map(|(name, usage)| (name, Point::default().with_usage(Some(usage)))));
    }

    /// Drops the history of topologies that no longer exist.
    pub fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.topologies.retain(|name, _| exists(name));
        self.components.retain(|(name, _), _| self.topologies.contains_key(name));
    }

    pub fn sparkline(&self, topology: &str) -> Vec<Option<f32>> {
        let Some(series) = self.topologies.get(topology) else { return Vec::new() };
        series.emitted.values().skip(series.emitted.len().saturating_sub(SPARKLINE)).collect()
    }

    pub fn history(&self, topology: &str, component: Option<&str>) -> History {
        let series = match component {
            Some(component) => self.components.get(&(topology.to_owned(), component.to_owned())),
            None => self.topologies.get(topology),
        };
        let column = |of: fn(&Series) -> &Column| series.into_iter().flat_map(|it| of(it).values()).collect();
        History {
            step_ms: STEP.as_secs() * 1_000,
            at_ms: self.times_of(series),
            emitted_per_s: column(|it| &it.emitted),
            executed_per_s: column(|it| &it.executed),
            failed_per_s: column(|it| &it.failed),
            p50_ns: column(|it| &it.p50_ns),
            p99_ns: column(|it| &it.p99_ns),
            busy: column(|it| &it.busy),
            blocked: column(|it| &it.blocked),
            lag: column(|it| &it.lag),
            executors: column(|it| &it.executors),
            cpu_percent: column(|it| &it.cpu_percent),
            memory_bytes: column(|it| &it.memory_bytes),
        }
    }

    pub fn worker_history(&self, worker: &str) -> WorkerHistory {
        let series = self.workers.get(worker);
        let column = |of: fn(&Series) -> &Column| series.into_iter().flat_map(|it| of(it).values()).collect();
        WorkerHistory {
            step_ms: STEP.as_secs() * 1_000,
            at_ms: self.times_of(series),
            cpu_percent: column(|it| &it.cpu_percent),
            memory_bytes: column(|it| &it.memory_bytes),
        }
    }

    fn times_of(&self, series: Option<&Series>) -> Vec<u64> {
        let points = series.map_or(0, |it| it.emitted.len());
        self.times.iter().skip(self.times.len() - points).copied().collect()
    }
}

fn append<K: Ord>(all: &mut BTreeMap<K, Series>, points: impl Iterator<Item = (K, Point)>) {
    let mut points: BTreeMap<K, Point> = points.collect();
    all.retain(|key, series| {
        series.push(points.remove(key).unwrap_or_default());
        series.has_values()
    });
    for (key, point) in points.into_iter().take(MAX_SERIES - all.len()) {
        all.entry(key).or_default().push(point);
    }
}

fn push<T>(ring: &mut VecDeque<T>, item: T) {
    if ring.len() == POINTS {
        ring.pop_front();
    }
    ring.push_back(item);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topology(name: &str, emitted: f64, bolts: usize) -> Topology {
        let spout = Component { id: "spout".to_owned(), is_spout: true, emitted, ..Component::default() };
        let bolt = |index: usize| Component { id: index.to_string(), executed: emitted, ..Component::default() };
        let components = [spout].into_iter().chain((0..bolts).map(bolt)).collect();
        Topology { name: name.to_owned(), components, ..Topology::default() }
    }

    #[test]
    fn a_series_starts_with_its_first_report_and_has_gaps_for_silence() {
        let mut recorder = Recorder::default();
        recorder.record(10, &[], &Sample::default());
        recorder.record(20, &[topology("t", 5.0, 2)], &Sample::default());
        recorder.record(30, &[], &Sample::default());
        recorder.record(25, &[topology("t", 7.0, 2)], &Sample::default());
        let history = recorder.history("t", None);
        assert_eq!((history.at_ms, history.executed_per_s), (vec![20, 30, 31], vec![Some(10.0), None, Some(14.0)]));
        assert_eq!(recorder.history("t", Some("1")).executed_per_s, [Some(5.0), None, Some(7.0)]);
        assert_eq!(recorder.sparkline("t"), [Some(5.0), None, Some(7.0)]);
        recorder.retain(|name| name != "t");
        assert!(recorder.history("t", None).at_ms.is_empty() && recorder.components.is_empty());
    }

    #[test]
    fn topologies_and_workers_have_a_history_of_their_use() {
        let total = Some(v1::Usage { cpu_percent: 150, memory_bytes: 4_096, disk_bytes: 0 });
        let usage = Some(v1::WorkerUsage { total, ..Default::default() });
        let sample = Sample {
            summaries: vec![v1::TopologySummary { name: "t".to_owned(), usage: total, ..Default::default() }],
            workers: vec![v1::Worker { name: "w".to_owned(), usage, ..Default::default() }],
            ..Sample::default()
        };

        let mut recorder = Recorder::default();
        recorder.record(10, &[topology("t", 1.0, 0)], &sample);
        recorder.record(20, &[], &Sample::default());

        assert_eq!(recorder.history("t", None).memory_bytes, [Some(4_096.0), None]);
        assert_eq!(recorder.history("t", Some("spout")).memory_bytes, [None, None]);
        let history = recorder.worker_history("w");
        assert_eq!((history.at_ms, history.cpu_percent), (vec![10, 20], vec![Some(150.0), None]));
    }

    #[test]
    fn an_idle_metric_frees_its_memory_and_keeps_its_values() {
        let mut column = Column::default();
        (0..2_000).for_each(|step| column.push(Reading::of(f64::from(step.min(1_000)))));
        assert_eq!(column.earlier.capacity(), 0);

        column.push(Reading::default());
        assert!(column.values().eq(std::iter::repeat_n(Some(1_000.0), POINTS - 1).chain([None])));
    }

    #[test]
    fn executors_are_summed_over_slots() {
        let part = |id: &str, lanes| v1::ComponentStats { component: id.to_owned(), lanes, ..Default::default() };
        let slot = |components| v1::SlotStats { topology: "t".to_owned(), components, ..Default::default() };
        let mut recorder = Recorder::default();
        recorder.record(
            0,
            &[topology("t", 1.0, 1)],
            &Sample {
                slots: vec![slot(vec![part("spout", 1), part("0", 2)]), slot(vec![part("0", 1)])],
                ..Sample::default()
            },
        );
        assert_eq!([None, Some("0")].map(|it| recorder.history("t", it).executors[0]), [Some(4.0), Some(3.0)]);
    }

    #[test]
    fn memory_is_bounded_in_time_and_in_series() {
        let mut recorder = Recorder::default();
        recorder.record(0, &[topology("wide", 1.0, 2 * MAX_SERIES)], &Sample::default());
        assert_eq!(recorder.components.len(), MAX_SERIES);
        recorder.retain(|_| false);
        recorder.record(1, &[topology("silent", 1.0, 1)], &Sample::default());
        (2..1_000).for_each(|at| recorder.record(at, &[topology("t", at as f64, 0)], &Sample::default()));
        let history = recorder.history("t", None);
        assert_eq!((history.at_ms.len(), history.at_ms[0], history.emitted_per_s[0]), (POINTS, 280, Some(280.0)));
        assert_eq!((recorder.topologies.len(), recorder.sparkline("t").len()), (1, SPARKLINE));
    }
}
