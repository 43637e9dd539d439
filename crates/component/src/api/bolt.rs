//! The [`Bolt`] trait, for synchronous operators.

use std::sync::Arc;
use std::time::Duration;

use squall_engine::state::Timer;
use squall_types::{Timestamp, Tuple};

use super::{BoltContext, Collector, Declarer, Result};

/// A component that processes tuples and may emit new ones.
///
/// Emitted rows are anchored to the input tuple. Returning `Ok` from `execute` acks the tuple; returning `Err` fails it
/// and discards the call's output. To ack or fail later, get a [`Token`](crate::Token) from [`Collector::keep`].
///
/// Bolts share cores, so `execute` must not block. Declare a bolt `blocking` in the topology to give it a thread, or
/// implement [`AsyncBolt`](super::AsyncBolt) to await I/O.
pub trait Bolt: Send + 'static {
    /// Declares the bolt's output streams and keyed state. Called once, on a temporary instance, when the topology is
    /// built.
    fn declare(&self, streams: &mut Declarer) {
        let _ = streams;
    }

    /// Initializes the bolt before its first tuple. Also called on the new instance after a panic.
    ///
    /// # Errors
    /// An error prevents the topology from starting. During a restart, the runtime retries later instead.
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let _ = context;
        Ok(())
    }

    /// Processes one tuple.
    ///
    /// # Errors
    /// An error fails the tuple. The runtime discards the call's output and reports the error.
    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result;

    /// Executes rows in sequence. Because this is a provided method, it is compiled for each bolt type, and `execute`
    /// can be inlined.
    #[doc(hidden)]
    fn execute_rows(&mut self, rows: &mut crate::api::work::Work<'_>) {
        while let Some((tuple, out)) = rows.next_row() {
            let result = self.execute(&tuple, out);
            rows.done(result);
        }
    }

    /// Called at the component's tick interval, if one is set.
    ///
    /// # Errors
    /// On error, the runtime discards the call's output and reports the error.
    fn tick(&mut self, out: &mut Collector<'_>) -> Result {
        let _ = out;
        Ok(())
    }

    /// Returns `true`, the default, if a tick can change something that a checkpoint must save. With `false`, a tick that
    /// emits no row lets an idle topology skip its checkpoints.
    fn ticks_change_state(&self) -> bool {
        true
    }

    /// Called when the watermark across all inputs advances: no row with an earlier event time will follow.
    ///
    /// [`Timestamp::MAX`] marks the end of input. Rows emitted here are sent before the watermark is forwarded.
    ///
    /// # Errors
    /// On error, the runtime discards the call's output and reports the error.
    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        let _ = (watermark, out);
        Ok(())
    }

    /// Called when a timer from [`Collector::set_timer`] is due, with its key's group as the current one.
    ///
    /// A task's timers of one domain fire in time order. Event-time timers fire before [`watermark`](Self::watermark)
    /// is called. Rows emitted here are not anchored.
    ///
    /// # Errors
    /// On error, the runtime discards the call's output and reports the error. The timer does not fire again.
    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let _ = (timer, out);
        Ok(())
    }

    /// Emits any rows that the bolt has buffered. They are not anchored.
    ///
    /// Called before the task waits for input, receives a watermark or moves, and about every 100 ms while it is busy.
    ///
    /// # Errors
    /// On error, the runtime discards the call's output and reports the error.
    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        let _ = out;
        Ok(())
    }

    /// Returns how far the bolt's output may lag its input in event time. Downstream bolts see the watermark minus this
    /// delay, except at the end of input. Called once, after `prepare`.
    fn watermark_delay(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns `true` if the bolt's event-time timers emit rows. A task is then not idle while it has such a timer, so
    /// that the other inputs of a later bolt cannot make those rows late. Called once, after `prepare`.
    fn emits_on_event_timers(&self) -> bool {
        false
    }

    /// Returns `true` if the bolt combines rows until [`flush`](Self::flush). If such a bolt is chained, one task per
    /// lane receives all rows between two flushes. Called once, after `prepare`.
    fn buffers_rows(&self) -> bool {
        false
    }

    /// Called once on graceful shutdown.
    fn cleanup(&mut self) {}
}

/// Creates a bolt instance. It is called for each task, and again at each restart.
pub type BoltFactory = Arc<dyn Fn() -> Box<dyn Bolt> + Send + Sync>;
