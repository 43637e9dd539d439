//! Keeps the rows that a sink's task refuses, and sends them again.
//!
//! For a sink with a key, an entry is retried only while it is the latest row of its key. The task sees every row of its
//! keys in order, so it follows that itself: each row that it passes replaces the entry of its key, and a refused row
//! becomes one only if no later row of its key is on its way.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use squall_engine::hash::key_hash;
use squall_types::rejected::{Content, Edit, Entry, EntryId, Resend, Retry};
use squall_types::topology::rebuild::DELETED;
use squall_types::{Schema, Value};

use super::task::positions;
use super::{Offers, TaskKeeper};

/// The number of uncommitted rows whose hashes a task remembers. Only a rebuild or a snapshot has more.
const MAX_HASHES: usize = 4 << 20;

const CHANGED_INPUT: &str = "an edit has changed the sink's input; rebuild";

/// A row that a sink or its target has refused.
#[derive(Debug)]
pub struct RefusedRow {
    /// The row for the stream `rejected`: the record, its position and the reason.
    pub texts: [String; 3],
    /// The row itself.
    pub values: Box<[Value]>,
    /// Whether the sink would hold up other rows if it got this one again.
    pub is_doubtful: bool,
    /// Whether the row was being retried, and so has been counted and kept before.
    pub is_retry: bool,
}

/// The hashes of the rows that a task is retrying. Its writer does not count them again if they are refused.
#[derive(Clone, Debug, Default)]
pub struct RetriedRows(Arc<Mutex<HashSet<u64>>>);

impl RetriedRows {
    /// Returns `true` if the row is being retried.
    pub fn contains(&self, row: &[Value]) -> bool {
        let rows = self.0.lock();
        !rows.is_empty() && rows.contains(&row_hash(row))
    }
}

/// Rows of one input that the task must write again.
pub struct ResentRows {
    /// The index of the input.
    pub input: usize,
    /// The values, row after row.
    pub values: Vec<Value>,
    /// The number of rows.
    pub rows: usize,
}

/// Identifies a row and its key. Two keys with the same 64-bit hash are treated as one.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Hashes {
    key: u64,
    row: u64,
}

/// A chunk that the writer has not committed yet.
#[derive(Default)]
struct Sent {
    /// The new rows, if the sink has a key.
    rows: Vec<Hashes>,
    /// The entries that its commit removes, each with its hashes if the sink has a key.
    resent: Vec<(EntryId, Option<Hashes>)>,
    /// Whether it has resent rows whose entries a checkpoint removes before the sink can refuse them.
    is_on_probation: bool,
}

/// The place of a refused row among the rows of its key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rank {
    Latest,
    Replaced,
    /// The task has not seen the rows that followed it, as in a commit that is repeated after a restore.
    Unknown,
}

/// The latest row of a key, which the target lacks.
struct Awaited {
    id: EntryId,
    /// The hash of the row, while it is being retried and has not been refused again.
    attempt: Option<u64>,
}

/// The rejected rows of one task of a sink.
pub struct SinkKeeper {
    task: TaskKeeper,
    /// Created when the task begins to work. Until then, another version or slot may be writing its keys.
    offers: Option<Offers>,
    schemas: Vec<Arc<Schema>>,
    /// The positions of the key in each input, if the sink has one.
    keys: Option<Vec<Vec<u16>>>,
    /// The entry of each key, once those in the store are known.
    awaited: Option<HashMap<u64, Awaited>>,
    /// The keys that were refused before then, with their entries.
    refused_early: Vec<(u64, EntryId)>,
    sent: VecDeque<Sent>,
    /// The number of chunks before those in `sent`.
    settled: u64,
    /// The number of hashes in `sent`, and the number of chunks up to the last whose hashes were dropped.
    hashes: usize,
    forgotten: u64,
    retried: RetriedRows,
}

impl SinkKeeper {
    /// Creates the keeper of a task whose inputs have these schemas.
    pub fn new(task: TaskKeeper, schemas: Vec<Arc<Schema>>) -> Self {
        let of_key = |key: &Vec<String>| {
            schemas.iter().map(|schema| positions(schema.fields(), key.iter().map(String::as_str))).collect()
        };
        let keys = task.resend().key.as_ref().map(of_key);
        Self {
            task,
            offers: None,
            schemas,
            keys,
            awaited: None,
            refused_early: Vec::new(),
            sent: VecDeque::new(),
            settled: 0,
            hashes: 0,
            forgotten: 0,
            retried: RetriedRows::default(),
        }
    }

    /// Returns the set that the task's writer needs.
    pub fn retried(&self) -> RetriedRows {
        self.retried.clone()
    }

    /// Starts the keeper. Returns `true` once the task may pass rows.
    pub fn open(&mut self) -> bool {
        let offers = self.offers.get_or_insert_with(|| Offers::new(self.task.clone()));
        if self.keys.is_none() || self.awaited.is_some() {
            return true;
        }
        let Some(entries) = offers.take_loaded() else { return false };

        self.awaited = Some(HashMap::new());
        for entry in entries {
            if let Some(key) = self.stored_key(&entry) {
                self.await_row(key, entry.id);
            }
        }
        for (key, id) in std::mem::take(&mut self.refused_early) {
            self.await_row(key, id);
        }
        true
    }

    /// Records a chunk of new rows that goes to the writer.
    pub fn pass(&mut self, input: usize, values: &[Value]) {
        let mut sent = Sent::default();
        if let Some(keys) = &self.keys {
            let rows = values.chunks_exact(self.schemas[input].fields().len().max(1));
            sent.rows.extend(rows.map(|row| Hashes { key: key_hash(row, &keys[input]), row: row_hash(row) }));
        }

        if let Some(awaited) = self.awaited.as_mut().filter(|awaited| !awaited.is_empty()) {
            for replaced in sent.rows.iter().filter_map(|hashes| awaited.remove(&hashes.key)) {
                self.task.change(Edit::SetRetry(replaced.id, Retry::Never));
            }
        }

        self.hashes += sent.rows.len();
        self.sent.push_back(sent);
        while self.hashes > MAX_HASHES {
            self.forgotten = self.forgotten.max(self.settled);
            let oldest = &mut self.sent[(self.forgotten - self.settled) as usize];
            self.hashes -= std::mem::take(&mut oldest.rows).len();
            self.forgotten += 1;
        }
    }

    /// Returns `true` if [`resend`](Self::resend) has something to do.
    #[inline]
    pub fn has_offers(&self) -> bool {
        self.offers.as_ref().is_some_and(Offers::has_entries)
    }

    /// Takes at most `limit` entries. The task must pass each item of the result to its writer as one chunk, in order.
    pub fn resend(&mut self, limit: usize) -> Vec<ResentRows> {
        let entries = self.offers.as_ref().map_or_default(|offers| offers.take(limit));
        let mut chunks = Vec::<ResentRows>::new();

        for entry in entries {
            let Some((input, values, hashes)) = self.admit(&entry) else { continue };
            if chunks.last().is_none_or(|chunk| chunk.input != input) {
                chunks.push(ResentRows { input, values: Vec::new(), rows: 0 });
                self.sent.push_back(Sent::default());
            }
            let (Some(chunk), Some(sent)) = (chunks.last_mut(), self.sent.back_mut()) else { continue };

            chunk.values.extend(values);
            chunk.rows += 1;
            if hashes.is_none() && self.task.keeper.has_checkpoints() {
                // The row and its removal are then part of the same checkpoint.
                self.task.remove(entry.id);
                if !std::mem::replace(&mut sent.is_on_probation, true) {
                    self.task.change(Edit::SetWriting(true));
                }
            } else {
                sent.resent.push((entry.id, hashes));
            }
        }
        chunks
    }

    /// Returns the input and the values of an entry that may be written now, and its hashes if the sink has a key.
    fn admit(&mut self, entry: &Entry) -> Option<(usize, Vec<Value>, Option<Hashes>)> {
        let offers = self.offers.as_ref()?;
        let restored = match &entry.content {
            Content::Row(row) => self.task.restore(row).map(|(values, _)| (usize::from(row.input), values)),
            Content::Derived | Content::Undecoded(_) | Content::Late => None,
        };
        let Some((input, mut values)) = restored else {
            offers.refuse(entry.id, CHANGED_INPUT);
            return None;
        };

        // The lane adds this column itself, so the input's fields lack it.
        if values.len() < self.schemas[input].fields().len() {
            let is_deletion = |(name, value): &(String, Value)| name == DELETED && *value == Value::Bool(true);
            values.push(Value::Bool(matches!(&entry.content, Content::Row(row) if row.values.iter().any(is_deletion))));
        }
        let Some(keys) = &self.keys else { return Some((input, values, None)) };

        let hashes = Hashes { key: key_hash(&values, &keys[input]), row: row_hash(&values) };
        let Some(awaited) = self.awaited.as_mut()?.get_mut(&hashes.key).filter(|it| it.id == entry.id) else {
            // The task has passed a later row, or has not seen all rows since this one.
            self.task.change(Edit::SetRetry(entry.id, Retry::Never));
            offers.refuse(entry.id, Resend::REPLACED);
            return None;
        };
        if !self.retried.0.lock().insert(hashes.row) {
            // The previous attempt is still on its way.
            return None;
        }

        awaited.attempt = Some(hashes.row);
        Some((input, values, Some(hashes)))
    }

    /// Returns the number of chunks whose rows the sink can no longer refuse.
    pub fn settled(&self) -> u64 {
        self.settled
    }

    /// Records that the writer has refused some rows, and that [`settled`](Self::settled) has risen if it is given.
    /// Returns `true` if an entry may have changed.
    pub fn settle(&mut self, settled: Option<u64>, refused: &[RefusedRow]) -> bool {
        let settled = settled.map_or(self.settled, |settled| settled.max(self.settled));
        if !refused.is_empty() {
            let rows = self.sent.iter().flat_map(|sent| &sent.rows);
            let latest = rows.map(|hashes| (hashes.key, hashes.row)).collect();
            // One checkpoint has at most one net change of a key, so only a later one can replace it.
            let is_last_of_commit = self.task.resend().is_net && self.forgotten <= settled;
            for row in refused {
                self.keep(row, &latest, is_last_of_commit);
            }
        }

        let mut has_changed = !refused.is_empty();
        let mut was_on_probation = false;
        while self.settled < settled
            && let Some(sent) = self.sent.pop_front()
        {
            self.settled += 1;
            self.hashes -= sent.rows.len();
            was_on_probation |= sent.is_on_probation;
            has_changed |= sent.is_on_probation || !sent.resent.is_empty();
            for (id, hashes) in sent.resent {
                self.confirm(id, hashes);
            }
        }

        if was_on_probation && !self.sent.iter().any(|sent| sent.is_on_probation) {
            self.task.change(Edit::SetWriting(false));
        }
        has_changed
    }

    /// Removes a resent entry whose chunk is committed, unless its row was refused again or has been replaced.
    fn confirm(&mut self, id: EntryId, hashes: Option<Hashes>) {
        let Some(hashes) = hashes else { return self.task.remove(id) };

        self.retried.0.lock().remove(&hashes.row);
        if let Some(awaited) = &mut self.awaited
            && awaited.get(&hashes.key).is_some_and(|it| it.id == id && it.attempt.is_some())
        {
            awaited.remove(&hashes.key);
            self.task.remove(id);
        }
    }

    /// Keeps a refused row. `latest` has the hash of the last uncommitted row of each key. `is_last_of_commit` tells that
    /// a row is the latest if its key is missing there.
    fn keep(&mut self, refused: &RefusedRow, latest: &HashMap<u64, u64>, is_last_of_commit: bool) {
        let [record, position, reason] = &refused.texts;
        let is_own = |schema: &Arc<Schema>| {
            schema.component().as_str() == position && schema.fields().len() == refused.values.len()
        };
        let input = self.schemas.iter().position(is_own);

        let key = self.keys.as_ref().zip(input).map(|(keys, input)| key_hash(&refused.values, &keys[input]));
        let row = row_hash(&refused.values);
        let how = if refused.is_doubtful { Retry::OnRequest } else { Retry::Automatic };

        let awaited = key.and_then(|key| self.awaited.as_mut()?.get_mut(&key));
        if let Some(awaited) = awaited.filter(|awaited| awaited.attempt == Some(row)) {
            awaited.attempt = None;
            if refused.is_doubtful {
                self.task.change(Edit::SetRetry(awaited.id, how));
            }
            return;
        }

        let rank = key.map(|key| match latest.get(&key) {
            Some(latest) if *latest == row => Rank::Latest,
            Some(_) => Rank::Replaced,
            None if is_last_of_commit && !refused.is_retry => Rank::Latest,
            None => Rank::Unknown,
        });
        if refused.is_retry && rank != Some(Rank::Latest) {
            return;
        }

        // A row that may have been replaced must never be written again, but its target may also lack it.
        let content = || match input.filter(|_| rank != Some(Rank::Unknown)) {
            Some(input) => self.task.input_row(input, self.schemas[input].fields().iter(), &refused.values),
            None => Content::Derived,
        };
        let retry = match rank {
            Some(Rank::Latest) => how,
            Some(Rank::Unknown) => Retry::OnRequest,
            Some(Rank::Replaced) | None => Retry::Never,
        };

        let id = self.task.add([record, position, reason], content, retry);
        if let Some((key, id)) = key.zip(id).filter(|_| retry != Retry::Never) {
            self.await_row(key, id);
        }
    }

    /// Makes an entry the latest of its key.
    fn await_row(&mut self, key: u64, id: EntryId) {
        let Some(awaited) = &mut self.awaited else { return self.refused_early.push((key, id)) };
        if let Some(earlier) = awaited.insert(key, Awaited { id, attempt: None }).filter(|earlier| earlier.id != id) {
            self.task.change(Edit::SetRetry(earlier.id, Retry::Never));
        }
    }

    /// Returns the hash of a stored row's key, even if an edit has changed its other columns.
    fn stored_key(&self, entry: &Entry) -> Option<u64> {
        let Content::Row(row) = &entry.content else { return None };
        let value = |name: &String| row.values.iter().find(|(own, _)| own == name).map(|(_, value)| value.clone());
        let key: Vec<_> = self.task.resend().key.as_ref()?.iter().map(value).collect::<Option<_>>()?;
        Some(key_hash(&key, &Vec::from_iter((0..).take(key.len()))))
    }
}

fn row_hash(row: &[Value]) -> u64 {
    let mut hash = 0u64;
    for value in row {
        hash = hash.rotate_left(17) ^ key_hash(std::slice::from_ref(value), &[0]);
    }
    hash
}
