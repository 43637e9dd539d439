//! Makes a segment's own file part of a checkpoint, so that its bytes are written only once.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use squall_state::Segment;
use squall_types::KeyGroup;
use xxhash_rust::xxh3::Xxh3Default;

use super::Section;
use super::part::{Extent, PART_BYTES, PartRef, RECORD_HEADER_BYTES, record_header};
use crate::store::Store;

/// Reads of this size stay in the CPU's cache.
const READ_BYTES: usize = 128 << 10;

/// Links a segment's file as `name`. Returns `None` if the segment must be copied instead.
pub(super) async fn link_segment(store: &dyn Store, segment: &Segment, name: String) -> Option<Section> {
    let path = segment.path().filter(|_| store.is_local() && store.takes_large_files())?;
    if let Err(error) = store.link_file(&name, &path).await {
        tracing::debug!(%error, "copying a segment that cannot be linked");
        return None;
    }

    let bytes = segment.info().bytes;
    let parts = tokio::task::spawn_blocking(move || parts_of(&path, bytes, &name)).await.ok()?;
    parts.map(Section::of_record).ok()
}

/// Divides a segment's file into the parts that a copy would have, so that a savepoint needs no other format.
fn parts_of(path: &Path, bytes: usize, name: &str) -> io::Result<Vec<PartRef>> {
    let mut file = File::open(path)?;
    let mut buffer = vec![0; READ_BYTES];
    let mut parts = Vec::new();

    let mut offset = 0;
    while offset < bytes {
        let mut hasher = Xxh3Default::new();
        let (header, extent) = if offset == 0 {
            hasher.update(&record_header(KeyGroup::NONE, bytes as u64));
            (RECORD_HEADER_BYTES, Extent::LinkedFirst { record: bytes as u64 })
        } else {
            (0, Extent::Linked { offset: offset as u64 })
        };

        let length = (PART_BYTES - header).min(bytes - offset);
        for start in (0..length).step_by(READ_BYTES) {
            let piece = &mut buffer[..READ_BYTES.min(length - start)];
            file.read_exact(piece)?;
            hasher.update(piece);
        }

        let part_bytes = (header + length) as u32;
        parts.push(PartRef {
            name: name.to_owned(),
            bytes: part_bytes,
            checksum: hasher.digest(),
            extent: Some(extent),
        });
        offset += length;
    }
    Ok(parts)
}
