//! Passes an operator's changes through its stage's transform.

use std::collections::BTreeMap;

use squall::{Bolt, BoltContext, Collector, Declarer, Result, StreamHandle, Tuple, Value};
use squall_sql::stage::Stage;

use super::batch::split_weight;
use crate::transform::Transformer;

/// Failures are reported early when this many wait.
const MAX_FAILURES: usize = 10_000;

pub(crate) struct Output {
    transformer: Transformer,
    /// The rows that have failed since the last report, with their weights and reasons. A row that is removed again was
    /// never part of a checkpoint's result, so it is not rejected.
    failures: BTreeMap<Vec<Value>, (i64, String)>,
    has_barriers: bool,
}

impl Output {
    pub fn new(transformer: Transformer) -> Self {
        Self { transformer, failures: BTreeMap::new(), has_barriers: false }
    }

    pub fn declare(&self, streams: &mut Declarer) {
        self.transformer.declare(streams);
    }

    pub fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.has_barriers = super::has_barriers(context);
        self.transformer.prepare(context)
    }

    pub fn stage(&self) -> &Stage {
        &self.transformer.setup().stage
    }

    /// Returns the names of the operator's result columns.
    pub fn columns(&self) -> &[String] {
        self.transformer.input()
    }

    /// Emits a change of the operator's result. If the stage only appends, it emits that many copies of the row.
    pub fn emit(&mut self, row: &[Value], weight: i64, out: &mut Collector<'_>) {
        if !self.stage().is_weighted {
            (0..weight).for_each(|_| self.transformer.emit(row, out));
        } else if weight != 0 {
            if let Err(reason) = self.transformer.emit_change(row, weight, StreamHandle::DEFAULT, out) {
                self.fail(row, weight, reason);
            }
            self.transformer
                .take_failed_pairs()
                .into_iter()
                .for_each(|(pair, reason)| self.fail(&pair, weight, reason));
        }
    }

    /// Records that a result cannot be computed. Its removal must fail too.
    #[cold]
    pub fn fail(&mut self, row: &[Value], weight: i64, reason: String) {
        self.failures.entry(row.to_vec()).or_insert((0, reason)).0 += weight;
    }

    pub fn flush(&mut self, out: &mut Collector<'_>) {
        if !self.has_barriers || out.is_at_barrier() || self.failures.len() >= MAX_FAILURES {
            let failures = std::mem::take(&mut self.failures).into_iter().filter(|(_, (weight, _))| *weight > 0);
            failures.for_each(|(row, (_, reason))| self.transformer.reject(&row, &reason, out));
        }
    }
}

/// The bolt of a stateless stage over changes.
pub(crate) struct MapChanges(pub Output);

impl Bolt for MapChanges {
    fn declare(&self, streams: &mut Declarer) {
        self.0.declare(streams);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.0.prepare(context)
    }

    #[inline]
    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        match split_weight(tuple.values()) {
            Ok((row, weight)) => self.0.emit(row, weight, out),
            Err(reason) => out.reject(reason),
        }
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.0.flush(out);
        Ok(())
    }
}
