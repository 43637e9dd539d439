//! Evaluates an expression for all rows of a block.
//!
//! The results equal those of single rows. If a row fails, the block has no result, and its rows must be evaluated one by
//! one, which gives each error its row.

use std::sync::Arc;

use squall_types::Value;
use squall_types::vector::{Block, Vector};

use super::{Expr, kernels};

impl Expr {
    /// Returns `true` if every part of the expression has a loop over columns. Such a part is cheap and has no side
    /// effect, so it may also run for rows that a condition excludes.
    pub fn is_vectorized(&self) -> bool {
        self.node.is_vectorized()
    }

    /// Evaluates the expression for each row. Returns `None` if a row fails, or if the results take too much memory.
    pub fn eval_block(&self, block: &Block) -> Option<Arc<Vector>> {
        let columns = Vec::from_iter(self.columns.iter().copied());

        if let [column] = columns[..]
            && self.as_column().is_none()
            && block.columns()[column].few_entries().is_some()
            && self.user_functions().next().is_none()
        {
            let mut row = vec![Value::Null; column + 1];
            let results = block.columns()[column].map(&mut |value| {
                row[column] = value.clone();
                self.eval(&row).ok()
            });
            return results.map(Arc::new);
        }

        // A kernel also fails for a row that would not have reached it, as in `n <> 0 AND 1 / n > 0`.
        self.node.vector(block).or_else(|| block.map_rows(&columns, &mut |row| self.eval(row).ok()).map(Arc::new))
    }

    /// Marks the rows for which a condition holds. Fails as [`eval_block`](Self::eval_block) does.
    pub fn test_block(&self, block: &Block) -> Option<Vec<bool>> {
        kernels::is(&*self.eval_block(block)?, true)
    }
}
