//! A harness for unit testing a single spout.

use std::sync::Arc;
use std::time::Duration;

use squall_component::Sleeper;
use squall_engine::ledger::FailureKind;
use squall_runtime::harness::SpoutDriver;
use squall_runtime::metrics::UserSnapshot;
use squall_runtime::{Declarer, Failure, Fencing, Next, Result, Spout, TaskInfo};
use squall_types::topology::{Config, Keying, NotKeyed};
use squall_types::{ComponentId, TaskId, Timestamp};

use super::EPOCH;
use super::rows::{Capture, CapturedRow, Rows};
use super::time::StoppedTime;

/// Tests a single spout one call at a time. The clock moves only on [`advance`](Self::advance).
///
/// ```
/// use squall::testing::SpoutHarness;
/// use squall::{Declarer, Next, Result, Spout, SpoutCollector};
///
/// #[derive(Default)]
/// struct Numbers {
///     next: i64,
///     acked: Vec<i64>,
/// }
///
/// impl Spout for Numbers {
///     type Id = i64;
///
///     fn declare(&self, streams: &mut Declarer) {
///         streams.stream("default", ["n"]);
///     }
///
///     fn next(&mut self, out: &mut SpoutCollector<'_, i64>) -> Result<Next> {
///         out.emit_with(self.next, (self.next,));
///         self.next += 1;
///         Ok(Next::More)
///     }
///
///     fn ack(&mut self, id: i64) {
///         self.acked.push(id);
///     }
/// }
///
/// let mut spout = SpoutHarness::open(Numbers::default())?;
/// let call = spout.call()?;
/// assert_eq!((call.ids[0], call.rows[0].values()), (Some(0), &[0.into()][..]));
/// spout.ack(0);
/// assert_eq!(spout.spout().acked, [0]);
/// # Ok::<(), squall::Failure>(())
/// ```
pub struct SpoutHarness<S: Spout> {
    driver: SpoutDriver<S>,
    capture: Arc<Capture>,
    time: StoppedTime,
}

/// The result of one call to a spout's `next`.
#[derive(Debug)]
pub struct SpoutCall<Id> {
    /// The emitted rows.
    pub rows: Rows,
    /// The ID of each row, or `None` for an untracked row.
    pub ids: Vec<Option<Id>>,
    /// The emitted watermark, if any.
    pub watermark: Option<Timestamp>,
    /// The return value of `next`.
    pub next: Next,
}

impl<Id> SpoutCall<Id> {
    /// Iterates over the rows with their IDs.
    pub fn iter(&self) -> impl Iterator<Item = (Option<&Id>, &CapturedRow)> {
        self.ids.iter().map(Option::as_ref).zip(&self.rows)
    }
}

impl<S: Spout> SpoutHarness<S> {
    /// Opens and activates a spout.
    ///
    /// # Errors
    /// Returns the error from the spout's `open`.
    pub fn open(spout: S) -> Result<Self> {
        Self::open_with(spout, Config::new())
    }

    /// Opens and activates a spout with the given configuration.
    ///
    /// # Errors
    /// Returns the error from the spout's `open`.
    pub fn open_with(spout: S, config: Config) -> Result<Self> {
        let mut streams = Declarer::new();
        spout.declare(&mut streams);
        let component = ComponentId::from("spout");
        let info = TaskInfo {
            directory: [].into(),
            topology: None,
            keying: Arc::new(Keying::No(NotKeyed::Spout { component: component.clone() })),
            component,
            task: TaskId::new(1),
            index: 0,
            tasks: 1,
            config: Arc::new(config),
            streams: streams.into_parts().0.into(),
            keeps: Arc::default(),
            tracked: true,
            checkpoints: false,
            fencing: Fencing::default(),
            sleeper: Sleeper::default(),
            rebuild: None,
            keeper: None,
        };
        let (capture, time) = (Arc::new(Capture::new(EPOCH)), StoppedTime::new(EPOCH));
        let mut driver = SpoutDriver::new(spout, info, time.clock, capture.clone());
        time.inside(|| driver.open())?;
        Ok(Self { driver, capture, time })
    }

    /// Calls `next` once with a capacity of 256 rows, as the runtime does.
    ///
    /// # Errors
    /// Fails if `next` fails or a row does not match its stream. The call's output is discarded.
    pub fn call(&mut self) -> Result<SpoutCall<S::Id>, Failure> {
        self.call_with_capacity(256)
    }

    /// Calls `next` once with the given capacity in rows.
    ///
    /// # Errors
    /// Fails if `next` fails or a row does not match its stream. The call's output is discarded.
    pub fn call_with_capacity(&mut self, room: usize) -> Result<SpoutCall<S::Id>, Failure> {
        let Self { driver, capture, time } = self;
        let called = time.inside(|| driver.next(room));
        let rows = capture.take().rows;
        called.map(|called| SpoutCall { rows, ids: called.ids, watermark: called.watermark, next: called.next })
    }

    /// Acks the row with this ID.
    pub fn ack(&mut self, id: S::Id) {
        let driver = &mut self.driver;
        self.time.inside(|| driver.ack(id));
    }

    /// Fails the row with this ID.
    pub fn fail(&mut self, id: S::Id, kind: FailureKind) {
        let driver = &mut self.driver;
        self.time.inside(|| driver.fail(id, kind));
    }

    /// Pauses the spout.
    pub fn deactivate(&mut self) {
        self.driver.deactivate();
    }

    /// Resumes the spout.
    pub fn activate(&mut self) {
        self.driver.activate();
    }

    /// Closes the spout.
    pub fn close(&mut self) {
        self.driver.close();
    }

    /// Returns whether the spout's waker was called since the previous check.
    pub fn was_woken(&mut self) -> bool {
        self.driver.take_call()
    }

    /// Advances the clock, which is otherwise paused.
    pub fn advance(&mut self, by: Duration) {
        self.time.advance(by);
    }

    /// Returns `true` if the spout has marked itself as idle since its last watermark.
    pub fn is_idle(&self) -> bool {
        self.driver.is_idle()
    }

    /// Returns the simulated time.
    pub fn now(&self) -> Timestamp {
        self.time.inside(|| self.time.clock.now())
    }

    /// Returns the spout under test.
    pub fn spout(&mut self) -> &mut S {
        self.driver.spout()
    }

    /// Returns the spout's user-defined metrics.
    pub fn metrics(&self) -> UserSnapshot {
        self.driver.user_metrics()
    }
}
