//! Keeps large staged output at its destination, so that it does not pass through the checkpoint store.
//!
//! ```text
//! file     LINEAGE-SINK-GENERATION-CHECKPOINT-TASK-ORDINAL: the payload
//! record   0xff | an encoded Reference
//! ```
//!
//! No encoded value begins with 0xff, so a release without references stops instead of committing too little.
//!
//! Invariant: a file is durable before its checkpoint, and is deleted only after a later checkpoint is durable. A commit
//! is never repeated after that.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use squall_engine::state::{StateValue, decode_value, encode_value};
use xxhash_rust::xxh3::xxh3_64;

use crate::api::Boxed;
use crate::checkpoint::Generation;

/// A smaller payload costs less in the checkpoint than in a file of its own.
const MIN_BYTES: usize = 1 << 20;
/// A payload must be this many times as large as the rest of its record, which a reference encodes again.
const MIN_RATIO: usize = 8;
const REFERENCE_TAG: &[u8] = &[0xff];

/// The result of a call to a [`StagingArea`].
#[doc(hidden)]
pub type StagingFuture<'a, T> = Boxed<'a, std::io::Result<T>>;

/// A hidden folder at a sink's destination. Several sinks and topologies may share it.
#[doc(hidden)]
pub trait StagingArea: Send + Sync {
    /// Returns the folder's path or URL, with a `/` at the end.
    fn location(&self) -> String;

    /// Creates a file durably.
    fn put<'a>(&'a self, name: &'a str, content: Bytes) -> StagingFuture<'a, ()>;

    /// Reads a file. An update may have changed the location since the file was written.
    fn get<'a>(&'a self, location: &'a str, name: &'a str) -> StagingFuture<'a, Bytes>;

    /// Lists the files.
    fn names(&self) -> StagingFuture<'_, Vec<String>>;

    /// Deletes a file if it exists.
    fn delete<'a>(&'a self, name: &'a str) -> StagingFuture<'a, ()>;
}

/// A record whose payload is in a file. Checkpoints store this type, so never rename its fields.
#[derive(Serialize, Deserialize)]
struct Reference {
    location: String,
    name: String,
    length: usize,
    checksum: u64,
    before: Vec<u8>,
    after: Vec<u8>,
}

impl Reference {
    fn of(record: &[u8]) -> Option<Self> {
        decode_value(record.strip_prefix(REFERENCE_TAG)?).ok()
    }

    fn record_with(&self, payload: &[u8]) -> Vec<u8> {
        [&self.before, payload, &self.after].concat()
    }
}

/// The payload of an uncommitted record cannot be read.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot read the staged output {file}: {cause}; restore it, or run `squall kill NAME --after 0s` and resume from the \
     killed topology's savepoint"
)]
pub(super) struct Unreadable {
    file: String,
    cause: String,
}

/// Returns a record with its payload.
pub(super) async fn resolve(area: Option<&Arc<dyn StagingArea>>, record: &Bytes) -> Result<Bytes, Unreadable> {
    let Some(reference) = Reference::of(record) else { return Ok(record.clone()) };
    let Reference { location, name, checksum, .. } = &reference;
    let unreadable = |cause: &str| Unreadable { file: format!("{location}{name}"), cause: cause.to_owned() };

    let area = area.ok_or_else(|| unreadable("the sink now has another type"))?;
    let payload = area.get(location, name).await.map_err(|error| unreadable(&error.to_string()))?;
    if xxh3_64(&payload) != *checksum {
        return Err(unreadable("its checksum does not match"));
    }

    Ok(reference.record_with(&payload).into())
}

/// Decodes a committed record, with zeros for a payload that was in a file. Returns `None` if it has another type.
pub(super) fn decode_committed<T: StateValue>(record: &[u8]) -> Option<T> {
    match Reference::of(record) {
        Some(reference) => decode_value(&reference.record_with(&vec![0; reference.length])).ok(),
        None => decode_value(record).ok(),
    }
}

/// Writes and deletes the files of one task in one generation.
pub(super) struct Stager {
    /// `None` if all output stays in the checkpoint.
    area: Option<Arc<dyn StagingArea>>,
    /// The start of the names of all the sink's files.
    prefix: String,
    generation: u64,
    task_index: usize,
    /// The files that may exist, each with its checkpoint.
    files: Vec<(u64, String)>,
    /// Whether this task has yet to find the files of earlier generations.
    must_list: bool,
    /// Whether the last clean-up failed. No file is added then, so that they cannot fill the destination.
    is_stuck: bool,
    has_warned: bool,
}

impl Stager {
    pub fn new(area: Option<Arc<dyn StagingArea>>, generation: &Generation, sink: &str, task_index: usize) -> Self {
        Self {
            area,
            prefix: format!("{}-{:016x}-", generation.lineage, xxh3_64(sink.as_bytes())),
            generation: generation.number,
            task_index,
            files: Vec::new(),
            must_list: task_index == 0,
            is_stuck: false,
            has_warned: false,
        }
    }

    /// Moves a record's large payload to a file, and returns the pieces of the record for the checkpoint.
    ///
    /// If the destination fails, the payload stays in the record. The commit then reports any lasting problem.
    pub async fn stage(&mut self, checkpoint: u64, pieces: Vec<Bytes>) -> Vec<Bytes> {
        let [before, payload, after] = &pieces[..] else { return pieces };
        let is_worthwhile = payload.len() >= MIN_BYTES.max(MIN_RATIO * (before.len() + after.len()));
        let Some(area) = self.area.as_ref().filter(|_| is_worthwhile && !self.is_stuck) else { return pieces };

        let ordinal = self.files.iter().filter(|(number, _)| *number == checkpoint).count();
        let reference = Reference {
            location: area.location(),
            name: format!("{}{}-{checkpoint}-{}-{ordinal}", self.prefix, self.generation, self.task_index),
            length: payload.len(),
            checksum: xxh3_64(payload),
            before: before.to_vec(),
            after: after.to_vec(),
        };
        let Ok(encoded) = encode_value(&reference) else { return pieces };

        self.files.push((checkpoint, reference.name.clone()));
        if let Err(error) = area.put(&reference.name, payload.clone()).await {
            // On a full disk, the commit needs the room. The next clean-up repeats a deletion that fails.
            let _ = area.delete(&reference.name).await;
            self.warn(&error);
            return pieces;
        }

        vec![REFERENCE_TAG.into(), encoded.into()]
    }

    /// Returns `true` if a checkpoint has files, which only a later one can delete.
    pub fn has_files(&self, checkpoint: u64) -> bool {
        self.files.iter().any(|(number, _)| *number == checkpoint)
    }

    /// Deletes the files that precede a durable checkpoint of this generation. The next call repeats whatever fails.
    ///
    /// While a sink `is_owing`, it may need the files of earlier generations.
    pub async fn clean_up(&mut self, checkpoint: u64, is_owing: bool) {
        let deleted = self.delete_before(checkpoint, is_owing).await;
        self.is_stuck = deleted.inspect_err(|error| self.warn(error)).is_err();
    }

    async fn delete_before(&mut self, checkpoint: u64, is_owing: bool) -> std::io::Result<()> {
        let Some(area) = &self.area else { return Ok(()) };

        if self.must_list && !is_owing {
            for name in area.names().await? {
                if self.generation_of(&name).is_some_and(|generation| generation < self.generation) {
                    area.delete(&name).await?;
                }
            }
            self.must_list = false;
        }

        while let Some((_, name)) = self.files.first().filter(|(number, _)| *number < checkpoint) {
            area.delete(name).await?;
            self.files.remove(0);
        }
        Ok(())
    }

    fn generation_of(&self, name: &str) -> Option<u64> {
        name.strip_prefix(&self.prefix)?.split_once('-')?.0.parse().ok()
    }

    fn warn(&mut self, error: &std::io::Error) {
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(%error, "cannot stage output at its destination, so it passes through the checkpoint store");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::future::ready;
    use std::io::ErrorKind;

    use parking_lot::Mutex;
    use squall_engine::state::encode_around;

    use super::*;

    /// Has room for four files.
    #[derive(Default)]
    struct Memory(Mutex<BTreeMap<String, Bytes>>);

    impl StagingArea for Memory {
        fn location(&self) -> String {
            "memory/".to_owned()
        }

        fn put<'a>(&'a self, name: &'a str, content: Bytes) -> StagingFuture<'a, ()> {
            let mut files = self.0.lock();
            let stored = (files.len() < 4).then(|| drop(files.insert(name.to_owned(), content)));
            Box::pin(ready(stored.ok_or_else(|| ErrorKind::StorageFull.into())))
        }

        fn get<'a>(&'a self, _: &'a str, name: &'a str) -> StagingFuture<'a, Bytes> {
            Box::pin(ready(self.0.lock().get(name).cloned().ok_or_else(|| ErrorKind::NotFound.into())))
        }

        fn names(&self) -> StagingFuture<'_, Vec<String>> {
            Box::pin(ready(Ok(self.0.lock().keys().cloned().collect())))
        }

        fn delete<'a>(&'a self, name: &'a str) -> StagingFuture<'a, ()> {
            self.0.lock().remove(name);
            Box::pin(ready(Ok(())))
        }
    }

    fn stager(area: &Arc<dyn StagingArea>, sink: &str, number: u64) -> Stager {
        Stager::new(Some(area.clone()), &Generation { number, ..Generation::trial(None) }, sink, 0)
    }

    async fn stage(stager: &mut Stager, checkpoint: u64) -> Bytes {
        let text = "x".repeat(MIN_BYTES);
        let (before, after) = encode_around(&(&text, checkpoint), text.as_bytes()).unwrap();
        stager.stage(checkpoint, vec![before.into(), text.into(), after.unwrap().into()]).await.concat().into()
    }

    async fn is_readable(area: &Arc<dyn StagingArea>, record: &Bytes) -> bool {
        let resolved = resolve(Some(area), record).await;
        resolved.is_ok_and(|record| decode_value::<(String, u64)>(&record).unwrap().0 == "x".repeat(MIN_BYTES))
    }

    #[tokio::test]
    async fn a_file_remains_until_a_later_checkpoint_of_its_sink_is_durable() {
        let area: Arc<dyn StagingArea> = Arc::new(Memory::default());
        let foreign = stage(&mut stager(&area, "other", 1), 1).await;
        let mut zombie = stager(&area, "out", 1);
        let restored = stage(&mut zombie, 5).await;
        let orphan = stage(&mut zombie, 6).await;
        let mut successor = stager(&area, "out", 2);
        let latest = stage(&mut successor, 6).await;

        zombie.clean_up(5, false).await;
        assert!(is_readable(&area, &restored).await && is_readable(&area, &latest).await);

        successor.clean_up(6, false).await;
        assert!(!is_readable(&area, &restored).await && !is_readable(&area, &orphan).await);
        assert!(is_readable(&area, &latest).await);

        successor.clean_up(7, false).await;
        assert!(!is_readable(&area, &latest).await && is_readable(&area, &foreign).await);
        assert!(decode_committed::<(String, u64)>(&latest) == Some(("\0".repeat(MIN_BYTES), 6)));
    }

    #[tokio::test]
    async fn a_full_destination_leaves_the_payload_in_the_record() {
        let area: Arc<dyn StagingArea> = Arc::new(Memory::default());
        let mut stager = stager(&area, "out", 1);

        for part in 0..5 {
            let record = stage(&mut stager, 1).await;
            assert_eq!(record.len() > MIN_BYTES, part == 4);
            assert!(is_readable(&area, &record).await);
        }
    }

    #[tokio::test]
    async fn a_damaged_file_and_an_unresolved_record_are_refused() {
        let area: Arc<dyn StagingArea> = Arc::new(Memory::default());
        let record = stage(&mut stager(&area, "out", 1), 1).await;
        assert!(decode_value::<(String, u64)>(&record).is_err());

        area.put(&area.names().await.unwrap()[0], vec![b'y'; MIN_BYTES].into()).await.unwrap();
        assert!(resolve(Some(&area), &record).await.unwrap_err().to_string().contains("checksum"));
    }
}
