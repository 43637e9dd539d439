//! Tokens, with which a bolt keeps a tuple to ack or fail it later.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use squall_types::{Anchor, EdgeId, RootId};

/// A lane that can be woken when tokens return.
pub trait Notify: Send + Sync {
    /// Wakes the lane.
    fn notify(&self);
}

impl<T: crate::inbox::Message + Send> Notify for crate::inbox::Inbox<T> {
    fn notify(&self) {
        Self::notify(self);
    }
}

/// A token that was acked, failed or dropped.
pub struct Returned {
    /// The tuple's roots, each with the XOR of the token's edge and its child edges.
    pub anchors: Vec<Anchor>,
    /// Whether the token was acked.
    pub acked: bool,
    /// The index of the node that took the token.
    pub node: u16,
    /// The task whose metrics count the tuple, or `None` if this token does not count it.
    pub task: Option<u16>,
    /// The time at which the token was taken.
    pub taken_ns: u64,
}

/// The updates from a lane's tokens.
#[derive(Default)]
pub struct TokenUpdates {
    /// The tokens that were returned, in order.
    pub returned: Vec<Returned>,
    /// Roots whose timeout restarts. It is a set, so that frequent extensions do not grow it.
    pub extended: HashSet<RootId>,
}

/// Collects the updates from a lane's tokens.
pub struct Returns {
    updates: Mutex<TokenUpdates>,
    lane: Arc<dyn Notify>,
}

impl Returns {
    /// Creates the collector for a lane.
    pub fn new(lane: Arc<dyn Notify>) -> Self {
        Self { updates: Mutex::default(), lane }
    }

    /// Takes the updates since the last call.
    pub fn take(&self) -> TokenUpdates {
        std::mem::take(&mut self.updates.lock())
    }

    fn put(&self, returned: Returned) {
        self.updates.lock().returned.push(returned);
        self.lane.notify();
    }

    fn extend(&self, roots: impl Iterator<Item = RootId>) {
        self.updates.lock().extended.extend(roots);
        self.lane.notify();
    }
}

impl std::task::Wake for Returns {
    fn wake(self: Arc<Self>) {
        self.lane.notify();
    }
}

/// A handle to [`ack`](Self::ack) or [`fail`](Self::fail) a tuple later. Dropping the token fails the tuple.
#[must_use = "dropping a token fails its tuple"]
pub struct Token {
    anchors: Vec<(RootId, AtomicU64)>,
    /// Whether the lane waits for the token: it has anchors, or the topology takes checkpoints.
    awaited: bool,
    returns: Arc<Returns>,
    node: u16,
    task: Option<u16>,
    taken_ns: u64,
}

impl Token {
    pub(crate) fn new(
        anchors: Vec<Anchor>,
        awaited: bool,
        returns: Arc<Returns>,
        node: u16,
        task: Option<u16>,
        taken_ns: u64,
    ) -> Self {
        let anchors = anchors.into_iter().map(|a| (a.root, AtomicU64::new(a.edge.to_bits()))).collect();
        Self { anchors, awaited, returns, node, task, taken_ns }
    }

    /// Acks the tuple.
    pub fn ack(mut self) {
        self.give_back(true);
    }

    /// Restarts the message timeout of the tuple's roots when the request reaches their spouts. Has no effect on roots
    /// that have already failed or timed out.
    pub fn extend(&self) {
        if !self.anchors.is_empty() {
            self.returns.extend(self.anchors.iter().map(|(root, _)| *root));
        }
    }

    /// Returns `true` if the tuple has a root, so that a spout learns of its failure.
    pub fn is_anchored(&self) -> bool {
        !self.anchors.is_empty()
    }

    /// Fails the tuple and its roots.
    pub fn fail(self) {}

    /// Creates a child edge for each of the token's roots, with an ID from `draw`, and passes the new anchors to
    /// `each`.
    pub(crate) fn branch(&self, mut draw: impl FnMut() -> EdgeId, mut each: impl FnMut(Anchor)) {
        for (root, sum) in &self.anchors {
            let edge = draw();
            sum.fetch_xor(edge.to_bits(), Relaxed);
            each(Anchor { root: *root, edge });
        }
    }

    fn give_back(&mut self, acked: bool) {
        if !std::mem::take(&mut self.awaited) {
            return;
        }
        let anchors = std::mem::take(&mut self.anchors)
            .into_iter()
            .map(|(root, sum)| Anchor { root, edge: EdgeId::from_bits(sum.into_inner()) })
            .collect();
        self.returns.put(Returned { anchors, acked, node: self.node, task: self.task, taken_ns: self.taken_ns });
    }
}

impl Drop for Token {
    fn drop(&mut self) {
        self.give_back(false);
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.anchors.iter().map(|(root, _)| root)).finish()
    }
}
