//! Staged output that is too large for memory.
//!
//! A barrier can be delayed for a long time, for example by a source's snapshot, and a sink must keep taking rows
//! meanwhile. Its output is then staged in several parts, each of which is uploaded to the checkpoint store
//! immediately.
//!
//! Ordinary output is stored as one record without a key group. Parts are stored as records of [`GROUP`], preceded by
//! an empty record. A release that does not support parts fails to decode the empty record, so it cannot mistake the
//! first part for the whole output.

use std::sync::Arc;

use bytes::Bytes;
use squall_engine::state::{StateValue, decode_value, encode_around, encode_value};
use squall_types::KeyGroup;

use super::{Sink, SinkError, StagingArea, staging};
use crate::checkpoint::format::{Pack, Packer, Part, Places, Section, SectionReader, SectionWriter};
use crate::checkpoint::{STATE_FAILED, retry};
use crate::health::HealthReporter;
use crate::store::{Store, StoreError};

pub(super) const GROUP: KeyGroup = KeyGroup::new(0);

/// Keeps staged output alive while its payload is uploaded.
struct Payload<S: Sink>(Arc<S::Staged>);

impl<S: Sink> AsRef<[u8]> for Payload<S> {
    fn as_ref(&self) -> &[u8] {
        S::staged_payload(&self.0).unwrap_or_default()
    }
}

/// Encodes staged output, or a part of it. Returns the pieces of its record.
pub(super) fn encode<S: Sink>(staged: &Arc<S::Staged>) -> Result<Vec<Bytes>, String> {
    let encoded = match S::staged_payload(staged) {
        Some(payload) => encode_around(&**staged, payload),
        None => encode_value(&**staged).map(|whole| (whole, None)),
    };
    Ok(match encoded.map_err(|error| format!("{STATE_FAILED}: {error}"))? {
        (before, Some(after)) => vec![before.into(), Bytes::from_owner(Payload::<S>(staged.clone())), after.into()],
        (whole, None) => vec![whole.into()],
    })
}

/// Writes the parts of one checkpoint.
pub(super) struct PartWriter {
    section: SectionWriter,
    places: Places,
    store: Arc<dyn Store>,
    health: HealthReporter,
}

impl PartWriter {
    pub fn new(mut section: SectionWriter, store: Arc<dyn Store>, health: HealthReporter) -> Self {
        section.push(GROUP, &[]);
        Self { section, places: Places::default(), store, health }
    }

    /// Adds an encoded part, and waits for its upload, so that a slow store causes back-pressure.
    pub async fn push(&mut self, pieces: Vec<Bytes>) -> Result<(), String> {
        self.section.push_shared(GROUP, pieces);

        let upload = async {
            let mut packer = Packer::new(&*self.store, |pack| upload(pack, &*self.store, &self.health));
            packer.push(self.section.take_parts()).await?;
            packer.finish().await
        };
        let places = upload.await.map_err(|error| format!("{}: {error}", error.code()))?;
        self.places.extend(places);
        Ok(())
    }

    /// Returns the section, and its last part if that has yet to be uploaded. A single part gets a file of its own, so
    /// the section is final.
    pub fn finish(self) -> (Section, Vec<Part>) {
        let (mut section, parts) = self.section.finish();
        debug_assert!(parts.len() <= 1, "each push uploads the full parts");
        self.places.apply(&mut section);
        (section, parts)
    }
}

/// Uploads a file, and reports a problem for as long as that fails.
async fn upload(pack: Pack, store: &dyn Store, health: &HealthReporter) -> Result<(), StoreError> {
    let mut has_failed = false;
    let mut report = |error: &StoreError| {
        has_failed = true;
        health.problem(&format!("cannot upload staged output: {}: {error}", error.code()));
    };
    retry!(pack.put(store), &mut report)?;

    if has_failed {
        health.clear();
    }
    Ok(())
}

/// The parts of one checkpoint's output, for [`Sink::commit_parts`](super::Sink::commit_parts). They are read from the
/// checkpoint store, one at a time.
pub struct StagedParts<T> {
    store: Arc<dyn Store>,
    section: Section,
    reader: SectionReader,
    /// The number of parts that have been read.
    read: usize,
    current: Option<T>,
    /// The place of payloads that are not in the store.
    pub(super) area: Option<Arc<dyn StagingArea>>,
}

impl<T: StateValue> StagedParts<T> {
    pub(super) fn new(store: Arc<dyn Store>, section: Section) -> Self {
        Self {
            reader: SectionReader::new(Arc::clone(&store), &section),
            store,
            section,
            read: 0,
            current: None,
            area: None,
        }
    }

    /// Returns a part, or `None` after the last one. Parts are numbered from 0, and reading them in order is fastest.
    ///
    /// # Errors
    /// Fails if the part is missing from the store or damaged.
    pub async fn get(&mut self, index: usize) -> Result<Option<&T>, SinkError> {
        let unreadable = |cause: String| SinkError::fatal(format!("cannot read the staged output: {cause}"));
        self.current = None;
        if self.read > index {
            (self.reader, self.read) = (SectionReader::new(Arc::clone(&self.store), &self.section), 0);
        }
        while self.current.is_none() {
            let record =
                retry!(self.reader.next()).map_err(|error| unreadable(format!("{}: {error}", error.code())))?;
            let Some((_, bytes)) = record else { break };
            if bytes.is_empty() {
                continue;
            }

            self.read += 1;
            if self.read > index {
                let bytes = staging::resolve(self.area.as_ref(), &bytes).await.map_err(SinkError::retry)?;
                let part = decode_value(&bytes).map_err(|error| unreadable(format!("{STATE_FAILED}: {error}")))?;
                self.current = Some(part);
            }
        }
        Ok(self.current.as_ref())
    }
}
