//! Computes an [`Item`] for all rows of a block.

use std::sync::Arc;

use squall_types::DataType;
use squall_types::vector::{Block, Data, Vector};

use super::transform::Item;

impl Item {
    /// Returns `true` if the item's expressions are [vectorized](crate::Expr::is_vectorized).
    pub fn is_vectorized(&self) -> bool {
        match self {
            Self::Column(_) | Self::Constant(_) => true,
            Self::Expr(expr) => expr.is_vectorized(),
            Self::Float(item) | Self::Number(_, item) => item.is_vectorized(),
            Self::Filtered(condition, item) => condition.is_vectorized() && item.is_vectorized(),
            Self::Packed(items, _) => items.iter().all(Self::is_vectorized),
            Self::Shifted(..) | Self::Json(_) | Self::Converted(..) => false,
        }
    }

    /// Computes the value of each row. Fails as [`Expr::eval_block`](crate::Expr::eval_block) does.
    pub fn eval_block(&self, block: &Block) -> Option<Arc<Vector>> {
        match self {
            Self::Column(column) => Some(Arc::clone(&block.columns()[*column])),
            Self::Constant(value) => Some(Arc::new(Vector::constant(value.clone(), block.rows()))),
            Self::Expr(expr) => expr.eval_block(block),
            Self::Float(item) => {
                let numbers = item.eval_block(block)?;
                match numbers.data() {
                    Data::Floats(_) | Data::Decimals { .. } => Some(numbers),
                    _ => Self::Float(Box::new(Self::Column(0))).convert(&numbers),
                }
            }
            Self::Number(expected, item) => {
                let numbers = item.eval_block(block)?;
                match numbers.data() {
                    Data::Ints(_) => Some(numbers),
                    Data::Floats(_) | Data::Decimals { .. }
                        if *expected == DataType::Float || expected.is_decimal() =>
                    {
                        Some(numbers)
                    }
                    _ => Self::Number(*expected, Box::new(Self::Column(0))).convert(&numbers),
                }
            }
            Self::Filtered(condition, item) if item.is_vectorized() => {
                let excluded = condition.test_block(block)?.into_iter().map(|holds| !holds).collect();
                match item.eval_block(block) {
                    Some(values) => Some(Arc::new(Arc::unwrap_or_clone(values).with_nulls(Some(excluded)))),
                    None => self.eval_rows(block),
                }
            }
            Self::Packed(items, required) if !items.is_empty() && self.is_vectorized() => {
                Self::lists(items, *required, block).or_else(|| self.eval_rows(block))
            }
            _ => self.eval_rows(block),
        }
    }

    /// Computes the lists of some items without building them. Returns `None` unless each has one type.
    fn lists(items: &[Self], required: usize, block: &Block) -> Option<Arc<Vector>> {
        let mut columns = Block::new(block.rows(), 0);
        for item in items {
            columns.push(item.eval_block(block).filter(|values| values.is_typed())?);
        }

        let mut lists = Vector::new(Data::Lists(columns.clone()));
        for values in columns.columns().iter().take(required) {
            lists = lists.with_nulls(values.mask().map(<[bool]>::to_vec));
        }
        Some(Arc::new(lists))
    }

    /// Computes an item that reads only column 0 for each of some values.
    fn convert(&self, values: &Vector) -> Option<Arc<Vector>> {
        values.map(&mut |value| self.eval(std::slice::from_ref(value)).ok()).map(Arc::new)
    }

    fn eval_rows(&self, block: &Block) -> Option<Arc<Vector>> {
        block.map_rows(&self.columns(), &mut |row| self.eval(row).ok()).map(Arc::new)
    }
}
