//! Linearizable reads: a read returns only after everything committed before it has been applied.
//!
//! Raft 0.7 silently drops a read if there is no leader, or if the leader has committed nothing in its term. This
//! module holds reads until Raft can accept them, and retries those that get no response.

use squall_types::cluster::Revision;

use super::{Host, Responder, reply_to};
use crate::error::ReadError;
use crate::machine::StateMachine;

const TIMEOUT_TICKS: u64 = 40;
/// A read that has had no response for this many ticks is issued again.
const RETRY_TICKS: u64 = 6;
const MAX_PENDING_READS: usize = 65_536;

type Waiting = Responder<Revision, ReadError>;

/// Reads that share one `ReadIndex` request.
struct ReadBatch {
    number: u64,
    at: u64,
    /// The reads, each with the tick at which it arrived.
    reads: Vec<(u64, Waiting)>,
}

#[derive(Default)]
pub(super) struct Reads {
    /// Reads that have not been issued to Raft yet.
    queued: Vec<(u64, Waiting)>,
    issued: Vec<ReadBatch>,
    /// Confirmed reads, to be served once their index is applied.
    confirmed: Vec<(u64, Vec<(u64, Waiting)>)>,
    next: u64,
    waiting: usize,
    now: u64,
}

impl Reads {
    pub(super) fn enqueue(&mut self, answer: Waiting) {
        if self.waiting >= MAX_PENDING_READS {
            reply_to(answer, Err(ReadError::Overloaded));
            return;
        }
        self.waiting += 1;
        self.queued.push((self.now, answer));
    }

    pub(super) const fn has_pending(&self) -> bool {
        self.waiting > 0
    }

    /// Moves the queued reads into a new batch, and returns its number.
    fn issue(&mut self) -> Option<u64> {
        if self.queued.is_empty() {
            return None;
        }
        self.next += 1;
        let reads = std::mem::take(&mut self.queued);
        self.issued.push(ReadBatch { number: self.next, at: self.now, reads });
        Some(self.next)
    }

    pub(super) fn confirm(&mut self, number: u64, index: u64) {
        if let Some(at) = self.issued.iter().position(|batch| batch.number == number) {
            self.confirmed.push((index, self.issued.swap_remove(at).reads));
        }
    }

    fn serve(&mut self, applied: u64) {
        for (index, reads) in std::mem::take(&mut self.confirmed) {
            if index > applied {
                self.confirmed.push((index, reads));
                continue;
            }
            self.waiting -= reads.len();
            reads.into_iter().for_each(|(_, answer)| reply_to(answer, Ok(Revision::new(index))));
        }
    }

    fn tick(&mut self, now: u64) {
        self.now = now;
        for batch in std::mem::take(&mut self.issued) {
            if now - batch.at >= RETRY_TICKS {
                self.queued.extend(batch.reads);
            } else {
                self.issued.push(batch);
            }
        }
        for (since, answer) in std::mem::take(&mut self.queued) {
            if now - since >= TIMEOUT_TICKS {
                self.waiting -= 1;
                reply_to(answer, Err(ReadError::NoLeader));
            } else {
                self.queued.push((since, answer));
            }
        }
    }
}

impl<M: StateMachine> Host<M> {
    pub(super) fn tick_reads(&mut self) {
        self.reads.tick(self.ticks);
    }

    /// Issues the queued reads, if Raft can accept them.
    pub(super) fn issue_reads(&mut self) {
        let can_accept =
            if self.is_leader() { self.raw.raft.commit_to_current_term() } else { self.leader().is_some() };
        if !can_accept || self.removed {
            return;
        }
        if let Some(number) = self.reads.issue() {
            #[cfg(any(test, feature = "planted"))]
            if self.has(super::injected_bugs::InjectedBug::ReadWithoutQuorum) && self.is_leader() {
                self.reads.confirm(number, self.applied);
                return;
            }
            let context = self.read_context(number);
            self.raw.read_index(context);
        }
    }

    /// Returns a request context that is unique across members and restarts.
    ///
    /// The leader counts heartbeat responses by context. If one were reused, a late response could confirm a read that
    /// was issued after it.
    fn read_context(&self, number: u64) -> Vec<u8> {
        [self.id.get(), self.seed, number].iter().flat_map(|part| part.to_le_bytes()).collect()
    }

    pub(super) fn read_state(&mut self, context: &[u8], index: u64) {
        let number = context.last_chunk().map(|number| u64::from_le_bytes(*number));
        if let Some(number) = number.filter(|number| self.read_context(*number) == context) {
            self.reads.confirm(number, index);
        }
    }

    pub(super) fn serve_reads(&mut self) {
        self.reads.serve(self.applied);
    }
}
