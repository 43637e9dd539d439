//! `FOR SYSTEM_TIME AS OF proctime()`: joins each left row, once, with the current rows of an updating result.
//!
//! Between two barriers, a row's removal can have arrived without its replacement, and a transaction or a snapshot can
//! be incomplete. Left rows therefore wait for the next barrier.

use std::collections::BTreeSet;
use std::iter::repeat_n;
use std::sync::Arc;

use squall::{
    BoltContext, Collector, Declarer, KeyGroup, MapState, Result, SortKey, Timestamp, Tuple, Value, ValueState,
};
use squall_sql::physical::{JoinKind, PairJoin};

use super::{JoinInput, Output};
use crate::builtin::Builtin;
use crate::setup::Planned;
use crate::transform::all_hold;

/// The number of a key's left rows that are joined at a time.
const PAGE: usize = 1_024;

#[derive(Clone, Copy)]
struct State {
    /// The copies of each waiting left row, and of each right row. A row's values are its sort key.
    sides: [MapState<i64>; 2],
    /// The keys that have waiting rows.
    pending: ValueState<bool>,
}

pub(crate) struct CurrentBolt {
    output: Output,
    keys: usize,
    join: PairJoin,
    has_barriers: bool,
    state: State,
    /// The key groups that have waiting rows. There are none after a barrier.
    groups: BTreeSet<u16>,
}

fn decode(sort: &SortKey) -> Vec<Value> {
    let mut reader = sort.reader();
    std::iter::from_fn(|| reader.value()).collect()
}

impl CurrentBolt {
    fn emit(&mut self, row: &[Value], copies: i64, partners: &[(Vec<Value>, i64)], out: &mut Collector<'_>) {
        let mut is_matched = false;
        for (partner, count) in partners {
            let joined = [row, partner.as_slice()].concat();
            match all_hold(&self.join.conditions, &joined) {
                Ok(true) => {
                    is_matched = true;
                    self.output.emit(&joined, copies * count, out);
                }
                Ok(false) => {}
                Err(reason) => self.output.fail(&joined, copies * count, reason),
            }
        }
        if !is_matched && self.join.kind == JoinKind::Left {
            let padded: Vec<_> = row.iter().cloned().chain(repeat_n(Value::Null, self.join.right_width)).collect();
            self.output.emit(&padded, copies, out);
        }
    }

    /// Joins one page of each key in one key group.
    fn join_some(&mut self, out: &mut Collector<'_>) -> Result {
        let State { sides: [left, right], pending } = self.state;
        let Some(group) = self.groups.pop_first() else { return Ok(()) };
        out.set_key_group(KeyGroup::new(group));

        let mut keys = Vec::new();
        pending.for_each_in_group(out, |key, _| keys.push(key.to_vec()))?;
        for key in keys {
            let stored = right.scan(out, &key, .., usize::MAX)?;
            let partners: Vec<_> =
                stored.iter().filter(|(_, copies)| *copies > 0).map(|(sort, copies)| (decode(sort), *copies)).collect();
            let rows = left.scan(out, &key, .., PAGE)?;
            for (sort, copies) in &rows {
                self.emit(&decode(sort), *copies, &partners, out);
                left.remove(out, &key, sort)?;
            }
            if rows.len() == PAGE {
                self.groups.insert(group);
            } else {
                pending.remove(out, &key)?;
            }
        }
        Ok(())
    }

    fn join_all(&mut self, out: &mut Collector<'_>) -> Result {
        while !self.groups.is_empty() {
            self.join_some(out)?;
        }
        Ok(())
    }
}

impl Builtin for CurrentBolt {
    type Spec = Planned<PairJoin>;

    fn declare(spec: &Self::Spec, streams: &mut Declarer) {
        spec.setup.declare(streams);
        streams.map_state::<i64>("left").map_state::<i64>("right").value_state::<bool>("pending");
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let sides = [context.map_state("left")?.compact(), context.map_state("right")?.compact()];

        Ok(Self {
            keys: spec.setup.node.keys,
            join: spec.shape.clone(),
            has_barriers: super::has_barriers(context),
            state: State { sides, pending: context.value_state("pending")?.compact() },
            groups: BTreeSet::new(),
            output: Output::open(&spec.setup, context)?,
        })
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let JoinInput { key, is_left, row, weight } = JoinInput::split(tuple.values(), self.keys)?;
        let state = self.state;

        if key.iter().any(Value::is_null) {
            if is_left {
                self.emit(row, weight, &[], out);
            }
            return Ok(());
        }
        let (side, sort) = (state.sides[usize::from(!is_left)], SortKey::new().values(row));
        match side.get(out, key, &sort)?.unwrap_or(0) + weight {
            0 => _ = side.remove(out, key, &sort)?,
            copies => side.insert(out, key, &sort, &copies)?,
        }
        if is_left {
            state.pending.get_or_insert_with(out, key, || true)?;
            self.groups.insert(out.key_group().get());
        }
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        if !self.has_barriers {
            self.join_all(out)?;
        } else if out.is_at_barrier() && !self.groups.is_empty() {
            self.join_some(out)?;
            out.flush_again();
        }
        self.output.flush(out);
        Ok(())
    }

    /// All rows precede the end of input, and a reader may finish its output there.
    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        if watermark == Timestamp::MAX { self.join_all(out) } else { Ok(()) }
    }
}
