//! Flat batches of rows, and the channels that carry them.

use std::mem;

use compact_str::CompactString;
use tokio::sync::mpsc::error::SendError;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use crate::progress::TASKS;

/// The number of rows in a full batch.
pub const BATCH_ROWS: usize = 256;
const INBOX_BATCHES: usize = 8;

/// The receiving task has ended.
pub type Closed = SendError<Batch>;

/// The only field of a row.
pub enum Value {
    /// Unused, but makes readers check the type, as they must in Squall.
    #[expect(dead_code, reason = "only the cost of a second variant matters")]
    Int(i64),
    /// A sentence or a word.
    Text(CompactString),
}

/// Ties a row to the root that it descends from.
#[derive(Clone, Copy)]
pub struct Anchor {
    /// The root's id.
    pub root: u64,
    /// The random id of this row.
    pub edge: u64,
}

/// Rows of one stream.
pub struct Batch {
    /// One value for each row.
    pub values: Vec<Value>,
    /// One anchor for each row, or none without acking.
    pub anchors: Vec<Anchor>,
}

impl Batch {
    /// Creates an empty batch with the capacity of a full one.
    pub fn new(acked: bool) -> Self {
        let anchors = if acked { BATCH_ROWS } else { 0 };
        Self { values: Vec::with_capacity(BATCH_ROWS), anchors: Vec::with_capacity(anchors) }
    }

    /// Takes the rows if the batch is full.
    pub fn take_if_full(&mut self, acked: bool) -> Option<Self> {
        (self.values.len() >= BATCH_ROWS).then(|| mem::replace(self, Self::new(acked)))
    }
}

/// Creates a bounded inbox for each task of a component.
pub fn inboxes() -> (Vec<Sender<Batch>>, Vec<Receiver<Batch>>) {
    (0..TASKS).map(|_| channel(INBOX_BATCHES)).unzip()
}

/// Sends each buffer that has rows to its output.
pub async fn flush(buffers: &mut [Batch], outputs: &[Sender<Batch>], acked: bool) -> Result<(), Closed> {
    for (buffer, output) in buffers.iter_mut().zip(outputs) {
        if !buffer.values.is_empty() {
            output.send(mem::replace(buffer, Batch::new(acked))).await?;
        }
    }
    Ok(())
}
