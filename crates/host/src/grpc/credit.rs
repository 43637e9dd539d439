//! Limits the rows in a channel by the time that their lane needs for them.
//!
//! HTTP/2's window counts bytes. It can hold minutes of work for a slow bolt, and a barrier would wait behind all of it.

/// The work that all channels of a lane may hold together.
const WORK_NS: u64 = 500_000_000;
/// The least work for one channel. It covers a round trip, so the lane does not wait if only one sender is busy.
const MIN_WORK_NS: u64 = 2_000_000;
/// The least rows for all channels together.
const MIN_ROWS: u64 = 16;

/// A receiver's account of one channel. Counts are totals since the channel opened.
#[derive(Default)]
pub(super) struct Credit {
    pub delivered: u64,
    pub limit: u64,
}

impl Credit {
    /// Sets a new limit if the remaining credit is far from the window for this cost. Returns `true` if it has.
    ///
    /// Afterwards the limit exceeds the delivered rows, so a sender never waits on an empty channel.
    /// Each channel keeps at least one row, or senders that wait for a barrier's alignment could hold all credit.
    pub fn renew(&mut self, row_cost_ns: u32, senders: u32) -> bool {
        let senders = u64::from(senders.max(1));
        let work_ns = (WORK_NS / senders).max(MIN_WORK_NS);
        // While the cost is unknown, the window doubles as the lane takes rows.
        let rows = work_ns.checked_div(row_cost_ns.into()).unwrap_or(self.delivered);
        let window = rows.max(MIN_ROWS.div_ceil(senders));
        let is_due = !(window.div_ceil(2)..=window * 2).contains(&self.limit.saturating_sub(self.delivered));

        if is_due {
            self.limit = self.delivered + window;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credit_is_renewed_when_half_is_used_and_withdrawn_when_the_lane_slows() {
        let mut credit = Credit::default();
        let steps = [(0, 500_000), (400, 500_000), (600, 500_000), (600, u32::MAX), (9_000, u32::MAX)];

        let limits = steps.map(|(delivered, cost)| {
            credit.delivered = delivered;
            credit.renew(cost, 1).then_some(credit.limit)
        });
        assert_eq!(limits, [Some(1_000), None, Some(1_600), Some(616), Some(9_016)]);
    }

    #[test]
    fn senders_share_one_budget_and_each_keeps_a_row() {
        let window = |cost, senders| {
            let mut credit = Credit { delivered: 7, limit: 7 };
            assert!(credit.renew(cost, senders));
            credit.limit - 7
        };

        assert_eq!([1, 10, 100, 10_000].map(|senders| window(1_000_000, senders)), [500, 50, 5, 2]);
        assert_eq!([1, 4, 100].map(|senders| window(u32::MAX, senders)), [16, 4, 1]);
        assert_eq!(window(0, 100), 7, "an unknown cost allows as many rows as the lane has taken");
    }
}
