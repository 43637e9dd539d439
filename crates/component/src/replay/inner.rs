//! Calls the wrapped spout and recreates it after a panic.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use crate::api::{Result, Spout, SpoutContext, SpoutWaker, take_failure};
use crate::clock::Clock;
use crate::metrics::UserMetrics;
use crate::spout_task::Due;
use crate::task::TaskInfo;
use crate::token::Notify;

/// The context of `open`, saved for reopening the spout.
struct SavedContext {
    info: TaskInfo,
    clock: Clock,
    metrics: UserMetrics,
    waker: SpoutWaker,
}

/// Forwards calls of the inner spout's waker, and records them so that they can be told apart from the wrapper's own
/// wake-ups.
struct Pass(SpoutWaker);

impl Notify for Pass {
    fn notify(&self) {
        self.0.wake();
    }
}

/// A spout and its factory. After a panic, the next call creates and opens a new instance.
pub struct Inner<S> {
    make: Box<dyn Fn() -> S + Send>,
    spout: S,
    context: Option<SavedContext>,
    /// The number of the current instance. It ensures that an instance gets no callbacks for the rows of an earlier
    /// one.
    instance: u64,
    panicked: bool,
    active: bool,
    pub due: Due,
}

impl<S: Spout> Inner<S> {
    /// Creates a spout that is not open yet.
    pub fn new(make: impl Fn() -> S + Send + 'static) -> Self {
        let spout = make();
        Self { make: Box::new(make), spout, context: None, instance: 0, panicked: false, active: false, due: Due::Now }
    }

    /// Returns the current instance.
    pub fn spout(&self) -> &S {
        &self.spout
    }

    /// Returns the current instance's number.
    pub fn instance(&self) -> u64 {
        self.instance
    }

    /// Opens the spout, and saves the context.
    pub fn open(&mut self, context: &SpoutContext<'_>) -> Result {
        let waker = SpoutWaker::new(Arc::new(Pass(context.waker())));
        let (clock, metrics) = (*context.clock, context.metrics.clone());
        self.context = Some(SavedContext { info: context.info.clone(), clock, metrics, waker });
        self.open_instance()
    }

    fn open_instance(&mut self) -> Result {
        let Some(SavedContext { info, clock, metrics, waker }) = &self.context else { return Ok(()) };
        self.spout.open(&mut SpoutContext { info, clock, metrics, waker })
    }

    /// Returns `true` if the spout's wait has ended or its waker was called.
    pub fn is_due(&mut self, now_ns: u64) -> bool {
        let called = self.context.as_ref().is_some_and(|context| context.waker.take_call());
        self.due.is_reached(now_ns, called)
    }

    /// Returns `true` if the waker was called since the spout was last polled.
    pub fn is_called(&self) -> bool {
        self.context.as_ref().is_some_and(|context| context.waker.called.load(std::sync::atomic::Ordering::Acquire))
    }

    /// Calls the spout, using a new instance if the last call panicked.
    ///
    /// # Errors
    /// Fails if it panics, or a new instance cannot be created or opened.
    pub fn call<T>(&mut self, call: impl FnOnce(&mut S) -> T) -> Result<T> {
        catch_panic(|| {
            if self.panicked {
                self.renew()?;
            }
            // The flag stays set if the call panics.
            self.panicked = true;
            let value = call(&mut self.spout);
            self.panicked = false;
            Ok(value)
        })
    }

    fn renew(&mut self) -> Result {
        self.spout = (self.make)();
        self.instance += 1;
        self.due = Due::Now;
        self.open_instance()?;
        if self.active {
            self.spout.activate();
        }
        self.panicked = false;
        Ok(())
    }

    /// Passes a row's outcome to the instance that emitted it, if that still exists. As with any spout, a panic here
    /// does not restart it.
    ///
    /// # Errors
    /// Fails if it panics.
    pub fn with_instance(&mut self, instance: u64, callback: impl FnOnce(&mut S)) -> Result {
        if self.panicked || self.instance != instance {
            return Ok(());
        }
        catch_panic(|| {
            callback(&mut self.spout);
            Ok(())
        })
    }

    /// Activates or deactivates the spout.
    ///
    /// # Errors
    /// Fails if it panics.
    pub fn set_active(&mut self, active: bool) -> Result {
        self.active = active;
        let instance = self.instance;
        self.with_instance(instance, |spout| if active { spout.activate() } else { spout.deactivate() })
    }
}

/// Runs user code, and converts a panic to an error.
pub fn catch_panic<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| Err(take_failure(&*panic)))
}
