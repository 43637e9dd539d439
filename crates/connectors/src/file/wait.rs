//! Decides when a followed file has had enough time to complete its header or its last record.

use std::time::{Duration, Instant};

/// A file has stopped growing once its length has not changed for this long.
const QUIET: Duration = Duration::from_secs(5);
/// The longest wait for a header, or for the first bytes that show the layout, even if the file keeps growing.
const MAX_FOR_LAYOUT: Duration = Duration::from_secs(30);
/// The longest wait for the end of a record.
const MAX_FOR_RECORD: Duration = Duration::from_secs(600);
/// A program that buffers its output writes multiples of this size, and so pauses in the middle of records.
const BLOCK: u64 = 4_096;

/// The state of a file whose reader waits for more input.
#[derive(Clone, Copy)]
pub(super) struct Unfinished {
    pub length: u64,
    /// The time since the file last changed, by the storage's clock.
    pub age: Duration,
    pub has_layout: bool,
}

/// The wait for the rest of one header or record.
#[derive(Clone, Copy)]
pub(super) struct Wait {
    file: Unfinished,
    began_at: Instant,
    grown_at: Instant,
}

impl Wait {
    /// Continues the wait `before`, or begins one.
    pub fn after(before: Option<Self>, file: Unfinished, now: Instant) -> Self {
        match before {
            Some(before) if before.file.length == file.length => Self { file, ..before },
            Some(before) => Self { file, grown_at: now, ..before },
            None => Self { file, began_at: now, grown_at: now },
        }
    }

    /// Returns `true` if the file must be read as it is.
    pub fn is_over(&self, now: Instant) -> bool {
        let Unfinished { length, age, has_layout } = self.file;
        let limit = if has_layout { MAX_FOR_RECORD } else { MAX_FOR_LAYOUT };
        let is_buffered = has_layout && length.is_multiple_of(BLOCK);
        let is_quiet = now.duration_since(self.grown_at) >= QUIET;

        // The storage's clock may differ from this machine's, so only a great age counts.
        age >= MAX_FOR_RECORD || now.duration_since(self.began_at) >= limit || (is_quiet && !is_buffered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the second at which the wait ends for a file that grows by `growth` bytes each second.
    fn end_of_wait(mut file: Unfinished, growth: u64) -> u64 {
        let start = Instant::now();
        let mut wait = None;
        let is_over = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            let next = Wait::after(wait, file, now);
            wait = Some(next);
            file.length += growth;
            next.is_over(now)
        };
        (0..1_000).find(is_over).unwrap()
    }

    #[test]
    fn every_wait_ends() {
        let record = Unfinished { length: 10, age: Duration::ZERO, has_layout: true };
        let header = Unfinished { has_layout: false, ..record };

        assert_eq!(end_of_wait(record, 0), 5);
        assert_eq!(end_of_wait(record, 1), 600);
        assert_eq!(end_of_wait(Unfinished { length: 8_192, ..record }, 0), 600);
        assert_eq!(end_of_wait(Unfinished { age: Duration::from_secs(600), ..record }, 0), 0);
        assert_eq!(end_of_wait(Unfinished { length: 8_192, ..header }, 0), 5);
        assert_eq!(end_of_wait(header, 1), 30);
    }
}
