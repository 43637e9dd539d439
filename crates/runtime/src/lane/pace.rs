//! Makes a source's batches small while a receiver is slow.
//!
//! Every queue accepts one batch from each sender, whatever its size. Full batches in all queues before a slow bolt
//! would delay a barrier by minutes.

use squall_component::output::BATCH;

use super::chain::Chain;

/// The work that one call of each task of a source gives its receivers, in total.
const WORK_NS: u32 = 100_000_000;
/// The least rows for those calls. Smaller calls would slow a source of which a filter drops most rows.
const MIN_ROWS: usize = 32;

/// Returns the rows for the next call, or `None` if all receivers are fast enough for full batches.
pub(super) fn of_chain(chain: &Chain) -> Option<usize> {
    let edges = chain.nodes.iter().flat_map(|node| &node.outputs.streams).flat_map(|stream| &stream.edges);
    let paces = edges.filter_map(|edge| {
        let senders = edge.targets.iter().map(|target| target.inbox.senders()).max()?;
        of_costs(edge.targets.iter().map(|target| target.inbox.sender_cost_ns()), senders)
    });
    paces.min()
}

/// Does the same for the lanes of one receiver. A cost of 0 is unknown.
fn of_costs(row_costs_ns: impl Iterator<Item = u32>, senders: u32) -> Option<usize> {
    // Each of many receivers may have time for less than one row of this sender.
    let shares = row_costs_ns.filter(|cost| *cost > 0).map(|cost| f64::from(WORK_NS) / f64::from(cost));
    let rows = shares.reduce(|sum, share| sum + share)? as usize;

    (rows < BATCH).then_some(rows.max(MIN_ROWS.div_ceil(senders as usize)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_receivers_that_are_known_to_be_slow_set_a_pace() {
        let costs = [[0, 0], [1_000, u32::MAX], [1_000_000, 2_000_000], [0, u32::MAX]];
        assert_eq!(costs.map(|costs| of_costs(costs.into_iter(), 1)), [None, None, Some(150), Some(MIN_ROWS)]);
        assert_eq!([16, 100].map(|senders| of_costs([u32::MAX].into_iter(), senders)), [Some(2), Some(1)]);
    }
}
