//! Consecutive rows, held as one vector for each column.

use std::mem;
use std::sync::Arc;

use super::Vector;
use crate::Value;

/// Consecutive rows as columns. Clones share the columns.
#[derive(Clone, Debug, Default)]
pub struct Block {
    rows: usize,
    columns: Vec<Arc<Vector>>,
}

impl Block {
    /// Creates a block whose `width` columns are null.
    pub fn new(rows: usize, width: usize) -> Self {
        let nulls = Arc::new(Vector::constant(Value::Null, rows));
        Self { rows, columns: vec![nulls; width] }
    }

    /// Returns the number of rows.
    #[inline]
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Returns the columns.
    #[inline]
    pub fn columns(&self) -> &[Arc<Vector>] {
        &self.columns
    }

    /// Replaces a column.
    ///
    /// # Panics
    /// Panics if the vector has another number of rows.
    pub fn set(&mut self, column: usize, vector: impl Into<Arc<Vector>>) {
        self.push(vector);
        self.columns.swap_remove(column);
    }

    /// Appends a column.
    ///
    /// # Panics
    /// Panics if the vector has another number of rows.
    pub fn push(&mut self, vector: impl Into<Arc<Vector>>) {
        let vector = vector.into();
        assert_eq!(vector.rows(), self.rows, "a column has a value for each row");
        self.columns.push(vector);
    }

    /// Returns some rows, in that order. The columns that are not needed become null.
    #[must_use]
    pub fn gather(&self, rows: &[u32], is_needed: impl Fn(usize) -> bool) -> Self {
        let mut block = Self::new(rows.len(), self.columns.len());

        for (column, vector) in self.columns.iter().enumerate() {
            if is_needed(column) && !vector.as_constant().is_some_and(Value::is_null) {
                block.set(column, vector.gather(rows));
            }
        }
        block
    }

    /// Copies some columns of a row to their places in `buffer`.
    #[inline]
    pub fn load(&self, row: usize, columns: &[usize], buffer: &mut [Value]) {
        for &column in columns {
            buffer[column] = self.columns[column].value(row);
        }
    }

    /// Computes a value for each row from some of its columns. Fails as [`Vector::compute`] does.
    pub fn map_rows(&self, columns: &[usize], compute: &mut dyn FnMut(&[Value]) -> Option<Value>) -> Option<Vector> {
        let mut buffer = vec![Value::Null; self.columns.len()];

        Vector::compute(self.rows, &mut |row| {
            self.load(row, columns, &mut buffer);
            compute(&buffer)
        })
    }

    /// Returns the values row after row, with nulls up to `width` in each. Also returns their heap memory.
    pub fn to_rows(&self, width: usize) -> (Vec<Value>, usize) {
        let mut values = Vec::new();
        values.resize_with(self.rows * width, Value::default);

        let mut heap_bytes = 0;
        for (column, vector) in self.columns.iter().enumerate() {
            if !vector.as_constant().is_some_and(Value::is_null) {
                vector.for_each(
                    #[inline(always)]
                    |row, value| {
                        heap_bytes += value.heap_bytes();
                        fill(&mut values[row * width + column], value);
                    },
                );
            }
        }
        (values, heap_bytes)
    }

    /// Returns the approximate memory of the columns.
    pub fn bytes(&self) -> usize {
        self.columns.iter().map(|vector| vector.bytes()).sum()
    }
}

/// Replaces a null with a copy of `value`.
#[inline(always)]
#[expect(clippy::mem_forget, reason = "a null owns no memory, and its destructor is not inlined")]
fn fill(null: &mut Value, value: &Value) {
    mem::forget(mem::replace(null, value.share()));
}
