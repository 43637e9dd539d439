//! Aggregates appended rows before they are shuffled.
//!
//! The weight of an output row is the number of input rows that it stands for. If that is more than 1, each argument is
//! replaced by the state of its aggregate.

use std::sync::Arc;

use squall::{BoltContext, Collector, Declarer, Result, Timestamp, Tuple, Work};
use squall_component::api::{BoltContextExt as _, FlushSpacing};
use squall_sql::physical::Aggregation;
use squall_types::vector::Block;
use squall_types::{ComponentId, StreamId};

use super::combiner::Combiner;
use crate::builtin::Builtin;
use crate::changes::Pace;
use crate::precompute::unpack;
use crate::setup::Planned;
use crate::transform::Transformer;
use crate::values::Values;

/// A flush of at least this many rows shows whether combining costs more than it saves.
const MIN_SAMPLE: usize = 1_024;
/// It does if more than this percentage of the rows remain. Those of a block are much cheaper to combine.
const MAX_REMAINING_ROWS: usize = 50;
const MAX_REMAINING_BLOCK_ROWS: usize = 90;
/// The bolt then passes on this many rows for each row of that flush, before it tries again.
const BYPASS_FACTOR: usize = 32;

/// The settings of a combiner.
pub(crate) struct Partial {
    pub aggregation: Aggregation,
    /// The component of the aggregate, if that emits upserts.
    pub upserts: Option<ComponentId>,
    /// Whether the aggregate emits nothing before the end of the input.
    pub is_final: bool,
}

/// Returns `true` if a component's default stream may have a reader, which then needs a result for each input row.
///
/// A Rust program adds its readers after the query, so the query's plan cannot know them.
pub(super) fn has_row_readers(context: &BoltContext<'_>, component: &ComponentId) -> bool {
    let found = context.topology().and_then(|topology| Some((topology, topology.index_of(component)?)));
    found.is_none_or(|(topology, index)| !topology.consumers(index, &StreamId::new("default")).is_empty())
}

pub(crate) struct PartialBolt {
    transformer: Transformer,
    combiner: Combiner,
    pace: Pace,
    /// The number of further rows to pass on without combining them.
    bypass: usize,
    /// The field in which a row can carry a block of [precomputed](crate::Precomputation) rows.
    carrier: Option<usize>,
}

impl PartialBolt {
    fn emit_groups(&mut self, out: &mut Collector<'_>) {
        let rows = self.combiner.rows();
        let percent = if self.combiner.has_blocks() { MAX_REMAINING_BLOCK_ROWS } else { MAX_REMAINING_ROWS };
        if rows >= MIN_SAMPLE && 100 * self.combiner.groups() > percent * rows {
            self.bypass = BYPASS_FACTOR * rows;
        }

        self.combiner.flush(out);
    }

    fn add_block(&mut self, block: &Block, out: &mut Collector<'_>) {
        if self.bypass > 0 || !self.combiner.add_block(block) {
            for row in 0..block.rows() {
                out.emit(Values(block.columns().iter().map(|values| values.value(row))));
            }
        }

        self.bypass = self.bypass.saturating_sub(block.rows());
        if self.combiner.is_full(self.pace) {
            self.emit_groups(out);
        }
    }
}

impl Builtin for PartialBolt {
    type Spec = Planned<Partial>;

    fn declare(spec: &Self::Spec, streams: &mut Declarer) {
        spec.setup.declare(streams);
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        context.hints().spacing = Some(FlushSpacing::WhileIdle);

        let needs_each_row = spec.shape.upserts.as_ref().is_some_and(|component| has_row_readers(context, component));
        Ok(Self {
            transformer: Transformer::open(&spec.setup, context)?,
            combiner: Combiner::new(&spec.shape.aggregation, &spec.setup.node.transform.items),
            pace: if spec.shape.is_final && !context.has_checkpoints() {
                Pace::AtEnd
            } else {
                Pace::of(&spec.setup, context)
            },
            bypass: if needs_each_row { usize::MAX } else { 0 },
            carrier: spec.setup.is_precomputed.then_some(spec.setup.node.transform.input.len()),
        })
    }

    #[inline]
    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let added = self.transformer.run(tuple.values(), |row| {
            if self.bypass > 0 || !self.combiner.add(row) {
                out.emit(row);
            }

            self.bypass = self.bypass.saturating_sub(1);
            Ok(())
        });

        match added {
            Ok(()) => self.transformer.reject_pairs(out),
            Err(reason) => {
                out.reject(reason);
                return Ok(());
            }
        }

        if self.combiner.is_full(self.pace) {
            self.emit_groups(out);
        }
        Ok(())
    }

    #[inline]
    fn execute_rows(&mut self, rows: &mut Work<'_>) {
        while let Some((tuple, out)) = rows.next_row() {
            let Some(packed) = self.carrier.and_then(|field| tuple.values().get(field)).filter(|it| !it.is_null())
            else {
                let result = self.execute(&tuple, out);
                rows.done(result);
                continue;
            };

            match unpack(packed) {
                Ok(block) => {
                    self.add_block(&block, out);
                    rows.count_carried(block.rows().saturating_sub(1));
                    rows.done(Ok(()));
                }
                Err(error) => rows.done(Err(error)),
            }
        }
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        if self.pace.is_due(out) {
            self.emit_groups(out);
        }
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        if watermark == Timestamp::MAX {
            self.emit_groups(out);
        }
        Ok(())
    }

    fn buffers_rows(&self) -> bool {
        true
    }
}
