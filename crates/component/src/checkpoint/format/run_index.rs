//! Index files, which list the segments of a run so that a manifest need not.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use squall_state::SegmentInfo;
use squall_types::KeyGroup;

use super::{CheckpointId, Part, Section, SectionReader, SectionWriter, damaged};
use crate::store::{Store, StoreError};

/// Segments in the order of their keys, each with its place in the store.
pub(super) type Segments = Vec<(SegmentInfo, Section)>;

/// Locates an index file, and sums up its segments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunIndex {
    /// Has one record: the segments, as JSON.
    pub(super) section: Section,
    pub(super) segments: usize,
    /// The size of the segments' sections.
    pub(super) bytes: u64,
    /// The number of the first checkpoint that has written one of their files.
    pub(super) oldest: u64,
    /// The names of the local files have the form `PREFIX-NUMBER`. These are the lowest and highest number of each prefix.
    local: BTreeMap<String, (u64, u64)>,
}

/// Returns the number of the first checkpoint that has written one of a section's files.
pub(super) fn oldest_file(section: &Section) -> u64 {
    section.files().map(|name| CheckpointId::of_file(name).map_or(0, |id| id.number)).min().unwrap_or(u64::MAX)
}

fn split_local(name: &str) -> Option<(&str, u64)> {
    let (prefix, number) = name.rsplit_once('-')?;
    Some((prefix, number.parse().ok()?))
}

impl RunIndex {
    /// Encodes an index. Also returns its parts, which must be uploaded to files of their own.
    pub(super) fn new(mut writer: SectionWriter, segments: &Segments) -> Result<(Self, Vec<Part>), StoreError> {
        writer.push(KeyGroup::NONE, &serde_json::to_vec(segments).map_err(StoreError::permanent)?);
        let (section, parts) = writer.finish_in_files();

        let oldest = oldest_file(&section);
        let mut index = Self { section, segments: segments.len(), bytes: 0, oldest, local: BTreeMap::new() };
        for (info, section) in segments {
            index.bytes += section.bytes();
            index.oldest = index.oldest.min(oldest_file(section));

            if let Some((prefix, number)) = info.file.as_deref().and_then(split_local) {
                let (first, last) = index.local.entry(prefix.to_owned()).or_insert((number, number));
                *first = number.min(*first);
                *last = number.max(*last);
            }
        }
        Ok((index, parts))
    }

    /// Returns the name of its first file, which identifies the index.
    pub(crate) fn name(&self) -> &str {
        self.section.parts.first().map_or("", |part| &part.name)
    }

    /// Returns `false` if none of the segments had a local file with this name.
    pub(super) fn may_have_local(&self, name: &str) -> bool {
        let Some((prefix, number)) = split_local(name) else { return false };
        self.local.get(prefix).is_some_and(|(first, last)| (*first..=*last).contains(&number))
    }

    pub(super) async fn read(&self, store: &Arc<dyn Store>) -> Result<Segments, StoreError> {
        let record = SectionReader::new(store.clone(), &self.section).next().await?;
        let json = record.map_or_default(|(_, json)| json);
        serde_json::from_slice(&json).map_err(|error| {
            damaged(format_args!("checkpoint file {} is damaged: {error}", self.name().escape_debug()))
        })
    }

    /// Returns the names of the segments' files.
    pub(crate) async fn read_files(&self, store: &Arc<dyn Store>) -> Result<Vec<String>, StoreError> {
        let segments = self.read(store).await?;
        let mut files: Vec<_> = segments.iter().flat_map(|(_, section)| section.files()).collect();
        files.dedup();
        Ok(files.into_iter().cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::format::part::{Extent, PART_BYTES, PartRef};
    use crate::checkpoint::format::runs::{RunEntry, Runs};
    use crate::checkpoint::format::tests::{memory, topology};
    use crate::checkpoint::format::{Manifest, TaskEntry};
    use crate::checkpoint::storage::Storage;

    const SEGMENT_BYTES: usize = 16 << 20;

    fn run_of(id: CheckpointId, name: &str, segments: usize) -> RunEntry {
        let mut listed = Segments::new();
        for segment in 0..segments {
            let part = |start| PartRef {
                name: id.file_name(name, segment),
                bytes: PART_BYTES as u32,
                checksum: u64::MAX,
                extent: Some(Extent::Linked { offset: start as u64 }),
            };
            let section = Section::of_record((0..SEGMENT_BYTES).step_by(PART_BYTES).map(part).collect());

            let file = Some(format!("0123456789abcdef-{segment}"));
            let info = SegmentInfo { bytes: SEGMENT_BYTES, checksum: 0, groups: (0, 7), file, tables: vec![1] };
            listed.push((info, section));
        }

        let (index, _) = RunIndex::new(SectionWriter::named(id, name.to_owned()), &listed).unwrap();
        RunEntry { groups: 0..8, keys: 1 << 30, segments: Vec::new(), index: Some(index) }
    }

    #[tokio::test]
    async fn the_manifest_of_a_terabyte_is_smaller_than_a_megabyte() {
        let storage = Storage::new(memory());
        let topology = topology(8, |_| {});
        let mut claim = storage.claim(&topology, 0).await.unwrap();

        // These are the runs of 128 tasks with 8 GiB each.
        let sizes = [256, 128, 64, 32, 16, 8, 4, 2, 1, 1];
        let runs: Vec<_> = sizes.map(|size| run_of(claim.next_id(), &format!("run2n{size}"), size)).into();
        let runs = Runs { runs: runs.iter().cycle().take(16 * sizes.len()).cloned().collect(), ..Runs::default() };
        let entry =
            |index| TaskEntry { component: "count".to_owned(), index, runs: runs.clone(), ..TaskEntry::default() };
        let manifest = Manifest::new(claim.next_id(), &topology, (0..8).map(entry).collect());
        claim.commit(&manifest).await.unwrap();

        let written = claim.latest().unwrap().manifest.bytes();
        assert!(manifest.bytes() >= 1 << 40 && written < 1_000_000, "{written} bytes for {}", manifest.bytes());
        println!("{written} bytes");
    }
}
