//! Reads the numbers and byte strings of Avro's binary encoding.

use super::layout::Length;
use crate::schema::codec::{MAX_DEPTH, MAX_MEMORY};

/// A reason why the end of a record cannot be found.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Damage {
    #[error("the data ends early")]
    Truncated,
    #[error("a number is too long")]
    LongNumber,
    #[error("a length is negative")]
    NegativeLength,
    #[error("a union has no such branch")]
    Branch,
    #[error("the record is nested more than {MAX_DEPTH} levels deep")]
    TooDeep,
    #[error("the decoded record takes more than {} MiB", MAX_MEMORY >> 20)]
    TooLarge,
}

/// Reads a number from the bytes that `next` returns. Returns `None` if it is too long.
#[inline]
pub(super) fn zigzag<E>(mut next: impl FnMut() -> Result<u8, E>) -> Result<Option<i64>, E> {
    let mut bits = 0;
    for position in 0..10 {
        let byte = next()?;
        bits |= u64::from(byte & 0x7F) << (7 * position);
        if byte < 0x80 {
            return Ok(Some((bits >> 1).cast_signed() ^ -(bits & 1).cast_signed()));
        }
    }
    Ok(None)
}

/// The data that has not been read.
pub(super) struct Wire<'a>(pub &'a [u8]);

impl<'a> Wire<'a> {
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Damage> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or(Damage::Truncated)?;
        self.0 = rest;
        Ok(*bytes)
    }

    #[inline]
    pub fn long(&mut self) -> Result<i64, Damage> {
        zigzag(|| self.array().map(|[byte]| byte))?.ok_or(Damage::LongNumber)
    }

    #[inline]
    pub fn int(&mut self) -> Result<i64, Damage> {
        i32::try_from(self.long()?).map(i64::from).map_err(|_| Damage::LongNumber)
    }

    #[inline]
    pub fn bytes(&mut self, length: Length) -> Result<&'a [u8], Damage> {
        let length = match length {
            Length::InData => usize::try_from(self.long()?).map_err(|_| Damage::NegativeLength)?,
            Length::Fixed(length) => length,
        };
        self.0.split_off(..length).ok_or(Damage::Truncated)
    }

    /// Returns the branch of a union that the next value has.
    #[inline]
    pub fn branch<'b, T>(&mut self, branches: &'b [T]) -> Result<&'b T, Damage> {
        let index = usize::try_from(self.long()?).map_err(|_| Damage::Branch)?;
        branches.get(index).ok_or(Damage::Branch)
    }

    /// Returns the number of items in the next block of an array or a map. It is zero at the end.
    pub fn block(&mut self) -> Result<u64, Damage> {
        let count = self.long()?;
        if count < 0 {
            // A negative count is followed by a size.
            self.long()?;
        }
        Ok(count.unsigned_abs())
    }
}
