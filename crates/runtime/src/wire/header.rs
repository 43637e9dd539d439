//! The two bytes that every frame begins with.

use super::FrameError;
use super::reader::Reader;

/// The format that is written.
pub(super) const VERSION: u8 = 1;

/// The kind of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A batch of rows, with its mark.
    Rows = 1,
    /// Ack records.
    Acks = 2,
    /// A notice of a lost slot.
    Left = 3,
    /// The sender of the batches that follow.
    Introduction = 4,
    /// A compressed frame of another kind.
    Packed = 5,
    /// The placement of the topology's executors.
    Placement = 6,
    /// An end marker for the routes from before an assignment.
    Ended = 7,
    /// Keyed state in a transfer.
    State = 8,
    /// A batch of rows, after which its sender is idle.
    Idle = 9,
    /// A batch that has rows behind their watermark, or whose mark is a floor, a rewind or a pause.
    Timed = 10,
}

/// Returns a frame's kind, from its first bytes.
///
/// # Errors
/// Fails if the format or the kind is unknown.
pub fn kind(frame: &[u8]) -> Result<Kind, FrameError> {
    let mut reader = Reader::new(frame);
    match reader.u8()? {
        VERSION => {}
        other => return Err(FrameError::Version(other)),
    }
    match reader.u8()? {
        1 => Ok(Kind::Rows),
        2 => Ok(Kind::Acks),
        3 => Ok(Kind::Left),
        4 => Ok(Kind::Introduction),
        5 => Ok(Kind::Packed),
        6 => Ok(Kind::Placement),
        7 => Ok(Kind::Ended),
        8 => Ok(Kind::State),
        9 => Ok(Kind::Idle),
        10 => Ok(Kind::Timed),
        other => Err(FrameError::Kind(other)),
    }
}

/// Reads a frame's header, which must have the `wanted` kind.
pub(super) fn expect(reader: &mut Reader<'_>, wanted: Kind) -> Result<(), FrameError> {
    let first: [u8; 2] = reader.array()?;
    let found = kind(&first)?;
    if found == wanted { Ok(()) } else { Err(FrameError::Kind(first[1])) }
}
