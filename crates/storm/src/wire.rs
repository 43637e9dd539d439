//! The messages between a slot and its JVM. Numbers are big-endian.
//!
//! A frame has the length of its body (u32), a channel (u32), a [`kind`] (u8) and the body. A channel belongs to one
//! instance of a task. Both ends come from the same binary, so the format has no version.

use std::io::{self, Read};

/// The kinds of frames.
pub(crate) mod kind {
    /// Announces an instance of the task with this ID (u16).
    pub const OPEN: u8 = b'O';
    /// Starts a task. The JVM answers in kind once the component is prepared.
    pub const START: u8 = b'G';
    /// Tuples for a bolt, or [records](super::record).
    pub const DATA: u8 = b'D';
    /// Ends a task. The JVM answers in kind once the component is closed.
    pub const CLOSE: u8 = b'C';
    /// Lets a task send half a [window](super::WINDOW) of further data frames.
    pub const CREDIT: u8 = b'W';
    /// Comes from the JVM each second.
    pub const HEARTBEAT: u8 = b'H';
    /// The JVM has loaded the topology.
    pub const READY: u8 = b'R';
    /// The text of an error that the component has reported.
    pub const ERROR: u8 = b'E';
    /// The description of a call that does not return. It is empty once the call has returned.
    pub const STUCK: u8 = b'S';
    /// The description of an untracked tuple that has arrived without one of its objects.
    pub const LOST: u8 = b'L';
    /// A spout's unread records, in decimal digits.
    pub const LAG: u8 = b'K';
    /// The JVM is about to end. A letter for the [reason](crate::Crash) precedes the description.
    pub const END: u8 = b'X';
}

/// The kinds of records. All have a number (u64), except `EMIT`.
pub(crate) mod record {
    pub const EMIT: u8 = b'e';
    pub const ACK: u8 = b'a';
    pub const FAIL: u8 = b'f';
    /// Restarts a tuple's timeout.
    pub const EXTEND: u8 = b'x';
    /// Follows the output of a bolt's batch, with its nanoseconds in `execute`. A spout echoes it after its output so far.
    pub const DONE: u8 = b'd';
    /// The total number of tuples that a spout may emit.
    pub const DEMAND: u8 = b'n';
    /// Activates a spout with 1, and deactivates it with 0.
    pub const ACTIVATE: u8 = b'v';
}

/// The most data frames of a task that the slot has not consumed.
pub(crate) const WINDOW: usize = 16;
const HEADER_BYTES: usize = 9;
const MAX_BODY_BYTES: u32 = 64 << 20;

/// Identifies an instance of a task. During a rebalance, a JVM can run the same task twice in succession.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ChannelId(pub u32);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the JVM sent an invalid message")]
pub(crate) struct Malformed;

pub(crate) struct Frame {
    pub channel: ChannelId,
    pub kind: u8,
    pub body: Vec<u8>,
}

impl Frame {
    pub fn read(input: &mut impl Read) -> io::Result<Self> {
        let mut header = [0; HEADER_BYTES];
        input.read_exact(&mut header)?;

        let mut fields = Reader(&header);
        let length = fields.u32().ok().filter(|length| *length <= MAX_BODY_BYTES);
        let (length, channel) = length.zip(fields.u32().ok()).ok_or_else(|| io::Error::other(Malformed))?;

        let mut body = vec![0; length as usize];
        input.read_exact(&mut body)?;
        Ok(Self { channel: ChannelId(channel), kind: header[HEADER_BYTES - 1], body })
    }

    pub fn encode(channel: ChannelId, kind: u8, body: &[u8]) -> Vec<u8> {
        [&(body.len() as u32).to_be_bytes()[..], &channel.0.to_be_bytes(), &[kind], body].concat()
    }
}

/// The unread part of a message.
pub(crate) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    /// Returns the next byte, or `None` at the end.
    pub fn tag(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    pub fn u16(&mut self) -> Result<u16, Malformed> {
        self.array().map(u16::from_be_bytes)
    }

    pub fn u32(&mut self) -> Result<u32, Malformed> {
        self.array().map(u32::from_be_bytes)
    }

    pub fn u64(&mut self) -> Result<u64, Malformed> {
        self.array().map(u64::from_be_bytes)
    }

    /// Reads a count (u32), and that many items of `N` bytes.
    pub fn list<const N: usize>(&mut self) -> Result<&'a [[u8; N]], Malformed> {
        let bytes = (self.u32()? as usize).saturating_mul(N);
        Ok(self.0.split_off(..bytes).ok_or(Malformed)?.as_chunks().0)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or(Malformed)?;
        self.0 = rest;
        Ok(*bytes)
    }
}
