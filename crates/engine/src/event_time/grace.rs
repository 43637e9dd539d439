//! The time that a paused split or sender gets to resume.

use std::time::Duration;

/// A period that begins when another split or sender continues. The watermark waits until it is over.
///
/// If all producers pause together, none begins, so the oldest loses no rows however long the pause is.
#[derive(Clone, Copy, Debug, Default)]
pub struct Grace {
    began_ns: Option<u64>,
}

impl Grace {
    /// Begins the period, unless it has already begun.
    pub fn begin(&mut self, now_ns: u64) {
        self.began_ns.get_or_insert(now_ns);
    }

    /// Returns `true` if the period began at least `length` ago.
    pub fn is_over(self, length: Duration, now_ns: u64) -> bool {
        self.began_ns.is_some_and(|began_ns| Duration::from_nanos(now_ns.saturating_sub(began_ns)) >= length)
    }
}
