//! Drops the rows of a block that cannot be among the first N of their partition.

use squall_sql::physical::{Operator, PhysicalPlan};
use squall_types::vector::{Block, Vector};

use crate::changes::Top;
use crate::keys::Keys;

/// The shape of a Top N whose input has the partition's keys, and then the sort keys.
pub(super) struct TopFilter {
    keys: usize,
    size: usize,
    /// The direction of the first sort key.
    descending: bool,
}

/// Returns an int for each row that sorts as its value does, if all rows have a number or a time.
fn ranks(values: &Vector) -> Option<Vec<i64>> {
    if values.nulls().is_some() {
        return None;
    }
    if let Some(ints) = values.ints() {
        return Some(ints.into_owned());
    }
    if let Some(times) = values.timestamps() {
        return Some(times.iter().map(|time| time.micros()).collect());
    }

    let floats = values.floats().filter(|floats| !floats.iter().any(|number| number.is_nan()))?;
    let rank = |number: &f64| {
        // Adding zero turns -0 into 0. The bits of a negative float grow with its magnitude.
        let bits = (number + 0.0).to_bits().cast_signed();
        if bits < 0 { bits ^ i64::MAX } else { bits }
    };
    Some(floats.iter().map(rank).collect())
}

impl TopFilter {
    /// Returns the filter for the output of the node at `index`, if only a Top N reads that.
    pub fn of(plan: &PhysicalPlan, index: usize) -> Option<Self> {
        let readers = Vec::from_iter(plan.readers(index));
        let [(_, reader)] = readers[..] else { return None };
        let Operator::Over(over) = &reader.operator else { return None };

        let size = Top::new(over, reader.input.is_retract())?.size();
        Some(Self { keys: reader.keys, size, descending: over.order.first()?.descending })
    }

    /// Marks the rows that fewer than N others of their partition precede by the first sort key. Returns `None` if it
    /// cannot drop many.
    pub fn candidates(&self, block: &Block) -> Option<Vec<bool>> {
        let mut ranks = ranks(&block.columns()[self.keys])?;
        if self.descending {
            ranks.iter_mut().for_each(|rank| *rank = !*rank);
        }

        let mut keys = Keys::default();
        let partitions = keys.numbers(&block.columns()[..self.keys]);
        if keys.len() > block.rows() / 4 {
            return None;
        }

        let mut members = vec![Vec::new(); keys.len()];
        for (partition, rank) in partitions.iter().zip(&ranks) {
            members[*partition as usize].push(*rank);
        }

        let mut worst = Vec::new();
        for ranks in &mut members {
            worst.push(if ranks.len() > self.size { *ranks.select_nth_unstable(self.size - 1).1 } else { i64::MAX });
        }
        Some(partitions.iter().zip(&ranks).map(|(partition, rank)| *rank <= worst[*partition as usize]).collect())
    }
}
