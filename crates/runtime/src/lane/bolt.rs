//! The head of a lane whose first operator is a synchronous or blocking bolt.

use super::chain::Chain;
use super::driver::{Head, Lane};
use super::input::BatchInput;
use crate::control::Control;

/// A lane that waits for room on the disk checks for it at this interval.
const DISK_POLL_NS: u64 = 100_000_000;

/// Feeds batches from the inbox to the chain.
pub struct BoltHead(pub BatchInput);

impl BoltHead {
    /// Publishes the processing time per row, which determines the inbox's size and guides shuffle groupings.
    fn publish_cost(&self, chain: &Chain) {
        if let Some(ns) = chain.head_row_cost_ns() {
            self.0.inbox.set_row_cost_ns(ns);
        }
    }
}

impl Head for BoltHead {
    async fn work(lane: &mut Lane<Self>) -> bool {
        // Without checkpoints, the spouts of other slots do not know of the full disk, so they need back-pressure.
        if lane.control.is_disk_full() && lane.chain.nodes[0].tasks.iter().any(|cell| cell.state.stored.is_backlogged())
        {
            let until_ns = lane.chain.now_ns() + DISK_POLL_NS;
            lane.back_off(until_ns).await;
            return true;
        }
        let Some(batch) = lane.head.0.take(&mut lane.chain) else { return false };
        lane.chain.begin(batch);
        if lane.pump().await {
            lane.head.publish_cost(&lane.chain);
            if let Some(batch) = lane.chain.end()
                && let Some(mark) = lane.head.0.finish(batch, &mut lane.chain, &lane.control, &lane.transfer.mailbox)
            {
                lane.pass_mark(mark).await;
            }
        }
        true
    }

    async fn idle(lane: &mut Lane<Self>, deadline_ns: Option<u64>) {
        let deadline = deadline_ns.map(|ns| lane.chain.run.clock.instant(ns));
        lane.head.0.inbox.wait(deadline, true).await;
    }

    fn service(&mut self, chain: &Chain, _: &Control, _: u64) {
        self.publish_cost(chain);
    }

    async fn close(lane: &mut Lane<Self>) {
        lane.head.0.inbox.close();
    }
}
