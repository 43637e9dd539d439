//! Finds the component that limits a topology's throughput.

use crate::rates::{Component, Topology};

/// A queue is congested if this many senders wait for it on average, or if it is filled to `FULL`.
const WAITING: f64 = 0.1;
const FULL: f64 = 0.8;
/// A component that is blocked for this share of its time is not the bottleneck: it only passes on back-pressure from
/// downstream.
const BLOCKED: f64 = 0.5;
/// A component that is busy for this share of its time cannot go faster.
const SATURATED: f64 = 0.9;

/// Returns the bolt that limits throughput, or `None` if the topology keeps up with its input.
///
/// Back-pressure spreads upstream, so its cause is the last bolt with a congested queue, or a busier bolt that is
/// chained to that one. If no queue is congested, the limit on pending roots may be keeping the queues short, so a
/// saturated bolt still counts.
pub fn bottleneck(topology: &Topology) -> Option<&Component> {
    let bolts = || topology.components.iter().filter(|it| !it.is_spout);
    let Some(head) = bolts().rfind(|it| is_congested(it) && it.blocked < BLOCKED) else {
        return bolts().filter(|it| it.busy >= SATURATED).max_by(|a, b| a.busy.total_cmp(&b.busy));
    };
    let mut chain = vec![head];
    for bolt in bolts().filter(|it| it.queue.bound == 0) {
        if topology.edges.iter().any(|edge| edge.to == bolt.id && chain.iter().any(|it| it.id == edge.from)) {
            chain.push(bolt);
        }
    }
    let load = |it: &Component| it.busy * it.tasks as f64;
    chain.into_iter().rev().max_by(|a, b| load(a).total_cmp(&load(b)))
}

fn is_congested(component: &Component) -> bool {
    let queue = component.queue;
    queue.bound > 0 && (queue.waiting >= WAITING || queue.rows as f64 >= FULL * queue.bound as f64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rates::{Edge, Queue};

    /// Returns the position of the bottleneck in a line of bolts, given as (busy, blocked, queued rows, queue bound).
    fn find(bolts: &[(f64, f64, u64, u64)]) -> Option<usize> {
        let spout = Component { id: "0".to_owned(), is_spout: true, busy: 1.0, ..Component::default() };
        let mut topology = Topology { components: vec![spout], ..Topology::default() };
        for (index, &(busy, blocked, rows, bound)) in bolts.iter().enumerate() {
            let (id, queue) = ((index + 1).to_string(), Queue { rows, bound, waiting: 0.0 });
            topology.edges.push(Edge { from: index.to_string(), to: id.clone(), ..Edge::default() });
            topology.components.push(Component { id, tasks: 1, busy, blocked, queue, ..Component::default() });
        }
        bottleneck(&topology).map(|it| it.id.parse().unwrap())
    }

    #[test]
    fn a_topology_that_keeps_up_has_none() {
        assert_eq!(find(&[(0.5, 0.0, 10, 100), (0.2, 0.0, 0, 0)]), None);
    }

    #[test]
    fn back_pressure_is_traced_to_its_cause() {
        assert_eq!(find(&[(0.1, 0.9, 100, 100), (0.6, 0.0, 95, 100), (0.7, 0.0, 1, 100)]), Some(2));
        assert_eq!(find(&[(0.1, 0.0, 100, 100), (0.1, 0.0, 0, 0), (0.7, 0.0, 0, 0)]), Some(3));
    }

    #[test]
    fn a_saturated_bolt_is_detected_without_congestion() {
        assert_eq!(find(&[(0.3, 0.0, 0, 100), (0.97, 0.0, 20, 100)]), Some(2));
    }
}
