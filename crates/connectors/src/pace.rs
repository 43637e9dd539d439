//! Sizes the parts in which a sink sends a batch.
//!
//! Requests and transactions have time limits. Parts that shrink to fit a slow link or a quota keep a batch of any size
//! moving within those limits.

use std::time::Duration;

use squall::Value;

const FIRST_BYTES: usize = 16 << 10;
const MAX_BYTES: usize = 16 << 20;

/// The size of the next part, in bytes of rows in memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    bytes: usize,
    /// The time that a part should take at most.
    target: Duration,
}

fn size(row: &[Value]) -> usize {
    row.iter().map(|value| size_of::<Value>() + value.heap_bytes()).sum()
}

impl Pace {
    pub(crate) fn new(target: Duration) -> Self {
        Self { bytes: FIRST_BYTES, target }
    }

    /// Returns the number of rows and the size of the next part. It has at least one row, unless `rows` has none.
    pub(crate) fn next_part<'a>(&self, rows: impl IntoIterator<Item = &'a [Value]>) -> (usize, usize) {
        let (mut count, mut bytes) = (0, 0);
        for size in rows.into_iter().map(size) {
            if count > 0 && bytes + size > self.bytes {
                break;
            }
            (count, bytes) = (count + 1, bytes + size);
        }
        (count, bytes)
    }

    /// Records the time that a part of this size took.
    pub(crate) fn record(&mut self, bytes: usize, took: Duration) {
        self.bytes = if took > self.target { bytes / 2 } else { self.bytes.max(bytes * 2).min(MAX_BYTES) };
    }

    /// Limits the next part to one row.
    #[cfg_attr(
        not(any(feature = "mqtt", feature = "nats", feature = "redis")),
        allow(dead_code, reason = "Kafka does not use it")
    )]
    pub(crate) fn restart(&mut self) {
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_settle_at_what_the_link_carries_in_the_target_time() {
        let row = [Value::Str("x".repeat(1_000).into())];
        for bytes_per_second in [100.0, 20e3, 500e3] {
            let mut pace = Pace::new(Duration::from_secs(2));
            let mut send = || {
                let (count, bytes) = pace.next_part(std::iter::repeat_n(&row[..], 5_000));
                let seconds = bytes as f64 / bytes_per_second;
                pace.record(bytes, Duration::from_secs_f64(seconds));
                (count, seconds)
            };
            for (count, seconds) in std::iter::repeat_with(&mut send).skip(10).take(10) {
                assert!(count == 1 && seconds > 2.0 || (0.9..=4.0).contains(&seconds), "{count} rows in {seconds} s");
            }
        }
    }
}
