//! Writes and reads sections: sequences of records that are stored in parts.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use squall_types::{KeyGroup, TaskId};
use xxhash_rust::xxh3::xxh3_64;

use super::part::{CONCURRENT_PARTS, PART_BYTES, Part, PartRef, RECORD_HEADER_BYTES, record_header};
use super::{CheckpointId, damaged, envelope};
use crate::store::{Store, StoreError};

/// A last part up to this size is kept in the manifest, so that a task with little state writes no file.
pub(super) const INLINE_BYTES: usize = 8 << 10;

/// Distinguishes the sections of one task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SectionKind {
    /// Keyed state and timers.
    State,
    /// A sink's staged output.
    Staged,
}

/// Locates a sequence of records. The default has no records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Section {
    pub(super) parts: Vec<PartRef>,
    /// The bytes that follow the parts, in Base64.
    inline: String,
    bytes: u64,
    /// The lowest and highest key group, apart from [`KeyGroup::NONE`].
    groups: Option<(u16, u16)>,
    /// True if a record has [`KeyGroup::NONE`].
    ungrouped: bool,
}

impl Section {
    /// Creates a section with one record, which has no key group and lies in `parts`.
    pub(super) fn of_record(parts: Vec<PartRef>) -> Self {
        let bytes = parts.iter().map(|part| u64::from(part.bytes)).sum();
        Self { parts, bytes, ungrouped: true, ..Self::default() }
    }

    /// Iterates over the names of its files. A name is repeated for each part in the file.
    pub(super) fn files(&self) -> impl Iterator<Item = &String> {
        self.parts.iter().map(|part| &part.name)
    }

    /// Returns the size of the records before compression.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns `true` if there are no records.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub(super) fn has_ungrouped(&self) -> bool {
        self.ungrouped
    }

    pub(super) fn overlaps(&self, groups: &Range<u16>) -> bool {
        self.groups.is_some_and(|(first, last)| first < groups.end && last >= groups.start)
    }

    /// For a section with one record, returns the position in the record at which each part and the inline bytes end.
    pub(super) fn piece_ends(&self) -> Vec<usize> {
        let parts = self.parts.iter().scan(0, |end, part| {
            *end += part.bytes as usize;
            Some(*end)
        });
        let inline = (!self.inline.is_empty()).then_some(self.bytes as usize);
        parts.chain(inline).map(|end| end.saturating_sub(RECORD_HEADER_BYTES)).collect()
    }

    /// Returns the verified bytes of one of the pieces that [`piece_ends`](Self::piece_ends) describes.
    pub(super) async fn read_piece(&self, store: &dyn Store, number: usize) -> Result<Bytes, StoreError> {
        let piece = self.parts.get(number).cloned().map_or_else(|| Piece::Inline(self.inline.clone()), Piece::File);
        let bytes = load(store, &piece).await?;
        Ok(bytes.slice(if number == 0 { RECORD_HEADER_BYTES.min(bytes.len()) } else { 0 }..))
    }
}

/// Splits records into parts. It does no I/O, so a lane can use it.
pub struct SectionWriter {
    id: CheckpointId,
    name: String,
    section: Section,
    buffer: Vec<u8>,
    full: Vec<Part>,
}

impl SectionWriter {
    /// Begins a task's section of a checkpoint.
    pub fn new(id: CheckpointId, task: TaskId, kind: SectionKind) -> Self {
        let kind = match kind {
            SectionKind::State => "state",
            SectionKind::Staged => super::id::STAGED_SECTION,
        };
        Self::named(id, format!("{kind}{}", task.get()))
    }

    pub(crate) fn named(id: CheckpointId, name: String) -> Self {
        Self { id, name, section: Section::default(), buffer: Vec::new(), full: Vec::new() }
    }

    /// Creates the writer of a section that later checkpoints may list too.
    pub(crate) fn shared(id: CheckpointId, name: &str) -> Self {
        Self::named(id, format!("{}{name}", super::id::RUN_SECTION))
    }

    /// Appends a record of any size.
    pub fn push(&mut self, group: KeyGroup, record: &[u8]) {
        self.begin(group, record.len());
        self.append(record);
    }

    /// Like [`push`](Self::push), for a record in pieces. The full parts within a piece share its memory.
    pub(crate) fn push_shared(&mut self, group: KeyGroup, pieces: Vec<Bytes>) {
        self.begin(group, pieces.iter().map(Bytes::len).sum());
        for mut piece in pieces {
            self.append(&piece.split_to(piece.len().min(PART_BYTES - self.buffer.len())));
            while piece.len() >= PART_BYTES {
                self.section.bytes += PART_BYTES as u64;
                self.add_part(piece.split_to(PART_BYTES));
            }
            self.append(&piece);
        }
    }

    /// Begins a record, whose bytes must follow in calls of [`append`](Self::append).
    pub(super) fn begin(&mut self, group: KeyGroup, bytes: usize) {
        let number = group.get();
        if group.is_some() {
            let (first, last) = self.section.groups.unwrap_or((number, number));
            self.section.groups = Some((first.min(number), last.max(number)));
        } else {
            self.section.ungrouped = true;
        }
        self.append(&record_header(group, bytes as u64));
    }

    /// Removes and returns the parts that are full, so that they can be uploaded while more are written.
    pub fn take_parts(&mut self) -> Vec<Part> {
        std::mem::take(&mut self.full)
    }

    /// Returns the section for the manifest, and the parts that have not been taken.
    pub fn finish(mut self) -> (Section, Vec<Part>) {
        if self.buffer.len() <= INLINE_BYTES {
            self.section.inline = BASE64.encode(std::mem::take(&mut self.buffer));
        }
        self.finish_in_files()
    }

    /// Like [`finish`](Self::finish), but keeps no data in the section itself.
    pub(crate) fn finish_in_files(mut self) -> (Section, Vec<Part>) {
        if !self.buffer.is_empty() {
            self.close_part();
        }
        (self.section, self.full)
    }

    pub(super) fn append(&mut self, mut bytes: &[u8]) {
        self.section.bytes += bytes.len() as u64;
        while !bytes.is_empty() {
            if self.buffer.is_empty() && !self.section.parts.is_empty() {
                self.buffer.reserve_exact(PART_BYTES);
            }
            let (now, later) = bytes.split_at(bytes.len().min(PART_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(now);
            bytes = later;
            if self.buffer.len() == PART_BYTES {
                self.close_part();
            }
        }
    }

    fn close_part(&mut self) {
        let data = std::mem::take(&mut self.buffer);
        self.add_part(data.into());
    }

    fn add_part(&mut self, data: Bytes) {
        let name = self.id.file_name(&self.name, self.section.parts.len());
        let checksum = xxh3_64(&data);
        self.section.parts.push(PartRef { name: name.clone(), bytes: data.len() as u32, checksum, extent: None });
        self.full.push(Part { name, data, format: envelope::FORMAT });
    }
}

/// A piece of the byte stream that a [`SectionReader`] has not loaded yet.
enum Piece {
    File(PartRef),
    Inline(String),
}

/// Reads records in order, with a few parts in memory at a time.
pub struct SectionReader {
    store: Arc<dyn Store>,
    pieces: VecDeque<Piece>,
    buffer: BytesMut,
    /// If set, records of other key groups are skipped.
    groups: Option<Range<u16>>,
}

impl SectionReader {
    /// Creates a reader of all records of a section.
    pub fn new(store: Arc<dyn Store>, section: &Section) -> Self {
        Self::over(store, [section], None)
    }

    pub(super) fn over<'a>(
        store: Arc<dyn Store>,
        sections: impl IntoIterator<Item = &'a Section>,
        groups: Option<Range<u16>>,
    ) -> Self {
        let mut pieces = VecDeque::new();
        for section in sections {
            pieces.extend(section.parts.iter().cloned().map(Piece::File));
            pieces.push_back(Piece::Inline(section.inline.clone()));
        }
        Self { store, pieces, buffer: BytesMut::new(), groups }
    }

    /// Returns the next record, or `None` after the last. Cancel safe, and may be called again after an error.
    ///
    /// # Errors
    /// Fails if the store fails, or a part is missing or damaged.
    pub async fn next(&mut self) -> Result<Option<(KeyGroup, Bytes)>, StoreError> {
        loop {
            while let Some((group, record)) = self.take_record() {
                if self.groups.as_ref().is_none_or(|groups| groups.contains(&group.get())) {
                    return Ok(Some((group, record)));
                }
            }
            if self.pieces.is_empty() {
                return if self.buffer.is_empty() {
                    Ok(None)
                } else {
                    Err(damaged("a checkpoint ends inside a record"))
                };
            }
            self.reserve_record();
            let count = self.pieces.len().min(CONCURRENT_PARTS);
            let loads: Vec<_> = self.pieces.range(..count).map(|piece| load(&*self.store, piece)).collect();
            let loaded = try_join_all(loads).await?;
            self.pieces.drain(..count);
            loaded.iter().for_each(|bytes| self.buffer.extend_from_slice(bytes));
        }
    }

    /// Makes room for the rest of a record that has begun, because growing the buffer would copy it several times.
    fn reserve_record(&mut self) {
        if let Some(mut length) = self.buffer.get(size_of::<u16>()..RECORD_HEADER_BYTES) {
            let length = usize::try_from(length.get_u64_le()).unwrap_or(usize::MAX).min(self.pieces.len() * PART_BYTES);
            self.buffer.reserve((length + CONCURRENT_PARTS * PART_BYTES).saturating_sub(self.buffer.len()));
        }
    }

    fn take_record(&mut self) -> Option<(KeyGroup, Bytes)> {
        let (mut header, rest) = self.buffer.split_at_checked(RECORD_HEADER_BYTES)?;
        let (group, length) = (header.get_u16_le(), header.get_u64_le());
        let length = usize::try_from(length).ok().filter(|length| *length <= rest.len())?;
        self.buffer.advance(RECORD_HEADER_BYTES);
        Some((KeyGroup::new(group), self.buffer.split_to(length).freeze()))
    }
}

async fn load(store: &dyn Store, piece: &Piece) -> Result<Bytes, StoreError> {
    match piece {
        Piece::File(part) => part.read(store).await,
        Piece::Inline(text) => BASE64.decode(text).map(Bytes::from).map_err(|_| damaged("the manifest is damaged")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_records_give_the_same_section_as_copied_ones() {
        let id = CheckpointId { lineage: crate::checkpoint::format::Lineage::new(1), generation: 1, number: 1 };
        let [mut copied, mut shared] = [(); 2].map(|()| SectionWriter::new(id, TaskId::new(1), SectionKind::Staged));
        for (length, byte) in [0, 5, 3 * PART_BYTES, PART_BYTES - 45, 2 * PART_BYTES - 10, 1].into_iter().zip(0..) {
            copied.push(KeyGroup::NONE, &vec![byte; length]);
            let pieces = [length / 7, length - length / 7].map(|length| vec![byte; length].into());
            shared.push_shared(KeyGroup::NONE, pieces.into());
        }
        assert_eq!(shared.finish().0, copied.finish().0);
    }
}
