//! The handles through which the readers of one task report.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use squall::metrics::{Counter, Gauge};
use squall::{HealthReporter, Logger, SpoutContext, SpoutWaker};

use crate::OnLoss;
use crate::loss::Losses;

/// The parts of a task's context that outlive its opening, so that it can start to read a topic later.
pub(super) struct Reporting {
    pub tasks: usize,
    pub waker: SpoutWaker,
    pub logger: Logger,
    pub tombstones: Counter,
    pub health: HealthReporter,
    pub losses: Losses,
    lag: Gauge,
    total_lag: Arc<Mutex<i64>>,
}

impl Reporting {
    pub(super) fn new(on_loss: OnLoss, context: &SpoutContext<'_>) -> Self {
        Self {
            tasks: context.tasks(),
            waker: context.waker(),
            logger: context.logger(),
            tombstones: context.counter("tombstones"),
            health: context.health(),
            losses: Losses::new(on_loss, context),
            lag: context.summed_gauge("lag"),
            total_lag: Arc::default(),
        }
    }

    /// Returns a new part of the task's lag.
    pub(super) fn lag(&self) -> Lag {
        Lag { gauge: self.lag.clone(), total: self.total_lag.clone(), own: AtomicI64::new(0) }
    }
}

/// One topic's part of the gauge `lag`.
pub(super) struct Lag {
    gauge: Gauge,
    total: Arc<Mutex<i64>>,
    own: AtomicI64,
}

impl Lag {
    pub(super) fn set(&self, lag: i64) {
        let mut total = self.total.lock();
        *total += lag - self.own.swap(lag, Ordering::Relaxed);
        self.gauge.set(*total);
    }
}
