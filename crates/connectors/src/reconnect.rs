//! The loop in which a source replaces its connection.

use std::ops::ControlFlow;
use std::time::Duration;

use squall::HealthReporter;
use tokio::time::{Instant, sleep};

use crate::backoff::jittered;

const FIRST_DELAY: Duration = Duration::from_millis(100);

/// The end of a connection, or a failed attempt to open one.
pub(crate) struct Failure {
    pub message: String,
    /// Whether the configuration is wrong. That ends a local run, while a cluster retries until it is fixed.
    pub is_fatal: bool,
    /// Whether the connection has delivered messages.
    pub has_worked: bool,
    /// The least time before the next attempt.
    pub wait: Duration,
}

/// Calls `attempt` until it breaks, and reports each failure. `stopped` ends a wait between attempts, and the loop.
pub(crate) async fn reconnect(
    health: &HealthReporter,
    max_delay: Duration,
    mut attempt: impl AsyncFnMut() -> ControlFlow<(), Failure>,
    stopped: impl AsyncFn(),
) {
    let mut backoff = jittered(FIRST_DELAY, max_delay);
    loop {
        let began = Instant::now();
        let ControlFlow::Continue(failure) = attempt().await else { return };
        // A server that accepts connections and drops them at once still gets the backoff.
        if failure.has_worked || began.elapsed() > max_delay {
            backoff.reset();
        }
        if failure.is_fatal {
            health.fatal(&failure.message);
        } else {
            health.problem(&failure.message);
        }

        let delay = backoff.delay().max(failure.wait);
        tracing::debug!(?delay, lasted = ?began.elapsed(), cause = failure.message, "reconnecting a source");
        tokio::select! {
            () = sleep(delay) => {}
            () = stopped() => return,
        }
    }
}
