//! The operators of stateless nodes over rows that only append.

use std::sync::Arc;

use squall::{BoltContext, Collector, Declarer, Result, Timestamp, Tuple, Value};

use crate::builtin::Builtin;
use crate::setup::Setup;
use crate::transform::Transformer;

pub(crate) struct MapBolt(Transformer);

impl Builtin for MapBolt {
    type Spec = Setup;

    fn declare(setup: &Setup, streams: &mut Declarer) {
        setup.declare(streams);
    }

    fn open(setup: &Arc<Setup>, context: &mut BoltContext<'_>) -> Result<Self> {
        Transformer::open(setup, context).map(Self)
    }

    #[inline]
    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        transform(&mut self.0, tuple.values(), out);
        Ok(())
    }
}

#[inline]
fn transform(transformer: &mut Transformer, row: &[Value], out: &mut Collector<'_>) {
    let emitted = transformer.run(row, |row| {
        out.emit(row);
        Ok(())
    });
    match emitted {
        Ok(()) => transformer.reject_pairs(out),
        Err(reason) => out.reject(reason),
    }
}

/// Appends the task's watermark to each row before it applies the transform.
pub(crate) struct WatermarkBolt {
    transformer: Transformer,
    watermark: Option<Timestamp>,
    row: Vec<Value>,
}

impl Builtin for WatermarkBolt {
    type Spec = Setup;

    fn declare(setup: &Setup, streams: &mut Declarer) {
        setup.declare(streams);
    }

    fn open(setup: &Arc<Setup>, context: &mut BoltContext<'_>) -> Result<Self> {
        Ok(Self { transformer: Transformer::open(setup, context)?, watermark: None, row: Vec::new() })
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        self.row.clear();
        self.row.extend_from_slice(tuple.values());
        self.row.push(self.watermark.map_or(Value::Null, Value::Timestamp));
        transform(&mut self.transformer, &self.row, out);
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, _: &mut Collector<'_>) -> Result {
        self.watermark = Some(watermark);
        Ok(())
    }
}
