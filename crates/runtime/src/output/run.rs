//! The execution context that the nodes of a chain share.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall_engine::event_time::BoltClock;
use squall_types::{Anchor, Behind, EdgeId, TaskId};

use super::heads::Heads;
use crate::clock::Clock;
use crate::token::Returns;

/// One for each chain; a call of user code sees it through its collector.
pub struct Run {
    /// The head rows that the chain works on.
    pub heads: Heads,
    /// Tells the time.
    pub clock: Clock,
    /// Where tokens come back to.
    pub returns: Arc<Returns>,
    /// When the stretch under way began: close enough for latencies, and free.
    pub began_ns: u64,
    /// The node that runs.
    pub node: u16,
    /// The current tuple's further roots, with the sums of their edges.
    pub more: Vec<Anchor>,
    /// Whether the current call has an input tuple.
    pub has_input: bool,
    /// The reason for which the current call rejected its input tuple.
    pub rejection: Option<String>,
    /// The event time of each node.
    pub times: Vec<BoltClock>,
    /// Set while a call handles a row that was behind its split's watermark.
    pub behind: Option<Behind>,
    /// The number of tokens that have not come back. Counted only under checkpoints.
    pub open_tokens: Option<u64>,
    /// Whether the bolts are being flushed for a checkpoint barrier.
    pub is_at_barrier: bool,
    /// Asks for a checkpoint after a delay. `None` without checkpoints.
    pub request_checkpoint: Option<Box<dyn Fn(std::time::Duration) + Send>>,
    /// How many of its tuples each task, by node and place, keeps: tokens that haven't come back.
    kept: BTreeMap<(u16, u16), u64>,
    /// The spout tasks whose tuples the lane has begun to hold since it was last idle.
    held_spouts: Vec<TaskId>,
}

impl Run {
    /// A call begins on a tuple of this head: its anchor. Its further roots are in `more`.
    #[inline]
    pub fn begin(&mut self, head: u32) -> Anchor {
        if !self.heads.more.is_empty() {
            self.more.clear();
            self.heads.further(head, &mut self.more);
        }
        self.heads.get(head)
    }

    /// The call has ended, with edges below its roots that XOR to `sum`, and to what stands in `more`.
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

    /// A token came back; `task`, if it stood for that task's tuple.
    pub fn give_back(&mut self, node: u16, task: Option<u16>) {
        if let Some(kept) = task.and_then(|task| self.kept.get_mut(&(node, task))) {
            *kept = kept.saturating_sub(1);
            if *kept == 0 && self.kept.values().all(|kept| *kept == 0) {
                self.held_spouts.clear();
            }
        }
    }

    /// Returns the first node that keeps a tuple, or else the head.
    pub fn keeping_node(&self) -> usize {
        self.kept.iter().find(|(_, kept)| **kept > 0).map_or(0, |((node, _), _)| usize::from(*node))
    }

    /// Whether a task keeps tuples.
    pub fn keeps(&self, node: u16, task: u16) -> bool {
        self.kept.get(&(node, task)).is_some_and(|kept| *kept > 0)
    }

    /// A run that hasn't begun.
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
            request_checkpoint: None,
            kept: BTreeMap::new(),
            held_spouts: Vec::new(),
        }
    }
}
