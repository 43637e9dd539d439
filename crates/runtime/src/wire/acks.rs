//! Batches of ack records.
//!
//! ```text
//!  0  format 1, kind 2, 0 u16
//!  4  acked u32, failed u32, extended u32
//! 16  root u64 and edge u64 of each acked
//!     root u64 of each failed, then one byte for each: written as 0; 1 and 2 are read as 0
//!     root u64 of each extended
//! ```

use bytes::{BufMut, BytesMut};
use squall_component::output::AckBatch;
use squall_types::{EdgeId, RootId};

use super::header::{self, Kind, VERSION};
use super::reader::Reader;
use super::rows::{chunks, halves};
use super::{FrameError, limits};

const HEADER: usize = 16;

/// Encodes a batch of ack records as one or more frames.
pub struct Acks<'a> {
    batch: &'a AckBatch,
    /// The number of records already written, over all three kinds.
    at: usize,
}

impl<'a> Acks<'a> {
    /// Creates an encoder for a batch.
    pub fn new(batch: &'a AckBatch) -> Self {
        Self { batch, at: 0 }
    }

    /// Appends the next frame to `out`. Returns `false` if there was none left.
    pub fn next(&mut self, out: &mut BytesMut) -> bool {
        let batch = self.batch;
        let mut room = limits::RECORDS;
        let mut skip = self.at;
        let acked = part(&batch.acked, &mut skip, &mut room);
        let failed = part(&batch.failed, &mut skip, &mut room);
        let extended = part(&batch.extended, &mut skip, &mut room);
        let count = limits::RECORDS - room;
        if count == 0 {
            return false;
        }
        self.at += count;
        out.reserve(HEADER + count * 16);
        out.put_slice(&[VERSION, Kind::Acks as u8, 0, 0]);
        [acked.len(), failed.len(), extended.len()].into_iter().for_each(|it| out.put_u32_le(it as u32));
        for (root, edge) in acked {
            out.put_u128_le(u128::from(root.to_bits()) | u128::from(edge.to_bits()) << 64);
        }
        failed.iter().for_each(|(root, _)| out.put_u64_le(root.to_bits()));
        out.put_bytes(0, failed.len());
        extended.iter().for_each(|root| out.put_u64_le(root.to_bits()));
        true
    }
}

/// Returns the items after the first `skip`, up to `room`, and updates both counts.
fn part<'a, T>(all: &'a [T], skip: &mut usize, room: &mut usize) -> &'a [T] {
    let from = all.len().min(*skip);
    *skip -= from;
    let rest = &all[from..];
    let taken = &rest[..rest.len().min(*room)];
    *room -= taken.len();
    taken
}

/// Decodes ack records into an empty batch. The ledger checks whether their roots are pending.
///
/// # Errors
/// Fails if the frame is not a valid ack frame. The batch's content is then unspecified.
pub fn read_acks(frame: &[u8], batch: &mut AckBatch) -> Result<(), FrameError> {
    let mut reader = Reader::new(frame);
    header::expect(&mut reader, Kind::Acks)?;
    if reader.u16()? != 0 {
        return Err(FrameError::Header);
    }
    let [acked, failed, extended] = [reader.u32()?, reader.u32()?, reader.u32()?].map(|count| count as usize);
    if acked.saturating_add(failed).saturating_add(extended) > limits::RECORDS {
        return Err(FrameError::Over("ack records"));
    }
    batch.acked.extend(chunks(reader.bytes(acked * 16)?).map(|record| {
        let [root, edge] = halves(record);
        (RootId::from_bits(root), EdgeId::from_bits(edge))
    }));
    let roots = reader.bytes(failed * 8)?;
    for (root, number) in chunks(roots).zip(reader.bytes(failed)?) {
        if *number > 2 {
            return Err(FrameError::Failure(*number));
        }
        batch.failed.push((RootId::from_bits(u64::from_le_bytes(*root)), None));
    }
    let roots = reader.bytes(extended * 8)?;
    batch.extended.extend(chunks(roots).map(|root| RootId::from_bits(u64::from_le_bytes(*root))));
    reader.end()
}
