//! Runs and measures a topology, and checks that every row was delivered.

use std::collections::BTreeMap;
use std::future::Future;
use std::time::{Duration, Instant};

use squall::metrics::{LatencySnapshot, Snapshot};
use squall::{Delivery, Options, Slot, TopologyBuilder};

use crate::error::Error;
use crate::meter::cpu_seconds;
use crate::tally::Tally;

/// Results by name.
pub type Figures = BTreeMap<String, f64>;

/// The delay before a measurement, which lets buffers grow and rows start to flow.
pub const WARM_UP: Duration = Duration::from_millis(500);
/// How long a topology may take to finish what is in flight.
const PATIENCE: Duration = Duration::from_secs(60);

/// Builds results from names and values.
pub fn figures<const N: usize>(named: [(&str, f64); N]) -> Figures {
    named.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Runs a benchmark on a new runtime.
///
/// # Errors
/// Fails if the benchmark does, or the runtime cannot be created.
pub fn block_on<T>(bench: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    runtime()?.block_on(bench)
}

/// Creates a single-threaded runtime.
///
/// # Errors
/// Fails if the runtime cannot be created.
pub fn runtime() -> Result<tokio::runtime::Runtime, Error> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Error::Thread)
}

/// A running topology and its components' counters.
pub struct Bench {
    slot: Slot,
    tally: Tally,
    delivery: Delivery,
}

/// A measurement between two snapshots.
pub struct Window {
    before: Snapshot,
    after: Snapshot,
    /// The elapsed seconds.
    pub seconds: f64,
    /// The CPU seconds used.
    pub cpu_s: f64,
}

impl Bench {
    /// Starts a topology on all cores.
    ///
    /// # Errors
    /// Fails if the topology is invalid or does not start.
    pub async fn start(topology: TopologyBuilder, tally: Tally) -> Result<Self, Error> {
        let delivery = topology.topology().delivery;
        let slot = Slot::start(&topology.build()?, &Options::default()).await?;
        Ok(Self { slot, tally, delivery })
    }

    /// Waits for the warm-up, and then measures for `seconds`.
    ///
    /// # Errors
    /// Fails if the CPU time cannot be read.
    pub async fn measure(&self, seconds: f64) -> Result<Window, Error> {
        tokio::time::sleep(WARM_UP).await;
        let (before, cpu_s, began) = (self.slot.metrics(), cpu_seconds()?, Instant::now());
        tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
        let (after, cpu_s, seconds) = (self.slot.metrics(), cpu_seconds()? - cpu_s, began.elapsed().as_secs_f64());
        Ok(Window { before, after, seconds, cpu_s })
    }

    /// Stops the spouts, waits for the topology to finish, and checks that every row was delivered.
    ///
    /// # Errors
    /// Fails if a row is missing or not acked.
    pub async fn finish(self, what: &'static str) -> Result<(), Error> {
        self.tally.stop();
        if tokio::time::timeout(PATIENCE, self.slot.ended()).await.is_err() {
            return Err(Error::Stuck { seconds: PATIENCE.as_secs(), books: self.slot.kill().await });
        }
        let books = self.slot.drain(PATIENCE).await;
        let acked = if self.delivery == Delivery::AtLeastOnce { books.emitted } else { 0 };
        let lost = books.failed + books.timed_out + books.lost + books.left;
        if books.acked != acked || lost > 0 || !books.hung.is_empty() {
            return Err(Error::DeliveryStats(books));
        }
        self.tally.check(what)
    }
}

impl Window {
    /// Returns the millions of rows that the component processed.
    pub fn millions(&self, component: &str) -> f64 {
        let executed = |snapshot: &Snapshot| snapshot.component(component).map_or(0, |it| it.total.executed);
        (executed(&self.after) - executed(&self.before)) as f64 / 1e6
    }

    /// Returns the component's rate in millions of rows per second.
    pub fn rate(&self, component: &str) -> f64 {
        self.millions(component) / self.seconds
    }

    /// The mean time from a root's emission to its ack, in milliseconds.
    pub fn complete_ms(&self) -> f64 {
        let [before, after] = [&self.before, &self.after].map(|it| LatencySnapshot::of(&it.spouts().complete));
        let sum = after.mean * after.count as f64 - before.mean * before.count as f64;
        sum / (after.count - before.count).max(1) as f64 / 1e6
    }
}
