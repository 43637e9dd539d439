//! The chained variant. Each core has its own runtime, with one task that emits and splits and one that counts.

use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use tokio::runtime::Builder;
use tokio::sync::mpsc::{Sender, unbounded_channel};

use crate::acks::{AckSender, EdgeIds, Ledger};
use crate::batch::{BATCH_ROWS, Batch, Closed, flush, inboxes};
use crate::progress::{Progress, TASKS};
use crate::words::{Splitter, count, sentence};

/// The limit of pending roots for each spout.
const MAX_PENDING: u64 = 25_000;

/// Starts a thread for each core.
pub fn start(progress: &Arc<Progress>, acked: bool) -> io::Result<Vec<JoinHandle<()>>> {
    let (outputs, word_inboxes) = inboxes();
    let (spouts, ack_inboxes): (Vec<_>, Vec<_>) = (0..TASKS).map(|_| unbounded_channel()).unzip();
    let mut threads = Vec::new();
    for (task, (word_inbox, ack_inbox)) in word_inboxes.into_iter().zip(ack_inboxes).enumerate() {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let ledger = acked.then(|| Ledger::new(task, ack_inbox, Arc::clone(progress)));
        let acks = if acked { spouts.iter().cloned().map(AckSender::new).collect() } else { Vec::new() };
        runtime.spawn(emit_and_split(task, outputs.clone(), ledger, Arc::clone(progress)));
        // The counter ends last, after every spout has dropped its outputs.
        let counter = runtime.spawn(count(task, word_inbox, acks, Arc::clone(progress)));
        threads.push(thread::spawn(move || runtime.block_on(counter).expect("the counter panicked")));
    }
    Ok(threads)
}

async fn emit_and_split(
    task: usize,
    outputs: Vec<Sender<Batch>>,
    mut ledger: Option<Ledger>,
    progress: Arc<Progress>,
) -> Result<(), Closed> {
    let acked = ledger.is_some();
    let mut splitter = Splitter::new(EdgeIds(task as u64 * 7919 + 42));
    let mut buffers: Vec<_> = outputs.iter().map(|_| Batch::new(acked)).collect();
    let (mut sentences, mut sequence) = (Vec::with_capacity(BATCH_ROWS), 0);
    while !progress.is_stopped() {
        if let Some(ledger) = &mut ledger {
            ledger.drain();
            if ledger.pending() + BATCH_ROWS as u64 > MAX_PENDING {
                // Roots cannot complete while their words are buffered.
                flush(&mut buffers, &outputs, acked).await?;
                ledger.wait().await;
                continue;
            }
            ledger.read_clock();
        }
        sentences.clear();
        for _ in 0..BATCH_ROWS {
            sentences.push(sentence(sequence));
            sequence += 1;
        }
        for sentence in &sentences {
            // A sentence never leaves the task, so it needs no edge: its root starts with the XOR of its words.
            let xor = splitter.split(sentence, ledger.as_ref().map(Ledger::next_root), &mut buffers);
            if let Some(ledger) = &mut ledger {
                ledger.insert(xor);
            }
            for (buffer, output) in buffers.iter_mut().zip(&outputs) {
                if let Some(full) = buffer.take_if_full(acked) {
                    output.send(full).await?;
                }
            }
        }
        tokio::task::consume_budget().await;
    }
    Ok(())
}
