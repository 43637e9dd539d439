//! Keeps the values of a large group's `count(DISTINCT ...)` calls in pages, outside the group.
//!
//! A group is read and written whole, so each cache miss and checkpoint would otherwise cost as much as its sets. A page
//! covers a range of ints, or one value of another type. All calls of a group share its pages, because they often count the
//! same column with different filters.

use serde::{Deserialize, Serialize};
use squall::{BoltContext, Collector, Declarer, Result, Value, ValueState};
use squall_sql::stage::{Accumulator, Aggregation};

/// A group's sets move to pages once they have more values than this together.
const MAX_INLINE_VALUES: usize = 128;
/// The ints of a page differ only in this many low bits. The stored format depends on it.
const PAGE_BITS: u32 = 12;
const OFFSET_MASK: u32 = (1 << PAGE_BITS) - 1;
/// The id of the empty page that begins a group's list. Aggregates ignore nulls, so no value has this id.
const HEAD: Value = Value::Null;

/// A page is stored under its group's key followed by its id, which is an int's high bits or else the value itself.
#[derive(Serialize, Deserialize)]
pub(crate) struct Page {
    /// The nonzero words of a bitmap, sorted by their index. See [`bit`].
    words: Vec<(u32, u64)>,
    /// The id of the group's next page, or [`HEAD`]. The store cannot list keys by their prefix.
    next: Value,
}

/// Returns the position in a page's bitmap of an int's low bits, for one call.
fn bit(call: usize, number: i64) -> u32 {
    (call as u32) << PAGE_BITS | number as u32 & OFFSET_MASK
}

impl Page {
    fn new(next: Value) -> Self {
        Self { words: Vec::new(), next }
    }

    fn find(&self, bit: u32) -> Result<usize, usize> {
        self.words.binary_search_by_key(&(bit / 64), |(index, _)| *index)
    }

    fn contains(&self, bit: u32) -> bool {
        self.find(bit).is_ok_and(|at| self.words[at].1 & 1 << (bit % 64) != 0)
    }

    /// Sets a bit. Returns `false` if it was set already.
    fn insert(&mut self, bit: u32) -> bool {
        let at = self.find(bit).unwrap_or_else(|at| {
            self.words.insert(at, (bit / 64, 0));
            at
        });
        let before = self.words[at].1;
        self.words[at].1 |= 1 << (bit % 64);
        self.words[at].1 != before
    }

    fn bits(&self) -> impl Iterator<Item = u32> {
        let bits =
            |&(index, word): &(u32, u64)| (0..64).filter(move |at| word >> at & 1 == 1).map(move |at| index * 64 + at);
        self.words.iter().flat_map(bits)
    }
}

/// The pages of one task, and the values that wait to be added to those of one group.
pub(crate) struct DistinctPages {
    table: Option<ValueState<Page>>,
    /// For each aggregate with `DISTINCT`, its position if it is a count. An update can only append to this list, so an
    /// index in it identifies a call in stored pages.
    calls: Vec<Option<usize>>,
    /// The page's id and the bit of each waiting value.
    ints: Vec<(i64, u32)>,
    others: Vec<(Value, u32)>,
    /// The number of values that were new for each call.
    added: Vec<i64>,
    page_key: Vec<Value>,
}

impl DistinctPages {
    pub fn new(aggregation: &Aggregation) -> Self {
        let distinct = aggregation.aggregates.iter().enumerate().filter(|(_, it)| it.is_distinct());
        let calls = Vec::from_iter(distinct.map(|(at, it)| it.counts_distinct().then_some(at)));
        let (table, ints, others, page_key) = Default::default();
        Self { table, added: vec![0; calls.len()], calls, ints, others, page_key }
    }

    pub fn declare(streams: &mut Declarer) {
        streams.value_state::<Page>("distinct");
    }

    pub fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.table = Some(context.value_state("distinct")?.compact());
        Ok(())
    }

    fn table(&self) -> ValueState<Page> {
        self.table.expect("the bolt is prepared")
    }

    /// Takes the values that belong in pages, after a row has updated a group's accumulators. The arguments of a combined
    /// row are lists. If this returns `true`, call [`write`](Self::write) and then [`count`](Self::count).
    #[inline]
    pub fn collect(&mut self, accumulators: &[Accumulator], arguments: &[Value], is_combined: bool) -> bool {
        let mut sizes = self.calls.iter().flatten().map(|at| accumulators[*at].distinct_len());
        if sizes.try_fold(0, |sum, size| Some(sum + size?)).is_some_and(|sum| sum <= MAX_INLINE_VALUES) {
            return false;
        }
        self.ints.clear();
        self.others.clear();
        for (call, at) in self.calls.iter().enumerate().filter_map(|(call, at)| Some((call, (*at)?))) {
            let mut push = |value: &Value| match value {
                Value::Null => {}
                Value::Int(number) => self.ints.push((number >> PAGE_BITS, bit(call, *number))),
                other => self.others.push((other.clone(), bit(call, 0))),
            };
            match &arguments[at] {
                _ if !accumulators[at].is_paged() => accumulators[at].distinct_values().iter().for_each(push),
                Value::List(values) if is_combined => values.iter().for_each(push),
                value => push(value),
            }
        }
        true
    }

    /// Adds the collected values to the pages of a group.
    pub fn write(&mut self, key: &[Value], out: &mut Collector<'_>) -> Result {
        self.added.fill(0);
        self.select(key);
        let (mut ints, mut others) = (std::mem::take(&mut self.ints), std::mem::take(&mut self.others));
        ints.sort_unstable_by_key(|(id, _)| *id);
        for values in ints.chunk_by(|a, b| a.0 == b.0) {
            self.set_bits(Value::Int(values[0].0), values.iter().map(|(_, bit)| *bit), out)?;
        }
        others.drain(..).try_for_each(|(id, bit)| self.set_bits(id, std::iter::once(bit), out))?;
        (self.ints, self.others) = (ints, others);
        Ok(())
    }

    /// Records the last [`write`](Self::write) in the group's accumulators.
    pub fn count(&self, accumulators: &mut [Accumulator]) {
        for (at, added) in self.calls.iter().zip(&self.added) {
            at.iter().for_each(|at| accumulators[*at].count_paged(*added));
        }
    }

    fn select(&mut self, key: &[Value]) {
        self.page_key.clear();
        self.page_key.extend_from_slice(key);
        self.page_key.push(HEAD);
    }

    /// Selects another page of the same group, and returns the id of the previous one.
    fn select_page(&mut self, id: Value) -> Value {
        std::mem::replace(self.page_key.last_mut().expect("a group is selected"), id)
    }

    fn set_bits(&mut self, id: Value, bits: impl Iterator<Item = u32> + Clone, out: &mut Collector<'_>) -> Result {
        let (table, mut next) = (self.table(), HEAD);
        self.select_page(id);
        match table.get(out, &self.page_key)? {
            // An unchanged page stays out of the next checkpoint.
            Some(page) if bits.clone().all(|bit| page.contains(bit)) => return Ok(()),
            Some(_) => {}
            None => {
                let id = self.select_page(HEAD);
                let head = table.get_or_insert_with(out, &self.page_key, || Page::new(HEAD))?;
                next = std::mem::replace(&mut head.next, id.clone());
                self.select_page(id);
            }
        }
        let page = table.get_or_insert_with(out, &self.page_key, || Page::new(next))?;
        bits.for_each(|bit| self.added[(bit >> PAGE_BITS) as usize] += i64::from(page.insert(bit)));
        Ok(())
    }

    /// Removes the pages of a group, and calls `visit` with each one and its id.
    fn drain(&mut self, key: &[Value], out: &mut Collector<'_>, mut visit: impl FnMut(Value, &Page)) -> Result {
        self.select(key);
        // The last page leads back to the head, which is gone by then.
        while let Some(page) = self.table().remove(out, &self.page_key)? {
            visit(self.select_page(page.next.clone()), &page);
        }
        Ok(())
    }

    /// Removes the pages of a group.
    pub fn remove(&mut self, key: &[Value], accumulators: &[Accumulator], out: &mut Collector<'_>) -> Result {
        if accumulators.iter().any(Accumulator::is_paged) { self.drain(key, out, |_, _| {}) } else { Ok(()) }
    }

    /// Moves the values in a group's pages back to its accumulators.
    pub fn inline(&mut self, key: &[Value], accumulators: &mut [Accumulator], out: &mut Collector<'_>) -> Result {
        if !accumulators.iter().any(Accumulator::is_paged) {
            return Ok(());
        }
        accumulators.iter_mut().for_each(Accumulator::clear_paged);
        let calls = self.calls.clone();
        self.drain(key, out, |id, page| {
            for bit in page.bits() {
                let number = id.as_i64().map(|high| Value::Int(high << PAGE_BITS | i64::from(bit & OFFSET_MASK)));
                if let Some(Some(at)) = calls.get((bit >> PAGE_BITS) as usize) {
                    accumulators[*at].update(number.as_ref().unwrap_or(&id));
                }
            }
        })
    }
}
