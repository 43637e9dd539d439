//! The magic number, format number and checksum around every stored object.

use std::fmt::Display;

use bytes::Bytes;
use squall_types::cluster::checkpoint_files::{FORMAT_WITH_BACKLOG, FORMAT_WITH_LARGE_FILES, FORMAT_WITH_RUNS};
use squall_types::codes;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use crate::store::StoreError;

/// The format that all releases read.
pub(super) const FORMAT: u16 = 1;
/// The length of the magic and format numbers.
pub(super) const PREFIX_BYTES: usize = 6;
pub(super) const CHECKSUM_BYTES: usize = 8;

/// Wraps `body`.
pub(super) fn seal(magic: [u8; 4], body: &[u8]) -> Vec<u8> {
    seal_as(FORMAT, magic, &[body])
}

/// Wraps the pieces of a body with this format number.
pub(super) fn seal_as(format: u16, magic: [u8; 4], body: &[&[u8]]) -> Vec<u8> {
    let (prefix, checksum) = around(format, magic, body);
    [&[&prefix[..]], body, &[&checksum[..]]].concat().concat()
}

/// Returns the bytes before and after a body, so that the body need not be copied.
pub(super) fn around(format: u16, magic: [u8; 4], body: &[&[u8]]) -> (Bytes, Bytes) {
    let prefix = [&magic[..], &format.to_le_bytes()].concat();
    let mut hasher = Xxh3Default::new();
    hasher.update(&prefix);
    for piece in body {
        hasher.update(piece);
    }
    (prefix.into(), Bytes::copy_from_slice(&hasher.digest().to_le_bytes()))
}

/// Verifies `bytes` and returns the body. Errors begin with `subject`.
pub(super) fn open<'a>(magic: [u8; 4], bytes: &'a [u8], subject: &str) -> Result<&'a [u8], StoreError> {
    let intact = bytes.split_last_chunk().filter(|(rest, checksum)| xxh3_64(rest) == u64::from_le_bytes(**checksum));
    let parsed = intact.and_then(|(rest, _)| rest.strip_prefix(&magic)?.split_first_chunk());
    match parsed.map(|(format, body)| (u16::from_le_bytes(*format), body)) {
        Some((FORMAT | FORMAT_WITH_RUNS | FORMAT_WITH_LARGE_FILES | FORMAT_WITH_BACKLOG, body)) => Ok(body),
        Some((format, _)) => Err(damaged(format_args!(
            "{subject} has format {format}, but this release reads only formats {FORMAT}, {FORMAT_WITH_RUNS} and \
             {FORMAT_WITH_BACKLOG}; use the build that wrote it"
        ))),
        None => Err(damaged(format_args!("{subject} is damaged: its checksum does not match"))),
    }
}

/// Creates the error for data that is missing or cannot be decoded.
pub(crate) fn damaged(message: impl Display) -> StoreError {
    StoreError::permanent(message).with_code(codes::CHECKPOINT_DAMAGED)
}
