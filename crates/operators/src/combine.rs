//! Aggregates rows by key and pane before the shuffle.
//!
//! A row that may belong to a closed window is sent alone, so that the window bolt can drop it or take it in part. Its
//! last field, [`ORIGIN`], is the input row, or `true` if the row has already been reported as late.

use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::Arc;

use hashbrown::{DefaultHashBuilder, HashTable};
use squall::{BoltContext, Collector, Declarer, LateRows, Result, StreamHandle, Timestamp, Tuple, Value};
use squall_component::api::{BoltContextExt as _, FlushSpacing};
use squall_sql::physical::{Accumulator, Aggregation, Window, WindowAggregate};

use crate::Corrections;
use crate::builtin::Builtin;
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
}

/// The rows with one key in one pane.
struct Group {
    hash: u64,
    pane: i64,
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
    hasher: DefaultHashBuilder,
    /// Positions in `groups`.
    index: HashTable<u32>,
    groups: Vec<Group>,
    /// The earliest time in `groups`, or `i64::MAX`.
    earliest: i64,
    keys: Vec<Value>,
    accumulators: Vec<Accumulator>,
    /// An upper bound on the memory that keys and arguments retain.
    bytes: usize,
}

impl Partials {
    #[inline]
    fn add(&mut self, row: Row<'_>) -> Checked {
        let (keys, calls) = (self.aggregation.keys, self.aggregation.aggregates.len());
        let time = event_time(row.get(keys))?;
        if time < self.open_from {
            self.set_aside(row, time);
            return Ok(());
        }
        let pane = time.div_euclid(self.pane);
        let mut hasher = self.hasher.build_hasher();
        (0..keys).for_each(|key| row.get(key).hash(&mut hasher));
        hasher.write_i64(pane);
        let hash = hasher.finish();
        let is_match = |position: &u32| {
            let position = *position as usize;
            let mut own = self.keys[position * keys..][..keys].iter().enumerate();
            self.groups[position].pane == pane && own.all(|(key, value)| value == row.get(key))
        };
        let position = match self.index.find(hash, is_match) {
            Some(position) => *position as usize,
            None => self.insert(Group { hash, pane, first: time, last: time }, row),
        };
        self.earliest = self.earliest.min(time);
        let group = &mut self.groups[position];
        (group.first, group.last) = (group.first.min(time), group.last.max(time));
        for (call, accumulator) in self.accumulators[position * calls..][..calls].iter_mut().enumerate() {
            let argument = row.get(keys + 1 + call);
            accumulator.update(argument);
            self.bytes += accumulator.retained_bytes(argument);
        }
        Ok(())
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

    fn insert(&mut self, group: Group, row: Row<'_>) -> usize {
        let (position, hash) = (self.groups.len(), group.hash);
        self.groups.push(group);
        self.index.insert_unique(hash, position as u32, |position| self.groups[*position as usize].hash);
        for key in (0..self.aggregation.keys).map(|key| row.get(key)) {
            self.bytes += size_of::<Value>() + key.heap_bytes();
            self.keys.push(key.clone());
        }
        self.accumulators.extend(self.aggregation.start());
        self.bytes += self.aggregation.aggregates.len() * size_of::<Accumulator>();
        position
    }

    /// Emits one row for each group, in the order of their first rows.
    fn flush(&mut self, out: &mut Collector<'_>) {
        if self.groups.is_empty() {
            return;
        }
        let (mut keys, mut accumulators, mut row) = (self.keys.drain(..), self.accumulators.drain(..), Vec::new());
        for group in self.groups.drain(..) {
            row.extend(keys.by_ref().take(self.aggregation.keys));
            row.extend([timestamp(group.first), timestamp(group.last)]);
            accumulators.by_ref().take(self.aggregation.aggregates.len()).for_each(|it| it.write(&mut row));
            row.push(Value::Null);
            out.emit_unanchored(StreamHandle::DEFAULT, Drained(&mut row));
        }
        self.index.clear();
        (self.bytes, self.earliest) = (0, i64::MAX);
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
            hasher: DefaultHashBuilder::default(),
            index: HashTable::new(),
            groups: Vec::new(),
            earliest: i64::MAX,
            keys: Vec::new(),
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
        })
    }

    #[inline]
    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let watermark = self.late.admit(out);
        let closed_until = out.watermark_peak().filter(|_| !self.takes_all).map_or(watermark, |it| it.max(watermark));
        if std::mem::replace(&mut self.closed_until, closed_until) != closed_until {
            self.partials.open_from = self.window.open_from(closed_until.micros());
        }
        // All rows from one input row have its event time, so `add` fails on the first or not at all.
        match self.transformer.run(tuple.values(), |row| self.partials.add(row)) {
            Err(reason) => out.reject(reason),
            Ok(()) if self.partials.alone.is_some() => self.send_alone(tuple.values(), watermark.micros(), out),
            // The groups would inherit the watermark of a row that was behind.
            Ok(()) if out.is_behind() => {}
            Ok(()) if self.partials.groups.len() >= MAX_GROUPS || self.partials.bytes >= MAX_BYTES => {
                self.partials.flush(out);
            }
            Ok(()) => {}
        }
        self.transformer.reject_pairs(out);
        Ok(())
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
