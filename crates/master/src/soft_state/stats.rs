//! Holds the latest metrics of each slot. A new leader rebuilds them within a second.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_control::State;
use squall_control::leader::SlotReports;
use squall_control::scaling::Samples;
use squall_proto::v1;
use squall_types::cluster::{SlotId, TopologyName, WorkerName};
use tokio::time::Instant;

use super::flows::{Mark, Roots};
use super::progress::{SlotHistory, VersionProgress};
use super::view::{CheckpointReport, ComponentReport, SlotMetrics};
use crate::api::convert;

/// Slots report once a second, so older samples are ignored.
const MAX_AGE: Duration = Duration::from_secs(5);

/// A slot's latest metrics.
#[derive(Debug)]
struct Sample {
    stats: v1::SlotStats,
    at: Instant,
    /// The cumulative counts of the previous sample.
    before: Option<Mark>,
    /// The topology version that the slot runs.
    version: u64,
    history: SlotHistory,
}

/// The latest metrics of each reported slot.
#[derive(Debug, Default)]
pub(crate) struct Stats(BTreeMap<SlotId, Sample>);

impl Stats {
    /// Adds a slot's sample, unless it is from another incarnation than the one that its worker reports.
    pub(crate) fn add(&mut self, at: Instant, worker: &WorkerName, stats: v1::SlotStats, reported: &SlotReports) {
        let number = stats.slot.as_ref().and_then(|slot| u16::try_from(slot.number).ok());
        let Some(slot) = number.map(|number| SlotId { worker: worker.clone(), number }) else { return };
        if let Some(report) = reported.at(&slot).filter(|report| report.incarnation == stats.incarnation) {
            let (topology, place) = (report.topology.clone(), Some(convert::slot(&slot)));
            let before = self.0.remove(&slot).filter(|it| it.stats.incarnation == stats.incarnation);
            let (before, mut history) = before.map_or_default(|it| (Some(Mark::of(&it.stats)), it.history));
            history.add(at, &stats);
            let stats = v1::SlotStats { slot: place, topology, ..stats };
            self.0.insert(slot, Sample { stats, at, before, version: report.topology_version.get(), history });
        }
    }

    /// Forgets the metrics of slots that a worker no longer reports.
    pub(crate) fn retain_reported(&mut self, worker: &WorkerName, reported: &SlotReports) {
        let is_gone = |slot: &SlotId, sample: &mut Sample| {
            reported.at(slot).is_none_or(|report| report.topology != sample.stats.topology)
        };
        let at = |number| SlotId { worker: worker.clone(), number };
        self.0.extract_if(at(0)..=at(u16::MAX), is_gone).for_each(drop);
    }

    /// Returns the outcomes of each topology's roots between the last two samples of its slots.
    pub(crate) fn roots(&self, now: Instant) -> BTreeMap<String, Roots> {
        let mut roots: BTreeMap<_, Roots> = BTreeMap::new();
        for sample in self.0.values().filter(|it| now.duration_since(it.at) < MAX_AGE) {
            let since = sample.before.as_ref().unwrap_or(&Mark::default()).roots_since(&sample.stats);
            let sum = roots.entry(sample.stats.topology.clone()).or_default();
            *sum = Roots { ended: sum.ended + since.ended, failed: sum.failed + since.failed };
        }
        roots
    }

    /// Returns the progress of each topology version whose slots have recent metrics.
    pub(crate) fn progress(&self, now: Instant) -> BTreeMap<(String, u64), VersionProgress> {
        let mut versions = BTreeMap::new();
        for (slot, sample) in self.0.iter().filter(|(_, it)| now.duration_since(it.at) < MAX_AGE) {
            let version = versions.entry((sample.stats.topology.clone(), sample.version)).or_default();
            sample.history.report(now, slot, &sample.stats, version);
        }
        versions
    }

    /// Returns the counters of each topology's current version, from the slots that have recent metrics.
    pub(crate) fn samples(&self, now: Instant, state: &State) -> Samples {
        let mut samples = Samples::new();
        for (slot, name) in state.slots() {
            let Some((sample, topology)) = self.0.get(slot).zip(state.topology(name)) else { continue };
            let is_current =
                sample.stats.topology == name.as_str() && sample.version == topology.current().version.get();
            if is_current && now.duration_since(sample.at) < MAX_AGE {
                let sum = samples.entry(name.clone()).or_default();
                super::samples::add(sum, topology.shape().checked(), slot, &sample.stats);
            }
        }
        samples
    }

    /// Returns the recent metrics of the processes that the workers currently report.
    pub(crate) fn current(&self, now: Instant, reported: &SlotReports) -> BTreeMap<&SlotId, &v1::SlotStats> {
        let is_current = |(slot, sample): &(&SlotId, &Sample)| {
            now.duration_since(sample.at) < MAX_AGE
                && reported.at(slot).is_some_and(|report| report.incarnation == sample.stats.incarnation)
        };
        self.0.iter().filter(is_current).map(|(slot, sample)| (slot, &sample.stats)).collect()
    }

    /// Returns the recent reports of spouts, and of components that have a problem.
    pub(crate) fn components(&self, now: Instant) -> Vec<ComponentReport> {
        let mut reports = Vec::new();
        for (slot, sample) in self.0.iter().filter(|(_, it)| now.duration_since(it.at) < MAX_AGE) {
            let relevant =
                sample.stats.components.iter().filter(|it| it.problem.is_some() || !it.task_times.is_empty());
            reports.extend(relevant.map(|it| ComponentReport {
                slot: slot.clone(),
                topology: sample.stats.topology.clone(),
                component: it.component.clone(),
                task_times: it.task_times.clone(),
                problem: it.problem.clone(),
                has_backlog: it.gauges.get(squall_proto::live::DETACHED_METRIC).is_some_and(|tasks| *tasks > 0),
            }));
        }
        reports
    }

    /// Returns the recent reports of checkpoint coordinators.
    pub(crate) fn checkpoints(&self, now: Instant) -> Vec<CheckpointReport> {
        let report = |(slot, sample): (&SlotId, &Sample)| {
            let stats = sample.stats.checkpoints.clone()?;
            Some(CheckpointReport { slot: slot.clone(), topology: sample.stats.topology.clone(), stats })
        };
        self.0.iter().filter(|(_, it)| now.duration_since(it.at) < MAX_AGE).filter_map(report).collect()
    }

    /// Returns the recent reports of the coordinators of shadows.
    pub(crate) fn shadows(&self, now: Instant) -> BTreeMap<SlotId, v1::ShadowStats> {
        let recent = self.0.iter().filter(|(_, it)| now.duration_since(it.at) < MAX_AGE);
        recent.filter_map(|(slot, sample)| Some((slot.clone(), sample.stats.shadow.clone()?))).collect()
    }

    /// Returns the metrics of these slots. Samples from slots that a topology has left are ignored.
    pub(crate) fn of<'s>(
        &self,
        now: Instant,
        slots: impl Iterator<Item = (&'s SlotId, &'s TopologyName)>,
        reported: &SlotReports,
        is_linked: impl Fn(&WorkerName) -> bool,
    ) -> SlotMetrics {
        let mut counted = SlotMetrics::default();
        for (slot, topology) in slots {
            let sample = self.0.get(slot).filter(|it| it.stats.topology == topology.as_str());
            let is_linked = is_linked(&slot.worker);
            match sample.filter(|it| is_linked && now.duration_since(it.at) < MAX_AGE) {
                Some(sample) => {
                    counted.flows.add(&sample.stats, sample.before.as_ref());
                    let mut stats = sample.stats.clone();
                    // Remove the hot keys. They are the topology's data, which the read role must not see.
                    stats.components.iter_mut().flat_map(|it| &mut it.task_loads).for_each(|it| it.top_key.clear());
                    counted.slots.push(stats);
                }
                None => {
                    let ever = sample.is_some();
                    let report = reported.of(slot, topology).filter(|it| !it.is_running());
                    let why = match report {
                        _ if !is_linked => "its worker is not connected".to_owned(),
                        Some(report) => convert::process(report),
                        None if !ever => "no metrics reported yet".to_owned(),
                        None => "no recent metrics".to_owned(),
                    };
                    let (slot, topology) = (Some(convert::slot(slot)), topology.to_string());
                    counted.silent.push(v1::SilentSlot { slot, topology, why });
                }
            }
        }
        counted.slots.sort_by(|one, other| one.topology.cmp(&other.topology));
        counted.silent.sort_by(|one, other| one.topology.cmp(&other.topology));
        counted
    }
}

#[cfg(test)]
mod tests {
    use squall_control::leader::{SlotReport, SlotState};

    use super::*;
    use crate::testing::{running, slot, topology, worker};

    fn report(number: u16, topology: &str, incarnation: u64) -> SlotReport {
        SlotReport { incarnation, ..running(number, topology) }
    }

    fn counted(number: u32, incarnation: u64, at_ns: u64) -> v1::SlotStats {
        let slot = Some(v1::Slot { worker: "forged".to_owned(), number });
        v1::SlotStats { slot, incarnation, at_ns, topology: "forged".to_owned(), ..v1::SlotStats::default() }
    }

    /// Returns the topology and time of each slot's sample, and the reason for each slot that has none.
    fn of(
        (stats, reported): (&Stats, &SlotReports),
        now: Instant,
        slots: &[(SlotId, TopologyName)],
        linked: bool,
    ) -> (Vec<(String, u64)>, Vec<String>) {
        let counted = stats.of(now, slots.iter().map(|(slot, name)| (slot, name)), reported, |_| linked);
        let sample = counted.slots.into_iter().map(|it| (it.topology, it.at_ns)).collect();
        (sample, counted.silent.into_iter().map(|it| it.why).collect())
    }

    #[test]
    fn only_samples_of_the_reported_incarnation_count_and_they_get_its_topology() {
        let (w, mut reported, mut stats, now) = (worker("w"), SlotReports::default(), Stats::default(), Instant::now());
        reported.update(&w, &[report(0, "b", 2), report(1, "a", 1)]);
        for (number, incarnation, at_ns) in [(0, 2, 10), (0, 1, 99), (1, 1, 20), (7, 1, 30)] {
            stats.add(now, &w, counted(number, incarnation, at_ns), &reported);
        }
        let slots = [(slot("w", 0), topology("b")), (slot("w", 1), topology("a"))];
        let both = vec![("a".to_owned(), 20), ("b".to_owned(), 10)];
        assert_eq!(of((&stats, &reported), now, &slots, true), (both, vec![]));
        assert_eq!(of((&stats, &reported), now, &slots[..1], true).0, [("b".to_owned(), 10)]);
        reported.update(&w, &[report(1, "c", 2)]);
        stats.retain_reported(&w, &reported);
        assert_eq!(of((&stats, &reported), now, &slots, true).0, []);
    }

    #[test]
    fn roots_are_counted_since_the_previous_sample_while_the_latest_is_recent() {
        let (w, mut reported, mut stats, now) = (worker("w"), SlotReports::default(), Stats::default(), Instant::now());
        reported.update(&w, &[report(0, "a", 1), report(1, "a", 1)]);
        let sample_of = |number, is_spout, acked, failed| {
            let component =
                v1::ComponentStats { component: "c".to_owned(), is_spout, acked, failed, ..Default::default() };
            v1::SlotStats { components: vec![component], ..counted(number, 1, 10) }
        };
        for stats_now in
            [sample_of(0, true, 100, 7), sample_of(0, true, 110, 9), sample_of(1, true, 5, 1), sample_of(1, true, 6, 1)]
        {
            stats.add(now, &w, stats_now, &reported);
        }
        assert_eq!(stats.roots(now), [("a".to_owned(), Roots { ended: 13, failed: 2 })].into());
        assert_eq!(stats.roots(now + MAX_AGE), BTreeMap::new());
        stats.add(now, &w, sample_of(1, false, 6, 50), &reported);
        assert_eq!(stats.roots(now)["a"].failed, 2, "rows of a bolt are none");
    }

    #[test]
    fn an_assigned_slot_without_recent_metrics_is_listed_with_the_reason() {
        let (w, mut reported, mut stats, now) = (worker("w"), SlotReports::default(), Stats::default(), Instant::now());
        reported.update(&w, &[report(0, "a", 1)]);
        stats.add(now, &w, counted(0, 1, 10), &reported);
        let slots = [(slot("w", 0), topology("a"))];
        let silent = |why: &str| (vec![], vec![why.to_owned()]);
        assert_eq!(of((&stats, &reported), now, &[], true), (vec![], vec![]), "it was moved away");
        assert_eq!(of((&stats, &reported), now, &slots, false), silent("its worker is not connected"));
        assert_eq!(of((&stats, &reported), now + MAX_AGE, &slots, true), silent("no recent metrics"));
        let failed = SlotReport { text: "failed once".to_owned(), ..report(0, "a", 0) };
        reported.update(&w, &[SlotReport { state: SlotState::Waiting, ..failed }]);
        let why = "its process is not running: failed once";
        assert_eq!(of((&stats, &reported), now + MAX_AGE, &slots, true), silent(why));
    }
}
