//! Supervises a local run: starts the slot, reports progress and drains it.

use std::future::Future;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use squall_component::program::StartErrorExt as _;
use squall_runtime::metrics::Snapshot;
use squall_runtime::store::DirectoryStore;
use squall_runtime::{DeliveryStats, Monitor, Program, Slot, StartError};
use squall_types::topology::Delivery;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep};

use super::stops::Stops;
use super::{Cause, Outcome, Progress, RunError, Runner, Show};
use crate::command::fatal;

/// The longest drain after a fatal error, since the failed component may never ack its rows.
const FATAL_DRAIN: Duration = Duration::from_secs(1);

impl Runner<'_> {
    pub(super) async fn control(mut self) -> Result<Outcome, RunError> {
        if let Some(path) = self.state_dir.take() {
            self.program = with_state_dir(self.program, path).await?;
        }
        let mut stops = Stops::listen(self.signals, self.stopper.clone()).map_err(RunError::NoSignals)?;
        let topology = self.program.topology().topology();
        tracing::info!(topology = %topology.name, cores = self.options.cores, "running; press Ctrl-C to drain");
        if topology.checkpoints.is_some() {
            return Box::pin(self.run_generations(stops)).await;
        }
        let slot = tokio::select! {
            biased;
            started = Slot::start(&self.program, &self.options) => started?,
            () = stops.next() => return Err(RunError::Interrupted),
        };
        (self.on_start)(slot.monitor());
        let mut watch = Watch::new(slot.monitor(), topology.delivery, self.display);
        let cause = watch.during(run(&slot, &mut stops, self.run_for)).await;
        let failed = fatal(&slot.monitor().totals()).is_some();
        let timeout = if failed { self.drain_timeout.min(FATAL_DRAIN) } else { self.drain_timeout };
        tracing::info!(?cause, ?timeout, "draining");
        watch.draining = Some(Instant::now());
        let drained = watch.during(drain(slot, &mut stops, timeout)).await;
        Ok(watch.outcome(cause, drained))
    }
}

/// Attaches a directory store, unless it belongs to another topology.
async fn with_state_dir(program: Program, path: PathBuf) -> Result<Program, StartError> {
    let store = DirectoryStore::open(path).map_err(|error| StartError::of_topology(error.to_string(), None))?;
    let bound = store.bind(&program.topology().topology().name).await;
    bound.map_err(|error| StartError::of_topology(error.to_string(), Some(error.code())))?;
    Ok(program.with_store(Arc::new(store)))
}

/// Waits until the topology finishes, fails, is stopped or reaches its time limit.
async fn run(slot: &Slot, stops: &mut Stops, run_for: Option<Duration>) -> Cause {
    let time_up = async {
        match run_for {
            Some(time) => sleep(time).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        () = stops.next() => Cause::Stopped,
        () = slot.failed() => Cause::Stopped,
        () = slot.ended() => Cause::Finished,
        () = time_up => Cause::TimeUp,
    }
}

/// Drains the slot. Returns `None` if a second stop request interrupts the drain.
pub(super) async fn drain(slot: Slot, stops: &mut Stops, timeout: Duration) -> Option<DeliveryStats> {
    tokio::select! {
        biased;
        books = slot.drain(timeout) => Some(books),
        () = stops.repeated() => None,
    }
}

/// Reports progress periodically while awaiting another future.
pub(super) struct Watch<'a> {
    pub monitor: Monitor,
    /// The metrics of the generations that were rolled back.
    pub earlier: Option<Snapshot>,
    delivery: Delivery,
    display: Option<(Interval, Show<'a>)>,
    began: Instant,
    pub draining: Option<Instant>,
}

impl<'a> Watch<'a> {
    pub fn new(monitor: Monitor, delivery: Delivery, display: Option<(Duration, Show<'a>)>) -> Self {
        let began = Instant::now();
        let display = display.map(|(every, show)| {
            let every = every.max(Duration::from_millis(1));
            let mut ticks = interval_at(began + every, every);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            (ticks, show)
        });
        Self { monitor, earlier: None, delivery, display, began, draining: None }
    }

    pub async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = self.due() => self.show(),
            }
        }
    }

    async fn due(&mut self) {
        match &mut self.display {
            Some((ticks, _)) => drop(ticks.tick().await),
            None => std::future::pending().await,
        }
    }

    /// Returns the metrics of the whole run.
    pub fn snapshot(&self) -> Snapshot {
        let mut snapshot = self.monitor.snapshot();
        self.earlier.iter().for_each(|earlier| super::generations::add_earlier(&mut snapshot, earlier));
        snapshot
    }

    fn show(&mut self) {
        let snapshot = &self.snapshot();
        if let Some((_, show)) = &mut self.display {
            show(&Progress { snapshot, running_for: self.began.elapsed(), draining: self.draining.is_some() });
        }
    }

    pub fn outcome(self, cause: Cause, drained: Option<DeliveryStats>) -> Outcome {
        let last = self.snapshot();
        let (cut_short, hung) = drained.map_or((true, Vec::new()), |books| (books.cut_short, books.hung));
        let books = DeliveryStats { cut_short, hung, ..DeliveryStats::of(&last) };
        let ran_for = self.began.elapsed();
        let drained_in = self.draining.map_or(Duration::ZERO, |from| from.elapsed());
        Outcome { books, last, cause, ran_for, drained_in, delivery: self.delivery }
    }
}
