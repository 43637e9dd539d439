//! Reports servers that are down, slow or misconfigured.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use squall::{HealthReporter, SinkError};

/// A request that takes longer is reported as a problem.
pub(crate) const SLOW: Duration = Duration::from_secs(5);

/// A failed attempt to use a server.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub message: String,
    /// Whether the configuration is wrong, so that waiting does not help.
    pub is_setup: bool,
}

impl Fault {
    pub(crate) fn outage(message: String) -> Self {
        Self { message, is_setup: false }
    }

    pub(crate) fn setup(message: String) -> Self {
        Self { message, is_setup: true }
    }
}

/// Reports the outcome of a sink's `open`. A wrong setup ends a local run, while a cluster retries until it is fixed.
pub(crate) fn report_open(health: Option<&HealthReporter>, result: Result<(), Fault>) -> Result<(), SinkError> {
    match (health, &result) {
        (Some(health), Err(fault)) if fault.is_setup => health.fatal(&fault.message),
        (Some(health), _) => health.clear(),
        (None, _) => {}
    }
    result.map_err(|fault| SinkError::retry(fault.message))
}

/// Awaits a request, and reports `problem` while it is slow. Abandoning it instead could write its rows twice.
pub(crate) async fn report_if_slow<T>(
    health: Option<&HealthReporter>,
    problem: impl Fn() -> String,
    request: impl Future<Output = T>,
) -> T {
    report_if_stalled(health, problem, &AtomicBool::new(false), request).await
}

/// Like [`report_if_slow`], for a series of requests that sets `has_answer` after each.
pub(crate) async fn report_if_stalled<T>(
    health: Option<&HealthReporter>,
    problem: impl Fn() -> String,
    has_answer: &AtomicBool,
    request: impl Future<Output = T>,
) -> T {
    let Some(health) = health else { return request.await };
    let mut request = pin!(request);
    let mut reported = false;
    loop {
        if let Ok(answer) = tokio::time::timeout(SLOW, &mut request).await {
            if reported {
                health.clear();
            }
            return answer;
        }
        if !has_answer.swap(false, Ordering::Relaxed) {
            health.problem(&problem());
            reported = true;
        } else if std::mem::take(&mut reported) {
            health.clear();
        }
    }
}
