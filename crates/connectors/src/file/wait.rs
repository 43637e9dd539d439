//! Decides when a followed file has had enough time to complete its header or its last record.

use std::fs::Metadata;
use std::time::{Duration, Instant};

use squall::{Clock, Timestamp};
use squall_formats::{ReadError, Reader, Step};

use super::listing;

/// A file has stopped growing once its length has not changed for this long.
const QUIET: Duration = Duration::from_secs(5);
/// The longest wait for a header, or for the first bytes that show the layout, even if the file keeps growing.
const MAX_FOR_LAYOUT: Duration = Duration::from_secs(30);
/// The longest wait for the end of a record, unless the file [is being written](Unfinished::is_being_written).
const MAX_FOR_RECORD: Duration = Duration::from_secs(600);
/// A program that buffers its output writes multiples of this size, and so pauses in the middle of records.
const BLOCK: u64 = 4_096;
/// A file that gets its content within this time of being empty was delivered whole.
const DELIVERY: Duration = Duration::from_millis(250);

/// The size of a file at one moment.
#[derive(Clone, Copy)]
pub(super) struct Extent {
    pub length: u64,
    /// The time of the last change, by the storage's clock.
    pub changed_at: Timestamp,
}

impl Extent {
    pub fn of(metadata: &Metadata) -> Self {
        Self { length: metadata.len(), changed_at: Timestamp::from_micros(listing::arrived(metadata)) }
    }

    /// Returns `true` if a writer has appended to the file since the source `first` saw it.
    pub fn has_grown_since(self, first: Self) -> bool {
        self.length > first.length && (first.length > 0 || self.changed_at.since(first.changed_at) >= DELIVERY)
    }
}

/// The state of a file whose reader waits for more input.
#[derive(Clone, Copy)]
struct Unfinished {
    length: u64,
    /// The time since the file last changed, by the storage's clock.
    age: Duration,
    has_layout: bool,
    /// Whether the file has grown while it was followed, and stops inside a record. No pause shows that such a record
    /// is complete.
    is_being_written: bool,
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
    fn after(before: Option<Self>, file: Unfinished, now: Instant) -> Self {
        match before {
            Some(before) if before.file.length == file.length => Self { file, ..before },
            Some(before) => Self { file, grown_at: now, ..before },
            None => Self { file, began_at: now, grown_at: now },
        }
    }

    /// Returns `true` if only more input or a rotation ends the wait.
    pub fn is_unlimited(&self) -> bool {
        self.file.is_being_written
    }

    /// Returns `true` if the wait has lasted longer than a writer usually pauses.
    pub fn is_long(&self, now: Instant) -> bool {
        now.duration_since(self.began_at) >= MAX_FOR_RECORD
    }

    /// Returns `true` if the file must be read as it is.
    pub fn is_over(&self, now: Instant) -> bool {
        if self.is_unlimited() {
            return false;
        }

        let Unfinished { length, age, has_layout, .. } = self.file;
        let limit = if has_layout { MAX_FOR_RECORD } else { MAX_FOR_LAYOUT };
        let is_buffered = has_layout && length.is_multiple_of(BLOCK);
        let is_quiet = now.duration_since(self.grown_at) >= QUIET;

        // The storage's clock may differ from this machine's, so only a great age counts.
        age >= MAX_FOR_RECORD || now.duration_since(self.began_at) >= limit || (is_quiet && !is_buffered)
    }
}

/// Reads the next chunk of a file that may grow. An unfinished header or record is read as it is once `wait` is over.
pub(super) fn follow(
    reader: &mut Reader,
    wait: &mut Option<Wait>,
    extent: Extent,
    has_grown: bool,
) -> Result<Step, ReadError> {
    let step = reader.next(true)?;
    if matches!(step, Step::Chunk(_)) || !reader.is_waiting() {
        *wait = None;
        return Ok(step);
    }

    let now = Instant::now();
    let file = Unfinished {
        length: extent.length,
        age: Clock::system().now().since(extent.changed_at),
        has_layout: reader.has_layout(),
        is_being_written: has_grown && reader.is_inside_record(),
    };
    let current = *wait.insert(Wait::after(*wait, file, now));

    // A stray quote must not hold back the later lines for ever.
    if current.is_unlimited() && current.is_long(now) && reader.give_up_quote() {
        *wait = None;
        return reader.next(true);
    }
    if !current.is_over(now) {
        return Ok(step);
    }

    // After an error the wait stays over, so that the next attempt does not withdraw the report.
    let step = reader.next(false)?;
    *wait = None;
    Ok(step)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: Unfinished =
        Unfinished { length: 10, age: Duration::ZERO, has_layout: true, is_being_written: false };
    const HEADER: Unfinished = Unfinished { has_layout: false, ..RECORD };

    /// Returns the second at which the wait ends for a file that grows by `growth` bytes each second.
    fn end_of_wait(mut file: Unfinished, growth: u64) -> Option<u64> {
        let start = Instant::now();
        let mut wait = None;
        let is_over = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            let next = Wait::after(wait, file, now);
            wait = Some(next);
            file.length += growth;
            next.is_over(now)
        };
        (0..100_000).find(is_over)
    }

    #[test]
    fn the_wait_ends_for_a_file_that_is_not_being_written() {
        assert_eq!(end_of_wait(RECORD, 0), Some(5));
        assert_eq!(end_of_wait(RECORD, 1), Some(600));
        assert_eq!(end_of_wait(Unfinished { length: 8_192, ..RECORD }, 0), Some(600));
        assert_eq!(end_of_wait(Unfinished { age: Duration::from_secs(600), ..RECORD }, 0), Some(0));
        assert_eq!(end_of_wait(Unfinished { length: 8_192, ..HEADER }, 0), Some(5));
        assert_eq!(end_of_wait(HEADER, 1), Some(30));
    }

    #[test]
    fn no_pause_ends_the_wait_for_a_file_that_is_being_written() {
        for file in [RECORD, HEADER, Unfinished { age: Duration::from_secs(3_600), ..RECORD }] {
            assert_eq!(end_of_wait(Unfinished { is_being_written: true, ..file }, 0), None);
        }
    }

    #[test]
    fn a_file_that_is_filled_at_once_has_not_grown() {
        let extent = |length, millis: i64| Extent { length, changed_at: Timestamp::from_micros(millis * 1_000) };

        assert!(!extent(9, 1).has_grown_since(extent(0, 0)));
        assert!(!extent(9, 9_000).has_grown_since(extent(9, 0)));
        assert!(extent(9, 9_000).has_grown_since(extent(0, 0)));
        assert!(extent(9, 1).has_grown_since(extent(5, 0)));
    }
}
