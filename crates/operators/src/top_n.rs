//! `QUALIFY`: keeps the first rows of each partition, and emits them when their window closes.

use std::cmp::Ordering;
use std::time::Duration;

use squall::{Bolt, BoltContext, Collector, Declarer, LateRows, Result, TimeDomain, Timer, Timestamp, Tuple, Value};
use squall_sql::stage::{SortOrder, TopN};

use crate::history::{Found, History, Span};
use crate::keyed::{Counts, Keyed, OpenWindows, was_passed};
use crate::transform::{Transformer, event_time};

pub(crate) struct TopNBolt {
    transformer: Transformer,
    keys: usize,
    top: TopN,
    /// Each partition's rows in rank order.
    keyed: Keyed<Vec<Vec<Value>>>,
    /// The partitions that idleness has closed.
    history: History<()>,
    late: Option<LateRows>,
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

impl TopNBolt {
    pub fn new(transformer: Transformer, keys: usize, top: TopN, keep_closed: Option<Duration>) -> Self {
        let history = History::new(keep_closed, 0);
        Self { transformer, keys, top, keyed: Keyed::default(), history, late: None, open: OpenWindows::default() }
    }
}

impl Bolt for TopNBolt {
    fn declare(&self, streams: &mut Declarer) {
        self.transformer.declare(streams);
        LateRows::declare(streams);
        self.keyed.declare::<Vec<Vec<Value>>>(streams, TimeDomain::Event);
        Counts::declare(streams);
        self.history.declare(streams);
    }

    fn emits_on_event_timers(&self) -> bool {
        true
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.keyed.prepare(context)?;
        let (keyed, counts) = (self.keyed, self.open.prepare(context)?);
        context
            .on_restore(move |old, out| keyed.convert(old, out, |_| 1).and_then(|open| counts.add(out, open as i64)));
        self.history.prepare(context)?;
        self.late = Some(LateRows::new(context)?);
        self.transformer.prepare(context)
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let (key, row) = tuple.values().split_at(self.keys);
        let end = match event_time(&key[self.top.window_key]).map(|time| time + self.top.window_offset + 1) {
            Ok(end) => end,
            Err(reason) => {
                out.reject(reason);
                return Ok(());
            }
        };
        let late = self.late.as_mut().ok_or("the bolt is not prepared")?;
        if end <= late.admit(out).micros()
            || was_passed(out, end - 1)
                && !matches!(self.history.find(out, key, (end - 1, end), |()| true), Found::Nothing)
        {
            let columns = self.top.order.len();
            let row = (&self.transformer.input()[columns..], &row[columns..]);
            late.drop_row(out, row, Timestamp::from_micros(end - 1), "its window has closed");
            return Ok(());
        }
        let rows = self.keyed.values().get_or_insert_with(out, key, Vec::new)?;
        let is_new = rows.is_empty();
        let position = rows.partition_point(|kept| compare(&self.top.order, kept, row).is_le());
        if position < self.top.last {
            let mut buffer = if rows.len() >= self.top.last { rows.pop().unwrap_or_default() } else { Vec::new() };
            row.clone_into(&mut buffer);
            rows.insert(position, buffer);
        }
        if is_new {
            self.open.change(out, 0, 1)?;
            self.keyed.set_timer(out, key, end)?;
        }
        Ok(())
    }

    fn timer(&mut self, timer: &Timer<'_>, out: &mut Collector<'_>) -> Result {
        let (key, end) = self.keyed.fired(timer)?;
        let Some(rows) = self.keyed.values().remove(out, key)? else { return Ok(()) };
        self.open.change(out, 1, 0)?;
        self.history.record(out, key, Span { start: end - 1, end, value: () }, |()| true);
        for (rank, mut row) in (1..).zip(rows).skip(self.top.first - 1) {
            row.push(Value::Int(rank));
            self.transformer.emit(&row, out);
        }
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.open.publish(out)?;
        self.late.iter_mut().for_each(LateRows::report);
        Ok(())
    }

    fn watermark(&mut self, _: Timestamp, out: &mut Collector<'_>) -> Result {
        self.history.sweep(out);
        self.flush(out)
    }
}
