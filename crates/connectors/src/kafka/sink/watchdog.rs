//! Reports and ends the calls of a producer that make no progress.

use std::pin::pin;
use std::time::Duration;

use parking_lot::Mutex;
use squall::HealthReporter;
use tokio::time::{Instant, timeout};

use crate::kafka::link::Link;
use crate::outage::{Fault, SLOW};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The request for which a producer waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Connect,
    InitTransactions,
    ReadMarker,
    Deliver,
    WriteMarker,
    EndTransaction,
    Verify,
}

/// The progress of one producer.
pub(super) struct Watchdog {
    pub link: Link,
    brokers: String,
    /// The current step, and the number of steps so far.
    step: Mutex<(Step, u64)>,
}

impl Watchdog {
    pub(super) fn new(brokers: &str) -> Self {
        Self { link: Link::new(brokers, drop), brokers: brokers.to_owned(), step: Mutex::new((Step::Connect, 0)) }
    }

    pub(super) fn enter(&self, step: Step) {
        let mut current = self.step.lock();
        *current = (step, current.1 + 1);
    }

    pub(super) fn step(&self) -> Step {
        self.step.lock().0
    }

    /// Returns a number that grows with each step and each delivery report.
    fn progress(&self) -> u64 {
        let steps = self.step.lock().1;
        steps + self.link.reports()
    }

    /// Describes the likely reason why the current step does not end.
    pub(super) fn fault(&self) -> Fault {
        if self.link.has_failed() {
            return self.link.unreachable();
        }
        let (brokers, step) = (&self.brokers, self.step());
        let unanswered = |request: &str, suspects: &str| {
            Fault::silent(format!(
                "Kafka at {brokers} has not answered {request}; check the brokers{suspects} and the network"
            ))
        };
        // The brokers have just answered a request for metadata.
        let no_coordinator = |kind: &str, setting: &str| {
            Fault::outage(format!(
                "Kafka at {brokers} is reachable, but has no {kind} coordinator ready; check that the brokers' \
                 `{setting}` (3 by default) is at most their number ({}), or set `exactly_once = false`",
                self.link.counts().0
            ))
        };
        match step {
            Step::Connect => Fault { kind: self.link.unreachable_kind(), ..unanswered("a request for metadata", "") },
            Step::InitTransactions => no_coordinator("transaction", "transaction.state.log.replication.factor"),
            Step::ReadMarker => no_coordinator("group", "offsets.topic.replication.factor"),
            Step::Deliver => unanswered("a batch of messages", ", their produce quotas"),
            Step::WriteMarker => unanswered("a commit of offsets", ""),
            Step::Verify => Fault::outage(format!(
                "Kafka at {brokers} has not answered whether a transaction has ended; check the brokers, and whether \
                 another producer keeps a transaction open on the topic (`kafka-transactions.sh find-hanging`)"
            )),
            Step::EndTransaction => unanswered("the end of a transaction", ""),
        }
    }

    /// Awaits `work`, and reports a problem while it makes no progress.
    ///
    /// Returns `None`, and abandons the producer, once `is_stuck` holds for the time without progress.
    pub(super) async fn watch<T>(
        &self,
        health: Option<&HealthReporter>,
        is_stuck: impl Fn(Duration) -> bool,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut work = pin!(work);
        let (mut progress, mut since) = (self.progress(), Instant::now());
        let result = loop {
            if let Ok(result) = timeout(CHECK_INTERVAL, &mut work).await {
                break Some(result);
            }
            if progress != self.progress() {
                (progress, since) = (self.progress(), Instant::now());
                health.inspect(|health| health.clear());
            } else if is_stuck(since.elapsed()) {
                self.link.abandon();
                break None;
            } else if since.elapsed() >= SLOW {
                health.inspect(|health| self.fault().report_problem(health));
            }
        };
        health.inspect(|health| health.clear());
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_time_without_progress_is_limited() {
        let (watchdog, is_stuck) = (Watchdog::new("broker:9092"), |idle: Duration| idle.as_secs() >= 15);
        let slow = async {
            for _ in 0..100 {
                tokio::time::sleep(Duration::from_secs(10)).await;
                watchdog.enter(Step::Deliver);
            }
        };
        assert_eq!(watchdog.watch(None, is_stuck, slow).await, Some(()));

        // A delivery report that never comes neither blocks the sink nor keeps its thread.
        let mut lost = pin!(watchdog.link.delivered(1));
        assert_eq!(watchdog.watch(None, is_stuck, &mut lost).await, None);
        assert!(lost.await.is_empty() && watchdog.link.is_abandoned());
    }
}
