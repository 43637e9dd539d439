//! The bolt of a stateless stage.

use squall::{Bolt, BoltContext, Collector, Declarer, Result, Tuple};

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
        let emitted = self.0.run(tuple.values(), |row| {
            out.emit(row);
            Ok(())
        });
        match emitted {
            Ok(()) => self.0.reject_pairs(out),
            Err(reason) => out.reject(reason),
        }
        Ok(())
    }
}
