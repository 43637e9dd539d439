//! The loop in which a source replaces its connection.

use std::ops::ControlFlow;
use std::time::Duration;

use squall::HealthReporter;
use squall_types::Backoff;
use tokio::time::{Instant, sleep};

use crate::backoff::jittered;
use crate::outage::Fault;

const FIRST_DELAY: Duration = Duration::from_millis(100);

/// Calls `attempt` until it breaks, and reports each failure. `stopped` ends a wait between attempts, and the loop.
///
/// An attempt resets the backoff once its connection has proved useful.
pub(crate) async fn reconnect(
    health: &HealthReporter,
    max_delay: Duration,
    mut attempt: impl AsyncFnMut(&mut Backoff) -> ControlFlow<(), Fault>,
    stopped: impl AsyncFn(),
) {
    let mut backoff = jittered(FIRST_DELAY, max_delay);
    loop {
        let began = Instant::now();
        let ControlFlow::Continue(fault) = attempt(&mut backoff).await else { return };
        // A server that accepts connections and drops them at once still gets the backoff.
        if began.elapsed() > max_delay {
            backoff.reset();
        }
        fault.report(health);

        let delay = backoff.delay().max(fault.wait);
        tracing::debug!(?delay, lasted = ?began.elapsed(), cause = fault.message, "reconnecting a source");
        tokio::select! {
            () = sleep(delay) => {}
            () = stopped() => return,
        }
    }
}
