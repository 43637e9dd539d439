//! Derives backpressure between components from slot metrics.

use std::collections::{BTreeMap, BTreeSet};

use squall_proto::v1;

/// A component that is blocked for this share of its time is reported.
const WAITS: f64 = 0.1;
/// A queue counts as full at this share of its capacity.
const FULL: f64 = 0.9;

/// A slot's cumulative times and counts in one sample.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mark {
    at_ns: u64,
    components: BTreeMap<String, Times>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Times {
    busy: u64,
    blocked: u64,
    senders_blocked: u64,
    executed: u64,
    roots: Roots,
}

/// The number of a spout's roots that have ended, and how many of those failed, timed out or were lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Roots {
    pub ended: u64,
    pub failed: u64,
}

impl Roots {
    const fn of(it: &v1::ComponentStats) -> Self {
        if !it.is_spout {
            return Self { ended: 0, failed: 0 };
        }
        let failed = it.failed + it.timed_out + it.lost;
        Self { ended: it.acked + failed, failed }
    }
}

impl Times {
    const fn of(it: &v1::ComponentStats) -> Self {
        let (busy, blocked, senders_blocked) = (it.busy_ns, it.blocked_ns, it.senders_blocked_ns);
        Self { busy, blocked, senders_blocked, executed: it.executed, roots: Roots::of(it) }
    }
}

impl Mark {
    pub(crate) fn of(stats: &v1::SlotStats) -> Self {
        let components = stats.components.iter().map(|it| (it.component.clone(), Times::of(it))).collect();
        Self { at_ns: stats.at_ns, components }
    }

    /// Returns the outcomes of all roots between this sample and `stats`.
    pub(crate) fn roots_since(&self, stats: &v1::SlotStats) -> Roots {
        stats.components.iter().fold(Roots::default(), |sum, it| {
            let (now, then) = (Roots::of(it), self.components.get(&it.component).copied().unwrap_or_default().roots);
            Roots {
                ended: sum.ended + now.ended.saturating_sub(then.ended),
                failed: sum.failed + now.failed.saturating_sub(then.failed),
            }
        })
    }
}

/// A component's load over all slots. Times are in seconds per second.
#[derive(Clone, Debug, Default)]
struct Flow {
    is_spout: bool,
    /// Calls since the previous sample.
    executed: u64,
    tasks: f64,
    lanes: f64,
    busy: f64,
    blocked: f64,
    /// The average number of senders that are blocked on this component.
    waiting: f64,
    queued: u64,
    bound: u64,
    from: BTreeSet<String>,
}

/// A topology's components, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Flows(BTreeMap<String, Flow>);

impl Flows {
    /// Adds the difference between a slot's latest sample and `before`, or its totals if there is no earlier sample.
    pub(crate) fn add(&mut self, stats: &v1::SlotStats, before: Option<&Mark>) {
        let nothing = Mark::default();
        let before = before.unwrap_or(&nothing);
        let passed = stats.at_ns.saturating_sub(before.at_ns).max(1) as f64;
        for it in &stats.components {
            let then = before.components.get(&it.component).copied().unwrap_or_default();
            let since = |now: u64, then: u64| now.saturating_sub(then) as f64 / passed;
            let flow = self.0.entry(it.component.clone()).or_default();
            flow.is_spout |= it.is_spout;
            flow.executed += it.executed.saturating_sub(then.executed);
            flow.tasks += f64::from(it.tasks);
            flow.lanes += f64::from(it.lanes);
            flow.busy += since(it.busy_ns, then.busy);
            flow.blocked += since(it.blocked_ns, then.blocked);
            flow.waiting += since(it.senders_blocked_ns, then.senders_blocked);
            flow.queued += it.queued_rows;
            flow.bound += it.bound_rows;
            flow.from.extend(it.inputs.iter().map(|input| input.from.clone()));
        }
    }

    /// Describes each edge with back-pressure, one line each.
    pub(crate) fn waits(&self) -> Vec<String> {
        let pairs = self.0.iter().flat_map(|(name, from)| self.consumers(name).map(move |to| (name, from, to)));
        pairs.filter_map(|(name, from, (taker, to))| from.waits_for(name, taker, to)).collect()
    }

    fn consumers(&self, name: &str) -> impl Iterator<Item = (&String, &Flow)> {
        self.0.iter().filter(move |(_, it)| it.from.contains(name))
    }
}

impl Flow {
    fn is_full(&self) -> bool {
        self.bound > 0 && self.queued as f64 >= self.bound as f64 * FULL
    }

    /// Returns `true` if the component has input but processed none. This detects a long wait, which blocked time
    /// misses because it is counted only after the wait ends.
    const fn is_stalled(&self) -> bool {
        self.executed == 0 && (self.is_spout || self.queued > 0)
    }

    fn waits_for(&self, name: &str, taker: &str, to: &Self) -> Option<String> {
        let share = self.blocked / self.lanes.max(1.0);
        let percent = |share: f64| format!("{:.0}%", (share * 100.0).min(100.0));
        let waits = if to.is_full() && (self.is_stalled() || share >= WAITS) {
            format!("`{name}` waits for `{taker}`, whose queue is full")
        } else if share >= WAITS && to.waiting >= WAITS {
            format!("`{name}` waits for queue space at `{taker}` {} of the time", percent(share))
        } else {
            return None;
        };
        Some(format!("{waits}; `{taker}` is busy {} of the time", percent(to.busy / to.tasks.max(1.0))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(name: &str, from: &str, busy_ns: u64, blocked_ns: u64, queued_rows: u64) -> v1::ComponentStats {
        let inputs = [from].into_iter().filter(|from| !from.is_empty());
        let input = |from: &str| v1::InputStats { from: from.to_owned(), ..v1::InputStats::default() };
        v1::ComponentStats {
            component: name.to_owned(),
            inputs: inputs.map(input).collect(),
            bound_rows: if from.is_empty() { 0 } else { 100 },
            tasks: 1,
            lanes: 1,
            busy_ns,
            blocked_ns,
            queued_rows,
            ..v1::ComponentStats::default()
        }
    }

    /// Returns a sample of `lines → pass → sink`, given the blocked time and calls of `pass` and the queue of `sink`.
    fn slow(at_ns: u64, blocked_ns: u64, executed: u64, queued: u64) -> v1::SlotStats {
        let lines = v1::ComponentStats { is_spout: true, executed: at_ns, ..component("lines", "", 1, 0, 0) };
        let pass = v1::ComponentStats { executed, ..component("pass", "lines", at_ns / 100, blocked_ns, 3) };
        let senders_blocked_ns = blocked_ns;
        let sink =
            v1::ComponentStats { senders_blocked_ns, executed: at_ns, ..component("sink", "pass", at_ns, 0, queued) };
        v1::SlotStats { at_ns, components: vec![lines, pass, sink], ..v1::SlotStats::default() }
    }

    fn waits(now: &v1::SlotStats, before: &v1::SlotStats) -> Vec<String> {
        let mut flows = Flows::default();
        flows.add(now, Some(&Mark::of(before)));
        flows.waits()
    }

    #[test]
    fn back_pressure_is_reported_by_edge_from_the_latest_interval() {
        let full = "`pass` waits for `sink`, whose queue is full; `sink` is busy 100% of the time";
        let before = slow(1_000, 0, 10, 99);
        assert_eq!(waits(&slow(2_000, 900, 20, 99), &before), [full]);
        assert_eq!(waits(&slow(2_000, 0, 10, 99), &before), [full], "it waits all the time, and still does");
        let at_times = "`pass` waits for queue space at `sink` 40% of the time; `sink` is busy 100% of the time";
        assert_eq!(waits(&slow(2_000, 400, 20, 5), &before), [at_times]);
        assert_eq!(waits(&slow(3_000, 900, 30, 99), &slow(2_000, 900, 20, 99)), [""; 0], "it waited before");
    }
}
