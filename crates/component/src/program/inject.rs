//! Injects delays, failures and panics before a bolt's `execute`.

use std::sync::Arc;
use std::time::Duration;

use squall_engine::state::Timer;
use squall_types::{OwnedTuple, Timestamp, Tuple};

use super::{Code, CodeKind};
use crate::api::{AsyncCollector, Bolt, BoltContext, Boxed, Collector, DynAsyncBolt, Failure, Result};
use crate::clock::advance;

/// A fault for one call of `execute`. Any delay comes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fault {
    /// The call takes this much longer.
    pub delay: Option<Duration>,
    /// Replaces the call.
    pub instead: Option<InjectedFault>,
}

/// A fault that replaces a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedFault {
    /// The tuple fails.
    Fail,
    /// The task panics.
    Panic,
}

/// Returns the fault to inject into each call of a component.
pub type Injector = Arc<dyn Fn() -> Fault + Send + Sync>;

impl Code {
    /// Wraps a bolt's code to inject faults before each `execute`. If `simulated` is set, a delay advances the clock;
    /// otherwise it blocks the bolt's thread. An async bolt sleeps.
    #[must_use]
    pub fn with_faults(self, injector: Injector, simulated: bool) -> Self {
        match self.0 {
            CodeKind::Bolt(make) => Self::boxed_bolt(move || {
                Box::new(Faulty { inner: make(), injector: injector.clone(), simulated }) as Box<dyn Bolt>
            }),
            CodeKind::Async(make) => Self(CodeKind::Async(Arc::new(move || {
                Box::new(FaultyAsync { inner: make(), injector: injector.clone() })
            }))),
            other @ (CodeKind::Spout(..) | CodeKind::Sink(_)) => Self(other),
        }
    }
}

fn apply_fault(instead: Option<InjectedFault>) -> Result {
    match instead {
        Some(InjectedFault::Panic) => panic!("injected panic"),
        Some(InjectedFault::Fail) => Err(Failure::from("injected failure")),
        None => Ok(()),
    }
}

struct Faulty {
    inner: Box<dyn Bolt>,
    injector: Injector,
    simulated: bool,
}

impl Bolt for Faulty {
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.inner.prepare(context)
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let fault = (self.injector)();
        match fault.delay {
            Some(delay) if self.simulated => advance(delay),
            Some(delay) => std::thread::sleep(delay),
            None => {}
        }
        apply_fault(fault.instead)?;
        self.inner.execute(tuple, out)
    }

    fn tick(&mut self, out: &mut Collector<'_>) -> Result {
        self.inner.tick(out)
    }

    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        self.inner.watermark(watermark, out)
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        self.inner.timer(timer, out)
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.inner.flush(out)
    }

    fn ticks_change_state(&self) -> bool {
        self.inner.ticks_change_state()
    }

    fn watermark_delay(&self) -> Duration {
        self.inner.watermark_delay()
    }

    fn emits_on_event_timers(&self) -> bool {
        self.inner.emits_on_event_timers()
    }

    fn buffers_rows(&self) -> bool {
        self.inner.buffers_rows()
    }

    fn cleanup(&mut self) {
        self.inner.cleanup();
    }
}

struct FaultyAsync {
    inner: Box<dyn DynAsyncBolt>,
    injector: Injector,
}

impl DynAsyncBolt for FaultyAsync {
    fn prepare<'a>(&'a mut self, context: &'a mut BoltContext<'_>) -> Boxed<'a, Result> {
        self.inner.prepare(context)
    }

    fn execute<'a>(&'a self, tuple: &'a OwnedTuple, out: &'a mut AsyncCollector) -> Boxed<'a, Result> {
        let fault = (self.injector)();
        Box::pin(async move {
            if let Some(delay) = fault.delay {
                tokio::time::sleep(delay).await;
            }
            apply_fault(fault.instead)?;
            self.inner.execute(tuple, out).await
        })
    }

    fn tick<'a>(&'a self, out: &'a mut AsyncCollector) -> Boxed<'a, Result> {
        self.inner.tick(out)
    }

    fn watermark<'a>(&'a self, watermark: Timestamp, out: &'a mut AsyncCollector) -> Boxed<'a, Result> {
        self.inner.watermark(watermark, out)
    }

    fn cleanup(&mut self) -> Boxed<'_, ()> {
        self.inner.cleanup()
    }
}
