//! Lets a slow bolt work on all waiting rows at once.
//!
//! At a low input rate, each batch has one row, and a watermark follows every few. A lane that finished its rows after each
//! batch or watermark would never have more than those few in progress, however many wait in its inbox.
//!
//! A *sweep* therefore covers the rows that are queued when it begins. Only its latest watermark passes, at its end. That
//! changes no result, because a row is judged by the watermark of its own split. Other marks keep their places.

use squall_types::Mark;

/// The progress of a lane's current sweep.
#[derive(Debug, Default)]
pub(super) struct Gather {
    /// The most rows of a sweep. With 0, each batch is a sweep of its own.
    max_rows: u32,
    /// The rows of the sweep that are still in the inbox.
    rows_left: u32,
    held: Option<Mark>,
}

impl Gather {
    pub fn up_to(max_rows: u32) -> Self {
        Self { max_rows, ..Self::default() }
    }

    /// Records that the lane has taken a batch of `rows`. `queued_rows` includes them.
    pub fn take(&mut self, rows: u32, queued_rows: u32) {
        if self.rows_left == 0 {
            self.rows_left = queued_rows.min(self.max_rows);
        }
        self.rows_left = self.rows_left.saturating_sub(rows);
    }

    /// Returns `true` if more rows of the sweep wait in the inbox.
    pub fn has_more(&self) -> bool {
        self.rows_left > 0
    }

    fn continues_after(&self, mark: Option<Mark>) -> bool {
        self.has_more() && matches!(mark, None | Some(Mark::Watermark(_)))
    }

    /// Returns `true` if a mark may be due after the current batch, which ends with `mark`.
    pub fn is_at_mark(&self, mark: Option<Mark>) -> bool {
        !self.continues_after(mark) && (mark.is_some() || self.held.is_some())
    }

    /// Returns the marks to pass after a batch that ends with `own`. `merged` is the mark that all senders have then reached.
    pub fn finish(&mut self, own: Option<Mark>, merged: Option<Mark>) -> [Option<Mark>; 2] {
        if !matches!(merged, None | Some(Mark::Watermark(_))) {
            return [self.held.take(), merged];
        }

        self.held = merged.or(self.held);
        if self.continues_after(own) { [None, None] } else { [self.held.take(), None] }
    }
}

#[cfg(test)]
mod tests {
    use squall_types::Timestamp;

    use super::*;

    fn watermark(micros: i64) -> Option<Mark> {
        Some(Mark::Watermark(Timestamp::from_micros(micros)))
    }

    /// Takes batches of one row from an inbox that always has `queued_rows`. Returns each passed mark with its batch.
    fn passed(max_rows: u32, queued_rows: u32, marks: &[Option<Mark>]) -> Vec<(usize, Option<Mark>)> {
        let mut gather = Gather::up_to(max_rows);
        let mut passed = Vec::new();
        for (batch, mark) in marks.iter().enumerate() {
            gather.take(1, queued_rows);
            let is_at_mark = gather.is_at_mark(*mark);
            for mark in gather.finish(*mark, *mark).into_iter().flatten() {
                assert!(is_at_mark);
                passed.push((batch, Some(mark)));
            }
        }
        passed
    }

    #[test]
    fn a_watermark_waits_only_for_the_rows_that_were_queued() {
        let marks = [watermark(1), watermark(2), None, watermark(3), None, None];
        let expected = [(2, watermark(2)), (5, watermark(3))];
        assert_eq!(passed(u32::MAX, 3, &marks), expected);
        assert_eq!(passed(3, 1_000, &marks), expected);
        assert_eq!(passed(0, 1_000, &marks), [(0, watermark(1)), (1, watermark(2)), (3, watermark(3))]);
    }

    #[test]
    fn a_barrier_keeps_its_place_behind_the_watermark() {
        let barrier = Some(Mark::Barrier(7));
        assert_eq!(passed(u32::MAX, 10, &[watermark(1), barrier, None]), [(1, watermark(1)), (1, barrier)]);
    }
}
