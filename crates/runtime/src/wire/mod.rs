//! The binary frames that slots exchange.
//!
//! A frame has a header and little-endian columns. It holds, for example, a batch of rows with its mark, a batch of ack
//! records, or a report of a lost slot. `docs/internals/wire-format.md` describes the layout, and tests pin its bytes.
//!
//! Invariants:
//! - no input causes a panic, or allocates more than a small multiple of its length and of [`limits`];
//! - every encoded frame decodes to the same content, so the sender rejects a row that exceeds a limit;
//! - encoding and decoding a row allocate only for long text, bytes and nested values.

mod acks;
mod error;
mod handed;
mod header;
pub mod limits;
mod nested;
mod packed;
mod placement;
mod reader;
mod rows;
#[cfg(test)]
mod tests;
mod values;
mod words;

pub use acks::{Acks, read_acks};
pub use error::FrameError;
pub use handed::{read_ended, read_state, write_ended, write_state};
pub use header::{Kind, kind};
pub use packed::{pack, unpack};
pub use placement::{read_placement, write_placement};
pub use rows::{Rows, Step, read_rows};
pub use words::{read_introduction, read_left, write_introduction, write_left};

pub use crate::transport::Unsendable;
