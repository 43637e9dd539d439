//! Adds up the metrics of a process's generations. Each counts from zero, but clients expect cumulative counters.

use squall_proto::v1;
use squall_runtime::{Monitor, MonitorExt as _, Traffic};
use squall_types::Spread;
use tokio::time::Instant;

use crate::stats;

/// The metrics of one process.
pub(super) struct Totals {
    started: Instant,
    running: Option<Monitor>,
    /// The sums at the end of the previous generation.
    earlier: Vec<v1::ComponentStats>,
    traffic: Traffic,
}

impl Totals {
    pub(super) fn new() -> Self {
        Self { started: Instant::now(), running: None, earlier: Vec::new(), traffic: Traffic::default() }
    }

    pub(super) fn begin(&mut self, monitor: Monitor) {
        self.running = Some(monitor);
    }

    /// Adds the traffic of a generation that is stopping.
    pub(super) fn count(&mut self, traffic: Traffic) {
        tracing::debug!("sent {} rows in {} frames to other slots", traffic.rows_sent, traffic.messages_sent);
        self.traffic.slots_lost += traffic.slots_lost;
        self.traffic.refused += traffic.refused;
    }

    /// Keeps the counters of a generation whose lanes have stopped.
    pub(super) fn end(&mut self, is_shadow: bool) {
        self.earlier = self.read().components.into_iter().map(|it| stopped(it, is_shadow)).collect();
        self.running = None;
    }

    pub(super) fn read(&self) -> v1::SlotStats {
        let mut stats = match &self.running {
            Some(monitor) => stats::of(&monitor.totals(), &monitor.statuses(), self.traffic),
            None => v1::SlotStats {
                components: self.earlier.clone(),
                slots_lost: self.traffic.slots_lost,
                refused: self.traffic.refused,
                ..v1::SlotStats::default()
            },
        };
        for component in stats.components.iter_mut().filter(|_| self.running.is_some()) {
            if let Some(earlier) = self.earlier.iter().find(|it| it.component == component.component) {
                add(component, earlier);
            }
        }
        stats.at_ns = u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX);
        stats::fitting(stats)
    }
}

/// Clears the values that describe running tasks. Rows that were not committed count as lost, and are read again. A
/// shadow commits none, and its next round continues after them.
fn stopped(mut it: v1::ComponentStats, is_shadow: bool) -> v1::ComponentStats {
    it.opening = false;
    it.stopped = true;
    let settled = if is_shadow { &mut it.acked } else { &mut it.lost };
    *settled += std::mem::take(&mut it.pending);
    (it.oldest_pending_ms, it.queued_rows, it.event_time, it.problem) = (0, 0, None, None);
    (it.gauges, it.texts, it.task_times, it.task_loads, it.issues) = Default::default();
    it
}

fn add(sum: &mut v1::ComponentStats, earlier: &v1::ComponentStats) {
    macro_rules! add {
        ($($counter:ident),*) => { $(sum.$counter = sum.$counter.saturating_add(earlier.$counter);)* };
    }
    add!(executed, emitted, transferred, acked, failed, timed_out, lost, given_up, busy_ns, restarts, errors, panics);
    add!(senders_blocked_ns, blocked_ns);
    if sum.last_error.is_empty() {
        sum.last_error.clone_from(&earlier.last_error);
    }
    for (input, earlier) in sum.inputs.iter_mut().zip(&earlier.inputs) {
        input.taken += earlier.taken;
    }
    for (name, count) in &earlier.counters {
        let sum = sum.counters.entry(name.clone()).or_default();
        *sum = sum.saturating_add(*count);
    }
    for (name, earlier) in &earlier.histograms {
        merge(sum.histograms.entry(name.clone()).or_default(), earlier);
    }
    let latencies = [&mut sum.execute, &mut sum.process, &mut sum.complete];
    for (sum, earlier) in latencies.into_iter().zip([&earlier.execute, &earlier.process, &earlier.complete]) {
        earlier.iter().for_each(|earlier| merge(sum.get_or_insert_default(), earlier));
    }
}

fn merge(sum: &mut v1::Spread, earlier: &v1::Spread) {
    let mut merged = Spread::from(&*sum);
    Spread::from(earlier).sizes().for_each(|(size, count)| merged.put(size, count));
    *sum = (&merged).into();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_continue_across_a_rollback_and_gauges_do_not() {
        let generation = |rows: u64| v1::ComponentStats {
            emitted: rows,
            acked: rows - 2,
            pending: 2,
            counters: [("words".to_owned(), rows)].into(),
            gauges: [(format!("open-{rows}"), 1)].into(),
            execute: Some(v1::Spread { sizes: vec![3], counts: vec![rows] }),
            ..v1::ComponentStats::default()
        };
        let mut sum = generation(5);
        add(&mut sum, &stopped(generation(10), false));
        assert_eq!((sum.emitted, sum.acked, sum.lost, sum.pending), (15, 11, 2, 2));
        assert_eq!((sum.counters["words"], sum.gauges.len()), (15, 1));
        assert_eq!(sum.execute, Some(v1::Spread { sizes: vec![3], counts: vec![15] }));
    }

    #[test]
    fn the_end_of_a_shadows_round_loses_no_rows() {
        let round = stopped(v1::ComponentStats { emitted: 9, pending: 9, ..v1::ComponentStats::default() }, true);
        assert_eq!((round.acked, round.lost, round.pending), (9, 0, 0));
    }
}
