//! The steps of word count that all variants share.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::sync::Arc;

use compact_str::CompactString;
use foldhash::fast::{FixedState, RandomState};
use squall_benches::SENTENCES;
use tokio::sync::mpsc::Receiver;

use crate::acks::{AckSender, EdgeIds, spout_of};
use crate::batch::{Anchor, Batch, Value};
use crate::progress::Progress;

/// Returns the sentence with this sequence number.
pub fn sentence(sequence: u64) -> Value {
    Value::Text(CompactString::new(SENTENCES[sequence as usize % SENTENCES.len()]))
}

/// Splits sentences, and routes each word by its hash.
pub struct Splitter {
    hasher: FixedState,
    edges: EdgeIds,
}

impl Splitter {
    /// Creates a splitter. Each needs a different sequence of edge ids.
    pub fn new(edges: EdgeIds) -> Self {
        Self { hasher: FixedState::with_seed(7), edges }
    }

    /// Appends each word to the buffer of its task, anchored to `root`. Returns the XOR of the new edge ids.
    #[inline]
    pub fn split(&mut self, sentence: &Value, root: Option<u64>, buffers: &mut [Batch]) -> u64 {
        let Value::Text(text) = sentence else { return 0 };
        let mut xor = 0;
        for word in text.split(' ') {
            let buffer = &mut buffers[(self.hasher.hash_one(word) >> 32) as usize % buffers.len()];
            buffer.values.push(Value::Text(CompactString::new(word)));
            if let Some(root) = root {
                let edge = self.edges.generate();
                xor ^= edge;
                buffer.anchors.push(Anchor { root, edge });
            }
        }
        xor
    }
}

/// Counts words until the inbox closes. `acks` has a sender for each spout task, or none without acking.
pub async fn count(task: usize, mut inbox: Receiver<Batch>, mut acks: Vec<AckSender>, progress: Arc<Progress>) {
    let mut counts = HashMap::<CompactString, i64, RandomState>::default();
    loop {
        let batch = match inbox.try_recv() {
            Ok(batch) => batch,
            Err(_) => {
                // A spout may be waiting for these acks.
                acks.iter_mut().for_each(AckSender::flush);
                let Some(batch) = inbox.recv().await else { break };
                batch
            }
        };
        for value in &batch.values {
            let Value::Text(word) = value else { continue };
            if let Some(count) = counts.get_mut(word.as_str()) {
                *count += 1;
            } else {
                counts.insert(word.clone(), 1);
            }
        }
        for anchor in &batch.anchors {
            acks[spout_of(anchor.root)].push(anchor.root, anchor.edge);
        }
        progress.add_words(task, batch.values.len());
        tokio::task::consume_budget().await;
    }
    std::hint::black_box(counts);
}
