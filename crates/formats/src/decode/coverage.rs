//! Notices when one JSON input lacks a field that others have, or when its records stop having a field.
//!
//! JSON writers often omit empty values, so a field that is absent from most records causes no warning here.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::presence::Presence;

/// A field that every record had has disappeared once this many records had it and this many lack it.
const SHORT_GAP: u64 = 5;
/// A field that at least half of the records had has disappeared once this many lack it.
const LONG_GAP: u64 = 100;
/// The number of tallies that may wait for an earlier chunk, which the caller may never decode.
const MAX_WAITING: usize = 1_024;

/// The records that have one field.
#[derive(Clone, Copy, Default)]
struct Seen {
    count: u64,
    /// The number of records up to and including the last of them.
    last: u64,
}

/// Counts the fields in the valid records of one chunk.
#[derive(Default)]
pub(super) struct Tally {
    records: u64,
    /// The records that have every watched field. They are counted together, because they are the usual case.
    complete: Seen,
    /// The other records, for each field.
    partial: Vec<Seen>,
}

impl Tally {
    #[inline]
    pub fn add_complete(&mut self) {
        self.records += 1;
        self.complete = Seen { count: self.complete.count + 1, last: self.records };
    }

    pub fn add_partial(&mut self, fields: usize, has: impl Fn(usize) -> bool) {
        self.records += 1;
        self.partial.resize(fields, Seen::default());
        for (_, seen) in self.partial.iter_mut().enumerate().filter(|(field, _)| has(*field)) {
            *seen = Seen { count: seen.count + 1, last: self.records };
        }
    }
}

/// The fields seen in one input. The reader and its chunks share it.
pub(crate) struct Coverage {
    name: Arc<str>,
    /// Whether the input is the only one of its source, so that no other can show that it lacks a field.
    is_alone: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Chunks are decoded in parallel, so a tally waits here for those before it.
    waiting: BTreeMap<u64, Tally>,
    next_chunk: u64,
    /// The number of chunks when the reader last reached the end of the file.
    end: Option<u64>,
    records: u64,
    /// The records that have each field, and whether the field was reported.
    fields: Vec<(Seen, bool)>,
}

impl Coverage {
    pub fn new(name: Arc<str>) -> Self {
        Self { name, is_alone: false, state: Mutex::default() }
    }

    /// Creates the coverage of all messages of a source.
    pub fn of_messages() -> Self {
        Self { is_alone: true, ..Self::new("the messages".into()) }
    }

    /// Adds a tally that has no sequence number, after all earlier ones.
    pub(super) fn append(&self, tally: Tally, presence: &Presence) {
        if tally.records > 0 {
            self.add(0, tally, presence);
        }
    }

    /// Adds the tally of the chunk with this sequence number.
    pub(super) fn add(&self, chunk: u64, tally: Tally, presence: &Presence) {
        let state = &mut *self.state.lock();
        state.fields.resize(presence.width(), Default::default());
        state.waiting.insert(chunk, tally);
        let is_full = state.waiting.len() > MAX_WAITING;
        while let Some(first) = state.waiting.first_entry().filter(|it| is_full || *it.key() <= state.next_chunk) {
            let (chunk, tally) = first.remove_entry();
            for (field, (seen, _)) in state.fields.iter_mut().enumerate() {
                let partial = tally.partial.get(field).copied().unwrap_or_default();
                seen.count += tally.complete.count + partial.count;
                let last = tally.complete.last.max(partial.last);
                seen.last = if last > 0 { state.records + last } else { seen.last };
            }
            (state.records, state.next_chunk) = (state.records + tally.records, chunk + 1);
            self.report(state, presence);
        }
    }

    /// Records that the file has no more records for now, after this number of chunks.
    pub fn end(&self, chunks: u64, presence: &Presence) {
        let state = &mut *self.state.lock();
        if state.end.replace(chunks) != Some(chunks) {
            self.report(state, presence);
        }
    }

    fn report(&self, state: &mut State, presence: &Presence) {
        let records = state.records;
        let is_sampled = records >= LONG_GAP || (records > 0 && state.end == Some(state.next_chunk));
        for (field, (Seen { count, last }, reported)) in state.fields.iter_mut().enumerate() {
            let (count, last) = (*count, *last);
            if count > 0 && 2 * count >= last {
                presence.mark_usual(field);
            }
            let limit = if count == last { SHORT_GAP } else { LONG_GAP };
            if !*reported && count == 0 && is_sampled && !self.is_alone {
                presence.absent(field, &self.name);
                *reported = true;
            } else if !*reported && count >= SHORT_GAP && 2 * count >= last && records - last >= limit {
                presence.disappeared(field, &self.name, records - last);
                *reported = true;
            }
        }
    }
}
