//! Runs the first node of a query over the columns of a scan, as a pipeline's source does.

use std::collections::BTreeSet;
use std::sync::Arc;

use squall::SpoutCollector;
use squall_component::source::{Precompute as _, precomputed_fields};
use squall_operators::{Precomputation, QueryOptions};
use squall_sql::physical::PhysicalPlan;
use squall_types::Value;
use squall_types::vector::{Block, VectorBuilder};

/// Fewer rows are cheaper to evaluate one by one.
const MIN_ROWS: usize = 64;

/// The rows of one step of a scan.
pub(super) struct Columns {
    pub work: Arc<Precomputation>,
    width: usize,
    /// The columns in use.
    used: Vec<(usize, VectorBuilder)>,
    rows: usize,
}

impl Columns {
    /// Returns `None` unless the node that reads `stream` needs only a few rows for those of a step.
    pub fn of(plan: &PhysicalPlan, stream: &str, width: usize, used: &BTreeSet<usize>) -> Option<Self> {
        let node = plan.nodes.iter().position(|node| node.reads_stream(stream))?;
        let work = Precomputation::of(plan, node, &QueryOptions::default()).filter(Precomputation::condenses)?;

        let used = used.iter().map(|column| (*column, VectorBuilder::new(0))).collect();
        Some(Self { work: Arc::new(work), width, used, rows: 0 })
    }

    /// Returns the fields that follow those of the table.
    pub fn fields(&self) -> Vec<String> {
        precomputed_fields(&*self.work)
    }

    #[inline]
    pub fn push(&mut self, row: &[Value]) {
        for (column, values) in &mut self.used {
            values.push(row[*column].clone());
        }
        self.rows += 1;
    }

    /// Emits the rows that stand for those since the last call.
    pub fn flush(&mut self, out: &mut SpoutCollector<'_, ()>) {
        let rows = std::mem::take(&mut self.rows);
        let mut block = Block::new(rows, self.width);
        for (column, values) in &mut self.used {
            block.set(*column, std::mem::replace(values, VectorBuilder::new(rows)).finish());
        }

        // If a row fails, the node gets them all, and reports it.
        if rows >= MIN_ROWS
            && let Some(reduction) = self.work.reduce(&block)
        {
            block = reduction.rows;
        }

        let width = self.width + 1 + self.work.values();
        for row in block.to_rows(width).0.chunks_exact(width) {
            out.emit(row);
        }
    }
}
