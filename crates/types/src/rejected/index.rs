//! The cell that lists the files of rejected records, the requests to resend them, and the losses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Entry, EntryId, KEEP_FOR, Retry};
use crate::cluster::checkpoint_files::MAX_FILE_BYTES;

const FILE_PREFIX: &str = "rejected-";
/// A page below this size always takes further entries, which keeps the index short.
const SMALL_PAGE_BYTES: u64 = 64 << 10;
/// A page expires as a whole, so it takes no entry that is this much newer than its first.
const PAGE_SPAN_US: i64 = 86_400_000_000;

/// Stored bytes, which are divided into files of at most 2 MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FileId {
    /// The version of the index that the writer has read, or 0 if there was none.
    ///
    /// Only the swap that replaces this version can list the file. So a file is garbage once the index has another
    /// version and does not list it, and no clock is needed to tell it from one that is being written.
    pub base: u64,
    /// Tells apart the files of one base.
    pub serial: u64,
    /// The size of all parts.
    pub bytes: u64,
}

impl FileId {
    /// Returns the names of the parts, in order.
    pub fn names(self) -> impl Iterator<Item = String> {
        let Self { base, serial, bytes } = self;
        (0..bytes.div_ceil(MAX_FILE_BYTES as u64)).map(move |part| format!("{FILE_PREFIX}{base}-{serial:x}-{part}"))
    }

    /// Returns the base and the serial number in the name of a part, or `None` for any other file.
    pub fn parse(name: &str) -> Option<(u64, u64)> {
        let mut numbers = name.strip_prefix(FILE_PREFIX)?.split('-');
        let base = numbers.next()?.parse().ok()?;
        let serial = u64::from_str_radix(numbers.next()?, 16).ok()?;
        Some((base, serial))
    }
}

/// Describes a file of entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The file, which holds a `Vec<Entry>`.
    pub file: FileId,
    /// The number of the latest rebuild before the entries.
    pub rebuild: u64,
    /// The number of entries.
    pub records: u64,
    /// The number of entries that a sink's target still lacks.
    pub awaited: u64,
    /// The time of the oldest entry, in Unix microseconds.
    pub oldest: i64,
    /// The time of the newest entry.
    pub newest: i64,
    /// The latest request that all entries have answered.
    pub answered: u64,
}

impl Page {
    /// Describes the entries in a file. There must be at least one.
    pub fn of(file: FileId, rebuild: u64, entries: &[Entry]) -> Self {
        let times = || entries.iter().map(|entry| entry.id.at);
        Self {
            file,
            rebuild,
            records: entries.len() as u64,
            awaited: entries.iter().filter(|entry| entry.retry != Retry::Never).count() as u64,
            oldest: times().min().unwrap_or_default(),
            newest: times().max().unwrap_or_default(),
            answered: entries.iter().map(|entry| entry.answered).min().unwrap_or_default(),
        }
    }

    /// Returns `true` if the page may have this entry.
    pub fn covers(&self, id: EntryId) -> bool {
        (self.oldest..=self.newest).contains(&id.at)
    }

    /// Returns `true` if new entries of this size and time should be written together with this page's.
    ///
    /// A large page waits for entries of half its size, so each entry is rewritten only a few times.
    pub fn takes(&self, bytes: u64, rebuild: u64, at: i64) -> bool {
        let is_cheap = self.file.bytes < SMALL_PAGE_BYTES.max(2 * bytes);
        let fits = self.file.bytes + bytes <= MAX_FILE_BYTES as u64;
        is_cheap && fits && self.rebuild == rebuild && at.saturating_sub(self.oldest) < PAGE_SPAN_US
    }

    /// Returns `true` if the entries have been kept for long enough. A row that a target still lacks never expires.
    pub fn has_expired(&self, now: i64) -> bool {
        self.awaited == 0 && i128::from(now) - i128::from(self.newest) > KEEP_FOR.as_micros().cast_signed()
    }
}

/// The entries of one component.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shelf {
    /// The component's ID when it last rejected a record.
    pub component: String,
    /// The number of requests to resend the entries. An entry is due while it has [answered](Entry::answered) fewer.
    pub request: u64,
    /// The pages, oldest first.
    pub pages: Vec<Page>,
    /// The losses that nobody has accepted.
    pub losses: BTreeMap<LossKind, Loss>,
    /// Whether a sink has taken resent rows that its target may still refuse.
    pub is_writing: bool,
}

impl Shelf {
    /// Returns the component's name in the pipeline. A stage such as `q.combine` belongs to `q`.
    pub fn name(&self) -> &str {
        self.component.split_once('.').map_or(&self.component, |(owner, _)| owner)
    }

    /// Returns the number of entries.
    pub fn records(&self) -> u64 {
        self.pages.iter().map(|page| page.records).sum()
    }

    /// Returns the number of entries that a sink's target still lacks.
    pub fn awaited(&self) -> u64 {
        self.pages.iter().map(|page| page.awaited).sum()
    }

    /// Returns `true` if an entry has yet to answer the latest request, or may come back.
    pub fn is_resending(&self) -> bool {
        self.is_writing || self.pages.iter().any(|page| page.answered < self.request)
    }

    /// Counts lost records.
    pub fn lose(&mut self, kind: LossKind, records: u64, at: i64) {
        let loss = self.losses.entry(kind).or_default();
        loss.records = loss.records.saturating_add(records);
        loss.at = loss.at.max(at);
    }
}

/// The way in which records were lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LossKind {
    /// They were rejected, and the store had no room for them or no longer has their file.
    NotKept,
    /// They disappeared from a source's input before it had read them.
    Input,
}

/// The lost records of one component and kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// A lower bound of their number.
    pub records: u64,
    /// The time of the latest loss, in Unix microseconds.
    pub at: i64,
}

/// A checkpoint, or the first one that will follow it in the same generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The lineage of checkpoints.
    pub lineage: u64,
    /// The generation.
    pub generation: u64,
    /// The checkpoint's number.
    pub checkpoint: u64,
}

impl Stamp {
    /// Returns `true` if this has the same lineage and generation as `committed`, and is not later.
    pub fn is_covered_by(self, committed: Self) -> bool {
        self.lineage == committed.lineage
            && self.generation == committed.generation
            && self.checkpoint <= committed.checkpoint
    }
}

/// Changes that take effect if their checkpoint commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staged {
    /// The file, which holds a `Vec<Change>`.
    pub file: FileId,
    /// The checkpoint.
    pub stamp: Stamp,
}

/// The value of the cell [`INDEX_KEY`](super::INDEX_KEY).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// The entries of each component, by its stored name.
    pub shelves: BTreeMap<String, Shelf>,
    /// The changes that wait for their checkpoint, oldest first.
    pub staged: Vec<Staged>,
    /// Whether an operator has accepted that the store is full. Sources then continue, and further records are counted.
    pub accepts_overflow: bool,
}

impl Index {
    /// Returns all files.
    pub fn files(&self) -> impl Iterator<Item = FileId> {
        let pages = self.shelves.values().flat_map(|shelf| &shelf.pages);
        pages.map(|page| page.file).chain(self.staged.iter().map(|staged| staged.file))
    }

    /// Returns the size of all files.
    pub fn bytes(&self) -> u64 {
        self.files().map(|file| file.bytes).sum()
    }

    /// Selects the garbage among the names of a store's files. They must have been listed before `version` was read.
    pub fn unused<'a>(&self, version: u64, names: &'a [String]) -> Vec<&'a String> {
        let listed = std::collections::BTreeSet::from_iter(self.files().map(|file| (file.base, file.serial)));
        let is_unused = |(base, serial)| base != version && !listed.contains(&(base, serial));
        names.iter().filter(|name| FileId::parse(name).is_some_and(is_unused)).collect()
    }

    /// Removes the expired pages.
    pub fn expire(&mut self, now: i64) {
        for shelf in self.shelves.values_mut() {
            shelf.pages.retain(|page| !page.has_expired(now));
        }
    }

    /// Asks the selected components to resend their entries. Returns the number of entries.
    pub fn request_resend(&mut self, select: impl Fn(&str, &Shelf) -> bool) -> u64 {
        let mut records = 0;
        for (name, shelf) in &mut self.shelves {
            if !shelf.pages.is_empty() && select(name, shelf) {
                shelf.request += 1;
                records += shelf.records();
            }
        }
        records
    }

    /// Forgets the entries of the selected components. Returns their number.
    pub fn discard(&mut self, select: impl Fn(&str, &Shelf) -> bool) -> u64 {
        let mut records = 0;
        for (name, shelf) in &mut self.shelves {
            if select(name, shelf) {
                records += shelf.records();
                shelf.pages.clear();
            }
        }
        records
    }

    /// Forgets all losses, and lets the sources continue if the store has reached `limit`. Returns the number of records.
    pub fn accept_losses(&mut self, limit: u64) -> u64 {
        self.accepts_overflow = self.bytes() >= limit;

        let mut records = 0u64;
        for shelf in self.shelves.values_mut() {
            for loss in std::mem::take(&mut shelf.losses).into_values() {
                records = records.saturating_add(loss.records);
            }
        }
        records
    }

    /// Ends the acceptance of a full store once it is below `limit`, so that the next overflow is reported again.
    pub fn end_overflow(&mut self, limit: u64) {
        if self.accepts_overflow && self.bytes() < limit {
            self.accepts_overflow = false;
            for shelf in self.shelves.values_mut() {
                shelf.losses.remove(&LossKind::NotKept);
            }
        }
    }
}
