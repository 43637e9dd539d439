//! Batches ack records and sends them to the spouts' ledgers.

use std::sync::Arc;

use squall_types::{Anchor, EdgeId, Incarnation, RootId, Sequence, TaskId};

use crate::inbox::{Inbox, Message, WakeReceiver};
use crate::rejected::HeldAcks;

/// A lane's message to a spout lane's ledgers: acked edges, failed roots and extended roots.
#[derive(Clone, Debug, Default)]
pub struct AckBatch {
    /// Each entry is a root and the XOR of its acked and newly created edges.
    pub acked: Vec<(RootId, EdgeId)>,
    /// Failed roots, with the error message if it is known. The message is not sent to other slots.
    pub failed: Vec<(RootId, Option<Arc<str>>)>,
    /// Roots whose timeout restarts, and demand and stall markers.
    pub extended: Vec<RootId>,
}

impl Message for AckBatch {
    fn rows(&self) -> usize {
        self.acked.len() + self.failed.len() + self.extended.len()
    }

    fn bytes(&self) -> usize {
        size_of_val(&*self.acked) + size_of_val(&*self.failed) + size_of_val(&*self.extended)
    }

    /// Returns the same sender for all ack batches. Senders need no separate credit, because ack inboxes are unbounded.
    fn sender(&self) -> (u16, u16) {
        (0, 0)
    }

    fn recycle(&mut self) {
        self.acked.clear();
        self.failed.clear();
        self.extended.clear();
    }
}

impl AckBatch {
    /// Returns a special root id which, in `extended`, tells a spout task that a bolt holds its tuples and is waiting
    /// for more.
    ///
    /// The marker is the task's highest root id, so it needs no new kind of frame. As a result, a real root with that
    /// id cannot have its timeout extended.
    pub(crate) const fn demand_marker(spout: TaskId) -> RootId {
        RootId::new(spout, Incarnation::new(u16::MAX), Sequence::new(u64::MAX))
    }

    /// Returns a special root id which, in `extended`, tells a spout task that a slow sink is delaying its rows, so
    /// that none of its roots may time out yet.
    pub const fn stall_marker(spout: TaskId) -> RootId {
        RootId::new(spout, Incarnation::new(u16::MAX), Sequence::new(u64::MAX - 1))
    }

    #[inline]
    fn ack(&mut self, anchor: Anchor) {
        match self.acked.last_mut() {
            Some(last) if last.0 == anchor.root => last.1 ^= anchor.edge,
            _ => self.acked.push((anchor.root, anchor.edge)),
        }
    }

    fn is_empty(&self) -> bool {
        self.acked.is_empty() && self.failed.is_empty() && self.extended.is_empty()
    }
}

/// The ack lane that holds each spout task's ledger, by task number.
#[derive(Clone)]
pub struct AckRoutes {
    lane_of: Arc<[u16]>,
    /// The second ledger of each migrating spout task, as pairs of a task number and a lane index. The old ledger is
    /// still waiting for its last roots. Both get all records, and each recognises its own roots by their incarnation.
    also: Arc<[(u16, u16)]>,
    lanes: Arc<[Arc<Inbox<AckBatch>>]>,
}

impl AckRoutes {
    const NOWHERE: u16 = u16::MAX;

    /// Creates routes from the spout lanes and the numbers of their tasks.
    pub fn new(lanes: Vec<(Arc<Inbox<AckBatch>>, Vec<u16>)>, tasks: usize) -> Self {
        let mut lane_of = vec![Self::NOWHERE; tasks + 1];
        let mut also = Vec::new();
        for (index, (_, numbers)) in lanes.iter().enumerate() {
            let index = u16::try_from(index).expect("lanes are no more than twice the tasks");
            for &number in numbers {
                let before = std::mem::replace(&mut lane_of[usize::from(number)], index);
                if before != Self::NOWHERE {
                    also.push((number, before));
                }
            }
        }
        let lanes = lanes.into_iter().map(|(inbox, _)| inbox).collect();
        Self { lane_of: lane_of.into(), also: also.into(), lanes }
    }
}

/// A lane's ack records, gathered per spout lane until the lane flushes.
pub struct AckOut {
    routes: AckRoutes,
    pending: Vec<AckBatch>,
    since_ns: u64,
    /// Whether records have been sent to a ledger's lane without waking it.
    unwoken: bool,
    /// Records that name no spout task of this topology.
    foreign: u64,
    /// The acks that wait until rejected records are stored.
    held: Option<HeldAcks>,
}

impl AckOut {
    /// The number of records in a full batch.
    const FULL: usize = 1_024;

    /// Creates an empty buffer.
    pub fn new(routes: AckRoutes) -> Self {
        let pending = routes.lanes.iter().map(|_| AckBatch::default()).collect();
        Self { routes, pending, since_ns: u64::MAX, unwoken: false, foreign: 0, held: None }
    }

    /// Makes acks wait for the slot's rejected records.
    #[must_use]
    pub fn holding(self, held: Option<HeldAcks>) -> Self {
        Self { held, ..self }
    }

    #[inline]
    fn batch(&mut self, root: RootId) -> Option<&mut AckBatch> {
        let lane = self.routes.lane_of.get(root.task().index()).copied().unwrap_or(AckRoutes::NOWHERE);
        if lane == AckRoutes::NOWHERE {
            self.foreign += 1;
        }
        self.pending.get_mut(usize::from(lane))
    }

    /// Acks edges. Consecutive edges of one root are merged before the ledger is looked up.
    pub fn ack_all(&mut self, anchors: &[Anchor]) {
        let mut run = Anchor::NONE;
        for anchor in anchors {
            if anchor.root == run.root {
                run.edge ^= anchor.edge;
            } else {
                self.ack(run);
                run = *anchor;
            }
        }
        self.ack(run);
    }

    /// Acks an edge. Consecutive edges of one root are merged.
    #[inline]
    pub fn ack(&mut self, anchor: Anchor) {
        if anchor.root.is_some() && !self.held.as_mut().is_some_and(|held| held.hold(anchor)) {
            self.record_ack(anchor);
        }
    }

    /// Records the held acks whose records are stored, and keeps the roots of the others from timing out.
    #[cold]
    fn release_held(&mut self, now_ns: u64) {
        while let Some(anchor) = self.held.as_mut().and_then(HeldAcks::release) {
            self.record_ack(anchor);
        }
        for spout in self.held.as_mut().map_or_default(|held| held.stalled(now_ns)) {
            self.extend(AckBatch::stall_marker(spout));
        }
        self.touch(now_ns);
    }

    #[inline]
    fn record_ack(&mut self, anchor: Anchor) {
        if !self.routes.also.is_empty() {
            self.each_other(anchor.root, |batch| batch.ack(anchor));
        }
        if let Some(batch) = self.batch(anchor.root) {
            batch.ack(anchor);
        }
    }

    /// Applies `record` to the batches for the second ledgers of a root's task.
    #[cold]
    fn each_other(&mut self, root: RootId, record: impl Fn(&mut AckBatch)) {
        let task = root.task().get();
        let lanes = self.routes.also.iter().filter(|(of, _)| *of == task).map(|(_, lane)| usize::from(*lane));
        lanes.for_each(|lane| record(&mut self.pending[lane]));
    }

    /// Fails a root, with the error message if it is known.
    #[cold]
    pub fn fail(&mut self, root: RootId, error: Option<Arc<str>>) {
        self.each_other(root, |batch| batch.failed.push((root, error.clone())));
        if root.is_some()
            && let Some(batch) = self.batch(root)
        {
            batch.failed.push((root, error));
        }
    }

    /// Restarts a root's timeout.
    #[cold]
    pub fn extend(&mut self, root: RootId) {
        self.each_other(root, |batch| batch.extended.push(root));
        if root.is_some()
            && let Some(batch) = self.batch(root)
        {
            batch.extended.push(root);
        }
    }

    /// Tells a spout task that the lane holds its tuples and is waiting for more.
    pub fn demand(&mut self, spout: TaskId) {
        self.extend(AckBatch::demand_marker(spout));
    }

    /// Switches to new routes. Buffered records go to their old ledger, or to the new one if the old is gone.
    #[cold]
    pub fn reroute(&mut self, routes: AckRoutes) {
        let fresh = routes.lanes.iter().map(|_| AckBatch::default()).collect();
        let gathered = std::mem::replace(&mut self.pending, fresh);
        if std::mem::take(&mut self.unwoken) {
            self.routes.lanes.iter().for_each(|inbox| inbox.wake_receiver());
        }
        let before = std::mem::replace(&mut self.routes, routes);
        for (batch, inbox) in gathered.into_iter().zip(&*before.lanes) {
            if batch.is_empty() {
                continue;
            }
            // The old ledger opened these roots, so it gets the records if it still exists. Records that went to two
            // ledgers are never redirected, because acking an edge twice cancels the ack.
            let Err(batch) = inbox.push(batch, WakeReceiver::Now) else { continue };
            let twice = |root: &RootId| before.also.iter().any(|(task, _)| *task == root.task().get());
            let once = batch.acked.into_iter().filter(|(root, _)| !twice(root));
            once.for_each(|(root, edge)| self.ack(Anchor { root, edge }));
            let once = batch.failed.into_iter().filter(|(root, _)| !twice(root));
            once.for_each(|(root, error)| self.fail(root, error));
            batch.extended.into_iter().filter(|root| !twice(root)).for_each(|root| self.extend(root));
        }
        // These records have already waited, so make the next flush send them.
        self.since_ns = 0;
    }

    /// Notes that records may have been added at `now_ns`. Their age counts from the first call after a flush.
    #[inline]
    pub fn touch(&mut self, now_ns: u64) {
        if self.since_ns == u64::MAX && self.pending.iter().any(|batch| !batch.is_empty()) {
            self.since_ns = now_ns;
        }
    }

    /// Sends the full batches. Sends all if the oldest record exceeds `max_age_ns`, or that is `None`. `wake` selects
    /// when the ledgers' lanes are woken.
    pub fn flush(&mut self, now_ns: u64, max_age_ns: Option<u64>, wake: WakeReceiver) {
        if self.held.as_ref().is_some_and(|held| !held.is_empty()) {
            self.release_held(now_ns);
        }

        let old = |age| self.since_ns != u64::MAX && now_ns.saturating_sub(self.since_ns) >= age;
        let everything = max_age_ns.is_none_or(old);
        for (batch, inbox) in self.pending.iter_mut().zip(&*self.routes.lanes) {
            if batch.acked.len() >= Self::FULL || everything && !batch.is_empty() {
                // The rows in flight bound the number of records, so the receiving inbox needs no bound.
                let full = std::mem::take(batch);
                // An inbox that was left returns the batch. Its ledger has moved, and this lane is about to get the new
                // route.
                *batch = inbox.push(full, wake).unwrap_or_else(|full| full);
                self.unwoken |= wake == WakeReceiver::Later;
            }
        }
        if everything {
            self.since_ns = u64::MAX;
        }
        if wake == WakeReceiver::Now && std::mem::take(&mut self.unwoken) {
            self.routes.lanes.iter().for_each(|inbox| inbox.wake_receiver());
        }
    }
}
