//! Converts the groups of releases 0.2 and 0.3, which had one operator for upserts and another for all other results.
//!
//! Later releases converted a group only when its key was used, so their checkpoints can have such groups too. The types
//! here are stored, and may not change.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use squall::{
    BoltContext, Collector, Declarer, KeyGroup, Result, StateStore, TimeDomain, Timer, Timestamp, Tuple, Value,
    ValueState,
};
use squall_component::api::{BoltContextExt as _, OwnKeys};
use squall_sql::physical::{Accumulator, Aggregation, DecimalSum, GroupAggregate};

use super::AggregateBolt;
use super::arguments::Slot;
use super::group::{self, Shape, Stored, Stores};
use crate::builtin::Builtin;
use crate::keyed::{COUNTS, Counts, Keyed};
use crate::memory_tables;
use crate::setup::{Planned, Setup};
use crate::total::ExactSum;
use crate::total::Total;

/// Stands for the rows that a group has not counted. A window may retract some of them, which must not empty the group.
const UNCOUNTED_ROWS: i64 = 1 << 62;

/// A group whose results were upserts.
#[derive(Serialize, Deserialize)]
pub(super) struct Group {
    pub accumulators: Vec<Accumulator>,
    expires: Option<i64>,
}

/// The rest of such a group, if it read the retractions of a window.
#[derive(Serialize, Deserialize)]
struct Removable {
    rows: i64,
    /// The accumulators from the time when the input only appended, if the group existed then.
    base: Option<Vec<Accumulator>>,
}

/// Any other group.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Group")]
struct Reduced {
    rows: i64,
    checksum: u64,
    calls: Vec<Call>,
    emitted: Option<Vec<Value>>,
}

#[derive(Serialize, Deserialize)]
enum Call {
    Plain(Accumulator),
    Floats(Accumulator, Box<ExactSum>),
    Decimals(DecimalSum),
}

#[derive(Clone, Copy)]
enum Tables {
    Upserts {
        /// Its timers are also those of the current operator.
        keyed: Keyed<Group>,
        removable: ValueState<Removable>,
        /// The number of groups that never expire.
        lasting: Counts,
    },
    Reduced(ValueState<Reduced>),
}

/// Runs the aggregate, after it has moved the old groups of the restored state to the current table.
pub(crate) struct ConvertingAggregate {
    bolt: AggregateBolt,
    /// `None` once the groups have moved.
    old: Option<OldGroups>,
}

impl ConvertingAggregate {
    /// Returns the operator. The first call converts its state, all of which has been restored by then.
    #[inline]
    fn converted(&mut self, out: &mut Collector<'_>) -> Result<&mut AggregateBolt> {
        if let Some(old) = &self.old {
            let key_group = out.key_group();
            old.move_to(&mut self.bolt, out)?;
            out.set_key_group(key_group);
            self.old = None;
        }
        Ok(&mut self.bolt)
    }
}

impl Builtin for ConvertingAggregate {
    type Spec = Planned<GroupAggregate>;

    fn declare(spec: &Self::Spec, streams: &mut Declarer) {
        AggregateBolt::declare(spec, streams);
        OldGroups::declare(&spec.setup, streams);
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let old = OldGroups::open(&spec.setup, &spec.shape.aggregation, context)?;
        Ok(Self { bolt: AggregateBolt::open(spec, context)?, old: Some(old) })
    }

    #[inline]
    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        self.converted(out)?.execute(tuple, out)
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        self.converted(out)?.timer(timer, out)
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.converted(out)?.flush(out)
    }

    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        self.converted(out)?.watermark(watermark, out)
    }
}

/// The tables of the old groups.
struct OldGroups {
    tables: Tables,
    aggregation: Aggregation,
}

impl OldGroups {
    fn declare(setup: &Setup, streams: &mut Declarer) {
        if setup.node.output.is_upsert() {
            Keyed::<Group>::declare::<Group>(streams, TimeDomain::Processing);
            Counts::declare(streams, COUNTS);
            streams.value_state::<Removable>("removable");
        } else {
            streams.value_state::<Reduced>("groups");
        }
    }

    fn open(setup: &Setup, aggregation: &Aggregation, context: &mut BoltContext<'_>) -> Result<Self> {
        let tables = if setup.node.output.is_upsert() {
            let keyed = Keyed::<Group>::open(context)?;
            let lasting = Counts::open(context, COUNTS)?;
            context.on_restore(move |old, out| {
                let count = keyed.convert(old, out, |group| usize::from(group.expires.is_none()))?;
                lasting.add(out, count as i64)
            });

            if let Some(own) = context.own_keys().filter(|_| !aggregation.json_keys.is_empty()) {
                let merger = KeyMerger { keyed, lasting, aggregation: aggregation.clone(), own };
                context.hints().rekey = Some(Box::new(move |group, old, out| merger.merge(group, old, out)));
            }

            Tables::Upserts { keyed, removable: context.value_state("removable")?.compact(), lasting }
        } else {
            // If the results only append, the store expires these groups itself.
            let ttl = setup.ttl.filter(|_| setup.node.output.is_append());
            Tables::Reduced(context.value_state_with_ttl("groups", ttl)?.compact())
        };

        Ok(Self { tables, aggregation: aggregation.clone() })
    }

    /// Moves all groups to the bolt's table. This reads nothing if the state has none.
    #[cold]
    fn move_to(&self, bolt: &mut AggregateBolt, out: &mut Collector<'_>) -> Result {
        for key_group in self.key_groups(out)? {
            out.set_key_group(key_group);

            let mut keys = self.keys_after(None, out)?;
            while let Some(last) = keys.last() {
                for key in &keys {
                    if let Some(group) = self.take(&bolt.shape, key, &mut bolt.stores, out)? {
                        bolt.put(key, group, out)?;
                    }
                }
                keys = self.keys_after(Some(last), out)?;
            }

            if let Tables::Upserts { lasting, .. } = self.tables {
                let count = lasting.get(out)?;
                lasting.add(out, -count)?;
            }
        }
        Ok(())
    }

    /// Returns the key groups that have old groups.
    fn key_groups(&self, out: &mut Collector<'_>) -> Result<BTreeSet<KeyGroup>> {
        let mut found = BTreeSet::new();
        match self.tables {
            Tables::Upserts { keyed, .. } => keyed.values().for_each(out, |group, _, _| _ = found.insert(group))?,
            Tables::Reduced(groups) => groups.for_each(out, |group, _, _| _ = found.insert(group))?,
        }
        Ok(found)
    }

    /// Returns the next page of the current key group's keys.
    fn keys_after(&self, after: Option<&[Value]>, out: &mut Collector<'_>) -> Result<Vec<Vec<Value>>> {
        Ok(match self.tables {
            Tables::Upserts { keyed, .. } => keyed.values().keys_in_group(out, after)?,
            Tables::Reduced(groups) => groups.keys_in_group(out, after)?,
        })
    }

    /// Removes a key's group, and returns it in the current form. It may still need to be adapted to the `shape`.
    fn take(
        &self,
        shape: &Shape,
        key: &[Value],
        stores: &mut Stores,
        out: &mut Collector<'_>,
    ) -> Result<Option<group::Group>> {
        match self.tables {
            Tables::Reduced(groups) => Ok(groups.remove(out, key)?.map(|group| group.convert(shape))),
            Tables::Upserts { keyed, removable, .. } => {
                let Some(mut group) = keyed.values().remove(out, key)? else { return Ok(None) };
                group.upgrade(&self.aggregation);

                match removable.remove(out, key)? {
                    Some(removable) if shape.has_removals => {
                        group.convert_removable(removable, shape, key, stores, out)
                    }
                    Some(_) => stores.arguments.clear(key, out).and_then(|()| group.convert(shape, key, stores, out)),
                    None => group.convert(shape, key, stores, out),
                }
                .map(Some)
            }
        }
    }
}

/// Release 0.2.0 kept the JSON keys `1.0` and `1` apart. The first joins the second, which may belong to another task.
struct KeyMerger {
    keyed: Keyed<Group>,
    lasting: Counts,
    aggregation: Aggregation,
    own: OwnKeys,
}

impl KeyMerger {
    fn merge(&self, old_group: KeyGroup, mut old: StateStore, out: &mut Collector<'_>) -> Result {
        let Self { keyed, lasting, .. } = *self;
        let values = keyed.values();

        for (key, group) in old.take_unregistered::<Box<[Value]>, Group>(memory_tables::STATE, old_group)? {
            let canonical = self.aggregation.canonical(&key);
            if *canonical == *key {
                continue;
            }

            if let Some(own) = self.own.group_of(&key) {
                out.set_key_group(own);
                let removed = values.remove(out, &key)?;
                lasting.add(out, -i64::from(removed.is_some_and(|group| group.expires.is_none())))?;
            }

            let Some(own) = self.own.group_of(&canonical) else { continue };
            out.set_key_group(own);
            if let Some(known) = values.get_mut(out, &canonical)? {
                known.merge(group, &self.aggregation);
                continue;
            }
            match group.expires {
                Some(at) => keyed.set_timer(out, &canonical, at)?,
                None => lasting.add(out, 1)?,
            }
            values.insert(out, &canonical, group)?;
        }
        Ok(())
    }
}

impl Group {
    /// Adds the rows of another group.
    fn merge(&mut self, mut other: Self, aggregation: &Aggregation) {
        self.upgrade(aggregation);
        other.upgrade(aggregation);

        // Both belong to the same aggregates, so a merge cannot fail.
        self.accumulators.iter_mut().zip(&other.accumulators).for_each(|(own, other)| _ = own.merge(other));
    }

    /// Converts the accumulators of release 0.2.0, or of the query before an update.
    fn upgrade(&mut self, aggregation: &Aggregation) {
        aggregation.complete(&mut self.accumulators);
        aggregation.aggregates.iter().zip(&mut self.accumulators).for_each(|(call, state)| call.upgrade(state));
    }

    /// Converts a group whose rows cannot be removed.
    fn convert(self, shape: &Shape, key: &[Value], stores: &Stores, out: &mut Collector<'_>) -> Result<group::Group> {
        let mut calls = Vec::new();
        for (index, (accumulator, aggregate)) in self.accumulators.into_iter().zip(&shape.aggregates).enumerate() {
            calls.push(if aggregate.is_distinct() && !aggregate.counts_distinct() {
                group::Call::storing_set(&accumulator, (Slot(index), aggregate), key, stores.arguments, out)?
            } else {
                group::Call { total: Total::resume(accumulator), stored: Stored::Nothing }
            });
        }

        Ok(group::Group { rows: UNCOUNTED_ROWS, checksum: None, calls, has_removals: false, expires: self.expires })
    }

    /// Converts a group whose removable arguments are stored by the position of their call.
    fn convert_removable(
        self,
        removable: Removable,
        shape: &Shape,
        key: &[Value],
        stores: &Stores,
        out: &mut Collector<'_>,
    ) -> Result<group::Group> {
        let mut calls = Vec::new();
        for (index, (accumulator, aggregate)) in self.accumulators.into_iter().zip(&shape.aggregates).enumerate() {
            let slot = Slot(index);
            let base = removable.base.as_ref().and_then(|base| base.get(index));

            calls.push(if aggregate.is_distinct() {
                for value in base.iter().flat_map(|base| base.distinct_values()) {
                    stores.arguments.add(key, (slot, aggregate), (&value, 1), out)?;
                }
                group::Call::with_result_of(&accumulator, slot, aggregate)
            } else if aggregate.is_invertible() {
                group::Call { total: Total::resume(accumulator), stored: Stored::Nothing }
            } else {
                let stored = Stored::Removable { slot, base: base.cloned().map(Box::new) };
                group::Call { total: Total::Plain(accumulator), stored }
            });
        }

        let rows = removable.rows + if removable.base.is_some() { UNCOUNTED_ROWS } else { 0 };
        Ok(group::Group { rows, checksum: None, calls, has_removals: true, expires: self.expires })
    }
}

impl Reduced {
    /// The arguments are stored by the position of their call, and an update can only have appended calls.
    fn convert(self, shape: &Shape) -> group::Group {
        let mut calls = Vec::new();
        for (index, (call, aggregate)) in self.calls.into_iter().zip(&shape.aggregates).enumerate() {
            let total = match call {
                Call::Plain(accumulator) => Total::Plain(accumulator),
                Call::Floats(accumulator, sum) => {
                    Total::Floats { count: accumulator.float_sum().map_or(0, |(_, count)| count), sum }
                }
                Call::Decimals(sum) => Total::Decimals(Box::new(sum)),
            };
            let stored = if aggregate.is_distinct() {
                Stored::Distinct(Slot(index))
            } else if shape.has_removals && !aggregate.is_invertible() {
                Stored::Removable { slot: Slot(index), base: None }
            } else {
                Stored::Nothing
            };
            calls.push(group::Call { total, stored });
        }

        let checksum = shape.has_removals.then_some(self.checksum);
        group::Group { rows: self.rows, checksum, calls, has_removals: shape.has_removals, expires: None }
    }
}
