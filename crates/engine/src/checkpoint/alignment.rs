//! Barrier alignment at the entrance of a queue.

/// The senders whose barrier has entered a queue. The queue refuses further messages from these senders until every
/// sender's barrier has entered.
///
/// The queue's receiver therefore sees every message from before the barrier ahead of any message from after it.
#[derive(Clone, Debug, Default)]
pub struct Alignment {
    /// The number of senders, if the queue knows it.
    senders: Option<usize>,
    /// The senders that must wait, in sorted order.
    held: Vec<(u16, u16)>,
}

impl Alignment {
    /// Creates an alignment that completes after the barriers of `senders` senders. The default alignment completes
    /// only through [`release`](Self::release).
    pub fn of(senders: usize) -> Self {
        Self { senders: Some(senders), held: Vec::new() }
    }

    /// Returns `true` if the sender must wait.
    #[inline]
    pub fn holds(&self, sender: (u16, u16)) -> bool {
        !self.held.is_empty() && self.held.binary_search(&sender).is_ok()
    }

    /// Records a sender's barrier. Returns `true` if it was the last one, which releases all senders.
    pub fn arrive(&mut self, sender: (u16, u16)) -> bool {
        if let Err(index) = self.held.binary_search(&sender) {
            self.held.insert(index, sender);
        }
        let complete = self.senders.is_some_and(|senders| self.held.len() >= senders);
        if complete {
            self.release();
        }
        complete
    }

    /// Releases all senders.
    pub fn release(&mut self) {
        self.held.clear();
    }
}
