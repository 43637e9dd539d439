//! A bounded channel that feeds rows into a topology from other code in the same process.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use squall_engine::ledger::FailureKind;
use squall_runtime::{Declarer, Next, Result, Spout, SpoutCollector, SpoutContext, SpoutWaker};
use squall_types::{IntoRow, TaskId};

/// The error returned when the feeder is closed or its topology has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the feeder is closed or its topology has stopped")]
pub struct FeedError;

/// The error returned by [`Feeder::try_feed`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TryFeedError<R> {
    /// The queue is full. Contains the rejected row.
    #[error("the feeder's queue is full")]
    Full(R),
    /// The feeder is closed or its topology has stopped.
    #[error(transparent)]
    Closed(#[from] FeedError),
}

/// Creates a feeder and its spout, connected by a queue of `capacity` rows (at least 1).
///
/// ```
/// # use squall::{Runner, TopologyBuilder, Tuple};
/// # #[derive(Tuple)]
/// # struct Word { word: String }
/// let mut topology = TopologyBuilder::new("embedded");
/// let (feeder, spout) = squall::feeder::<Word>(1_024);
/// topology.spout("words", move || spout.clone());
/// // bolts …
/// # struct Sink;
/// # impl squall::Bolt for Sink {
/// #     fn execute(&mut self, _: &Tuple<'_>, _: &mut squall::Collector<'_>) -> squall::Result { Ok(()) }
/// # }
/// # topology.bolt("sink", || Sink).shuffle("words");
/// # let program = topology.build().unwrap();
/// # let running = std::thread::spawn(|| Runner::new(program).run().unwrap());
/// feeder.feed(Word { word: "storm".to_owned() }).unwrap();
/// feeder.close();
/// # assert!(running.join().unwrap().is_drained());
/// # assert_eq!(feeder.acked(), 1);
/// ```
pub fn feeder<R: IntoRow + Send + 'static>(capacity: usize) -> (Feeder<R>, FeederSpout<R>) {
    let queue = Queue {
        rows: VecDeque::new(),
        closed: false,
        ended: false,
        counts: Counts::default(),
        wakers: BTreeMap::new(),
    };
    let shared = Arc::new(Shared { queue: Mutex::new(queue), capacity: capacity.max(1), changed: Condvar::new() });
    (Feeder { hold: Arc::new(Hold(shared.clone())) }, FeederSpout { shared, task: None })
}

/// Sends rows to a [`FeederSpout`] from any thread. Clones share the queue, which closes when the last is dropped.
pub struct Feeder<R> {
    hold: Arc<Hold<R>>,
}

/// A spout that emits the rows of a [`Feeder`] as tracked tuples. Clones share the queue.
pub struct FeederSpout<R> {
    shared: Arc<Shared<R>>,
    /// Set by `open`.
    task: Option<TaskId>,
}

/// Row counts by outcome.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    fed: u64,
    acked: u64,
    failed: u64,
}

struct Queue<R> {
    rows: VecDeque<R>,
    closed: bool,
    /// Whether the topology has stopped.
    ended: bool,
    counts: Counts,
    wakers: BTreeMap<TaskId, SpoutWaker>,
}

struct Shared<R> {
    queue: Mutex<Queue<R>>,
    capacity: usize,
    /// Signalled when space frees up, a row is acked or failed, or the queue closes.
    changed: Condvar,
}

/// Closes the queue when the last feeder is dropped.
struct Hold<R>(Arc<Shared<R>>);

impl<R> Drop for Hold<R> {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl<R> Shared<R> {
    fn lock(&self) -> MutexGuard<'_, Queue<R>> {
        self.queue.lock()
    }

    fn close(&self) {
        let mut queue = self.lock();
        queue.closed = true;
        queue.wake();
        drop(queue);
        self.changed.notify_all();
    }

    fn settle(&self, count: impl FnOnce(&mut Counts)) {
        count(&mut self.lock().counts);
        self.changed.notify_all();
    }
}

impl<R> Queue<R> {
    fn is_open(&self) -> std::result::Result<(), FeedError> {
        if self.closed || self.ended { Err(FeedError) } else { Ok(()) }
    }

    fn put(&mut self, row: R) {
        self.rows.push_back(row);
        self.counts.fed += 1;
        self.wake();
    }

    fn wake(&self) {
        self.wakers.values().for_each(SpoutWaker::wake);
    }

    fn is_settled(&self) -> bool {
        self.counts.acked + self.counts.failed == self.counts.fed
    }
}

impl<R> Clone for Feeder<R> {
    fn clone(&self) -> Self {
        Self { hold: self.hold.clone() }
    }
}

impl<R> Feeder<R> {
    fn shared(&self) -> &Shared<R> {
        &self.hold.0
    }

    /// Queues a row, blocking while the queue is full.
    ///
    /// # Errors
    /// Fails if the feeder is closed or the topology has stopped.
    pub fn feed(&self, row: R) -> std::result::Result<(), FeedError> {
        let shared = self.shared();
        let full = |queue: &mut Queue<R>| queue.is_open().is_ok() && queue.rows.len() >= shared.capacity;
        let mut queue = shared.lock();
        shared.changed.wait_while(&mut queue, full);
        queue.is_open()?;
        queue.put(row);
        Ok(())
    }

    /// Queues a row without blocking.
    ///
    /// # Errors
    /// Fails if the queue is full, the feeder is closed or the topology has stopped.
    pub fn try_feed(&self, row: R) -> std::result::Result<(), TryFeedError<R>> {
        let mut queue = self.shared().lock();
        queue.is_open()?;
        if queue.rows.len() >= self.shared().capacity {
            return Err(TryFeedError::Full(row));
        }
        queue.put(row);
        Ok(())
    }

    /// Closes the feeder. The spout finishes once every queued row is emitted and then acked or failed.
    pub fn close(&self) {
        self.shared().close();
    }

    /// Returns the number of rows fed.
    pub fn fed(&self) -> u64 {
        self.shared().lock().counts.fed
    }

    /// Returns the number of rows acked. Always 0 with at-most-once delivery.
    pub fn acked(&self) -> u64 {
        self.shared().lock().counts.acked
    }

    /// Returns the number of rows that failed. Inside a [`Replay`](crate::Replay), only abandoned rows count.
    pub fn failed(&self) -> u64 {
        self.shared().lock().counts.failed
    }

    /// Waits until every row fed so far is acked or failed. Returns `false` on timeout.
    ///
    /// Rows lost in a spout panic are never acked or failed.
    pub fn wait_settled(&self, timeout: Duration) -> bool {
        let (shared, until) = (self.shared(), Instant::now() + timeout);
        let mut queue = shared.lock();
        while !queue.is_settled() {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return false;
            }
            shared.changed.wait_for(&mut queue, left);
        }
        true
    }
}

impl<R> Clone for FeederSpout<R> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone(), task: None }
    }
}

impl<R: IntoRow + Send + 'static> Spout for FeederSpout<R> {
    type Id = ();

    fn declare(&self, streams: &mut Declarer) {
        streams.emits::<R>();
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        self.task = Some(context.task());
        self.shared.lock().wakers.insert(context.task(), context.waker());
        Ok(())
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, ()>) -> Result<Next> {
        let mut queue = self.shared.lock();
        let rows = out.capacity().min(queue.rows.len());
        queue.rows.drain(..rows).for_each(|row| out.emit_with((), row));
        let next = match (queue.rows.is_empty(), queue.closed) {
            (false, _) => Next::More,
            (true, false) => Next::Wait,
            (true, true) => Next::Done,
        };
        drop(queue);
        if rows > 0 {
            self.shared.changed.notify_all();
        }
        Ok(next)
    }

    fn ack(&mut self, (): ()) {
        self.shared.settle(|counts| counts.acked += 1);
    }

    fn fail(&mut self, (): (), _: FailureKind) {
        self.shared.settle(|counts| counts.failed += 1);
    }

    fn close(&mut self) {
        let mut queue = self.shared.lock();
        if let Some(task) = self.task {
            queue.wakers.remove(&task);
        }
        queue.ended = true;
        drop(queue);
        self.shared.changed.notify_all();
    }
}

impl<R> std::fmt::Debug for Feeder<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let queue = self.shared().lock();
        write!(f, "Feeder({} rows queued, {:?})", queue.rows.len(), queue.counts)
    }
}
