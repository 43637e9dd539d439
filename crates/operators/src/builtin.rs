//! The trait of the built-in operators, and the bolt that runs one.

use std::sync::Arc;
use std::time::Duration;

use squall::{
    Bolt, BoltContext, BoltDeclarer, Collector, Declarer, Result, Timer, Timestamp, TopologyBuilder, Tuple, Work,
};

const NOT_OPEN: &str = "the bolt is not prepared";

/// An operator that exists only once it is ready for rows. Its other methods are those of [`Bolt`].
pub(crate) trait Builtin: Sized + Send + 'static {
    /// The settings that all tasks share.
    type Spec: Send + Sync + 'static;

    /// Declares the output streams and the keyed state.
    fn declare(spec: &Self::Spec, streams: &mut Declarer);

    /// Creates the operator of one task. Restored state arrives afterwards, but before any other call.
    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self>;

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result;

    #[inline]
    fn execute_rows(&mut self, rows: &mut Work<'_>) {
        while let Some((tuple, out)) = rows.next_row() {
            let result = self.execute(&tuple, out);
            rows.done(result);
        }
    }

    fn watermark(&mut self, _watermark: Timestamp, _out: &mut Collector<'_>) -> Result {
        Ok(())
    }

    fn timer(&mut self, _timer: &Timer<'_>, _out: &mut Collector<'_>) -> Result {
        Ok(())
    }

    fn flush(&mut self, _out: &mut Collector<'_>) -> Result {
        Ok(())
    }

    fn watermark_delay(&self) -> Duration {
        Duration::ZERO
    }

    fn emits_on_event_timers(&self) -> bool {
        false
    }

    fn buffers_rows(&self) -> bool {
        false
    }
}

/// Adds a bolt that runs the operator `B`.
pub(crate) fn add<'a, B: Builtin>(builder: &'a mut TopologyBuilder, id: &str, spec: B::Spec) -> BoltDeclarer<'a> {
    let spec = Arc::new(spec);
    builder.bolt(id, move || Host::<B>::new(Arc::clone(&spec)))
}

/// The bolt that opens an operator, and passes every call on to it.
pub(crate) struct Host<B: Builtin> {
    spec: Arc<B::Spec>,
    operator: Option<B>,
}

impl<B: Builtin> Host<B> {
    pub fn new(spec: Arc<B::Spec>) -> Self {
        Self { spec, operator: None }
    }

    #[inline]
    fn operator(&mut self) -> Result<&mut B> {
        self.operator.as_mut().ok_or_else(|| NOT_OPEN.into())
    }
}

impl<B: Builtin> Bolt for Host<B> {
    fn declare(&self, streams: &mut Declarer) {
        B::declare(&self.spec, streams);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.operator = Some(B::open(&self.spec, context)?);
        Ok(())
    }

    #[inline]
    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        self.operator()?.execute(tuple, out)
    }

    fn execute_rows(&mut self, rows: &mut Work<'_>) {
        if let Some(operator) = &mut self.operator {
            return operator.execute_rows(rows);
        }

        while rows.next_row().is_some() {
            rows.done(Err(NOT_OPEN.into()));
        }
    }

    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        self.operator()?.watermark(watermark, out)
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        self.operator()?.timer(timer, out)
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.operator()?.flush(out)
    }

    fn watermark_delay(&self) -> Duration {
        self.operator.as_ref().map_or(Duration::ZERO, B::watermark_delay)
    }

    fn emits_on_event_timers(&self) -> bool {
        self.operator.as_ref().is_some_and(B::emits_on_event_timers)
    }

    fn buffers_rows(&self) -> bool {
        self.operator.as_ref().is_some_and(B::buffers_rows)
    }
}
