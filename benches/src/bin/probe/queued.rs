//! The queued variant. One spout, the splitters and the counters are separate tasks on one multi-threaded runtime.

use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use tokio::runtime::Builder;
use tokio::sync::mpsc::{Receiver, Sender, unbounded_channel};

use crate::acks::{AckSender, EdgeIds, Ledger};
use crate::batch::{Anchor, BATCH_ROWS, Batch, Closed, flush, inboxes};
use crate::progress::{Progress, TASKS};
use crate::words::{Splitter, count, sentence};

/// The limit of pending roots. It equals that of both spouts of the chained variant together.
const MAX_PENDING: u64 = 50_000;

/// Starts the runtime, and returns a thread that ends with it.
pub fn start(progress: &Arc<Progress>, acked: bool) -> io::Result<JoinHandle<()>> {
    let runtime = Builder::new_multi_thread().worker_threads(TASKS).enable_all().build()?;
    let (spout, ack_inbox) = unbounded_channel();
    let ack_sender = || acked.then(|| AckSender::new(spout.clone()));
    let (sentence_outputs, sentence_inboxes) = inboxes();
    let (word_outputs, word_inboxes) = inboxes();

    let ledger = acked.then(|| Ledger::new(0, ack_inbox, Arc::clone(progress)));
    runtime.spawn(emit(sentence_outputs, ledger, Arc::clone(progress)));
    for (task, inbox) in sentence_inboxes.into_iter().enumerate() {
        runtime.spawn(split(task, inbox, word_outputs.clone(), ack_sender()));
    }
    // The counters end last, after the splitters have dropped their outputs.
    let mut counters = Vec::new();
    for (task, inbox) in word_inboxes.into_iter().enumerate() {
        counters.push(runtime.spawn(count(task, inbox, Vec::from_iter(ack_sender()), Arc::clone(progress))));
    }
    Ok(thread::spawn(move || {
        for counter in counters {
            runtime.block_on(counter).expect("a counter panicked");
        }
    }))
}

async fn emit(outputs: Vec<Sender<Batch>>, mut ledger: Option<Ledger>, progress: Arc<Progress>) -> Result<(), Closed> {
    let (mut edges, mut sequence, mut target) = (EdgeIds(42), 0, 0);
    while !progress.is_stopped() {
        if let Some(ledger) = &mut ledger {
            ledger.drain();
            if ledger.pending() + BATCH_ROWS as u64 > MAX_PENDING {
                ledger.wait().await;
                continue;
            }
            ledger.read_clock();
        }
        let mut batch = Batch::new(ledger.is_some());
        for _ in 0..BATCH_ROWS {
            batch.values.push(sentence(sequence));
            sequence += 1;
            if let Some(ledger) = &mut ledger {
                let anchor = Anchor { root: ledger.next_root(), edge: edges.generate() };
                ledger.insert(anchor.edge);
                batch.anchors.push(anchor);
            }
        }
        target = (target + 1) % outputs.len();
        outputs[target].send(batch).await?;
        tokio::task::consume_budget().await;
    }
    Ok(())
}

async fn split(
    task: usize,
    mut inbox: Receiver<Batch>,
    outputs: Vec<Sender<Batch>>,
    mut acks: Option<AckSender>,
) -> Result<(), Closed> {
    let acked = acks.is_some();
    let mut splitter = Splitter::new(EdgeIds(task as u64 * 31 + 7));
    let mut buffers: Vec<_> = outputs.iter().map(|_| Batch::new(acked)).collect();
    loop {
        let batch = match inbox.try_recv() {
            Ok(batch) => batch,
            Err(_) => {
                // The spout may be waiting for the roots of these words and acks.
                flush(&mut buffers, &outputs, acked).await?;
                if let Some(acks) = &mut acks {
                    acks.flush();
                }
                let Some(batch) = inbox.recv().await else { return Ok(()) };
                batch
            }
        };
        for (row, sentence) in batch.values.iter().enumerate() {
            let anchor = batch.anchors.get(row);
            let xor = splitter.split(sentence, anchor.map(|anchor| anchor.root), &mut buffers);
            if let (Some(anchor), Some(acks)) = (anchor, &mut acks) {
                acks.push(anchor.root, anchor.edge ^ xor);
            }
            for (buffer, output) in buffers.iter_mut().zip(&outputs) {
                if let Some(full) = buffer.take_if_full(acked) {
                    output.send(full).await?;
                }
            }
        }
    }
}
