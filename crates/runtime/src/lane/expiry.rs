//! Keeps stored state from expiring while a lane cannot get rows.

use squall_component::checkpoint::Outage;

use super::driver::{Head, Lane};
use crate::control::Phase;

/// Decides whether the clock of a lane's stored state runs.
#[derive(Default)]
pub(super) struct Expiry {
    /// `None` until the clocks are first set.
    is_paused: Option<bool>,
    /// The rows that the lane had taken when a partial outage began.
    rows_before: Option<u64>,
}

impl Expiry {
    /// Returns `true` if an outage may keep rows from a lane. A row since its start shows that a partial one does not.
    fn is_cut_off(&mut self, outage: Outage, rows: impl FnOnce() -> u64) -> bool {
        if outage != Outage::Partial {
            self.rows_before = None;
            return outage == Outage::Total;
        }

        let rows = rows();
        *self.rows_before.get_or_insert(rows) == rows
    }
}

impl<H: Head> Lane<H> {
    /// Pauses or resumes the clocks. Without checkpoints, tasks migrate without their clocks, so those must all follow
    /// the wall clock.
    pub(super) fn update_expiry(&mut self) {
        let progress = self.progress();
        let rows = || self.chain.nodes[0].metrics.tasks().iter().map(|task| task.executed).sum();
        let is_cut_off = progress.is_some_and(|it| self.expiry.is_cut_off(it.outage, rows));
        let is_paused = is_cut_off || progress.is_some_and(|it| it.paused || self.control.phase() < Phase::Active);
        if self.expiry.is_paused.replace(is_paused) == Some(is_paused) {
            return;
        }

        // A bolt that holds a row keeps its own lane from noticing the outage.
        let since = progress.and_then(|it| it.outage_since).filter(|_| is_cut_off);
        let time = self.chain.run.clock.now() - since.map_or_default(|since| since.elapsed());
        for cell in self.chain.nodes.iter_mut().flat_map(|node| &mut node.tasks) {
            cell.state.stored.set_paused(is_paused, time);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_ends_only_a_partial_outage() {
        let mut expiry = Expiry::default();
        for (outage, rows, expected) in [
            (Outage::None, 1, false),
            (Outage::Partial, 2, true),
            (Outage::Partial, 3, false),
            (Outage::Partial, 3, false),
            (Outage::Total, 4, true),
            (Outage::Partial, 5, true),
        ] {
            assert_eq!(expiry.is_cut_off(outage, || rows), expected, "{outage:?} {rows}");
        }
    }
}
