//! Lets `GROUP BY` without a window remove the rows that a corrected window retracts.
//!
//! The group's accumulators stay as they are for append-only input, so an update can switch between the two.

use serde::{Deserialize, Serialize};
use squall::{BoltContext, Collector, Declarer, Result, Value, ValueState};
use squall_sql::stage::{Accumulator, Aggregation};

use super::arguments::Arguments;

/// The part of a group that can be removed.
#[derive(Serialize, Deserialize)]
struct Removable {
    rows: i64,
    /// The accumulators from the time when the input only appended, if the group existed then.
    base: Option<Vec<Accumulator>>,
}

#[derive(Clone, Copy)]
pub(crate) struct Retractable {
    groups: ValueState<Removable>,
    arguments: Arguments,
}

impl Retractable {
    pub fn declare(streams: &mut Declarer) {
        streams.value_state::<Removable>("removable");
        Arguments::declare(streams);
    }

    pub fn open(context: &mut BoltContext<'_>) -> Result<Self> {
        Ok(Self { groups: context.value_state("removable")?.compact(), arguments: Arguments::open(context)? })
    }

    /// Removes the task's entries, which rows without weights would make stale.
    pub fn clear(self, out: &mut Collector<'_>) -> Result {
        let (mut keys, current) = (Vec::new(), out.key_group());
        self.groups.for_each(out, |group, key, _| keys.push((group, key.to_vec())))?;
        for (group, key) in keys {
            out.set_key_group(group);
            self.groups.remove(out, &key)?;
            self.arguments.clear(&key, out)?;
        }
        out.set_key_group(current);
        Ok(())
    }

    /// Applies a change to a group's accumulators, which are `None` if it has no rows. Returns the new ones.
    ///
    /// A row and its removal come from one task, so the removal never arrives first.
    pub fn apply(
        self,
        aggregation: &Aggregation,
        accumulators: Option<Vec<Accumulator>>,
        (row, weight): (&[Value], i64),
        out: &mut Collector<'_>,
    ) -> Result<Option<Vec<Accumulator>>> {
        let (key, values) = row.split_at(aggregation.keys);
        let known = self.groups.remove(out, key)?;
        let mut group = known.unwrap_or_else(|| Removable { rows: 0, base: accumulators.clone() });
        let mut accumulators = accumulators.unwrap_or_else(|| aggregation.start().collect());
        group.rows += weight;
        for ((index, aggregate), accumulator) in aggregation.aggregates.iter().enumerate().zip(&mut accumulators) {
            let (call, value) = ((index, aggregate), &values[index]);
            let is_stored = !value.is_null() && (aggregate.is_distinct() || !aggregate.is_invertible());
            if is_stored {
                self.arguments.add(key, call, (value, weight), out)?;
            }
            if is_stored && weight < 0 {
                *accumulator = group.base.as_ref().map_or_else(|| aggregate.start(), |base| base[index].clone());
                self.arguments.for_each(key, call, out, |value, copies| accumulator.add(value, copies))?;
            } else {
                accumulator.add(value, weight);
            }
        }
        if group.rows <= 0 && group.base.is_none() {
            return Ok(None);
        }
        self.groups.insert(out, key, group)?;
        Ok(Some(accumulators))
    }
}
