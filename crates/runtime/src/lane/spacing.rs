//! Spaces the flushes of a bolt that combines rows.
//!
//! A lane that is faster than its input goes idle after every batch. If that always flushed the bolt, it would combine
//! only the rows of one batch.

use squall_types::Mark;

/// The least time between two flushes that an idle lane causes.
const INTERVAL_NS: u64 = 10_000_000;

/// The flush schedule of one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spacing {
    /// Whether the rows may stay in the bolt while a watermark passes.
    spans_watermarks: bool,
    has_rows: bool,
    earliest_ns: u64,
}

impl Spacing {
    pub fn new(spans_watermarks: bool) -> Self {
        Self { spans_watermarks, has_rows: false, earliest_ns: 0 }
    }

    /// Records that the node has received rows.
    pub fn receive(&mut self) {
        self.has_rows = true;
    }

    /// Records a flush. One without rows delays nothing, so rare rows never wait.
    pub fn flush(&mut self, now_ns: u64) {
        if std::mem::take(&mut self.has_rows) {
            self.earliest_ns = now_ns + INTERVAL_NS;
        }
    }

    /// Returns the time at which the node's rows must be flushed, if it has any.
    pub fn due_ns(self) -> Option<u64> {
        self.has_rows.then_some(self.earliest_ns)
    }

    /// Returns `true` if an idle lane skips the flush.
    pub fn waits(self, now_ns: u64) -> bool {
        self.due_ns().is_some_and(|due_ns| now_ns < due_ns)
    }

    /// Returns `true` if the lane skips the flush before a mark.
    pub fn waits_during(self, mark: Mark, now_ns: u64) -> bool {
        self.spans_watermarks && matches!(mark, Mark::Watermark(_)) && self.waits(now_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rows_that_closely_follow_other_rows_wait() {
        let mut spacing = Spacing::new(false);
        spacing.flush(5);
        assert_eq!(spacing.due_ns(), None);
        spacing.receive();
        assert_eq!(spacing.due_ns(), Some(0));
        spacing.flush(7);
        assert_eq!(spacing.due_ns(), None);
        spacing.receive();
        assert_eq!(spacing.due_ns(), Some(7 + INTERVAL_NS));
        assert_eq!([6, 7].map(|past| spacing.waits(INTERVAL_NS + past)), [true, false]);
    }

    #[test]
    fn only_a_watermark_can_pass_waiting_rows() {
        let at = squall_types::Timestamp::from_micros(1);
        for spans_watermarks in [false, true] {
            let mut spacing = Spacing::new(spans_watermarks);
            spacing.receive();
            spacing.flush(0);
            spacing.receive();
            let marks = [Mark::Watermark(at), Mark::Idle(Some(at)), Mark::Barrier(1), Mark::Ended(1)];
            assert_eq!(marks.map(|mark| spacing.waits_during(mark, 1)), [spans_watermarks, false, false, false]);
        }
    }
}
