//! The state of one group, and the changes that rows make to it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use squall::{Collector, Result, SortKey, Value};
use squall_sql::physical::{Accumulator, Aggregate, AggregateError};
use xxhash_rust::xxh3::xxh3_64;

use super::arguments::{Arguments, Slot};
use super::pages::{DistinctPages, MAX_INLINE_VALUES};
use super::selector::Selector;
use crate::total::{Selection, Total};

/// A percentile or `mode` sorts up to this many arguments for each result. More of them move to a table.
const MAX_SORTED_ARGUMENTS: usize = 64;

/// The properties that all groups of a bolt share.
pub(super) struct Shape {
    pub aggregates: Vec<Aggregate>,
    /// Whether input rows can be removed.
    pub has_removals: bool,
    /// Whether the query has no keys, so that its one group exists even without rows.
    pub is_global: bool,
    /// Whether results are computed before the input ends.
    pub has_early_results: bool,
}

impl Shape {
    /// Returns `true` if a row with this weight holds the states of several rows, instead of arguments.
    #[inline]
    fn is_combined(&self, weight: i64) -> bool {
        weight > 1 && !self.has_removals
    }

    /// Returns `true` if an accumulator has grown large enough to become a [`Selection`].
    #[inline]
    fn needs_selection(&self, aggregate: &Aggregate, accumulator: &Accumulator) -> bool {
        accumulator.list_len() > MAX_SORTED_ARGUMENTS
            && self.has_early_results
            && (aggregate.is_mode() || aggregate.percentile_position(1).is_some())
    }

    /// Returns the values that a row adds to a call with `DISTINCT`.
    fn distinct_values<'a>(&self, argument: &'a Value, weight: i64) -> &'a [Value] {
        match argument {
            Value::List(values) if self.is_combined(weight) => values,
            value => std::slice::from_ref(value),
        }
    }
}

/// The tables that hold the large parts of groups.
pub(super) struct Stores {
    pub arguments: Arguments,
    pub pages: DistinctPages,
}

/// The arguments of a key's input rows, with their weights.
pub(super) trait Changes<'a>: Iterator<Item = (&'a [Value], i64)> + Clone {}

impl<'a, I: Iterator<Item = (&'a [Value], i64)> + Clone> Changes<'a> for I {}

/// The state of one key. Checkpoints store this type.
///
/// The last emitted result is not stored, but computed again for its removal. Every conversion must therefore keep it.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Group {
    pub rows: i64,
    /// The weighted sum of the rows' hashes, if it covers all rows. It tells an empty group from one in which a removal
    /// waits for its row.
    pub checksum: Option<u64>,
    pub calls: Vec<Call>,
    /// Whether the calls store enough to remove a row.
    pub has_removals: bool,
    /// The [time](crate::expiry::now) at which the group is forgotten. If it is set, a timer is due at or before it.
    pub expires: Option<i64>,
}

/// The state of one aggregate.
#[derive(Serialize, Deserialize)]
pub(super) struct Call {
    pub total: Total,
    pub stored: Stored,
}

/// The arguments that a call keeps in [`Arguments`].
#[derive(Serialize, Deserialize)]
pub(super) enum Stored {
    /// None. A count of distinct values that cannot be removed has a set as its total, which may be paged.
    Nothing,
    /// The distinct ones. The total has one copy of each.
    Distinct(Slot),
    /// All that can be removed, so that the total can be computed again.
    Removable {
        slot: Slot,
        /// The total of the rows from the time when the input only appended.
        base: Option<Box<Accumulator>>,
    },
}

impl Call {
    fn new(aggregate: &Aggregate, has_removals: bool, slot: Slot) -> Self {
        if aggregate.counts_distinct() && !has_removals {
            return Self { total: Total::Plain(aggregate.start()), stored: Stored::Nothing };
        }

        let stored = if aggregate.is_distinct() {
            Stored::Distinct(slot)
        } else if has_removals && !aggregate.is_invertible() {
            Stored::Removable { slot, base: None }
        } else {
            Stored::Nothing
        };
        Self { total: Total::new(aggregate), stored }
    }

    /// Returns a call that stores the values of a set in [`Arguments`], and has the set's result.
    pub fn storing_set(
        set: &Accumulator,
        (slot, aggregate): (Slot, &Aggregate),
        key: &[Value],
        arguments: Arguments,
        out: &mut Collector<'_>,
    ) -> Result<Self> {
        for value in set.distinct_values() {
            arguments.add(key, (slot, aggregate), (&value, 1), out)?;
        }

        Ok(Self::with_result_of(set, slot, aggregate))
    }

    /// Returns a call whose distinct values are stored already, and which has the result of this set.
    pub fn with_result_of(set: &Accumulator, slot: Slot, aggregate: &Aggregate) -> Self {
        // A set gives its result in this way, which decides how a sum of floats is rounded.
        let mut accumulator = aggregate.without_distinct().start();
        set.distinct_values().iter().for_each(|value| accumulator.update(value));

        Self { total: Total::resume(accumulator), stored: Stored::Distinct(slot) }
    }

    fn slot(&self) -> Option<Slot> {
        match self.stored {
            Stored::Nothing => None,
            Stored::Distinct(slot) | Stored::Removable { slot, .. } => Some(slot),
        }
    }

    fn selection(&self) -> Option<&Selection> {
        if let Total::Selected(selection) = &self.total { Some(selection) } else { None }
    }

    /// Returns `true` if the call has entries in [`Arguments`].
    #[inline]
    fn stores_arguments(&self) -> bool {
        self.slot().is_some() || self.selection().is_some()
    }

    /// Returns the [kind](Aggregate::state_kind) of the aggregates that the call could belong to.
    pub fn kind(&self) -> &'static str {
        if let Stored::Distinct(_) = self.stored { "set" } else { self.total.kind() }
    }

    /// Returns the total if it is a set, whether that holds its values or is paged.
    #[inline]
    fn set(&mut self) -> Option<&mut Accumulator> {
        match &mut self.total {
            Total::Plain(set) if set.is_paged() || set.distinct_len().is_some() => Some(set),
            _ => None,
        }
    }

    /// Applies changes to a call that stores its arguments, over input with removals.
    fn apply<'a>(
        &mut self,
        changes: impl Iterator<Item = (&'a Value, i64)>,
        (slot, aggregate): (Slot, &Aggregate),
        key: &[Value],
        arguments: Arguments,
        out: &mut Collector<'_>,
    ) -> Result {
        let mut net = BTreeMap::<&Value, i64>::new();
        for (value, weight) in changes.filter(|(value, _)| !value.is_null()) {
            *net.entry(value).or_default() += weight;
        }

        let effective = |copies: i64| copies.clamp(0, if aggregate.is_distinct() { 1 } else { i64::MAX });
        let can_subtract = aggregate.is_invertible() || self.selection().is_some();
        let mut is_stale = false;
        for (value, weight) in net.into_iter().filter(|(_, weight)| *weight != 0) {
            let before = arguments.add(key, (slot, aggregate), (value, weight), out)?;
            match effective(before + weight) - effective(before) {
                copies if copies >= 0 || can_subtract => self.total.add(value, copies),
                // Only the removal of the least or greatest argument changes it.
                _ if aggregate.extreme().is_some() => {
                    is_stale |= before + weight <= 0 && self.total.finish(aggregate).is_ok_and(|it| it == *value);
                }
                _ => is_stale = true,
            }
        }
        if !is_stale {
            return Ok(());
        }

        self.total = match &self.stored {
            Stored::Removable { base: Some(base), .. } => Total::Plain(Accumulator::clone(base)),
            _ => Total::new(aggregate),
        };
        arguments.for_each(key, (slot, aggregate), out, |value, copies| self.total.add(value, effective(copies)))
    }
}

impl Group {
    pub fn new(shape: &Shape) -> Self {
        let call = |(index, aggregate)| Call::new(aggregate, shape.has_removals, Slot(index));

        Self {
            rows: 0,
            checksum: shape.has_removals.then_some(0),
            calls: shape.aggregates.iter().enumerate().map(call).collect(),
            has_removals: shape.has_removals,
            expires: None,
        }
    }

    /// Returns `true` if the group has no rows, and waits for none.
    pub fn is_empty(&self) -> bool {
        self.rows == 0 && self.checksum.unwrap_or(0) == 0
    }

    /// Returns `false` if the group was stored before an update, and must be [adapted](Self::adapt).
    #[inline]
    pub fn fits(&self, shape: &Shape) -> bool {
        self.calls.len() == shape.aggregates.len() && self.has_removals == shape.has_removals
    }

    /// Adds the calls that an update has added, and follows an update that has turned retractions on or off.
    #[cold]
    pub fn adapt(&mut self, shape: &Shape, key: &[Value], stores: &mut Stores, out: &mut Collector<'_>) -> Result {
        let first_free = self.calls.iter().filter_map(Call::slot).max().map_or(0, |slot| slot.0 + 1);
        let free_slot = |index: usize| Slot(first_free + index);

        if self.calls.len() != shape.aggregates.len() {
            let mut stored = std::mem::take(&mut self.calls).into_iter().peekable();
            for (index, aggregate) in shape.aggregates.iter().enumerate() {
                let call = stored.next_if(|call| call.kind() == aggregate.state_kind());
                self.calls.push(call.unwrap_or_else(|| Call::new(aggregate, self.has_removals, free_slot(index))));
            }
        }
        if self.has_removals == shape.has_removals {
            return Ok(());
        }

        self.has_removals = shape.has_removals;
        self.checksum = None;
        if shape.has_removals {
            self.unpage(shape, key, &mut stores.pages, out)?;
        }

        for (index, (call, aggregate)) in self.calls.iter_mut().zip(&shape.aggregates).enumerate() {
            let slot = free_slot(index);
            match (&call.stored, &call.total) {
                (Stored::Removable { slot, .. }, _) => {
                    stores.arguments.clear_slot(key, *slot, out)?;
                    call.stored = Stored::Nothing;
                }
                _ if !shape.has_removals => {}
                (Stored::Nothing, Total::Plain(set)) if aggregate.is_distinct() => {
                    *call = Call::storing_set(set, (slot, aggregate), key, stores.arguments, out)?;
                }
                (Stored::Nothing, Total::Selected(_)) => call.stored = Stored::Removable { slot, base: None },
                (Stored::Nothing, Total::Plain(total)) if !aggregate.is_invertible() => {
                    call.stored = Stored::Removable { slot, base: Some(Box::new(total.clone())) };
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the calls with `DISTINCT`, each with its position among all calls.
    fn distinct_calls<'a>(&'a mut self, shape: &'a Shape) -> impl Iterator<Item = (usize, &'a mut Call)> {
        self.calls.iter_mut().enumerate().filter(|(index, _)| shape.aggregates[*index].is_distinct())
    }

    fn is_paged(&self) -> bool {
        self.calls.iter().any(|call| matches!(&call.total, Total::Plain(set) if set.is_paged()))
    }

    /// Moves the values in the group's pages back to its sets.
    fn unpage(&mut self, shape: &Shape, key: &[Value], pages: &mut DistinctPages, out: &mut Collector<'_>) -> Result {
        if !self.is_paged() {
            return Ok(());
        }

        let mut sets: Vec<_> = self.distinct_calls(shape).map(|(_, call)| call.set()).collect();
        sets.iter_mut().flatten().for_each(|set| set.clear_paged());
        pages.take(key, out, |call, value| {
            if let Some(Some(set)) = sets.get_mut(call) {
                set.update(value);
            }
        })
    }

    /// Applies changes to the parts that the group holds itself. If this returns `true`, the same changes must go to
    /// [`apply_stored`](Self::apply_stored).
    #[inline]
    pub fn apply<'a>(&mut self, shape: &Shape, changes: impl Changes<'a>) -> Result<bool, AggregateError> {
        let mut encoded = SortKey::new();
        for (arguments, weight) in changes {
            self.rows += weight;
            if let Some(checksum) = &mut self.checksum {
                encoded = encoded.cleared().values(arguments);
                *checksum = checksum.wrapping_add(xxh3_64(&encoded).wrapping_mul(weight.cast_unsigned()));
            }

            let is_combined = shape.is_combined(weight);
            for ((call, argument), aggregate) in self.calls.iter_mut().zip(arguments).zip(&shape.aggregates) {
                match call.stored {
                    Stored::Nothing if is_combined => call.total.merge(aggregate, argument)?,
                    Stored::Nothing => call.total.add(argument, weight),
                    Stored::Distinct(_) | Stored::Removable { .. } => {}
                }
            }
        }

        let mut needs_selection = false;
        for (call, aggregate) in self.calls.iter_mut().zip(&shape.aggregates) {
            if let Total::Plain(accumulator) = &mut call.total {
                aggregate.discard_excess(accumulator);
                needs_selection |= shape.needs_selection(aggregate, accumulator);
            }
        }

        Ok(needs_selection || self.needs_pages() || self.calls.iter().any(Call::stores_arguments))
    }

    /// Returns `true` if the group's sets are in pages, or have grown large enough to move there.
    #[inline]
    fn needs_pages(&self) -> bool {
        let mut values = 0;
        for call in &self.calls {
            match &call.total {
                Total::Plain(set) if set.is_paged() => return true,
                Total::Plain(set) => values += set.distinct_len().unwrap_or(0),
                Total::Floats { .. } | Total::Decimals(_) | Total::Selected(_) => {}
            }
        }

        values > MAX_INLINE_VALUES
    }

    /// Applies changes to the parts of the group that other tables hold.
    pub fn apply_stored<'a>(
        &mut self,
        shape: &Shape,
        changes: &impl Changes<'a>,
        key: &[Value],
        stores: &mut Stores,
        out: &mut Collector<'_>,
    ) -> Result {
        for (index, (call, aggregate)) in self.calls.iter_mut().zip(&shape.aggregates).enumerate() {
            let Some(slot) = call.slot() else { continue };
            let arguments = changes.clone().map(|(arguments, weight)| (&arguments[index], weight));
            if shape.has_removals {
                call.apply(arguments, (slot, aggregate), key, stores.arguments, out)?;
                continue;
            }

            for value in arguments.flat_map(|(argument, weight)| shape.distinct_values(argument, weight)) {
                if !value.is_null() && stores.arguments.insert(key, (slot, aggregate), value, out)? {
                    call.total.add(value, 1);
                }
            }
        }

        self.select(shape, key, stores.arguments, out)?;
        if self.needs_pages() { self.page(shape, changes, key, &mut stores.pages, out) } else { Ok(()) }
    }

    /// Brings the large percentiles and modes up to date.
    fn select(&mut self, shape: &Shape, key: &[Value], arguments: Arguments, out: &mut Collector<'_>) -> Result {
        for (index, aggregate) in shape.aggregates.iter().enumerate() {
            if let Total::Plain(list) = &self.calls[index].total
                && shape.needs_selection(aggregate, list)
            {
                let number = self.calls.iter().filter_map(Call::selection).map(|it| it.number + 1).max().unwrap_or(0);
                let pending = list.arguments().into_iter().map(|argument| (argument, 1)).collect();
                self.calls[index].total =
                    Total::Selected(Box::new(Selection { number, pending, ..Selection::default() }));
            }

            if let Total::Selected(selection) = &mut self.calls[index].total {
                Selector::new(arguments, key, aggregate, selection).settle(out)?;
            }
        }
        Ok(())
    }

    /// Adds the new values of paged sets, and all values of the others, to the pages.
    fn page<'a>(
        &mut self,
        shape: &Shape,
        changes: &impl Changes<'a>,
        key: &[Value],
        pages: &mut DistinctPages,
        out: &mut Collector<'_>,
    ) -> Result {
        for (number, (index, call)) in self.distinct_calls(shape).enumerate() {
            match call.set() {
                Some(set) if set.is_paged() => {
                    for (arguments, weight) in changes.clone() {
                        shape.distinct_values(&arguments[index], weight).iter().for_each(|it| pages.push(number, it));
                    }
                }
                Some(set) => set.distinct_values().iter().for_each(|value| pages.push(number, value)),
                None => {}
            }
        }

        for ((_, call), added) in self.distinct_calls(shape).zip(pages.write(key, out)?) {
            if let Some(set) = call.set() {
                set.count_paged(*added);
            }
        }
        Ok(())
    }

    /// Removes the parts of the group that other tables hold.
    pub fn clear(&self, key: &[Value], stores: &mut Stores, out: &mut Collector<'_>) -> Result {
        if self.is_paged() {
            stores.pages.remove(key, out)?;
        }
        if self.calls.iter().any(Call::stores_arguments) {
            stores.arguments.clear(key, out)?;
        }
        Ok(())
    }
}

/// The result of a group, in a buffer that is reused.
#[derive(Default)]
pub(super) struct Outcome {
    /// The key and the results, up to the first that has failed. It is empty if the group has no result.
    pub row: Vec<Value>,
    pub error: Option<AggregateError>,
}

impl Outcome {
    pub fn clear(&mut self) {
        self.row.clear();
        self.error = None;
    }

    #[inline]
    pub fn compute(&mut self, shape: &Shape, key: &[Value], group: &Group) {
        self.clear();
        if group.rows <= 0 && !shape.is_global {
            return;
        }

        self.row.extend_from_slice(key);
        for (call, aggregate) in group.calls.iter().zip(&shape.aggregates) {
            match call.total.finish(aggregate) {
                Ok(result) => self.row.push(result),
                Err(error) => {
                    self.error = Some(error);
                    return;
                }
            }
        }
    }

    /// Returns the row, or an empty one if the group has no valid result.
    pub fn valid_row(&self) -> &[Value] {
        if self.error.is_some() { &[] } else { &self.row }
    }
}
