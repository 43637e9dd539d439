//! The stored state of a sink's task: the rows that its writer cannot take yet, and the keys that it has written.
//!
//! Rows wait here while the target is down, and during a rebuild. The keys tell a later rebuild which rows differ, and
//! which keys it must delete.

mod difference;
mod layout;
mod restore;
mod tables;

use std::collections::BTreeMap;
use std::sync::Arc;

use squall_state::{Pool, Store};
use squall_types::topology::Checked;
use squall_types::topology::rebuild::{BACKLOG_LIMIT, Mode, SINK_OUTPUT, Writes};
use squall_types::{KeyGroup, Schema, Value};
use xxhash_rust::xxh3::xxh3_64;

use self::difference::Comparison;
use self::layout::Layout;
pub use self::tables::Page;
use self::tables::{Result, Scan, Tables, UNKNOWN, Written};
use super::writer::size;
use crate::checkpoint::Generation;
use crate::checkpoint::format::OutboxEntry;
use crate::task::TaskInfo;

/// A page that is taken ends at this size.
const PAGE_BYTES: usize = 1 << 20;
/// The number of stored pages that are read at once.
const PAGES_AT_ONCE: usize = 16;

/// The outbox of one task.
pub struct Outbox {
    store: Store,
    /// `None` until a table is needed, because an open one takes a share of the slot's cache.
    tables: Option<Tables>,
    layout: Layout,
    entry: OutboxEntry,
    limit: Option<u64>,
    /// Whether a key's row replaces its earlier ones.
    is_keyed: bool,
    /// Set until the rebuilt result is complete.
    comparison: Option<Comparison>,
    /// The key groups that may have pages in the queue.
    queued: std::ops::Range<u16>,
    may_have_waiting: bool,
    /// Whether a rescale has left only an estimate of the number of rows.
    is_estimate: bool,
    /// The progress of handing over the waiting rows.
    scan: Scan,
    /// The first checkpoint of the generation, and a count of the pages since. Together they order the queue.
    generation: u64,
    pages: u64,
    /// The pages in the queue that the writer has too.
    copies: Vec<(KeyGroup, [u8; 16])>,
}

impl Outbox {
    /// Returns `None` if the task needs no outbox in this generation.
    pub fn new(info: &TaskInfo, schemas: &[Arc<Schema>], generation: &Generation, pool: &Arc<Pool>) -> Option<Self> {
        let topology: &Checked = info.topology.as_deref()?;
        let component = topology.index_of(&info.component)?;
        let mode = info.rebuild.as_ref().map(|part| part.mode);
        let output = SINK_OUTPUT.get(&info.config).unwrap_or_default();
        let limit = BACKLOG_LIMIT.get(&info.config);

        let is_rebuilt = matches!(mode, Some(Mode::Rewrite | Mode::Compute));
        let has_saved = generation.tasks_of(info.stored_name()).iter().any(|task| task.outbox.is_some());
        let is_used = limit.is_some() || output.remembers.is_some() || has_saved;
        if !is_rebuilt && (generation.is_shadow || !is_used) {
            return None;
        }

        let is_keyed = output.writes == Writes::Upserts;
        let compares = mode == Some(Mode::Rewrite) && matches!(output.writes, Writes::Upserts | Writes::Versions);
        let keyed = Some(&output).filter(|it| matches!(it.writes, Writes::Upserts | Writes::Versions));
        let layout = Layout::new(topology, component, u16::try_from(info.index).ok()?, schemas, keyed);
        let remembers = output.remembers.as_ref().map(|it| xxh3_64(it.as_bytes()));

        Some(Self {
            store: Store::new(pool.clone(), u64::from(info.task.get())),
            tables: None,
            entry: OutboxEntry { remembers, form: layout.form, ..OutboxEntry::default() },
            limit,
            is_keyed,
            comparison: info.rebuild.as_ref().filter(|_| compares).map(|part| Comparison::new(part.difference)),
            queued: 0..0,
            may_have_waiting: false,
            is_estimate: false,
            scan: Scan::default(),
            generation: generation.first_checkpoint,
            pages: 0,
            copies: Vec::new(),
            layout,
        })
    }

    /// Returns the store, to restore or seal it.
    pub fn store(&mut self) -> &mut Store {
        &mut self.store
    }

    /// Returns the description of the tables for a checkpoint, unless they are unused.
    pub fn entry(&self) -> Option<OutboxEntry> {
        let is_used = self.entry.remembers.is_some() || self.has_rows();
        is_used.then(|| OutboxEntry {
            rows: self.rows(),
            has_keyed_rows: self.may_have_waiting,
            is_estimate: self.is_estimate,
            ..self.entry
        })
    }

    /// Returns the size of the rows that the task may keep while its target is down.
    pub fn limit(&self) -> Option<u64> {
        self.limit
    }

    /// Returns `true` if rows wait for the writer.
    pub fn has_rows(&self) -> bool {
        self.has_queue() || self.may_have_waiting
    }

    /// Returns `true` if rows wait that the writer can take at any time. The others must share one checkpoint.
    pub fn has_queue(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Returns `true` if a barrier must follow all waiting rows, so that the target gets a consistent result.
    pub fn empties_at_barrier(&self) -> bool {
        self.is_keyed || self.may_have_waiting
    }

    /// Returns the number of waiting rows.
    pub fn rows(&self) -> u64 {
        self.entry.rows.max(self.has_rows().into())
    }

    /// Returns the size of the waiting rows.
    pub fn bytes(&self) -> u64 {
        self.entry.bytes
    }

    /// Returns `true` if new rows must be [kept](Self::keep), even if the writer could take them.
    pub fn holds_back(&self) -> bool {
        self.comparison.is_some() || self.has_rows()
    }

    fn tables(&mut self) -> Result<Tables> {
        if let Some(tables) = self.tables {
            return Ok(tables);
        }
        Ok(*self.tables.insert(Tables::open(&mut self.store)?))
    }

    /// Keeps rows back.
    ///
    /// # Errors
    /// Fails if the store fails, as do the other methods.
    pub fn keep(&mut self, input: u16, values: &[Value]) -> Result {
        let tables = self.tables()?;
        // The queue is written first, so no row may join it while older ones wait by key.
        if !self.is_keyed && !self.may_have_waiting && self.comparison.is_none() {
            return self.enqueue(input, values, self.generation.cast_signed()).map(drop);
        }

        for row in values.chunks_exact(self.layout.width(input)) {
            let group = self.layout.group_of(input, row);
            let key = self.layout.key_of(row);

            if let Some(comparison) = &mut self.comparison {
                comparison.has_arrivals = true;
                tables.arrived.insert(&mut (&mut self.store, group), &key, row.to_vec())?;
            } else {
                self.set_waiting(group, &key, Some(row.to_vec()))?;
            }
        }
        Ok(())
    }

    /// Adds pages to the queue, after those with a lower or the same `rank`. Returns their places.
    fn enqueue(&mut self, input: u16, values: &[Value], rank: i64) -> Result<Vec<(KeyGroup, [u8; 16])>> {
        let tables = self.tables()?;
        let mut pages = BTreeMap::<KeyGroup, Vec<Value>>::new();
        for row in values.chunks_exact(self.layout.width(input)) {
            pages.entry(self.layout.group_of(input, row)).or_default().extend_from_slice(row);
            self.entry.rows += 1;
        }
        self.entry.bytes += size(values) as u64;
        self.queued = self.layout.groups.clone();
        self.pages += 1;

        let ordered = u128::from(rank.cast_unsigned() ^ (1 << 63)) << 64;
        let place = (ordered | u128::from(self.pages)).to_be_bytes();
        let places = pages.keys().map(|group| (*group, place)).collect();

        for (group, values) in pages {
            tables.queue.insert_new(&mut (&mut self.store, group), &[], &place, &Page { input, values })?;
        }
        Ok(places)
    }

    /// Replaces or removes the row that waits for a key, and returns the earlier one.
    fn set_waiting(&mut self, group: KeyGroup, key: &[Value], row: Option<Vec<Value>>) -> Result<Option<Vec<Value>>> {
        let tables = self.tables()?;
        let earlier = tables.waiting.remove(&mut (&mut self.store, group), key)?;
        if let Some(earlier) = &earlier {
            self.count_removed(1, earlier);
            self.entry.deletions = self.entry.deletions.saturating_sub(self.layout.is_deletion(earlier).into());
        }

        if let Some(row) = row {
            self.entry.rows += 1;
            self.entry.bytes += size(&row) as u64;
            self.entry.deletions += u64::from(self.layout.is_deletion(&row));
            self.may_have_waiting = true;
            tables.waiting.insert(&mut (&mut self.store, group), key, row)?;
        } else if self.entry.rows == 0 && !self.is_estimate {
            self.may_have_waiting = false;
            self.queued = 0..0;
        }
        Ok(earlier)
    }

    fn count_removed(&mut self, rows: usize, values: &[Value]) {
        self.entry.rows = self.entry.rows.saturating_sub(rows as u64);
        self.entry.bytes = self.entry.bytes.saturating_sub(size(values) as u64);
    }

    /// Records rows that the writer gets.
    pub fn remember(&mut self, input: u16, values: &[Value]) -> Result {
        self.record(input, values, true)
    }

    fn record(&mut self, input: u16, values: &[Value], is_certain: bool) -> Result {
        if self.entry.remembers.is_none() {
            return Ok(());
        }

        let tables = self.tables()?;
        for row in values.chunks_exact(self.layout.width(input)) {
            let scope = &mut (&mut self.store, self.layout.group_of(input, row));
            let key = self.layout.key_of(row);

            if !is_certain {
                tables.written.insert(scope, &key, Written(UNKNOWN, None))?;
            } else if self.layout.is_deletion(row) {
                tables.written.remove(scope, &key)?;
            } else {
                tables.written.insert(scope, &key, Written(self.layout.hash_of(row), None))?;
            }
        }
        Ok(())
    }

    /// Puts rows that the writer has not finished before all others, so that a checkpoint need not wait for them.
    /// `checkpoint` is the number of the next one. The caller must take no rows until it [drops](Self::drop_copies) them.
    pub fn keep_copy(&mut self, input: u16, values: &[Value], checkpoint: u64) -> Result {
        let places = self.enqueue(input, values, -checkpoint.cast_signed())?;
        self.copies.extend(places);
        self.record(input, values, false)
    }

    /// Removes the [copies](Self::keep_copy), once the writer has finished their rows.
    pub fn drop_copies(&mut self) -> Result {
        for (group, place) in std::mem::take(&mut self.copies) {
            let tables = self.tables()?;
            let scope = &mut (&mut self.store, group);
            let Some(page) = tables.queue.get(scope, &[], &place)? else { continue };

            tables.queue.remove(scope, &[], &place)?;
            self.count_removed(page.values.len() / self.layout.width(page.input), &page.values);
            self.remember(page.input, &page.values)?;
        }
        Ok(())
    }

    /// Takes about `max_rows` rows from the queue. Returns `None` if it is empty.
    pub fn take_queued(&mut self, max_rows: usize) -> Result<Option<Page>> {
        let mut taken = Page::default();
        let mut rows = 0;
        let mut bytes = 0;

        while !self.queued.is_empty() {
            let tables = self.tables()?;
            let group = KeyGroup::new(self.queued.start);
            let pages = tables.queue.scan(&mut (&mut self.store, group), &[], .., PAGES_AT_ONCE)?;
            if pages.is_empty() {
                self.queued.start += 1;
            }

            for (place, mut page) in pages {
                let added = page.values.len() / self.layout.width(page.input);
                if rows > 0 && (page.input != taken.input || rows + added > max_rows || bytes >= PAGE_BYTES) {
                    return Ok(Some(taken));
                }

                tables.queue.replace(&mut (&mut self.store, group), &[], &place, true, None)?;
                self.count_removed(added, &page.values);
                rows += added;
                bytes += size(&page.values);
                taken.input = page.input;
                taken.values.append(&mut page.values);
            }
        }

        self.reset_if_empty();
        Ok((rows > 0).then_some(taken))
    }

    /// Prepares [`take_waiting`](Self::take_waiting) at a barrier.
    pub fn rewind(&mut self) {
        self.scan = Scan::new(self.layout.groups.clone());
    }

    /// Takes up to `max_rows` of the keys' last rows. Returns `None` if there are no more.
    pub fn take_waiting(&mut self, max_rows: usize) -> Result<Option<Page>> {
        let mut taken = Page::default();
        let mut rows = 0;
        let mut bytes = 0;

        while self.may_have_waiting && rows < max_rows && bytes < PAGE_BYTES {
            let tables = self.tables()?;
            let Some((group, key)) = self.scan.next(&mut self.store, tables.waiting)? else {
                self.may_have_waiting = false;
                break;
            };

            if let Some(mut row) = self.set_waiting(group, &key, None)? {
                rows += 1;
                bytes += size(&row);
                taken.values.append(&mut row);
            }
        }

        self.reset_if_empty();
        Ok((rows > 0).then_some(taken))
    }

    /// Corrects the estimates, and frees the store if it has only removed rows.
    fn reset_if_empty(&mut self) {
        if self.has_rows() {
            return;
        }

        self.entry = OutboxEntry { rows: 0, bytes: 0, deletions: 0, ..self.entry };
        self.is_estimate = false;
        if self.entry.remembers.is_none() && self.comparison.is_none() {
            self.store = Store::new(self.store.pool().clone(), self.generation);
            self.tables = None;
        }
    }
}
