//! Time limits for the requests to a server.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use squall::{HealthReporter, ProblemKind};
use tokio::time::timeout;

use crate::outage::{Fault, SLOW};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The part of that time in which the server must be reached. It is shorter, so that the two can be told apart.
const REACH_TIMEOUT: Duration = Duration::from_secs(9);
/// A connection is replaced if a request takes longer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Awaits one request at a time, and reports it while it is slow.
pub(crate) struct Watch {
    /// The server's name in messages, such as `Redis at cache:6379`.
    server: String,
    health: HealthReporter,
    is_slow: AtomicBool,
}

/// Withdraws the report of a slow request, even if the request is cancelled.
struct Reported<'a>(&'a Watch);

impl Drop for Reported<'_> {
    fn drop(&mut self) {
        self.0.is_slow.store(false, Ordering::Relaxed);
        self.0.health.clear();
    }
}

impl Watch {
    pub(super) fn new(server: String, health: HealthReporter) -> Self {
        Self { server, health, is_slow: AtomicBool::new(false) }
    }

    pub(super) fn is_slow(&self) -> bool {
        self.is_slow.load(Ordering::Relaxed)
    }

    /// Adds the server's name to a fault.
    pub(crate) fn locate(&self, fault: Fault) -> Fault {
        Fault { message: format!("{}: {}", self.server, fault.message), ..fault }
    }

    /// Awaits a new connection.
    pub(crate) async fn connect<T>(attempt: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
        timeout(CONNECT_TIMEOUT, Box::pin(attempt)).await.unwrap_or_else(|_| Err(silence(CONNECT_TIMEOUT)))
    }

    /// Awaits the step of [`connect`](Self::connect) that opens the socket. A timeout has the kind `unreachable`.
    pub(crate) async fn reach<T>(unreachable: &ProblemKind, step: impl Future<Output = T>) -> Result<T, Fault> {
        timeout(REACH_TIMEOUT, step).await.map_err(|_| Fault { kind: unreachable.clone(), ..silence(REACH_TIMEOUT) })
    }

    /// Awaits the answer to a request.
    pub(crate) async fn answer<T>(&self, request: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
        let mut request = pin!(request);
        if let Ok(answer) = timeout(SLOW, &mut request).await {
            return answer;
        }
        self.locate(silence(SLOW)).report(&self.health);
        self.is_slow.store(true, Ordering::Relaxed);
        let _reported = Reported(self);
        timeout(ANSWER_TIMEOUT - SLOW, request).await.unwrap_or_else(|_| Err(silence(ANSWER_TIMEOUT)))
    }
}

fn silence(time: Duration) -> Fault {
    Fault::silent(format!("the server has not answered for {} s", time.as_secs()))
}
