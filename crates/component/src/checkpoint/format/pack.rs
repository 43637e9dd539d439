//! Uploads the parts of a section in large files, if the store takes them.
//!
//! A large file has the name of its first part. A part's place in it is known only after compression, so the section
//! is corrected afterwards.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use squall_types::cluster::checkpoint_files::{MAX_FILE_BYTES, MAX_LARGE_FILE_BYTES};

use super::Section;
use super::part::{CONCURRENT_PARTS, Extent, Part};
use crate::store::{Store, StoreError};

/// A file ends once it has this size, so that its last part always fits.
const FULL_BYTES: usize = MAX_LARGE_FILE_BYTES - MAX_FILE_BYTES;
/// The number of large files of one section that are uploaded at once.
const CONCURRENT_FILES: usize = 2;

/// The content of one file.
pub(crate) struct Pack {
    /// The name of each part, and its place.
    parts: Vec<(String, Extent)>,
    pieces: Vec<Bytes>,
    bytes: usize,
}

impl Pack {
    const EMPTY: Self = Self { parts: Vec::new(), pieces: Vec::new(), bytes: 0 };

    fn push(&mut self, part: Part, is_local: bool) {
        let pieces = part.seal(is_local);
        let length: usize = pieces.iter().map(Bytes::len).sum();

        self.parts.push((part.name, Extent::Packed { offset: self.bytes as u64, length: length as u32 }));
        self.pieces.extend(pieces);
        self.bytes += length;
    }

    /// Stores the file durably. May be called again after an error.
    pub async fn put(&self, store: &dyn Store) -> Result<(), StoreError> {
        match &self.parts[..] {
            [] => Ok(()),
            [(name, _)] => store.put_file(name, self.pieces.concat().into()).await,
            [(name, _), ..] => store.put_large_file(name, self.pieces.clone()).await,
        }
    }
}

/// The file and the place of each part that has no file of its own.
#[derive(Default)]
pub(crate) struct Places(BTreeMap<String, (String, Extent)>);

impl Places {
    pub fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Makes a section refer to the large files that hold its parts.
    pub fn apply(&self, section: &mut Section) {
        for part in section.parts.iter_mut().filter(|part| part.extent.is_none()) {
            if let Some((file, extent)) = self.0.get(&part.name) {
                part.name.clone_from(file);
                part.extent = Some(*extent);
            }
        }
    }
}

/// Collects the parts of one section into files, and stores each with `upload`.
pub(crate) struct Packer<'a, U, F> {
    store: &'a dyn Store,
    upload: U,
    open: Pack,
    uploads: FuturesUnordered<F>,
    places: Places,
}

impl<'a, U: Fn(Pack) -> F, F: Future<Output = Result<(), StoreError>>> Packer<'a, U, F> {
    pub fn new(store: &'a dyn Store, upload: U) -> Self {
        Self { store, upload, open: Pack::EMPTY, uploads: FuturesUnordered::new(), places: Places::default() }
    }

    /// Adds the next parts. Waits while too many uploads are running.
    pub async fn push(&mut self, parts: Vec<Part>) -> Result<(), StoreError> {
        for part in parts {
            // Compression must not keep the slot from its heartbeats.
            if !self.open.parts.is_empty() {
                tokio::task::yield_now().await;
            }
            self.open.push(part, self.store.is_local());

            if self.open.bytes >= FULL_BYTES || !self.store.takes_large_files() {
                self.close_file().await?;
            }
        }
        Ok(())
    }

    /// Waits for all uploads.
    pub async fn finish(mut self) -> Result<Places, StoreError> {
        if !self.open.parts.is_empty() {
            self.close_file().await?;
        }
        while self.uploads.next().await.transpose()?.is_some() {}
        Ok(self.places)
    }

    async fn close_file(&mut self) -> Result<(), StoreError> {
        let pack = std::mem::replace(&mut self.open, Pack::EMPTY);
        let mut limit = CONCURRENT_PARTS;
        if let [(file, _), _, ..] = &pack.parts[..] {
            limit = CONCURRENT_FILES;
            self.places.0.extend(pack.parts.iter().map(|(part, extent)| (part.clone(), (file.clone(), *extent))));
        }

        // The first poll starts the upload, which then overlaps with the compression of the next file.
        self.uploads.push((self.upload)(pack));
        self.uploads.next().now_or_never().flatten().transpose()?;

        while self.uploads.len() >= limit {
            self.uploads.next().await.transpose()?;
        }
        Ok(())
    }
}
