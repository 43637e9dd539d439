//! Keeps the values of a large group's `count(DISTINCT ...)` calls in pages, outside the group, if none can be removed.
//!
//! A group is read and written whole, so each cache miss and checkpoint would otherwise cost as much as its sets. A page
//! covers a range of ints, or one value of another type. All calls of a group share its pages, because they often count the
//! same column with different filters.

use serde::{Deserialize, Serialize};
use squall::{BoltContext, Collector, Declarer, Result, Value, ValueState};

/// A group's sets move to pages once they have more values than this together.
pub(super) const MAX_INLINE_VALUES: usize = 128;
/// The ints of a page differ only in this many low bits. The stored format depends on it.
const PAGE_BITS: u32 = 12;
const OFFSET_MASK: u32 = (1 << PAGE_BITS) - 1;
/// The id of the empty page that begins a group's list. Aggregates ignore nulls, so no value has this id.
const HEAD: Value = Value::Null;

/// A page is stored under its group's key followed by its id, which is an int's high bits or else the value itself.
#[derive(Serialize, Deserialize)]
pub(super) struct Page {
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
///
/// A call is identified by its position among the calls with `DISTINCT`. An update can only append to those.
pub(super) struct DistinctPages {
    table: ValueState<Page>,
    /// The page's id and the bit of each waiting value.
    ints: Vec<(i64, u32)>,
    others: Vec<(Value, u32)>,
    /// The number of values that were new for each call.
    added: Vec<i64>,
    page_key: Vec<Value>,
}

impl DistinctPages {
    pub fn declare(streams: &mut Declarer) {
        streams.value_state::<Page>("distinct");
    }

    /// Opens the pages of a bolt that has at most this many calls with `DISTINCT`.
    pub fn open(context: &mut BoltContext<'_>, calls: usize) -> Result<Self> {
        Ok(Self {
            table: context.value_state("distinct")?.compact(),
            ints: Vec::new(),
            others: Vec::new(),
            added: vec![0; calls],
            page_key: Vec::new(),
        })
    }

    /// Queues a value for the next [`write`](Self::write).
    #[inline]
    pub fn push(&mut self, call: usize, value: &Value) {
        match value {
            Value::Null => {}
            Value::Int(number) => self.ints.push((number >> PAGE_BITS, bit(call, *number))),
            other => self.others.push((other.clone(), bit(call, 0))),
        }
    }

    /// Adds the queued values to the pages of a group. Returns the number that were new, for each call.
    pub fn write(&mut self, key: &[Value], out: &mut Collector<'_>) -> Result<&[i64]> {
        self.added.fill(0);
        self.select(key);

        let mut ints = std::mem::take(&mut self.ints);
        let mut others = std::mem::take(&mut self.others);
        ints.sort_unstable_by_key(|(id, _)| *id);
        for values in ints.chunk_by(|a, b| a.0 == b.0) {
            self.set_bits(Value::Int(values[0].0), values.iter().map(|(_, bit)| *bit), out)?;
        }
        others.drain(..).try_for_each(|(id, bit)| self.set_bits(id, std::iter::once(bit), out))?;

        ints.clear();
        self.ints = ints;
        self.others = others;
        Ok(&self.added)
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
        let table = self.table;
        let mut next = HEAD;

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
        while let Some(page) = self.table.remove(out, &self.page_key)? {
            visit(self.select_page(page.next.clone()), &page);
        }
        Ok(())
    }

    /// Removes the pages of a group.
    pub fn remove(&mut self, key: &[Value], out: &mut Collector<'_>) -> Result {
        self.drain(key, out, |_, _| {})
    }

    /// Removes the pages of a group, and calls `visit` with each call and value in them.
    pub fn take(&mut self, key: &[Value], out: &mut Collector<'_>, mut visit: impl FnMut(usize, &Value)) -> Result {
        self.drain(key, out, |id, page| {
            for bit in page.bits() {
                let number = id.as_i64().map(|high| Value::Int(high << PAGE_BITS | i64::from(bit & OFFSET_MASK)));
                visit((bit >> PAGE_BITS) as usize, number.as_ref().unwrap_or(&id));
            }
        })
    }
}
