//! Aggregates rows by key and pane before the shuffle.

use std::hash::{BuildHasher, Hash, Hasher};

use hashbrown::{DefaultHashBuilder, HashTable};
use squall::{Bolt, BoltContext, Collector, Declarer, Result, StreamHandle, Timestamp, Tuple, Value};
use squall_sql::stage::{Accumulator, Aggregation, Window};

use crate::transform::{Checked, Row, Transformer, event_time, timestamp};

/// The bolt flushes early when it holds this many groups, or about this many bytes.
const MAX_GROUPS: usize = 16_384;
const MAX_BYTES: usize = 4 << 20;

pub(crate) struct CombineBolt {
    transformer: Transformer,
    window: Window,
    partials: Partials,
    /// Whether the task has had no row yet.
    is_new: bool,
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
    /// Earlier rows are late.
    open_from: i64,
    hasher: DefaultHashBuilder,
    /// Positions in `groups`.
    index: HashTable<u32>,
    groups: Vec<Group>,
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
            return Err(format!(
                "the row is late: the watermark has passed its event time {}",
                Timestamp::from_micros(time)
            ));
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
        let group = &mut self.groups[position];
        (group.first, group.last) = (group.first.min(time), group.last.max(time));
        for (call, accumulator) in self.accumulators[position * calls..][..calls].iter_mut().enumerate() {
            let argument = row.get(keys + 1 + call);
            accumulator.update(argument);
            self.bytes += accumulator.retained_bytes(argument);
        }
        Ok(())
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
            out.emit_unanchored(StreamHandle::DEFAULT, Drained(&mut row));
        }
        self.index.clear();
        self.bytes = 0;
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
    pub fn new(transformer: Transformer, aggregation: Aggregation, window: Window) -> Self {
        let partials = Partials {
            aggregation,
            pane: window.pane(),
            open_from: i64::MIN,
            hasher: DefaultHashBuilder::default(),
            index: HashTable::new(),
            groups: Vec::new(),
            keys: Vec::new(),
            accumulators: Vec::new(),
            bytes: 0,
        };
        Self { transformer, window, partials, is_new: true }
    }
}

impl Bolt for CombineBolt {
    fn declare(&self, streams: &mut Declarer) {
        self.transformer.declare(streams);
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.transformer.prepare(context)
    }

    #[inline]
    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        // A restored task has a watermark without having received one.
        if std::mem::take(&mut self.is_new)
            && let Some(watermark) = out.current_watermark()
        {
            self.watermark(watermark, out)?;
        }
        // All rows from one input row have its event time, so `add` fails on the first or not at all.
        match self.transformer.run(tuple.values(), |row| self.partials.add(row)) {
            Err(reason) => out.reject(reason),
            Ok(()) if self.partials.groups.len() >= MAX_GROUPS || self.partials.bytes >= MAX_BYTES => {
                self.partials.flush(out);
            }
            Ok(()) => {}
        }
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        self.partials.flush(out);
        Ok(())
    }

    fn watermark(&mut self, watermark: Timestamp, _: &mut Collector<'_>) -> Result {
        self.partials.open_from = self.window.open_from(watermark.micros());
        Ok(())
    }

    fn buffers_rows(&self) -> bool {
        true
    }
}
