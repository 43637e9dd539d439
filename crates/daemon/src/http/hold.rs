//! Lets authenticated requests keep their connection open beyond the server's usual limits.

use std::time::Duration;

use tokio::sync::watch;

/// Counts the [`Hold`]s on one connection. It is added to the extensions of each request to the application.
#[derive(Clone, Debug, Default)]
pub struct Holds(watch::Sender<usize>);

/// Exempts a connection from its time limit and from eviction until dropped.
#[derive(Debug)]
pub struct Hold(Holds);

impl Holds {
    /// Keeps the connection open until the returned guard is dropped. Call this only for an authenticated client, and
    /// limit the number of long-lived guards.
    pub fn hold(&self) -> Hold {
        self.0.send_modify(|count| *count += 1);
        Hold(self.clone())
    }

    pub(super) fn is_held(&self) -> bool {
        *self.0.borrow() > 0
    }

    /// Returns once the connection has had no hold for `limit`.
    pub(super) async fn unheld_for(&self, limit: Duration) {
        let mut count = self.0.subscribe();
        while tokio::time::timeout(limit, count.changed()).await.is_ok() || self.is_held() {}
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.0.send_modify(|count| *count -= 1);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_time_limit_starts_when_the_last_hold_ends() {
        let (holds, limit) = (Holds::default(), Duration::from_secs(30));
        let hold = holds.hold();
        let mut expired = std::pin::pin!(holds.unheld_for(limit));
        assert!(timeout(Duration::from_secs(100), &mut expired).await.is_err());
        drop(hold);
        let released = Instant::now();
        expired.await;
        assert_eq!(released.elapsed(), limit);
    }
}
