//! The head of a lane whose first operator is a synchronous or blocking bolt.

use super::blocking_cost::BlockingCost;
use super::chain::Chain;
use super::driver::{Head, Lane, Prepared};
use super::gather::Gather;
use super::input::BatchInput;
use crate::control::Control;

/// A lane that waits for room on the disk checks for it at this interval.
const DISK_POLL_NS: u64 = 100_000_000;

/// Feeds batches from the inbox to the chain.
pub struct BoltHead {
    input: BatchInput,
    blocking: Option<BlockingCost>,
    gather: Gather,
}

impl BoltHead {
    /// Creates the head of a bolt whose cost is measured for each batch.
    pub fn new(input: BatchInput) -> Self {
        Self { input, blocking: None, gather: Gather::default() }
    }

    /// Creates the head of a blocking bolt in a topology with checkpoints.
    pub fn blocking(input: BatchInput) -> Self {
        let head = Self { blocking: Some(BlockingCost::new(1)), ..Self::new(input) };
        head.publish_blocking_cost();
        head
    }

    fn publish_blocking_cost(&self) {
        if let Some(cost) = &self.blocking {
            self.input.inbox.set_work_ns(cost.work_ns());
            self.input.inbox.set_row_cost_ns(cost.row_ns);
        }
    }

    /// Publishes the processing time per row, which determines the inbox's size and guides shuffle groupings.
    fn publish_cost(&self, chain: &Chain) {
        if let Some(ns) = chain.head_row_cost_ns().filter(|_| self.blocking.is_none()) {
            self.input.inbox.set_row_cost_ns(ns);
        }
    }
}

impl Head for BoltHead {
    async fn prepare(lane: &mut Lane<Self>) -> Prepared {
        if let Some(rows) = lane.chain.nodes[0].hints.first().and_then(|hints| hints.rows_at_once) {
            // The bound of the inbox limits a sweep.
            lane.head.gather = Gather::up_to(u32::MAX);
            lane.head.blocking = Some(BlockingCost::new(rows));
            lane.head.publish_blocking_cost();
        }
        Ok(())
    }

    async fn work(lane: &mut Lane<Self>) -> bool {
        // Without checkpoints, the spouts of other slots do not know of the full disk, so they need back-pressure.
        if lane.control.is_disk_full() && lane.chain.nodes[0].tasks.iter().any(|cell| cell.state.stored.is_backlogged())
        {
            let until_ns = lane.chain.now_ns() + DISK_POLL_NS;
            lane.back_off(until_ns).await;
            return true;
        }
        let Some(batch) = lane.head.input.take(&mut lane.chain) else { return false };
        lane.head.gather.take(batch.rows, lane.head.input.inbox.queued_rows());
        let must_flush = lane.head.blocking.as_mut().is_some_and(|cost| cost.executed(batch.rows));

        lane.chain.begin(batch);
        if lane.pump().await {
            lane.head.publish_cost(&lane.chain);
            if let Some(batch) = lane.chain.end() {
                let own = batch.mark;
                let merged = lane.head.input.finish(batch, &mut lane.chain, &lane.control, &lane.transfer.mailbox);
                for mark in lane.head.gather.finish(own, merged).into_iter().flatten() {
                    lane.pass_mark(mark).await;
                }
            }
            if must_flush && !lane.head.is_gathering() {
                lane.flush_bolts().await;
            }
        }
        true
    }

    async fn idle(lane: &mut Lane<Self>, deadline_ns: Option<u64>) {
        let deadline = deadline_ns.map(|ns| lane.chain.run.clock.instant(ns));
        lane.head.input.inbox.wait(deadline, true).await;
    }

    fn service(&mut self, chain: &Chain, _: &Control, _: u64) {
        self.publish_cost(chain);
    }

    fn is_gathering(&self) -> bool {
        self.gather.has_more()
    }

    fn has_spare_capacity(&self) -> bool {
        self.blocking.as_ref().is_some_and(BlockingCost::has_spare_capacity)
    }

    fn flushed(&mut self, chain: &Chain) {
        let Some(cost) = &mut self.blocking else { return };

        let busy = chain.nodes.iter().map(|node| node.metrics.tasks().iter().map(|task| task.busy_ns).sum::<u64>());
        cost.flushed(busy.sum());
        self.publish_blocking_cost();
    }

    async fn close(lane: &mut Lane<Self>) {
        lane.head.input.inbox.close();
    }
}
