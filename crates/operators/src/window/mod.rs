//! Merges partial aggregates into windows, and emits each window when the watermark reaches its end.

mod panes;
mod sessions;

use serde::Serialize;
use serde::de::DeserializeOwned;
use squall::{Bolt, BoltContext, Collector, Declarer, Result, TimeDomain, Timer, Timestamp, Tuple, Value};
use squall_sql::stage::{Accumulator, AggregateError, Aggregation};

use crate::keyed::{self, Keyed, OpenWindows};
use crate::transform::{Transformer, event_time, timestamp};
pub(crate) use panes::Panes;
pub(crate) use sessions::Sessions;

/// The result of merging accumulators.
type Merged<T> = Result<T, AggregateError>;

/// A window that has ended.
pub(crate) struct Closed {
    start: i64,
    accumulators: Vec<Accumulator>,
}

/// The open windows of one key. Times are in microseconds.
pub(crate) trait Windows: Default + Serialize + DeserializeOwned + Send + 'static {
    /// The lengths that define the windows.
    type Shape: Copy + Send + 'static;

    /// Returns `true` if rows from `first` on may belong to a window that has been emitted.
    fn is_late(&self, shape: Self::Shape, first: i64, watermark: i64) -> bool;

    /// Returns the accumulators for rows from `first` to `last`, and the time of a timer to set.
    fn open(
        &mut self,
        shape: Self::Shape,
        times: (i64, i64),
        calls: &Aggregation,
    ) -> Merged<(&mut [Accumulator], Option<i64>)>;

    /// Returns the window that ends at `end`, if there is one, and the time of a timer to set.
    fn close(&mut self, shape: Self::Shape, end: i64, calls: &Aggregation) -> Merged<(Option<Closed>, Option<i64>)>;

    /// Returns the number of panes or sessions.
    fn count(&self) -> usize;
}

fn merge(into: &mut [Accumulator], from: &[Accumulator]) -> Merged<()> {
    into.iter_mut().zip(from).try_for_each(|(into, from)| into.merge(from))
}

pub(crate) struct WindowBolt<W: Windows> {
    transformer: Transformer,
    aggregation: Aggregation,
    shape: W::Shape,
    keyed: Keyed<W>,
    open: OpenWindows,
    result: Vec<Value>,
}

impl<W: Windows> WindowBolt<W> {
    pub fn new(transformer: Transformer, aggregation: Aggregation, shape: W::Shape, open: OpenWindows) -> Self {
        Self { transformer, aggregation, shape, keyed: Keyed::default(), open, result: Vec::new() }
    }
}

impl<W: Windows> Bolt for WindowBolt<W> {
    fn declare(&self, streams: &mut Declarer) {
        self.transformer.declare(streams);
        self.keyed.declare(streams, TimeDomain::Event);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.open.prepare(context);
        self.keyed.prepare(context)?;
        self.transformer.prepare(context)
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        self.open.count_once(&self.keyed, out, W::count);
        let (key, rest) = tuple.values().split_at(self.aggregation.keys);
        let (times, mut states) = ((event_time(&rest[0])?, event_time(&rest[1])?), &rest[2..]);
        let watermark = keyed::watermark(out);
        let windows = self.keyed.state(out).get_or_default(key);
        let before = windows.count();
        // The combining bolt rejects late rows, but this watermark can be ahead of its own while it is idle.
        if windows.is_late(self.shape, times.0, watermark) {
            if before == 0 {
                self.keyed.state(out).remove(key);
            }
            out.reject("the rows of this group are late: their window has closed");
            return Ok(());
        }
        let (accumulators, timer) = windows.open(self.shape, times, &self.aggregation)?;
        for accumulator in accumulators {
            let state;
            (state, states) = states.split_at(accumulator.width());
            accumulator.merge_written(state)?;
        }
        self.open.change(before, windows.count());
        if let Some(at) = timer {
            self.keyed.set_timer(out, key, at);
        }
        Ok(())
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        self.open.count_once(&self.keyed, out, W::count);
        let (key, end) = self.keyed.fired(timer)?;
        let Some(windows) = self.keyed.state(out).get_mut(key) else { return Ok(()) };
        let before = windows.count();
        let (closed, next) = windows.close(self.shape, end, &self.aggregation)?;
        self.open.change(before, windows.count());
        if windows.count() == 0 {
            self.keyed.state(out).remove(key);
        }
        if let Some(at) = next {
            self.keyed.set_timer(out, key, at);
        }
        if let Some(Closed { start, accumulators }) = closed {
            self.result.clear();
            self.result.extend(key.iter().cloned().chain([start, end, end - 1].map(timestamp)));
            match self.aggregation.finish(&accumulators, &mut self.result) {
                Ok(()) => self.transformer.emit(&self.result, out),
                Err(error) => self.transformer.reject(&self.result, &error.to_string(), out),
            }
        }
        Ok(())
    }

    fn flush(&mut self, _: &mut Collector<'_>) -> Result {
        self.open.publish();
        Ok(())
    }

    fn watermark(&mut self, _: Timestamp, out: &mut Collector<'_>) -> Result {
        self.flush(out)
    }
}
