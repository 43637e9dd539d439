//! The [`AsyncBolt`] trait and its collector, for bolts that await I/O.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use squall_types::{IntoRow, OwnedTuple, TaskId, Timestamp};

use super::{BoltContext, Declarer, Result};
use crate::output::{Emits, StreamHandle};

/// A bolt that awaits I/O, with a bounded number of tuples in flight per executor.
///
/// Calls to `execute` run concurrently on one thread, so they take `&self`. When a call returns `Ok`, its tuple is
/// acked and its output is sent. Output follows input order only if the bolt is declared `ordered`.
pub trait AsyncBolt: Send + Sync + 'static {
    /// Declares the bolt's output streams. Called once, on a temporary instance, when the topology is built.
    fn declare(&self, streams: &mut Declarer) {
        let _ = streams;
    }

    /// Initializes the bolt before its first tuple.
    ///
    /// # Errors
    /// An error prevents the topology from starting.
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> impl Future<Output = Result> + Send {
        let _ = context;
        std::future::ready(Ok(()))
    }

    /// Processes one tuple.
    ///
    /// # Errors
    /// An error fails the tuple. The runtime discards the call's output and reports the error.
    fn execute(&self, tuple: &OwnedTuple, out: &mut AsyncCollector) -> impl Future<Output = Result> + Send;

    /// Called at the component's tick interval, if one is set.
    ///
    /// # Errors
    /// On error, the runtime discards the call's output and reports the error.
    fn tick(&self, out: &mut AsyncCollector) -> impl Future<Output = Result> + Send {
        let _ = out;
        std::future::ready(Ok(()))
    }

    /// Called when the watermark across all inputs advances, after all earlier tuples have completed.
    ///
    /// # Errors
    /// On error, the runtime discards the call's output and reports the error.
    fn watermark(&self, watermark: Timestamp, out: &mut AsyncCollector) -> impl Future<Output = Result> + Send {
        let _ = (watermark, out);
        std::future::ready(Ok(()))
    }

    /// Called once on graceful shutdown.
    fn cleanup(&mut self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
}

/// Buffers the output of one [`AsyncBolt`] call until the call returns.
#[derive(Debug, Default)]
pub struct AsyncCollector {
    emits: Emits,
}

impl AsyncCollector {
    /// Emits a row on the default stream, anchored to the input tuple.
    pub fn emit<R: IntoRow>(&mut self, row: R) {
        self.emits.push(StreamHandle::DEFAULT, None, row);
    }

    /// Emits a row on the given stream, anchored to the input tuple.
    pub fn emit_on<R: IntoRow>(&mut self, stream: StreamHandle, row: R) {
        self.emits.push(stream, None, row);
    }

    /// Emits a row to task `to` on a direct stream, anchored to the input tuple.
    pub fn emit_direct<R: IntoRow>(&mut self, stream: StreamHandle, to: TaskId, row: R) {
        self.emits.push(stream, Some(to), row);
    }
}

/// The methods of [`AsyncCollector`] that only the runtime calls.
pub trait AsyncCollectorExt {
    /// Returns the buffered rows.
    fn emits(&mut self) -> &mut Emits;
}

impl AsyncCollectorExt for AsyncCollector {
    #[inline]
    fn emits(&mut self) -> &mut Emits {
        &mut self.emits
    }
}

/// A boxed future that may borrow data for `'a`.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A dyn-compatible form of [`AsyncBolt`].
pub trait DynAsyncBolt: Send + Sync {
    /// Calls [`AsyncBolt::prepare`].
    fn prepare<'a>(&'a mut self, context: &'a mut BoltContext<'_>) -> Boxed<'a, Result>;
    /// Calls [`AsyncBolt::execute`].
    fn execute<'a>(&'a self, tuple: &'a OwnedTuple, out: &'a mut AsyncCollector) -> Boxed<'a, Result>;
    /// Calls [`AsyncBolt::tick`].
    fn tick<'a>(&'a self, out: &'a mut AsyncCollector) -> Boxed<'a, Result>;
    /// Calls [`AsyncBolt::watermark`].
    fn watermark<'a>(&'a self, watermark: Timestamp, out: &'a mut AsyncCollector) -> Boxed<'a, Result>;
    /// Calls [`AsyncBolt::cleanup`].
    fn cleanup(&mut self) -> Boxed<'_, ()>;
}

impl<B: AsyncBolt> DynAsyncBolt for B {
    fn prepare<'a>(&'a mut self, context: &'a mut BoltContext<'_>) -> Boxed<'a, Result> {
        Box::pin(AsyncBolt::prepare(self, context))
    }
    fn execute<'a>(&'a self, tuple: &'a OwnedTuple, out: &'a mut AsyncCollector) -> Boxed<'a, Result> {
        Box::pin(AsyncBolt::execute(self, tuple, out))
    }
    fn tick<'a>(&'a self, out: &'a mut AsyncCollector) -> Boxed<'a, Result> {
        Box::pin(AsyncBolt::tick(self, out))
    }
    fn watermark<'a>(&'a self, watermark: Timestamp, out: &'a mut AsyncCollector) -> Boxed<'a, Result> {
        Box::pin(AsyncBolt::watermark(self, watermark, out))
    }
    fn cleanup(&mut self) -> Boxed<'_, ()> {
        Box::pin(AsyncBolt::cleanup(self))
    }
}

/// Creates an asynchronous bolt. It is called for each task and each restart.
pub type AsyncFactory = Arc<dyn Fn() -> Box<dyn DynAsyncBolt> + Send + Sync>;
