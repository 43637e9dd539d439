//! Passes an operator's changes through its node's transform.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall::{BoltContext, Collector, Declarer, Result, StreamHandle, Timestamp, Tuple, Value};
use squall_sql::physical::PhysicalNode;

use super::CHANGES;
use super::batch::split_weight;
use crate::builtin::Builtin;
use crate::setup::Setup;
use crate::transform::Transformer;

/// Failures are reported early when this many wait.
const MAX_FAILURES: usize = 10_000;

pub(crate) struct Output {
    pub transformer: Transformer,
    /// The stream that carries changes, or `None` if the node emits rows without weights.
    changes: Option<StreamHandle>,
    /// The rows that have failed since the last report, with their weights and reasons. A row that is removed again was
    /// never part of a checkpoint's result, so it is not rejected.
    failures: BTreeMap<Vec<Value>, (i64, String)>,
    has_barriers: bool,
}

impl Output {
    pub fn open(setup: &Arc<Setup>, context: &BoltContext<'_>) -> Result<Self> {
        let changes = match &setup.node {
            node if node.has_change_stream => Some(context.stream(CHANGES)?),
            node => node.output.is_retract().then_some(StreamHandle::DEFAULT),
        };

        Ok(Self {
            transformer: Transformer::open(setup, context)?,
            changes,
            failures: BTreeMap::new(),
            has_barriers: super::has_barriers(context),
        })
    }

    pub fn node(&self) -> &PhysicalNode {
        &self.transformer.setup().node
    }

    /// Returns the names of the operator's result columns.
    pub fn columns(&self) -> &[String] {
        self.transformer.input()
    }

    /// Emits a change of the operator's result. If the node only appends, it emits that many copies of the row.
    pub fn emit(&mut self, row: &[Value], weight: i64, out: &mut Collector<'_>) {
        let Some(stream) = self.changes else {
            return (0..weight).for_each(|_| self.transformer.emit(row, out));
        };
        if weight == 0 {
            return;
        }

        if let Err(reason) = self.transformer.emit_change(row, weight, stream, out) {
            self.fail(row, weight, reason);
        }
        for (pair, reason) in self.transformer.take_failed_pairs() {
            self.fail(&pair, weight, reason);
        }
    }

    /// Emits a change unless its transform fails. Another stream must have rejected such a row.
    pub fn emit_if_valid(&mut self, row: &[Value], weight: i64, out: &mut Collector<'_>) {
        if let Some(stream) = self.changes {
            let _ = self.transformer.emit_change(row, weight, stream, out);
        }
    }

    /// Records that a result cannot be computed. Its removal must fail too.
    #[cold]
    pub fn fail(&mut self, row: &[Value], weight: i64, reason: String) {
        self.failures.entry(row.to_vec()).or_insert((0, reason)).0 += weight;
    }

    pub fn flush(&mut self, out: &mut Collector<'_>) {
        if self.failures.is_empty() {
            return;
        }

        let has_ended = out.current_watermark() == Some(Timestamp::MAX);
        if !self.has_barriers || out.is_at_barrier() || has_ended || self.failures.len() >= MAX_FAILURES {
            let failures = std::mem::take(&mut self.failures).into_iter().filter(|(_, (weight, _))| *weight > 0);
            failures.for_each(|(row, (_, reason))| self.transformer.reject(&row, &reason, out));
        }
    }
}

/// The operator of a stateless node over changes.
pub(crate) struct MapChanges(Output);

impl Builtin for MapChanges {
    type Spec = Setup;

    fn declare(setup: &Setup, streams: &mut Declarer) {
        setup.declare(streams);
    }

    fn open(setup: &Arc<Setup>, context: &mut BoltContext<'_>) -> Result<Self> {
        Output::open(setup, context).map(Self)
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

    fn watermark(&mut self, _: Timestamp, out: &mut Collector<'_>) -> Result {
        self.flush(out)
    }
}
