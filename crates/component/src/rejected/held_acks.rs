//! Delays a lane's acks to other slots until the records that the slot has rejected are stored.

use std::collections::{BTreeSet, VecDeque};

use squall_types::{Anchor, TaskId};

use super::{Keeper, Ticket};

/// The interval at which the spouts are told that their roots are waiting.
const REMIND_NS: u64 = 500_000_000;

/// The acks of one lane that wait for the keeper. Only a topology without checkpoints needs this.
pub struct HeldAcks {
    keeper: Keeper,
    waiting: VecDeque<(Ticket, Anchor)>,
    /// The slot's own source tasks, as of `known_at`. They wait for the keeper themselves, without stopping their rows.
    local: BTreeSet<TaskId>,
    known_at: Ticket,
    /// The time at which the spouts must next be told.
    remind_ns: Option<u64>,
}

impl HeldAcks {
    /// Creates an empty queue.
    pub fn new(keeper: Keeper) -> Self {
        Self { keeper, waiting: VecDeque::new(), local: BTreeSet::new(), known_at: Ticket::default(), remind_ns: None }
    }

    /// Takes an ack if it must wait.
    #[inline]
    pub fn hold(&mut self, anchor: Anchor) -> bool {
        let ticket = self.keeper.ticket();
        !self.keeper.is_saved(ticket) && self.hold_until(ticket, anchor)
    }

    #[cold]
    fn hold_until(&mut self, ticket: Ticket, anchor: Anchor) -> bool {
        if self.keeper.is_saved(self.known_at) {
            self.local = self.keeper.local_sources();
            self.known_at = ticket;
        }
        if self.local.contains(&anchor.root.task()) {
            return false;
        }

        self.waiting.push_back((ticket, anchor));
        true
    }

    /// Returns `true` if no ack waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the next ack that may be sent.
    pub fn release(&mut self) -> Option<Anchor> {
        let (_, anchor) = self.waiting.pop_front_if(|(ticket, _)| self.keeper.is_saved(*ticket))?;
        self.remind_ns = None;
        Some(anchor)
    }

    /// Returns the spout tasks whose roots have been waiting for a while, and must not time out.
    pub fn stalled(&mut self, now_ns: u64) -> BTreeSet<TaskId> {
        if self.waiting.is_empty() || now_ns < *self.remind_ns.get_or_insert(now_ns + REMIND_NS) {
            return BTreeSet::new();
        }

        self.remind_ns = Some(now_ns + REMIND_NS);
        self.waiting.iter().map(|(_, anchor)| anchor.root.task()).collect()
    }
}
