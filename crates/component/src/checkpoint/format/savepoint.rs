//! Savepoints: one file that holds a checkpoint's manifest and parts, without its staged output. The topology's
//! rejected records follow, if it keeps any.
//!
//! A savepoint has neither large files nor index files, so any store can import it. So can release 0.3 or later, unless it
//! has rejected records.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use squall_types::cluster::checkpoint_files::{
    FORMAT_WITH_RUNS, MAX_FILE_BYTES, SAVEPOINT_ATTACHMENT, savepoint_attachment,
};
use squall_types::codes;
use squall_types::rejected::Stamp;

use super::envelope::{self, CHECKSUM_BYTES, PREFIX_BYTES};
use super::id::IMPORTED_SECTION;
use super::manifest::Abandoned;
use super::part::{CONCURRENT_PARTS, PartRef};
use super::{Checkpoint, CheckpointId, Manifest, Section, TaskEntry, damaged};
use crate::rejected::{self, Export};
use crate::store::{Store, StoreError};

const MAGIC: [u8; 4] = *b"SQSP";
const MAX_MANIFEST_BYTES: usize = 256 << 20;

/// Copies a checkpoint to `out`, and verifies every part on the way. Returns the savepoint's manifest.
///
/// `records` is the store of the topology's rejected records.
///
/// Staged output is left out, so sinks must have committed it. This function blocks while it writes to `out`.
///
/// # Errors
/// Fails if the store or `out` fails, or the checkpoint is damaged.
pub async fn write_savepoint(
    store: Arc<dyn Store>,
    records: Option<Arc<dyn Store>>,
    checkpoint: &Checkpoint,
    out: &mut (impl Write + Send),
) -> Result<Manifest, StoreError> {
    let manifest = Manifest::read(store.clone(), checkpoint).await?;
    write_all(store, records, manifest, out).await
}

/// Like [`write_savepoint`], for a topology that will be gone without a clean stop when the savepoint is used.
///
/// A sink may keep committed rows in a file that it has not finished. This savepoint records the sinks' last commits, so
/// that the next topology [finishes those files](crate::sink::Sink::finish_abandoned).
///
/// # Errors
/// Fails like [`write_savepoint`].
pub async fn write_last_savepoint(
    store: Arc<dyn Store>,
    records: Option<Arc<dyn Store>>,
    checkpoint: &Checkpoint,
    out: &mut (impl Write + Send),
) -> Result<Manifest, StoreError> {
    let mut manifest = Manifest::read(store.clone(), checkpoint).await?;

    let output_of = |task: &TaskEntry| TaskEntry {
        component: task.component.clone(),
        index: task.index,
        staged: task.staged.clone(),
        ..TaskEntry::default()
    };
    let tasks: Vec<_> = manifest.tasks.iter().filter(|task| !task.staged.is_empty()).map(output_of).collect();
    if !tasks.is_empty() {
        manifest.abandoned = Some(Abandoned { id: manifest.id, tasks });
    }

    write_all(store, records, manifest, out).await
}

async fn write_all(
    store: Arc<dyn Store>,
    records: Option<Arc<dyn Store>>,
    mut manifest: Manifest,
    out: &mut (impl Write + Send),
) -> Result<Manifest, StoreError> {
    let CheckpointId { lineage, generation, number } = manifest.id;
    let stamp = Stamp { lineage: lineage.get(), generation, checkpoint: number };
    let export = match records {
        Some(records) => Export::open(records, Some(stamp)).await?,
        None => None,
    };

    manifest.has_records = export.is_some();
    let manifest = write_manifest_and_parts(store, manifest, out).await?;
    if let Some(export) = export {
        export.write(out).await?;
    }
    Ok(manifest)
}

async fn write_manifest_and_parts(
    store: Arc<dyn Store>,
    mut manifest: Manifest,
    out: &mut (impl Write + Send),
) -> Result<Manifest, StoreError> {
    let mut write = |pieces: &[&[u8]]| {
        let written = pieces.iter().try_for_each(|piece| out.write_all(piece));
        written.map_err(|error| StoreError::io("cannot write the savepoint", &error))
    };
    for task in &mut manifest.tasks {
        task.staged = Section::default();
        task.owed.clear();
        task.runs.drop_pending();
        task.runs.expand(&store).await?;
        if let Some(target) = &mut task.target {
            target.keys = None;
        }
    }

    let stored = parts(&manifest);
    for part in parts_mut(&mut manifest) {
        part.extent = None;
    }

    let json = manifest.encode()?;
    if json.len() > MAX_MANIFEST_BYTES {
        return Err(StoreError::permanent("the checkpoint's manifest is larger than 256 MiB"));
    }
    write(&[&envelope::seal_as(manifest.format(), MAGIC, &[&length_of(&json)[..], &json])])?;
    for batch in stored.chunks(CONCURRENT_PARTS) {
        let reads: Vec<_> = batch.iter().map(|part| part.read_as_file(&*store)).collect();
        for file in try_join_all(reads).await? {
            write(&[&length_of(&file), &file])?;
        }
    }
    Ok(manifest)
}

fn length_of(bytes: &[u8]) -> [u8; 4] {
    (bytes.len() as u32).to_le_bytes()
}

/// Returns the parts in the order in which a savepoint holds them.
fn parts(manifest: &Manifest) -> Vec<PartRef> {
    let state = manifest.tasks.iter().flat_map(TaskEntry::state_sections);
    let abandoned = manifest.abandoned.iter().flat_map(|it| &it.tasks).map(|task| &task.staged);
    state.chain(abandoned).flat_map(|section| &section.parts).cloned().collect()
}

/// Like [`parts`], for changing them.
fn parts_mut(manifest: &mut Manifest) -> Vec<&mut PartRef> {
    let mut parts = Vec::new();
    for task in &mut manifest.tasks {
        parts.extend(&mut task.state.parts);
        parts.extend(task.runs.sections_mut().flat_map(|section| &mut section.parts));
    }
    for task in manifest.abandoned.iter_mut().flat_map(|it| &mut it.tasks) {
        parts.extend(&mut task.staged.parts);
    }
    parts
}

/// An open savepoint file. All its methods block, except where they are `async`.
pub struct SavepointReader {
    /// The prefix of every error message.
    subject: String,
    input: Box<dyn Read + Send + Sync>,
    manifest: Manifest,
    unread: std::vec::IntoIter<PartRef>,
}

impl SavepointReader {
    /// Opens a savepoint and reads its manifest. If `path` is the first of several attachments that hold a savepoint,
    /// the other attachments are read after it.
    ///
    /// # Errors
    /// Fails if the file cannot be read, is not a savepoint, or has a damaged manifest.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        let subject = format!("savepoint {}", path.display());
        let open = |path: &Path| File::open(path).map_err(|error| unreadable(&subject, &error));
        let mut input: Box<dyn Read + Send + Sync> = Box::new(open(path)?);
        if path.ends_with(SAVEPOINT_ATTACHMENT) {
            let pieces = (1..).map(|number| path.with_file_name(savepoint_attachment(number)));
            for piece in pieces.take_while(|piece| piece.exists()) {
                input = Box::new(input.chain(open(&piece)?));
            }
        }
        Self::new(subject, Box::new(BufReader::new(input)))
    }

    /// Reads the manifest of the savepoint in `input`. Error messages begin with `subject`.
    ///
    /// # Errors
    /// Fails like [`open`](Self::open).
    pub fn new(subject: String, mut input: Box<dyn Read + Send + Sync>) -> Result<Self, StoreError> {
        let mut header = read_up_to(&mut input, PREFIX_BYTES + 4, &subject)?;
        let length = header.strip_prefix(&MAGIC).and_then(|rest| rest.get(2..)?.try_into().ok());
        let Some(length) = length.map(|length| u32::from_le_bytes(length) as usize) else {
            let hint = if header.starts_with(&[0x1f, 0x8b]) { "; decompress it first" } else { "" };
            return Err(damaged(format_args!("{subject} is not a file that `squall savepoint` wrote{hint}")));
        };
        header.extend(read_exactly(&mut input, length.min(MAX_MANIFEST_BYTES) + CHECKSUM_BYTES, &subject)?);
        let manifest = Manifest::decode(&envelope::open(MAGIC, &header, &subject)?[4..])?;
        if manifest.format() > FORMAT_WITH_RUNS {
            return Err(damaged(format_args!("{subject} is damaged: it refers to other files")));
        }
        Ok(Self { subject, input, unread: parts(&manifest).into_iter(), manifest })
    }

    /// Returns the savepoint's manifest.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Reads the rest of the file, and returns the manifest if all of it is intact.
    ///
    /// # Errors
    /// Fails if the file is truncated or damaged.
    pub fn verify(mut self) -> Result<Manifest, StoreError> {
        while !self.next_files()?.is_empty() {}
        if self.manifest.has_records {
            rejected::verify(self.input)?;
        }
        Ok(self.manifest)
    }

    /// Copies the savepoint into `store` as checkpoint `id`, and its rejected records into `records`. Returns the entry
    /// for the head.
    pub(crate) async fn import(
        mut self,
        store: &dyn Store,
        records: Arc<dyn Store>,
        id: CheckpointId,
    ) -> Result<Checkpoint, StoreError> {
        let mut manifest = Manifest { id, topology_version: 0, has_records: false, ..self.manifest.clone() };
        for task in &mut manifest.tasks {
            task.staged = Section::default();
            task.owed.clear();
            task.runs.drop_pending();
        }

        let mut names = Vec::new();
        for part in parts_mut(&mut manifest) {
            part.name = id.file_name(IMPORTED_SECTION, names.len());
            names.push(part.name.clone());
        }

        let mut names = names.iter();
        loop {
            let reading = tokio::task::spawn_blocking(move || self.next_files().map(|files| (self, files)));
            let (reader, files) = reading.await.map_err(StoreError::unavailable)??;
            self = reader;
            if files.is_empty() {
                break;
            }
            let puts: Vec<_> =
                files.into_iter().zip(&mut names).map(|(file, name)| store.put_file(name, file)).collect();
            try_join_all(puts).await?;
        }

        if self.manifest.has_records {
            rejected::import(records, self.input).await?;
        }
        manifest.write(store).await
    }

    /// Returns the next few verified parts, or none after the last.
    fn next_files(&mut self) -> Result<Vec<Bytes>, StoreError> {
        let Self { subject, input, unread, manifest } = self;
        let mut files = Vec::new();
        for part in unread.take(CONCURRENT_PARTS) {
            let length = read_exactly(input, 4, subject)?.try_into().map_or(0, u32::from_le_bytes) as usize;
            let file = Bytes::from(read_exactly(input, length.min(MAX_FILE_BYTES), subject)?);
            part.decode(&file).map_err(|error| damaged(format_args!("{subject}: {error}")))?;
            files.push(file);
        }
        if files.is_empty() && !manifest.has_records && !read_up_to(input, 1, subject)?.is_empty() {
            return Err(damaged(format_args!("{subject} is damaged: it has data after its end")));
        }
        Ok(files)
    }
}

/// Reads until `length` or the end. Memory grows only with the data, so a damaged length cannot exhaust it.
fn read_up_to(input: &mut impl Read, length: usize, subject: &str) -> Result<Vec<u8>, StoreError> {
    let mut bytes = Vec::new();
    input.take(length as u64).read_to_end(&mut bytes).map_err(|error| unreadable(subject, &error))?;
    Ok(bytes)
}

fn read_exactly(input: &mut impl Read, length: usize, subject: &str) -> Result<Vec<u8>, StoreError> {
    let bytes = read_up_to(input, length, subject)?;
    if bytes.len() == length { Ok(bytes) } else { Err(damaged(format_args!("{subject} is truncated or damaged"))) }
}

fn unreadable(subject: &str, error: &io::Error) -> StoreError {
    StoreError::permanent(format_args!("cannot read {subject}: {error}")).with_code(codes::NO_CHECKPOINT)
}
