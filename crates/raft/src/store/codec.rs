//! Encodes stored records as a format version, a postcard body and an xxh3 checksum of both.

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

/// The format version that is written. Older versions stay readable as long as upgrades from them are supported.
pub(super) const FORMAT: u8 = 1;
const CHECKSUM_BYTES: usize = 8;

/// A kind of corruption in stored data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Corruption {
    /// The record is truncated.
    #[error("truncated record")]
    Truncated,
    /// The checksum does not match.
    #[error("checksum mismatch")]
    Checksum,
    /// A newer release wrote the record.
    #[error("unsupported format {0}; this release reads up to {FORMAT}")]
    Newer(u8),
    /// The checksum matches, but the content is invalid.
    #[error("invalid content")]
    Content,
    /// Entries are missing.
    #[error("entries are missing")]
    Gap,
    /// A required record is missing.
    #[error("a required record is missing")]
    Missing,
    /// The commit index is beyond the end of the log, or before the snapshot.
    #[error("the commit index is {commit}, but the log ends at {last}")]
    Commit {
        /// The stored commit index.
        commit: u64,
        /// The index of the last entry.
        last: u64,
    },
    /// An entry's term is later than the stored current term.
    #[error("an entry's term is later than the current term")]
    Term,
    /// The database detected corruption.
    #[error("the database is corrupt")]
    Database,
}

pub(super) fn encode<T: Serialize>(record: &T) -> Vec<u8> {
    let mut bytes = vec![FORMAT];
    postcard::to_extend(record, &mut bytes).expect("records are plain data, which postcard can always write");
    with_checksum(bytes)
}

/// Returns a record that this release refuses as [`Corruption::Newer`].
pub(super) fn newer_format_marker() -> Vec<u8> {
    with_checksum(vec![FORMAT + 1])
}

fn with_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend_from_slice(&xxh3_64(&bytes).to_le_bytes());
    bytes
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Corruption> {
    let (record, sum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(Corruption::Truncated)?;
    if xxh3_64(record) != u64::from_le_bytes(*sum) {
        return Err(Corruption::Checksum);
    }
    let (&format, record) = record.split_first().ok_or(Corruption::Truncated)?;
    if format > FORMAT {
        return Err(Corruption::Newer(format));
    }
    match postcard::take_from_bytes(record) {
        Ok((record, [])) => Ok(record),
        _ => Err(Corruption::Content),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::store::{Entry, HardState, Identity, Image, Snapshot};

    /// Adds a valid version and checksum, so that the decoder reaches the body.
    fn record(body: &[u8]) -> Vec<u8> {
        with_checksum([&[FORMAT], body].concat())
    }

    fn entry() -> Entry {
        Entry { index: 7, term: 3, kind: 0, data: b"command".to_vec(), context: vec![] }
    }

    #[test]
    fn a_newer_format_is_distinguished_from_corruption() {
        assert_eq!(decode::<Entry>(&newer_format_marker()), Err(Corruption::Newer(FORMAT + 1)));
    }

    proptest! {
        #[test]
        fn records_round_trip(index: u64, term: u64, kind: u8, data: Vec<u8>, context: Vec<u8>) {
            let entry = Entry { index, term, kind, data, context };
            prop_assert_eq!(decode(&encode(&entry)), Ok(entry));
        }

        #[test]
        fn a_flipped_bit_is_detected(at in 0_usize..1_000, bit in 0..8) {
            let mut bytes = encode(&entry());
            let at = at % bytes.len();
            bytes[at] ^= 1_u8 << bit;
            prop_assert!(decode::<Entry>(&bytes).is_err());
        }

        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes: Vec<u8>) {
            for bytes in [record(&bytes), bytes] {
                let _ = decode::<Entry>(&bytes);
                let _ = decode::<HardState>(&bytes);
                let _ = decode::<Identity>(&bytes);
                let _ = decode::<Image>(&bytes);
                let _ = decode::<Snapshot>(&bytes);
            }
        }

        #[test]
        fn a_huge_length_prefix_causes_no_allocation(before in 0_usize..40) {
            // Insert a varint of 2⁶³ at each position of an otherwise valid record.
            let whole = encode(&Snapshot { index: 7, term: 3, conf: crate::store::ConfState { voters: vec![1, 2, 3], ..Default::default() }, image: vec![9; 20] });
            let body = &whole[1..whole.len() - CHECKSUM_BYTES];
            let at = before.min(body.len());
            let oversized = [&body[..at], &[0xff; 8], &[0x7f], &body[at..]].concat();
            let _ = decode::<Snapshot>(&record(&oversized));
        }
    }
}
