//! Limits the time for which a request makes no progress, so that a large body can cross a slow link.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The bytes that count as one step of progress.
const PIECE: usize = 8 << 10;
/// The most that the wait for an answer is extended, as a multiple of the time limit.
const MAX_PATIENCE: u32 = 32;

/// The time at which the connection last took a piece of a body, and the number of bytes that are left.
#[derive(Clone)]
pub(super) struct Progress(watch::Receiver<(Instant, usize)>);

impl Progress {
    /// Returns the number of bytes that no connection has taken yet.
    pub fn left(&self) -> usize {
        self.0.borrow().1
    }
}

/// Returns the pieces of a body, and their progress.
pub(super) fn track(body: Bytes) -> (impl Stream<Item = Result<Bytes, Infallible>>, Progress) {
    let (sender, receiver) = watch::channel((Instant::now(), body.len()));
    let pieces = stream::iter((0..body.len()).step_by(PIECE)).map(move |start| {
        let end = body.len().min(start + PIECE);
        sender.send_replace((Instant::now(), body.len() - end));
        Ok(body.slice(start..end))
    });
    (pieces, Progress(receiver))
}

/// The time limit of an endpoint's requests.
///
/// The operating system and proxies buffer megabytes, and their progress is invisible. The wait after the last piece of
/// a large body therefore doubles each time it runs out, and then follows the time that answers take.
pub(super) struct Limit {
    pub timeout: Duration,
    patience: Duration,
}

impl Limit {
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, patience: timeout }
    }

    /// Awaits the response to a body of `size` bytes. The error is the time for which it made no progress.
    ///
    /// Calls `on_stall` with that time whenever half of the limit has passed.
    pub async fn run<T>(
        &mut self,
        size: usize,
        Progress(progress): Progress,
        response: impl Future<Output = T>,
        on_stall: impl Fn(Duration),
    ) -> Result<T, Duration> {
        let mut response = std::pin::pin!(response);
        let longest = self.timeout * MAX_PATIENCE;
        loop {
            let (since, left) = *progress.borrow();
            let is_buffered = left == 0 && size > PIECE;
            let wait = if is_buffered { self.patience } else { self.timeout };
            let expired = async {
                sleep_until(since + wait / 2).await;
                if *progress.borrow() == (since, left) {
                    on_stall(wait / 2);
                    sleep_until(since + wait).await;
                }
            };
            tokio::select! {
                biased;
                response = &mut response => {
                    let (since, left) = *progress.borrow();
                    if left == 0 && size > PIECE {
                        // The wait shrinks slowly, because the next body may be larger than this one.
                        self.patience = (since.elapsed() * 2).max(self.patience * 7 / 8).clamp(self.timeout, longest);
                    }
                    return Ok(response);
                }
                () = expired => {}
            }
            if *progress.borrow() == (since, left) {
                if is_buffered {
                    self.patience = (wait * 2).min(longest);
                }
                return Err(wait);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// Sends `size` bytes over a link that takes one piece per `interval`, and answers `delay` after the last.
    async fn send(limit: &mut Limit, size: usize, interval: u64, delay: u64) -> Result<usize, u64> {
        let (pieces, progress) = track(vec![0; size].into());
        let link = async {
            let mut pieces = std::pin::pin!(pieces);
            let mut received = 0;
            while received < size {
                sleep(Duration::from_secs(interval)).await;
                received += pieces.next().await.unwrap().unwrap().len();
            }
            sleep(Duration::from_secs(delay)).await;
            received
        };
        limit.run(size, progress, link, drop).await.map_err(|wait| wait.as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_upload_finishes_and_a_stalled_one_fails() {
        let limit = &mut Limit::new(TIMEOUT);
        assert_eq!(send(limit, 1 << 20, 20, 1).await, Ok(1 << 20));
        assert_eq!(send(limit, 1 << 20, 40, 1).await, Err(30));
        assert_eq!([send(limit, 100, 0, 40).await, send(limit, 100, 0, 40).await], [Err(30); 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_drains_slowly_from_buffers_gets_more_time() {
        let limit = &mut Limit::new(TIMEOUT);
        for expected in [Err(30), Err(60), Ok(1 << 20), Ok(1 << 20)] {
            assert_eq!(send(limit, 1 << 20, 0, 100).await, expected);
        }
    }
}
