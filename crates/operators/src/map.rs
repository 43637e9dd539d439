//! The bolts of stateless stages.

use squall::{Bolt, BoltContext, Collector, Declarer, Result, Timestamp, Tuple, Value};

use crate::transform::Transformer;

pub(crate) struct MapBolt(pub Transformer);

impl Bolt for MapBolt {
    fn declare(&self, streams: &mut Declarer) {
        self.0.declare(streams);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.0.prepare(context)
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

impl WatermarkBolt {
    pub fn new(transformer: Transformer) -> Self {
        Self { transformer, watermark: None, row: Vec::new() }
    }
}

impl Bolt for WatermarkBolt {
    fn declare(&self, streams: &mut Declarer) {
        self.transformer.declare(streams);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.transformer.prepare(context)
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
