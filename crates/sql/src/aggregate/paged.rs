//! Lets an operator store the values of a `count(DISTINCT ...)` itself. The accumulator then holds only their number.

use squall_types::Value;

use super::Accumulator;
use super::accumulator::State;
use super::collections::ValueSet;

#[doc(hidden)]
impl Accumulator {
    /// Returns `true` if the operator stores the values. Updates then have no effect.
    #[inline]
    pub fn is_paged(&self) -> bool {
        matches!(self.0, State::Paged(_))
    }

    /// Returns the number of distinct values, if the accumulator holds them.
    #[inline]
    pub fn distinct_len(&self) -> Option<usize> {
        if let State::Distinct(set) = &self.0 { Some(set.len()) } else { None }
    }

    /// Returns the distinct values that the accumulator holds, in ascending order.
    pub fn distinct_values(&self) -> Vec<Value> {
        if let State::Distinct(set) = &self.0 { set.sorted() } else { Vec::new() }
    }

    /// Records that the operator has stored `added` more values, or all those that the accumulator still holds.
    #[inline]
    pub fn count_paged(&mut self, added: i64) {
        match &mut self.0 {
            State::Paged(count) => *count += added,
            State::Distinct(set) => self.0 = State::Paged(set.len() as i64),
            _ => {}
        }
    }

    /// Replaces a number of stored values with an empty set.
    pub fn clear_paged(&mut self) {
        if self.is_paged() {
            self.0 = State::Distinct(ValueSet::default());
        }
    }
}
