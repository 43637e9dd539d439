//! Turns changes into the rows that a sink, a view or an alert reads.
//!
//! The bolt emits the net change just before each barrier. A key then has at most one removed and one added row, whatever
//! the order in which they arrived. In a topology without barriers no such moment exists, so the bolt stores each key's rows.
//!
//! If the changes outgrow their memory, as during a source's snapshot, they move to the state store. The barrier takes
//! them out of either place in pieces.

use std::collections::BTreeSet;
use std::sync::Arc;

use squall::{
    BoltContext, BoltDeclarer, Collector, Column, DataType, Declarer, KeyGroup, Result, StoredTimers, TimeDomain,
    Timer, Timestamp, TopologyBuilder, Tuple, Value, ValueState,
};
use squall_component::api::rebuild;
use squall_state::IndexMemory;
pub use squall_types::topology::rebuild::DELETED;

use super::WEIGHT;
use super::batch::split_weight;
use super::drain::Drain;
use super::pending::{Pending, row_bytes};
use crate::builtin::{self, Builtin};
use crate::values::Concatenated;

/// The field that is `c`, `u` or `d` if a row of [`Delivery::Log`] is created, updated or deleted.
pub const OP: &str = "squall.op";
/// The field that holds the previous values of an updated row of [`Delivery::Log`], as a list.
pub const BEFORE: &str = "squall.before";

/// The bolt asks for a checkpoint when it holds the changes of this many keys, or begins to borrow memory.
const MANY_KEYS: usize = 100_000;
/// It may always hold this many bytes of changes.
const OWN_BYTES: usize = 32 << 20;
/// It borrows more from the state's budget, in steps and up to a limit, because the store costs several times as much CPU.
const BORROW_STEP: usize = 4 << 20;
const MAX_BORROWED: usize = 128 << 20;
/// It emits about this many bytes of changes at a time.
const EMIT_BYTES: usize = 1 << 20;

const NO_KEY: &str = "a result without key columns has no keyed state";

/// The form in which a reader gets an updating result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Delivery {
    /// The new row of each changed key, or the last row of a removed one, followed by [`DELETED`].
    Upserts,
    /// The same rows, followed by [`OP`] and [`BEFORE`].
    Log,
    /// The net changes, each followed by [`WEIGHT`].
    Changes,
    /// The rows of the result when the input ends.
    Final,
}

impl Delivery {
    /// Returns the columns that follow those of the result.
    pub fn columns(self) -> Vec<Column> {
        match self {
            Self::Upserts => vec![Column::new(DELETED, DataType::Bool)],
            Self::Log => vec![Column::new(OP, DataType::Text), Column::new(BEFORE, DataType::Json)],
            Self::Changes => vec![Column::new(WEIGHT, DataType::Int)],
            Self::Final => Vec::new(),
        }
    }
}

/// Adds a bolt that reads streams of changes, and emits them in the given form on its default stream.
///
/// `key` lists columns that identify a row of the result. Without one, an update is a deletion and a creation. An empty
/// key means that the result has at most one row.
pub fn add_delivery<'a>(
    builder: &'a mut TopologyBuilder,
    id: &str,
    inputs: &[(String, String)],
    (columns, key): (&[Column], Option<&[usize]>),
    delivery: Delivery,
) -> BoltDeclarer<'a> {
    let key = key.filter(|key| !key.is_empty() || delivery != Delivery::Final);
    let (has_key, key) = (key.is_some(), key.map_or_else(|| (0..columns.len()).collect(), <[usize]>::to_vec));
    let names: Vec<_> = key.iter().map(|column| columns[*column].name.as_str()).collect();
    let fields: Vec<_> = columns.iter().cloned().chain(delivery.columns()).map(|column| column.name).collect();
    let bolt = builtin::add::<DeliveryBolt>(builder, id, Spec { delivery, fields, key, has_key });

    let inputs = inputs.iter().map(|(from, stream)| (from.as_str(), stream.as_str()));
    inputs.fold(bolt, |bolt, input| if names.is_empty() { bolt.global(input) } else { bolt.fields(input, &names) })
}

/// The rows of one key and their weights, oldest first. None has the weight zero.
type Weighted = Vec<(Vec<Value>, i64)>;

fn add(rows: &mut Weighted, row: &[Value], weight: i64) {
    match rows.iter().position(|(known, _)| known == row) {
        Some(position) if rows[position].1 + weight == 0 => drop(rows.remove(position)),
        Some(position) => rows[position].1 += weight,
        None => rows.extend((weight != 0).then(|| (row.to_vec(), weight))),
    }
}

fn borrowed(rows: &Weighted) -> impl DoubleEndedIterator<Item = (&[Value], i64)> + Clone {
    rows.iter().map(|(row, weight)| (row.as_slice(), *weight))
}

/// Returns the newest row whose weight has this sign.
fn newest<'a>(mut rows: impl DoubleEndedIterator<Item = (&'a [Value], i64)>, sign: i64) -> Option<&'a [Value]> {
    rows.rfind(|(_, weight)| weight.signum() == sign).map(|(row, _)| row)
}

struct Spec {
    delivery: Delivery,
    fields: Vec<String>,
    /// The columns by which rows are grouped. They are all columns unless `has_key` is set.
    key: Vec<usize>,
    has_key: bool,
}

struct DeliveryBolt {
    delivery: Delivery,
    key: Vec<usize>,
    has_key: bool,
    has_barriers: bool,
    /// `None` for the empty key.
    state: Option<(ValueState<Weighted>, StoredTimers)>,
    /// The rows of the empty key, for which there is no keyed state.
    only: Weighted,
    /// The changes that have not been emitted.
    pending: Pending,
    /// The number of its keys that the current barrier has emitted. No row arrives until it has emitted all.
    emitted: usize,
    /// The memory of `pending` beyond [`OWN_BYTES`].
    borrowed: Vec<IndexMemory>,
    /// The key groups that have changes in the state store. There are none after a barrier.
    spilled: BTreeSet<u16>,
    /// The progress in emitting the first of those groups.
    drain: Drain,
    /// Whether barriers leave the changes in the state store, because their reader does not run in this shadow.
    holds_changes: bool,
}

impl DeliveryBolt {
    fn waits_for_barriers(&self) -> bool {
        self.has_barriers && self.delivery != Delivery::Final
    }

    fn emit(&self, before: Option<&[Value]>, after: Option<&[Value]>, out: &mut Collector<'_>) {
        let mut emit = |row: &[Value], added: &[Value]| out.emit(Concatenated(row, added));
        let Some(row) = after.or(before).filter(|_| before != after) else { return };
        match (self.delivery, before, after) {
            (Delivery::Upserts, ..) => emit(row, &[Value::Bool(after.is_none())]),
            (Delivery::Log, Some(before), Some(_)) => emit(row, &["u".into(), Value::List(before.into())]),
            (Delivery::Log, ..) => emit(row, &[if after.is_some() { "c" } else { "d" }.into(), Value::Null]),
            (Delivery::Changes | Delivery::Final, ..) => {
                before.into_iter().for_each(|row| emit(row, &[Value::Int(-1)]));
                after.into_iter().for_each(|row| emit(row, &[Value::Int(1)]));
            }
        }
    }

    /// Emits or stores the pending changes.
    fn deliver(&mut self, out: &mut Collector<'_>) -> Result {
        let is_final = self.delivery == Delivery::Final;
        if self.pending.keys() == 0 {
            return Ok(());
        }
        let pending = std::mem::take(&mut self.pending);
        for (group, key, changes) in pending.iter(0..pending.keys()) {
            if is_final || (self.has_key && !self.has_barriers) {
                out.set_key_group(group);
                self.store(key, changes, out)?;
            } else {
                self.emit_net(changes, out);
            }
        }
        self.recycle(pending);
        Ok(())
    }

    /// Emits some of the pending changes at a barrier, and asks for another flush if more remain.
    fn emit_pending(&mut self, out: &mut Collector<'_>) {
        let keys = self.pending.keys();
        if keys == 0 {
            return;
        }

        let end = keys.min(self.emitted + 1 + EMIT_BYTES / self.pending.bytes().div_ceil(keys));
        for (_, _, changes) in self.pending.iter(self.emitted..end) {
            self.emit_net(changes, out);
        }
        self.emitted = end;

        if end < keys {
            out.flush_again();
        } else {
            let pending = std::mem::take(&mut self.pending);
            self.recycle(pending);
        }
    }

    /// Reuses the memory of changes that have been emitted or stored, unless some of it is borrowed.
    fn recycle(&mut self, pending: Pending) {
        if self.borrowed.is_empty() {
            self.pending = pending.cleared();
        }
        self.borrowed.clear();
        self.emitted = 0;
    }

    /// Returns `true` if the pending changes may stay in memory.
    #[inline]
    fn make_room(&mut self, out: &mut Collector<'_>) -> bool {
        while self.pending.bytes() >= OWN_BYTES + self.borrowed.len() * BORROW_STEP {
            // Once the store has some changes, it gets all of them anyway.
            if !self.spilled.is_empty() || self.borrowed.len() * BORROW_STEP >= MAX_BORROWED {
                return false;
            }

            let mut memory = IndexMemory::new(out);
            if !memory.grow(BORROW_STEP) {
                return false;
            }
            if self.borrowed.is_empty() {
                out.request_checkpoint(std::time::Duration::ZERO);
            }
            self.borrowed.push(memory);
        }
        true
    }

    /// Emits the net change of one key between two barriers.
    fn emit_net<'a>(
        &self,
        changes: impl DoubleEndedIterator<Item = (&'a [Value], i64)> + Clone,
        out: &mut Collector<'_>,
    ) {
        let copies = if self.has_key { 1 } else { changes.clone().next().map_or(0, |(_, weight)| weight.abs()) };
        let (before, after) = (newest(changes.clone(), -1), newest(changes, 1));
        (0..copies).for_each(|_| self.emit(before, after, out));
    }

    /// Adds the pending changes to those in the state store.
    fn spill(&mut self, out: &mut Collector<'_>) -> Result {
        let (state, _) = self.state.ok_or(NO_KEY)?;
        let pending = std::mem::take(&mut self.pending);

        for (group, key, changes) in pending.iter(0..pending.keys()) {
            out.set_key_group(group);
            let rows = state.get_or_insert_with(out, key, Vec::new)?;
            changes.for_each(|(row, weight)| add(rows, row, weight));
            self.spilled.insert(group.get());
        }
        self.recycle(pending);
        Ok(())
    }

    /// Stores the pending changes, and then emits and removes some of the stored ones.
    fn emit_spilled(&mut self, out: &mut Collector<'_>) -> Result {
        self.spill(out)?;
        let (state, _) = self.state.ok_or(NO_KEY)?;

        let mut bytes = 0;
        while let Some(group) = self.spilled.first().copied().filter(|_| bytes < EMIT_BYTES) {
            out.set_key_group(KeyGroup::new(group));
            match self.drain.next(state, out)? {
                Some(changes) if changes.is_empty() => bytes += size_of::<Weighted>(),
                Some(changes) => {
                    bytes += changes.iter().map(|(row, _)| row_bytes(row)).sum::<usize>();
                    self.emit_net(borrowed(&changes), out);
                }
                None => _ = self.spilled.remove(&group),
            }
        }
        out.flush_again();
        Ok(())
    }

    /// Adds changes to the stored rows of a key, and emits its new row.
    fn store<'a>(
        &mut self,
        key: &[Value],
        changes: impl Iterator<Item = (&'a [Value], i64)>,
        out: &mut Collector<'_>,
    ) -> Result {
        if key.is_empty() {
            let before = newest(borrowed(&self.only), 1).map(<[Value]>::to_vec);
            changes.for_each(|(row, weight)| add(&mut self.only, row, weight));
            self.emit(before.as_deref(), newest(borrowed(&self.only), 1), out);
            return Ok(());
        }
        let (state, timers) = self.state.ok_or(NO_KEY)?;
        let rows = state.get_or_insert_with(out, key, Vec::new)?;
        let (before, was_empty) = (newest(borrowed(rows), 1).map(<[Value]>::to_vec), rows.is_empty());
        changes.for_each(|(row, weight)| add(rows, row, weight));
        let (after, is_empty) = (newest(borrowed(rows), 1).map(<[Value]>::to_vec), rows.is_empty());
        if is_empty {
            state.remove(out, key)?;
        }
        match (self.delivery, was_empty, is_empty) {
            (Delivery::Final, true, false) => timers.set(out, key, Timestamp::MAX)?,
            (Delivery::Final, false, true) => timers.cancel(out, key, Timestamp::MAX)?,
            (Delivery::Final, ..) => {}
            _ => self.emit(before.as_deref(), after.as_deref(), out),
        }
        Ok(())
    }
}

impl Builtin for DeliveryBolt {
    type Spec = Spec;

    fn declare(spec: &Spec, streams: &mut Declarer) {
        streams.stream("default", &spec.fields);
        if !spec.key.is_empty() {
            streams.value_state::<Weighted>("rows").stored_timers("end", TimeDomain::Event);
        }
    }

    fn open(spec: &Arc<Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let mut state = None;
        if !spec.key.is_empty() {
            state = Some((context.value_state("rows")?.compact(), context.stored_timers("end")?));
        }

        Ok(Self {
            delivery: spec.delivery,
            key: spec.key.clone(),
            has_key: spec.has_key,
            has_barriers: super::has_barriers(context),
            state,
            only: Vec::new(),
            pending: Pending::default(),
            emitted: 0,
            borrowed: Vec::new(),
            spilled: rebuild::held_groups(context).filter(|_| state.is_some()).collect(),
            drain: Drain::default(),
            holds_changes: rebuild::holds_changes(context),
        })
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (row, weight) = split_weight(tuple.values())?;
        let keys = self.pending.keys();
        self.pending.add((out.key_group(), &self.key), row, weight);
        if keys < MANY_KEYS && self.pending.keys() == MANY_KEYS {
            out.request_checkpoint(std::time::Duration::ZERO);
        }

        if self.waits_for_barriers() && self.state.is_some() && !self.make_room(out) {
            self.spill(out)?;
        }
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        if !self.waits_for_barriers() {
            return self.deliver(out);
        }

        if out.is_at_barrier() && self.holds_changes {
            self.spill(out)?;
        } else if out.is_at_barrier() && self.spilled.is_empty() {
            self.emit_pending(out);
        } else if out.is_at_barrier() {
            self.emit_spilled(out)?;
        }
        Ok(())
    }

    /// All changes precede the end of input, and a reader may finish its output there.
    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        if watermark != Timestamp::MAX {
            return Ok(());
        }
        while !self.spilled.is_empty() {
            self.emit_spilled(out)?;
        }
        self.deliver(out)
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let (state, timers) = self.state.ok_or(NO_KEY)?;
        for (row, copies) in state.remove(out, timers.key(timer).ok_or("unknown timer")?)?.unwrap_or_default() {
            (0..copies).for_each(|_| out.emit(row.as_slice()));
        }
        Ok(())
    }
}
