//! `QUALIFY`: keeps the first rows of each partition, and emits them when their window closes.

use std::cmp::Ordering;
use std::sync::Arc;

use squall::{
    BoltContext, Collector, Declarer, LateRows, Result, TimeDomain, Timer, Timestamp, Tuple, Value, ValueState,
};
use squall_sql::physical::{SortOrder, TopN};

use crate::builtin::Builtin;
use crate::changes::{Output, split_weight};
use crate::closed::ClosedPartitions;
use crate::keyed::{Keyed, OpenWindows};
use crate::setup::Planned;
use crate::transform::event_time;

type Rows = Vec<Vec<Value>>;

pub(crate) struct TopNBolt {
    output: Output,
    keys: usize,
    top: TopN,
    /// Each open partition's first rows in rank order. If rows can be removed, the others follow in any order.
    keyed: Keyed<Rows>,
    /// The rows that have been removed from each open partition, if the input has weights.
    removed: Option<ValueState<Rows>>,
    closed: ClosedPartitions,
    late: LateRows,
    open: OpenWindows,
}

/// Compares by the sort keys, and breaks ties by the remaining columns in ascending order.
fn compare(order: &[SortOrder], a: &[Value], b: &[Value]) -> Ordering {
    let orders = order.iter().chain(std::iter::repeat(&SortOrder { descending: false, nulls_first: false }));
    let by_column = |((a, b), order): ((&Value, &Value), &SortOrder)| {
        let (ordering, reversed) = match a.is_null().cmp(&b.is_null()) {
            Ordering::Equal => (a.cmp(b), order.descending),
            by_null => (by_null, order.nulls_first),
        };
        if reversed { ordering.reverse() } else { ordering }
    };
    a.iter().zip(b).zip(orders).map(by_column).find(|ordering| ordering.is_ne()).unwrap_or(Ordering::Equal)
}

/// Adds a row to a partition. With `keeps_all`, a row beyond the limit is kept, because a removal can promote it.
#[inline]
fn insert(top: &TopN, rows: &mut Rows, row: &[Value], keeps_all: bool) {
    let position = rows[..rows.len().min(top.last)].partition_point(|kept| compare(&top.order, kept, row).is_le());
    if keeps_all {
        rows.push(row.to_vec());
        if position < top.last {
            let (end, newest) = (rows.len().min(top.last), rows.len() - 1);
            rows.swap(end - 1, newest);
            rows[position..end].rotate_right(1);
        }
    } else if position < top.last {
        rows.truncate(top.last);
        let mut buffer = if rows.len() == top.last { rows.pop().unwrap_or_default() } else { Vec::new() };
        row.clone_into(&mut buffer);
        rows.insert(position, buffer);
    }
}

/// Sorts the rows of a partition, and takes one copy of each of `removed` out of them.
fn sort_without(order: &[SortOrder], rows: &mut Rows, mut removed: Rows) {
    rows.sort_by(|a, b| compare(order, a, b));
    removed.sort_by(|a, b| compare(order, a, b));
    let mut removed = removed.into_iter().peekable();
    rows.retain(|row| {
        while removed.next_if(|it| compare(order, it, row).is_lt()).is_some() {}
        removed.next_if(|it| compare(order, it, row).is_eq()).is_none()
    });
}

impl TopNBolt {
    /// Emits the ranks at which `rows` differs from `other`.
    fn emit_difference(&mut self, rows: &Rows, other: &Rows, weight: i64, out: &mut Collector<'_>) {
        for (index, row) in rows.iter().enumerate().take(self.top.last).skip(self.top.first - 1) {
            if other.get(index) != Some(row) {
                // Rows from before an update lack the columns that it has added.
                let padded = row.iter().cloned().chain(std::iter::repeat(Value::Null));
                let result = padded.take(self.output.columns().len() - 1).chain([Value::Int(index as i64 + 1)]);
                self.output.emit(&Vec::from_iter(result), weight, out);
            }
        }
    }
}

impl Builtin for TopNBolt {
    type Spec = Planned<TopN>;

    fn declare(spec: &Self::Spec, streams: &mut Declarer) {
        spec.setup.declare(streams);
        LateRows::declare(streams);
        Keyed::<Rows>::declare::<Rows>(streams, TimeDomain::Event);
        OpenWindows::declare(streams);
        streams.value_state::<Rows>("removed");
        ClosedPartitions::declare(streams);
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let Planned { setup, shape: top } = &**spec;
        let keyed = Keyed::open(context)?;
        let open = OpenWindows::open(context)?;

        let counts = open.counts;
        context
            .on_restore(move |old, out| keyed.convert(old, out, |_| 1).and_then(|open| counts.add(out, open as i64)));

        Ok(Self {
            keys: setup.node.keys,
            top: top.clone(),
            keyed,
            removed: setup.node.input.is_retract().then_some(context.value_state("removed")?.compact()),
            closed: ClosedPartitions::open(context, setup, top.window_offset)?,
            late: LateRows::new(context)?,
            open,
            output: Output::open(setup, context)?,
        })
    }

    fn emits_on_event_timers(&self) -> bool {
        true
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (values, weight) = if self.removed.is_some() { split_weight(tuple.values())? } else { (tuple.values(), 1) };
        let (key, row) = values.split_at(self.keys);
        let end = match event_time(&key[self.top.window_key]).map(|time| time + self.top.window_offset + 1) {
            Ok(end) => end,
            Err(reason) => {
                out.reject(reason);
                return Ok(());
            }
        };
        if end <= self.late.admit(out).micros() || !self.closed.admit(key, end, out)? {
            let columns = self.top.order.len();
            let row = (&self.output.columns()[columns..], &row[columns..]);
            self.late.drop_row(out, row, Timestamp::from_micros(end - 1), "its window has closed");
            return Ok(());
        }
        if let Some(removed) = self.removed.filter(|_| weight < 0) {
            removed.get_or_insert_with(out, key, Vec::new)?.extend((weight..0).map(|_| row.to_vec()));
        }
        let mut is_new = false;
        let rows = self.keyed.values().get_or_insert_with(out, key, || {
            is_new = true;
            Vec::new()
        })?;
        (0..weight).for_each(|_| insert(&self.top, rows, row, self.removed.is_some()));
        if is_new {
            self.open.change(out, 0, 1)?;
            self.keyed.set_timer(out, key, end)?;
        }
        Ok(())
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        if self.closed.check(timer, out)? {
            return Ok(());
        }
        let (key, end) = self.keyed.fired(timer)?;
        let Some(mut rows) = self.keyed.values().remove(out, key)? else { return Ok(()) };
        self.open.change(out, 1, 0)?;
        let earlier = self.closed.take(key, out)?;
        let removed = self.removed.map(|removed| removed.remove(out, key)).transpose()?.flatten();
        if removed.is_some() || !earlier.is_empty() || self.closed.needs_rows(end, out) {
            rows.extend(earlier.iter().cloned());
            sort_without(&self.top.order, &mut rows, removed.unwrap_or_default());
            rows.truncate(if self.removed.is_some() { usize::MAX } else { self.top.last });
        }
        // A reader that replaces rows by key needs the removals first.
        self.emit_difference(&earlier, &rows, -1, out);
        self.emit_difference(&rows, &earlier, 1, out);
        self.closed.record(key, end, || rows, out)
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.open.publish(out)?;
        self.late.report();
        self.output.flush(out);
        Ok(())
    }

    fn watermark(&mut self, _: Timestamp, out: &mut Collector<'_>) -> Result {
        self.closed.sweep(out)?;
        self.flush(out)
    }
}
