//! Aggregates rows by key and pane before the shuffle.
//!
//! A row that may belong to a closed window is sent alone, so that the window bolt can drop it or take it in part. Its
//! last field, [`ORIGIN`], is the input row, or `true` if the row has already been reported as late.

use std::sync::Arc;

use squall::{BoltContext, Collector, Declarer, LateRows, Result, StreamHandle, Timestamp, Tuple, Value, Work};
use squall_component::api::{BoltContextExt as _, FlushSpacing};
use squall_sql::physical::{Accumulator, Aggregation, Window, WindowAggregate};
use squall_types::vector::{Block, Data, Vector};

use crate::Corrections;
use crate::builtin::Builtin;
use crate::keys::Keys;
use crate::precompute::unpack;
use crate::setup::Planned;
use crate::transform::{Checked, Row, Transformer, event_time, timestamp};

/// The bolt flushes early when it holds this many groups, or about this many bytes.
pub(crate) const MAX_GROUPS: usize = 16_384;
const MAX_BYTES: usize = 4 << 20;

/// The field that follows those of the node. It is null for a group of rows.
const ORIGIN: &str = "origin";

pub(crate) struct CombineBolt {
    transformer: Transformer,
    window: Window,
    partials: Partials,
    late: LateRows,
    /// Whether the window bolt can take every row that is on time, even after idleness has closed its window.
    takes_all: bool,
    /// The watermark from which `Partials::open_from` was computed.
    closed_until: Timestamp,
    /// The first of the two fields in which a row can carry [precomputed](crate::Precomputation) rows and their input.
    carrier: Option<usize>,
}

/// The earliest and the latest time of the rows with one key in one pane.
struct Group {
    first: i64,
    last: i64,
}

/// The groups since the last flush. They are stored in flat vectors, so a new group needs no allocation.
struct Partials {
    aggregation: Aggregation,
    pane: i64,
    /// Earlier rows may belong to a closed window.
    open_from: i64,
    /// The time of such rows from the current input row, and their groups.
    alone: Option<(i64, Vec<Vec<Value>>)>,
    /// The key of each group, followed by its pane.
    keys: Keys,
    groups: Vec<Group>,
    /// The earliest time in `groups`, or `i64::MAX`.
    earliest: i64,
    accumulators: Vec<Accumulator>,
    /// An upper bound on the memory of the accumulators.
    bytes: usize,
}

impl Partials {
    #[inline]
    fn add(&mut self, row: Row<'_>) -> Checked {
        let keys = self.aggregation.keys;
        let time = event_time(row.get(keys))?;
        if time < self.open_from {
            self.set_aside(row, time);
            return Ok(());
        }

        let pane = Value::Int(time.div_euclid(self.pane));
        let group = self.keys.number(row.iter_from(0).take(keys).chain([&pane]));
        self.include(group, time);

        let calls = self.aggregation.aggregates.len();
        for (call, accumulator) in self.accumulators[group * calls..][..calls].iter_mut().enumerate() {
            let argument = row.get(keys + 1 + call);
            accumulator.update(argument);
            self.bytes += accumulator.retained_bytes(argument);
        }
        Ok(())
    }

    /// Adds the rows of a block. Returns `false`, and adds nothing, if one may belong to a closed window.
    fn add_block(&mut self, block: &Block) -> bool {
        let (keys, rest) = block.columns().split_at(self.aggregation.keys);
        let Some(times) = rest[0].timestamps() else { return false };
        if times.iter().any(|time| time.micros() < self.open_from) {
            return false;
        }

        let mut columns = keys.to_vec();
        columns.push(Arc::new(self.panes(&times)));
        let groups = self.keys.numbers(&columns);
        for (group, time) in groups.iter().zip(times.iter()) {
            self.include(*group as usize, time.micros());
        }

        let calls = self.aggregation.aggregates.len();
        for (call, arguments) in rest[1..][..calls].iter().enumerate() {
            arguments.for_each(
                #[inline(always)]
                |row, argument| {
                    let accumulator = &mut self.accumulators[groups[row] as usize * calls + call];
                    accumulator.update(argument);
                    self.bytes += accumulator.retained_bytes(argument);
                },
            );
        }
        true
    }

    /// Returns the pane of each time. Neighbours mostly have the same, which saves their division.
    fn panes(&self, times: &[Timestamp]) -> Vector {
        let mut panes = Vec::with_capacity(times.len());
        let mut pane = 0;
        for time in times {
            if !(0..self.pane).contains(&time.micros().saturating_sub(pane * self.pane)) {
                pane = time.micros().div_euclid(self.pane);
            }
            panes.push(pane);
        }
        Vector::new(Data::Ints(panes))
    }

    /// Records the time of a row of a group, which may be the next new one.
    #[inline]
    fn include(&mut self, group: usize, time: i64) {
        if group == self.groups.len() {
            self.groups.push(Group { first: time, last: time });
            self.accumulators.extend(self.aggregation.start());
            self.bytes += self.aggregation.aggregates.len() * size_of::<Accumulator>();
        }

        let group = &mut self.groups[group];
        group.first = group.first.min(time);
        group.last = group.last.max(time);
        self.earliest = self.earliest.min(time);
    }

    fn is_full(&self) -> bool {
        self.groups.len() >= MAX_GROUPS || self.keys.bytes() + self.bytes >= MAX_BYTES
    }

    #[cold]
    fn set_aside(&mut self, row: Row<'_>, time: i64) {
        let keys = self.aggregation.keys;
        let mut group: Vec<_> = (0..keys).map(|key| row.get(key).clone()).chain([time, time].map(timestamp)).collect();
        for (call, mut accumulator) in self.aggregation.start().enumerate() {
            accumulator.update(row.get(keys + 1 + call));
            accumulator.write(&mut group);
        }
        self.alone.get_or_insert((time, Vec::new())).1.push(group);
    }

    /// Emits one row for each group, in the order of their first rows.
    fn flush(&mut self, out: &mut Collector<'_>) {
        if self.groups.is_empty() {
            return;
        }

        let mut accumulators = self.accumulators.drain(..);
        let mut row = Vec::new();
        for (number, group) in self.groups.drain(..).enumerate() {
            row.extend_from_slice(&self.keys.get(number)[..self.aggregation.keys]);
            row.extend([timestamp(group.first), timestamp(group.last)]);
            accumulators.by_ref().take(self.aggregation.aggregates.len()).for_each(|it| it.write(&mut row));
            row.push(Value::Null);
            out.emit_unanchored(StreamHandle::DEFAULT, Drained(&mut row));
        }

        self.keys.clear();
        self.bytes = 0;
        self.earliest = i64::MAX;
    }
}

/// A row that moves its values out of a reusable buffer.
struct Drained<'a>(&'a mut Vec<Value>);

impl squall::IntoRow for Drained<'_> {
    fn fields() -> Option<&'static [&'static str]> {
        None
    }

    fn write(self, row: &mut squall::RowWriter<'_>) {
        row.extend(self.0.drain(..));
    }
}

impl CombineBolt {
    /// Counts the input tuple, and returns its watermark.
    #[inline]
    fn admit(&mut self, out: &Collector<'_>) -> Timestamp {
        let watermark = self.late.admit(out);
        let closed_until = out.watermark_peak().filter(|_| !self.takes_all).map_or(watermark, |it| it.max(watermark));
        if std::mem::replace(&mut self.closed_until, closed_until) != closed_until {
            self.partials.open_from = self.window.open_from(closed_until.micros());
        }
        watermark
    }

    #[inline]
    fn add(&mut self, input: &[Value], watermark: Timestamp, out: &mut Collector<'_>) {
        // All rows from one input row have its event time, so `add` fails on the first or not at all.
        match self.transformer.run(input, |row| self.partials.add(row)) {
            Err(reason) => out.reject(reason),
            Ok(()) if self.partials.alone.is_some() => self.send_alone(input, watermark.micros(), out),
            // The groups would inherit the watermark of a row that was behind.
            Ok(()) if out.is_behind() => {}
            Ok(()) if self.partials.is_full() => self.partials.flush(out),
            Ok(()) => {}
        }
        self.transformer.reject_pairs(out);
    }

    /// Adds the rows that a tuple carries, and returns their number.
    fn add_carried(&mut self, output: &Value, input: &Value, out: &mut Collector<'_>) -> Result<usize> {
        let watermark = self.admit(out);
        let block = unpack(output)?;
        self.late.count_carried(block.rows().saturating_sub(1));

        if self.partials.add_block(&block) {
            if self.partials.is_full() {
                self.partials.flush(out);
            }
            return Ok(block.rows());
        }

        let width = self.transformer.input().len();
        let (rows, _) = unpack(input)?.to_rows(width);
        for row in rows.chunks_exact(width) {
            self.add(row, watermark, out);
        }
        Ok(block.rows())
    }

    /// Reports an input row if one of its windows has closed at `watermark`, and sends its groups unless all have.
    #[cold]
    fn send_alone(&mut self, input: &[Value], watermark: i64, out: &mut Collector<'_>) {
        let Some((time, groups)) = self.partials.alone.take() else { return };
        let mut origin = Value::Bool(true);
        if time >= self.window.open_from(watermark) {
            origin = Value::List(input.into());
        } else {
            let at = Timestamp::from_micros(time);
            let is_usable =
                matches!(self.window, Window::Fixed(it) if time - time.rem_euclid(it.slide) + it.size > watermark);
            let reason = if is_usable {
                format!("some of the windows of its event time {at} have closed; it counts in the others")
            } else {
                format!("the watermark has passed its event time {at}")
            };
            self.late.drop_row(out, (self.transformer.input(), input), at, &reason);
            if !is_usable {
                return;
            }
        }
        for mut group in groups {
            group.push(origin.clone());
            out.emit_unanchored(StreamHandle::DEFAULT, Drained(&mut group));
        }
    }
}

impl Builtin for CombineBolt {
    type Spec = Planned<(WindowAggregate, Corrections)>;

    fn declare(Planned { setup, .. }: &Self::Spec, streams: &mut Declarer) {
        let fields = setup.node.fields.iter().map(String::as_str).chain([ORIGIN]);
        LateRows::declare(streams.stream("default", fields).rejected(setup.on_error));
    }

    fn open(spec: &Arc<Self::Spec>, context: &mut BoltContext<'_>) -> Result<Self> {
        let (WindowAggregate { aggregation, window, .. }, corrections) = spec.shape.clone();
        let partials = Partials {
            aggregation,
            pane: window.pane(),
            open_from: i64::MIN,
            alone: None,
            keys: Keys::default(),
            groups: Vec::new(),
            earliest: i64::MAX,
            accumulators: Vec::new(),
            bytes: 0,
        };

        context.hints().spacing = Some(FlushSpacing::AlsoBeforeWatermarks);
        Ok(Self {
            late: LateRows::new(context)?,
            transformer: Transformer::open(&spec.setup, context)?,
            window,
            partials,
            takes_all: corrections == Corrections::Additive,
            closed_until: Timestamp::MIN,
            carrier: spec.setup.is_precomputed.then_some(spec.setup.node.transform.input.len()),
        })
    }

    #[inline]
    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let watermark = self.admit(out);
        let values = tuple.values();
        self.add(&values[..self.carrier.unwrap_or(values.len())], watermark, out);
        Ok(())
    }

    #[inline]
    fn execute_rows(&mut self, rows: &mut Work<'_>) {
        while let Some((tuple, out)) = rows.next_row() {
            let result = match self.carrier.and_then(|field| tuple.values().get(field..)) {
                Some([output, input]) if !output.is_null() => self.add_carried(output, input, out),
                _ => self.execute(&tuple, out).map(|()| 1),
            };

            if let Ok(count @ 2..) = result {
                rows.count_carried(count - 1);
            }
            rows.done(result.map(drop));
        }
    }

    fn watermark(&mut self, watermark: Timestamp, out: &mut Collector<'_>) -> Result {
        if self.partials.earliest < self.window.open_from(watermark.micros()) {
            self.partials.flush(out);
        }
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.partials.flush(out);
        self.late.report();
        Ok(())
    }

    fn buffers_rows(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use squall::testing::BoltHarness;
    use squall::{Column, DataType, TopologyBuilder};
    use squall_component::source::{Precompute as _, precomputed_fields};
    use squall_sql::physical::Operator;
    use squall_sql::{Catalog, StreamSchema};

    use super::*;
    use crate::builtin::Host;
    use crate::topology::Instance;
    use crate::{Precomputation, QueryOptions};

    #[test]
    fn carried_rows_of_a_closed_window_are_treated_as_plain_ones() {
        let mut schema =
            StreamSchema::new(vec![Column::new("n", DataType::Int), Column::new("at", DataType::Timestamp)]);
        schema.event_time = Some(1);
        let mut catalog = Catalog::default();
        catalog.streams.insert("a".into(), schema);
        let sql = "SELECT sum(n) FROM HOP(a, at, '10s', '20s') WHERE n <> 2 GROUP BY window_start";
        let query = Arc::new(squall_sql::plan(sql, &catalog).unwrap());
        let work = Precomputation::of(query.lowered(), 0, &QueryOptions::default()).unwrap();

        let mut block = Block::new(5, 0);
        block.push(Vector::new(Data::Ints(vec![1, 2, 3, 4, 5])));
        block.push(Vector::new(Data::Timestamps(
            [5, 6, 25, 35, 36].map(|it| Timestamp::from_millis(it * 1_000)).into(),
        )));

        let run = |block: &Block| {
            let query = Arc::clone(&query);
            let make = move || {
                let plan = query.lowered();
                let Operator::Combine(shape) = plan.nodes[0].operator.clone() else { panic!("not a window") };
                let mut setup =
                    Instance::new("q", plan, &QueryOptions::default()).setup(&TopologyBuilder::new("t"), 0, &[]);
                setup.is_precomputed = true;
                Host::<CombineBolt>::new(Arc::new(Planned {
                    setup: Arc::new(setup),
                    shape: (shape, Corrections::Additive),
                }))
            };
            let fields = ["n".to_owned(), "at".to_owned()].into_iter().chain(precomputed_fields(&work));
            let mut bolt = BoltHarness::new(make).input(fields);
            bolt.watermark(Timestamp::from_millis(30_000));

            let mut emitted = Vec::new();
            for row in block.to_rows(4).0.chunks(4) {
                emitted.extend(bolt.execute(row).rows.iter().map(|row| row.values().to_vec()));
            }
            emitted.extend(bolt.flush().rows.iter().map(|row| row.values().to_vec()));
            emitted.retain(|row| row.last() != Some(&Value::Null));
            emitted.sort();
            emitted
        };

        let carrier = work.reduce(&block).unwrap().rows;
        assert_eq!(carrier.rows(), 1);
        let late = run(&block);
        assert!(late.len() >= 2, "{late:?}");
        assert_eq!(run(&carrier), late);
    }
}
