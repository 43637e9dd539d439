//! Acking: a root is complete when the XOR of all its edge ids, each sent once and acked once, is zero.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};

use crate::progress::Progress;

/// A root id has its spout task above this many bits of sequence number.
const SEQUENCE_BITS: u32 = 56;
const ACKS_PER_MESSAGE: usize = 1024;
/// Limits a wait for acks, so that a spout notices a stop request.
const MAX_WAIT: Duration = Duration::from_millis(100);

/// Pairs of a root id and an XOR of edge ids.
pub type Acks = Vec<(u64, u64)>;

/// Returns the spout task that emitted `root`.
pub fn spout_of(root: u64) -> usize {
    (root >> SEQUENCE_BITS) as usize
}

/// Generates edge ids with SplitMix64 from this seed.
///
/// With a generator that is linear under XOR, the ids of different tasks could cancel and complete a root too early.
pub struct EdgeIds(pub u64);

impl EdgeIds {
    /// Returns the next id.
    #[inline]
    pub fn generate(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }
}

/// Buffers the acks for one spout.
pub struct AckSender {
    buffer: Acks,
    spout: UnboundedSender<Acks>,
}

impl AckSender {
    /// Creates an empty buffer.
    pub fn new(spout: UnboundedSender<Acks>) -> Self {
        Self { buffer: Vec::with_capacity(ACKS_PER_MESSAGE), spout }
    }

    /// Adds an ack, or merges it into the previous one if that has the same root.
    #[inline]
    pub fn push(&mut self, root: u64, xor: u64) {
        if let Some((last_root, last_xor)) = self.buffer.last_mut()
            && *last_root == root
        {
            *last_xor ^= xor;
            return;
        }
        self.buffer.push((root, xor));
        if self.buffer.len() >= ACKS_PER_MESSAGE {
            self.flush();
        }
    }

    /// Sends the buffered acks. They are dropped if the spout has stopped.
    pub fn flush(&mut self) {
        if !self.buffer.is_empty() {
            let _ = self.spout.send(mem::replace(&mut self.buffer, Vec::with_capacity(ACKS_PER_MESSAGE)));
        }
    }
}

struct Root {
    xor: u64,
    emitted_us: u32,
}

/// The pending roots of one spout, in a ring ordered by sequence number.
pub struct Ledger {
    task: u64,
    roots: VecDeque<Root>,
    first_sequence: u64,
    pending: u64,
    started: Instant,
    now_us: u32,
    inbox: UnboundedReceiver<Acks>,
    progress: Arc<Progress>,
}

impl Ledger {
    /// Creates the empty ledger of a spout task.
    pub fn new(task: usize, inbox: UnboundedReceiver<Acks>, progress: Arc<Progress>) -> Self {
        let (task, roots, started) = (task as u64, VecDeque::new(), Instant::now());
        Self { task, roots, first_sequence: 0, pending: 0, started, now_us: 0, inbox, progress }
    }

    /// Returns the number of incomplete roots.
    pub fn pending(&self) -> u64 {
        self.pending
    }

    /// Updates the time that new roots get. Call it once for each batch.
    pub fn read_clock(&mut self) {
        self.now_us = self.started.elapsed().as_micros() as u32;
    }

    /// Returns the id that [`Self::insert`] will assign next.
    #[inline]
    pub fn next_root(&self) -> u64 {
        (self.task << SEQUENCE_BITS) | (self.first_sequence + self.roots.len() as u64)
    }

    /// Adds a root whose first edges have this XOR.
    #[inline]
    pub fn insert(&mut self, xor: u64) {
        self.roots.push_back(Root { xor, emitted_us: self.now_us });
        self.pending += 1;
    }

    /// Applies the acks that have arrived.
    pub fn drain(&mut self) {
        while let Ok(acks) = self.inbox.try_recv() {
            self.apply(acks);
        }
    }

    /// Waits up to [`MAX_WAIT`] for acks, and applies them.
    pub async fn wait(&mut self) {
        if let Ok(Some(acks)) = tokio::time::timeout(MAX_WAIT, self.inbox.recv()).await {
            self.apply(acks);
        }
    }

    fn apply(&mut self, acks: Acks) {
        self.read_clock();
        let (mut completed, mut latency_us) = (0, 0);
        for (id, xor) in acks {
            let sequence = id & ((1 << SEQUENCE_BITS) - 1);
            let root = &mut self.roots[(sequence - self.first_sequence) as usize];
            root.xor ^= xor;
            if root.xor == 0 {
                completed += 1;
                latency_us += u64::from(self.now_us.wrapping_sub(root.emitted_us));
            }
        }
        self.pending -= completed;
        self.progress.add_roots(completed, latency_us);
        while self.roots.front().is_some_and(|root| root.xor == 0) {
            self.roots.pop_front();
            self.first_sequence += 1;
        }
    }
}
