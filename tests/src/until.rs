//! Waits for a condition, with a deadline.

use std::fmt::Display;
use std::future::Future;
use std::time::{Duration, Instant};

/// The shortest interval between polls.
const PAUSE: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_millis(250);

/// Polls `look` until it succeeds, and returns its value.
///
/// # Panics
/// If it does not succeed within `limit`. The message has the condition and the last error.
pub async fn until<T, E: Display, F: Future<Output = Result<T, E>>>(
    what: &str,
    limit: Duration,
    look: impl FnMut() -> F,
) -> T {
    // Many checks start a process. Backing off keeps a long wait or a slow check from slowing down the cluster.
    poll(|waited, took| (waited / 10).max(took).clamp(PAUSE, MAX_BACKOFF), what, limit, look).await
}

/// Like `until`, but with a fixed interval between polls, for checks that are expensive.
///
/// # Panics
/// If the check does not succeed within `limit`.
pub async fn until_at<T, E: Display, F: Future<Output = Result<T, E>>>(
    pause: Duration,
    what: &str,
    limit: Duration,
    look: impl FnMut() -> F,
) -> T {
    poll(|_, _| pause, what, limit, look).await
}

/// `pause` gets the time since the first check, and the duration of the last one.
async fn poll<T, E: Display, F: Future<Output = Result<T, E>>>(
    pause: impl Fn(Duration, Duration) -> Duration,
    what: &str,
    limit: Duration,
    mut look: impl FnMut() -> F,
) -> T {
    let deadline = Instant::now() + limit;
    let mut last = "it was never looked at to the end".to_owned();
    loop {
        let attempt = Instant::now();
        let left = deadline.saturating_duration_since(attempt);
        match tokio::time::timeout(left, look()).await {
            Ok(Ok(found)) => return found,
            Ok(Err(error)) => last = error.to_string(),
            Err(_) => {}
        }
        assert!(Instant::now() < deadline, "not within {limit:?}: {what}; at last: {last}");
        tokio::time::sleep(pause(limit - left, attempt.elapsed())).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn it_returns_as_soon_as_there_is_an_answer() {
        let looks = Cell::new(0);
        let look = || async {
            looks.set(looks.get() + 1);
            if looks.get() == 3 { Ok(7) } else { Err("not yet") }
        };
        assert_eq!(until("seven", Duration::from_secs(60), look).await, 7);
    }

    #[tokio::test]
    #[should_panic(expected = "not within 50ms: a pig that flies; at last: it walks")]
    async fn a_timeout_names_the_condition_and_the_last_error() {
        until("a pig that flies", Duration::from_millis(50), || async { Err::<(), _>("it walks") }).await;
    }

    #[tokio::test]
    #[should_panic(expected = "not within 50ms")]
    async fn a_check_that_hangs_times_out() {
        until("an end", Duration::from_millis(50), std::future::pending::<Result<(), String>>).await;
    }
}
