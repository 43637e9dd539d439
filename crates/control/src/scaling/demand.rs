//! Estimates how much faster each component would have to run to keep up with the input.

use squall_types::topology::{Checked, Kind};

use super::TARGET;
use super::load::{ComponentLoad, Load};

/// The time in which a source should be able to clear its lag, in seconds.
const CATCH_UP_SECONDS: f64 = 120.0;
/// A lag counts as a backlog if it exceeds [`NEGLIGIBLE_LAG`] and takes longer than this many seconds to read.
const BACKLOG_SECONDS: f64 = 2.0;
const NEGLIGIBLE_LAG: f64 = 100.0;
/// A component that waits for this share of its time is under back-pressure.
pub(super) const BLOCKED: f64 = 0.1;

/// Returns `true` if a source has a significant lag, or cannot emit as fast as it reads.
pub(super) fn has_backlog(source: &ComponentLoad) -> bool {
    source.blocked >= BLOCKED || source.lag > (source.read_rate() * BACKLOG_SECONDS).max(NEGLIGIBLE_LAG)
}

/// Returns the factor by which a source's rate must rise to keep up. `is_saturated` means that some executor has no
/// idle time.
pub(super) fn of_source(source: &ComponentLoad, is_saturated: bool) -> f64 {
    let read = source.read_rate();
    if (source.lag > 0.0 || source.lag_growth < 0.0) && read > 0.0 {
        ((read + source.lag_growth).max(0.0) + source.lag / CATCH_UP_SECONDS) / read
    } else if is_saturated || source.blocked >= BLOCKED {
        // Without a lag, the demand is unknown, so assume that a saturated component needs twice its rate.
        2.0 * TARGET
    } else {
        1.0
    }
}

/// Returns the rows per second that pile up in front of each busy bolt.
///
/// Queues and network buffers can hold minutes of a slow bolt's work. While they fill, its sources show no lag.
pub(super) fn queue_growth(topology: &Checked, load: &Load, is_busy: &[bool]) -> Vec<f64> {
    let mut unreceived: Vec<_> = load.components.iter().map(|it| it.sent).collect();
    let edges = |index: usize| {
        let inputs = load.components[index].inputs.iter().enumerate();
        inputs.map(move |(input, rows)| (topology.source(index, input).component, rows))
    };
    (0..is_busy.len()).flat_map(edges).for_each(|(from, rows)| unreceived[from] -= rows);
    let growth = |index: usize| {
        let growth: f64 = edges(index).map(|(from, _)| unreceived[from].max(0.0)).sum();
        // Slots report at different times, so a small difference means nothing.
        if is_busy[index] && growth > load.components[index].rows * 0.05 { growth } else { 0.0 }
    };
    (0..is_busy.len()).map(growth).collect()
}

/// Returns the rows that a source sends for each row that its receivers take, if that shows that its queues are emptying.
pub(super) fn draining(topology: &Checked, load: &Load, source: usize) -> Option<f64> {
    let mut received = 0.0;
    for (index, component) in load.components.iter().enumerate() {
        let own = component.inputs.iter().enumerate().filter(|it| topology.source(index, it.0).component == source);
        received += own.map(|(_, rows)| rows).sum::<f64>();
    }

    let sent = load.components[source].sent;
    (sent > 0.0 && received > sent * 1.1).then(|| sent / received)
}

/// Returns the factor by which each component's rate must rise, given the factors of the sources. A bolt's factor is
/// the average over its input rows, raised by the growth of its queues.
pub(super) fn propagate(
    topology: &Checked,
    load: &Load,
    queue_growth: &[f64],
    of_source: impl Fn(usize) -> f64,
) -> Vec<f64> {
    let mut factors = vec![1.0; load.components.len()];
    for &index in topology.topological_order() {
        if topology.component(index).kind == Kind::Spout {
            factors[index] = of_source(index);
            continue;
        }
        let (mut wanted, mut received) = (0.0, 0.0);
        for (input, rows) in load.components[index].inputs.iter().enumerate() {
            if !topology.closes_cycle(index, input) {
                wanted += rows * factors[topology.source(index, input).component];
                received += rows;
            }
        }
        if received > 0.0 {
            factors[index] = wanted / received * (1.0 + queue_growth[index] / received);
        }
    }
    factors
}

/// Lowers each component's maximum speed-up to the lowest one downstream of it, because back-pressure would limit it to
/// that.
pub(super) fn pass_upstream(topology: &Checked, ceilings: &mut [f64]) {
    for &index in topology.topological_order().iter().rev() {
        for input in 0..topology.component(index).inputs.len() {
            let from = topology.source(index, input).component;
            ceilings[from] = ceilings[from].min(ceilings[index]);
        }
    }
}
