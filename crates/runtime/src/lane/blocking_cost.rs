//! Measures a blocking bolt's cost per row from one flush to the next.
//!
//! Such a bolt may only collect rows in `execute`, and do its work in `flush`. A barrier waits for the collected rows and
//! for those in the inbox, so both are limited by this cost.

/// The most work in the inbox, and in the bolt. A call that takes less than this leaves room for a larger next batch.
const WORK_NS: u64 = 1_000_000_000;
/// However slow a bolt is, there is room for this many times the rows that it processes at once. The last calls before a
/// flush or a barrier leave some of its workers idle, so they must be a small share.
const MIN_WAVES: u64 = 6;
/// The assumed cost before the first flush. It is high, because a restored lane often starts with a backlog.
const FIRST_COST_NS: u32 = 10_000_000;

/// The cost per row of a lane's latest flushed rows.
pub(super) struct BlockingCost {
    pub row_ns: u32,
    rows_at_once: u64,
    unflushed_rows: u64,
    /// The lane's busy time at the latest flush.
    busy_ns: u64,
}

impl BlockingCost {
    pub fn new(rows_at_once: usize) -> Self {
        Self { row_ns: FIRST_COST_NS, rows_at_once: rows_at_once as u64, unflushed_rows: 0, busy_ns: 0 }
    }

    /// Returns the most work in the inbox, and in the bolt.
    pub fn work_ns(&self) -> u64 {
        let waves = if self.rows_at_once > 1 { MIN_WAVES } else { 0 };
        WORK_NS.max((waves * self.rows_at_once).saturating_mul(self.row_ns.into()))
    }

    /// Counts executed rows. Returns `true` if the bolt should be flushed.
    pub fn executed(&mut self, rows: u32) -> bool {
        self.unflushed_rows += u64::from(rows);
        self.unflushed_rows.saturating_mul(self.row_ns.into()) >= self.work_ns()
    }

    /// Returns `true` if the bolt has rows, but fewer than it can process at once.
    pub fn has_spare_capacity(&self) -> bool {
        (1..self.rows_at_once).contains(&self.unflushed_rows)
    }

    /// Records a flush. `busy_ns` is the lane's total busy time.
    pub fn flushed(&mut self, busy_ns: u64) {
        let spent_ns = busy_ns.saturating_sub(std::mem::replace(&mut self.busy_ns, busy_ns));
        if let Some(cost) = spent_ns.checked_div(std::mem::take(&mut self.unflushed_rows)) {
            self.row_ns = u32::try_from(cost).unwrap_or(u32::MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bolt_is_flushed_once_it_holds_a_second_of_work() {
        let mut cost = BlockingCost::new(1);
        assert!(!cost.executed(50));
        cost.flushed(WORK_NS / 2);
        assert_eq!([cost.executed(99), cost.executed(1)], [false, true]);

        cost.flushed(WORK_NS / 2 + 1_000);
        cost.flushed(9 * WORK_NS);
        assert_eq!(cost.row_ns, 10, "timers have changed the cost of rows");
    }

    #[test]
    fn a_slow_bolt_gets_enough_rows_for_its_concurrent_calls() {
        let mut cost = BlockingCost::new(100);
        assert!(!cost.has_spare_capacity());
        cost.executed(1);
        assert!(cost.has_spare_capacity());
        cost.flushed(3 * WORK_NS);
        assert_eq!([cost.executed(599), cost.executed(1)], [false, true]);
        assert!(!cost.has_spare_capacity());
    }
}
