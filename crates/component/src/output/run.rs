//! The execution context that the nodes of a chain share.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall_engine::event_time::BoltClock;
use squall_types::{Anchor, Behind, EdgeId, TaskId};

use super::heads::Heads;
use crate::clock::Clock;
use crate::token::Returns;

/// The state that all nodes of a chain share. User code reaches it through its collector.
pub struct Run {
    /// The head rows that the chain works on.
    pub heads: Heads,
    /// The slot's clock.
    pub clock: Clock,
    /// Receives the lane's returned tokens.
    pub returns: Arc<Returns>,
    /// The start of the current run. It is accurate enough for latencies, and saves reading the clock.
    pub began_ns: u64,
    /// The index of the running node.
    pub node: u16,
    /// The current tuple's additional roots, each with the XOR of its child edges.
    pub more: Vec<Anchor>,
    /// Whether the current call has an input tuple.
    pub has_input: bool,
    /// The reason for which the current call rejected its input tuple.
    pub rejection: Option<String>,
    /// The event time of each node.
    pub times: Vec<BoltClock>,
    /// The state of the current row's split, if the row was behind the split's watermark.
    pub behind: Option<Behind>,
    /// The number of tokens that have not come back. Counted only under checkpoints.
    pub open_tokens: Option<u64>,
    /// Whether the bolts are being flushed for a checkpoint barrier.
    pub is_at_barrier: bool,
    /// Whether a bolt has more to emit before that barrier.
    pub must_flush_again: bool,
    /// Whether the current `flush` is the periodic one of a lane that has more input.
    pub is_busy_flush: bool,
    /// Asks for a checkpoint after a delay. `None` without checkpoints.
    pub request_checkpoint: Option<Box<dyn Fn(std::time::Duration) + Send>>,
    /// Reports that output waits for the next checkpoint. `None` without checkpoints.
    pub report_output: Option<Box<dyn Fn() + Send>>,
    /// The number of the checkpoint that will first contain a change made now. It is 0 without checkpoints.
    pub next_checkpoint: u64,
    /// The number of outstanding tokens, by node and task index.
    kept: BTreeMap<(u16, u16), u64>,
    /// The spout tasks whose tuples the lane has begun to hold since it was last idle.
    held_spouts: Vec<TaskId>,
}

impl Run {
    /// Starts a call on a tuple that descends from the head row `head`. Returns that row's first anchor, and loads its
    /// other roots into `more`.
    #[inline]
    pub fn begin(&mut self, head: u32) -> Anchor {
        if !self.heads.more.is_empty() {
            self.more.clear();
            self.heads.further(head, &mut self.more);
        }
        self.heads.get(head)
    }

    /// Ends a call. `sum` is the XOR of its new edges below the first root, and `more` has those of the others.
    #[inline]
    pub fn end(&mut self, head: u32, sum: EdgeId) {
        self.heads.add_sum(head, sum);
        if !self.more.is_empty() {
            self.heads.add_further(head, &self.more);
        }
    }

    /// Records that a task took a token for a tuple with these anchors.
    pub fn keep(&mut self, task: u16, anchors: &[Anchor]) {
        *self.kept.entry((self.node, task)).or_default() += 1;
        self.hold(anchors);
    }

    /// Records that the lane holds a tuple with these anchors, in a token or an asynchronous call.
    #[inline]
    pub fn hold(&mut self, anchors: &[Anchor]) {
        for spout in anchors.iter().map(|anchor| anchor.root.task()) {
            if let Err(index) = self.held_spouts.binary_search(&spout) {
                self.held_spouts.insert(index, spout);
            }
        }
    }

    /// Takes the spout tasks recorded by [`hold`](Self::hold).
    pub fn take_held_spouts(&mut self) -> impl Iterator<Item = TaskId> {
        self.held_spouts.drain(..)
    }

    /// Records a returned token. `task` is set if the token counts for that task's tuple.
    #[inline]
    pub fn give_back(&mut self, node: u16, task: Option<u16>) {
        if let Some(kept) = task.and_then(|task| self.kept.get_mut(&(node, task))) {
            *kept = kept.saturating_sub(1);
            if *kept == 0 && self.kept.values().all(|kept| *kept == 0) {
                self.held_spouts.clear();
            }
        }
    }

    /// Returns the first node that holds a token, or the head if none does.
    pub fn keeping_node(&self) -> usize {
        self.kept.iter().find(|(_, kept)| **kept > 0).map_or(0, |((node, _), _)| usize::from(*node))
    }

    /// Returns `true` if a task has outstanding tokens.
    pub fn keeps(&self, node: u16, task: u16) -> bool {
        self.kept.get(&(node, task)).is_some_and(|kept| *kept > 0)
    }

    /// Creates the context of a new chain.
    pub fn new(clock: Clock, returns: Arc<Returns>) -> Self {
        Self {
            heads: Heads::default(),
            clock,
            returns,
            began_ns: 0,
            node: 0,
            more: Vec::new(),
            has_input: false,
            rejection: None,
            times: Vec::new(),
            behind: None,
            open_tokens: None,
            is_at_barrier: false,
            must_flush_again: false,
            is_busy_flush: false,
            request_checkpoint: None,
            report_output: None,
            next_checkpoint: 0,
            kept: BTreeMap::new(),
            held_spouts: Vec::new(),
        }
    }
}
