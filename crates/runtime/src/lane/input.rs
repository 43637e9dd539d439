//! The input of a bolt's lane: takes batches from the inbox, returns their credit and merges their marks.

use std::sync::Arc;

use squall_component::inbox::{Inbox, Message};
use squall_component::metrics::NodeMetricsExt as _;
use squall_component::output::Feedback as _;
use squall_types::{Batch, Mark};

use super::chain::Chain;
use super::mailbox::Mailbox;
use super::marks::Marks;
use crate::control::Control;

/// The inbox of a bolt's lane and the marks received through it.
pub struct BatchInput {
    pub inbox: Arc<Inbox<Batch>>,
    marks: Marks,
    /// For each input, whether it closes a cycle.
    feedback: Vec<bool>,
    /// The credit that the current batch holds.
    bytes: usize,
    rows: usize,
}

impl BatchInput {
    /// Creates the input. `feedback` has one flag for each of the bolt's inputs, which is set if the input closes a
    /// cycle.
    pub fn new(inbox: Arc<Inbox<Batch>>, marks: Marks, feedback: Vec<bool>) -> Self {
        Self { inbox, marks, feedback, bytes: 0, rows: 0 }
    }

    /// Takes the next batch. It must be [finished](Self::finish) before another is taken.
    pub fn take(&mut self, chain: &mut Chain) -> Option<Batch> {
        let mut batch = self.inbox.take()?;
        self.bytes = batch.bytes();
        self.rows = batch.rows();

        if !matches!(batch.mark, Some(Mark::Ended(_))) && chain.is_bypassed(batch.input) {
            chain.acks.ack_all(&batch.anchors);
            let mark = batch.mark.filter(|mark| matches!(mark, Mark::Barrier(_) | Mark::Left(_)));
            batch = Batch { input: batch.input, sender: batch.sender, width: batch.width, mark, ..Batch::default() };
        }

        if !matches!(batch.mark, Some(Mark::Ended(_))) {
            chain.begin_batch(&batch);
            chain.nodes[0].metrics.keys().offer(&batch, chain.now_ns());
        }
        Some(batch)
    }

    /// Gives a processed batch back to the inbox. Returns the mark to pass on, once all senders have reached it.
    pub fn finish(&mut self, batch: Batch, chain: &mut Chain, control: &Control, mailbox: &Mailbox) -> Option<Mark> {
        let Batch { rows, input, sender, mark, .. } = batch;
        self.inbox.done(self.rows, self.bytes, batch);
        if let Some(Mark::Ended(channel)) = mark {
            mailbox.ended(channel);
            return None;
        }
        if self.feedback[usize::from(input)] {
            control.add_feedback(-i64::from(rows));
        }
        let mark = self.marks.receive(chain, (input, sender), mark?);
        if let Some(Mark::Barrier(_)) = mark {
            self.inbox.release();
        }
        mark
    }
}
