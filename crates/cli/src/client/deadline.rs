//! Tracks a request's deadline, extending it while a transfer makes progress.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// Time allowed for masters to replicate an uploaded package. The client sees no progress during replication.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(60);

/// A request's deadline. Newly transferred bytes extend it; retransmitted bytes do not.
#[derive(Clone, Debug)]
pub struct Deadline {
    reached: watch::Sender<Reached>,
    /// Whether the call is a transfer.
    moves: bool,
}

#[derive(Clone, Copy, Debug)]
struct Reached {
    at: Instant,
    most: u64,
    /// The size of the transfer, if known.
    total_bytes: Option<u64>,
    /// Whether all bytes are sent, and only replication remains.
    is_replicating: bool,
}

impl Deadline {
    /// Starts the deadline of a transfer of `total_bytes` bytes, if the size is known.
    pub fn new(total_bytes: Option<u64>) -> Self {
        let reached = Reached { at: Instant::now(), most: 0, total_bytes, is_replicating: false };
        Self { reached: watch::Sender::new(reached), moves: true }
    }

    /// Starts the fixed deadline of an ordinary request.
    pub fn short() -> Self {
        Self { moves: false, ..Self::new(None) }
    }

    /// Records that the transfer has reached `offset`.
    pub fn reached(&self, offset: u64) {
        self.reached.send_modify(|reached| {
            if offset > reached.most {
                (reached.at, reached.most) = (Instant::now(), offset);
            }
            reached.is_replicating = reached.total_bytes == Some(offset);
        });
    }

    /// Records a failed attempt, after which the sent bytes may not have arrived.
    pub fn broke(&self) {
        self.reached.send_modify(|reached| reached.is_replicating = false);
    }

    /// Returns the time that a master has to answer, or `None` for a transfer.
    pub fn answered_within(&self, limit: Duration) -> Option<Duration> {
        (!self.moves).then(|| self.left(limit))
    }

    /// Returns the remaining time, counting `limit` from the last progress.
    pub fn left(&self, limit: Duration) -> Duration {
        let Reached { at, is_replicating, .. } = *self.reached.borrow();
        let limit = if is_replicating { limit.max(REPLICATION_TIMEOUT) } else { limit };
        limit.saturating_sub(at.elapsed())
    }

    /// Waits until the deadline has passed.
    pub async fn over(&self, limit: Duration) {
        loop {
            let left = self.left(limit);
            if left.is_zero() {
                return;
            }
            tokio::time::sleep(left).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn only_new_bytes_extend_the_deadline() {
        let deadline = Deadline::new(Some(9));
        tokio::time::advance(Duration::from_secs(8)).await;
        assert_eq!(deadline.left(LIMIT), Duration::from_secs(2));
        deadline.reached(5);
        assert_eq!(deadline.left(LIMIT), LIMIT);
        tokio::time::advance(Duration::from_secs(8)).await;
        deadline.reached(5);
        assert_eq!(deadline.left(LIMIT), Duration::from_secs(2));
        let begun = Instant::now();
        deadline.over(LIMIT).await;
        assert_eq!(begun.elapsed(), Duration::from_secs(2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_complete_upload_gets_time_for_replication() {
        let deadline = Deadline::new(Some(9));
        deadline.reached(9);
        assert_eq!(deadline.left(LIMIT), REPLICATION_TIMEOUT);
        assert_eq!(deadline.left(REPLICATION_TIMEOUT * 2), REPLICATION_TIMEOUT * 2);
        deadline.broke();
        assert_eq!(deadline.left(LIMIT), LIMIT);
        let empty = Deadline::new(Some(0));
        assert_eq!((empty.left(LIMIT), empty.answered_within(LIMIT)), (LIMIT, None));
        assert_eq!(Deadline::short().answered_within(LIMIT), Some(LIMIT));
    }
}
