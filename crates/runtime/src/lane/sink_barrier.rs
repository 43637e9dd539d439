//! Checkpoints in a sink's lane: staging at a barrier, and limiting the output between two barriers.

use std::sync::atomic::Ordering;

use squall_component::checkpoint::LaneReport;
use squall_component::checkpoint::format::{OwedOutput, Section, TargetEntry, TaskEntry};
use squall_component::clock::nanos;
use squall_component::output::FlushPolicy;
use squall_component::sink::{Outbox, Standing};

use super::checkpoint::{HeadEntries, LaneCheckpoints};
use super::driver::Lane;
use super::sink::SinkHead;
use super::sink_backlog::CHUNKS_AT_ONCE;

/// A transactional task needs a checkpoint after it has written this many full batches, measured in bytes.
const BATCHES_PER_CHECKPOINT: usize = 4;

/// The result of a step towards a task's answer to a barrier.
enum Step {
    Answered(Box<TaskEntry>),
    Worked,
    Waits,
}

impl Lane<SinkHead> {
    /// Returns `true` if a transactional sink must take no rows until the next barrier is announced. That is the case
    /// if it has written too much since the previous barrier, or has passed the generation's last barrier. Returns
    /// `false` while a barrier is on its way.
    pub(super) fn awaits_checkpoint(&mut self) -> bool {
        let Some(checkpoints) = self.checkpoints.as_ref().filter(|_| self.head.transactional) else { return false };
        let progress = checkpoints.participant.progress();
        if progress.closed.is_some() || progress.barrier > checkpoints.status.saved.load(Ordering::Relaxed) {
            return false;
        }
        let limit = self.head.tasks.iter().map(|task| task.limits.max_bytes.saturating_mul(BATCHES_PER_CHECKPOINT));
        let is_full = self.head.unstaged_bytes >= limit.fold(0, usize::saturating_add).max(1);
        if is_full && !std::mem::replace(&mut self.head.requested, true) {
            checkpoints.participant.report(LaneReport::Request);
        }
        is_full || progress.last
    }

    /// Waits until every task has staged or committed the rows before a barrier, and emits their rejected rows. Returns
    /// `None` if the slot stops first.
    pub(super) async fn stage(&mut self, checkpoints: &LaneCheckpoints, number: u64) -> Option<HeadEntries> {
        self.compare_results(checkpoints).await?;

        let mut entries = vec![None; self.head.tasks.len()];
        // Also wait for the coordinator's command, which tells whether this barrier is the last. A barrier from another
        // slot can arrive before it.
        while entries.contains(&None) || checkpoints.participant.progress().barrier < number {
            self.chain.wake();
            self.follow_writers();

            let mut has_worked = false;
            for (index, entry) in entries.iter_mut().enumerate() {
                let step = if entry.is_none() { self.step(checkpoints, index, number) } else { Step::Waits };
                has_worked |= !matches!(step, Step::Waits);
                if let Step::Answered(answer) = step {
                    *entry = Some(*answer);
                }
            }

            // The rows before an answer may have been refused.
            let held_bytes = self.head.held_bytes;
            for index in 0..self.head.tasks.len() {
                self.ack_committed(index).await;
            }

            if has_worked || self.head.held_bytes < held_bytes {
                self.yield_if_due().await;
            } else if self.is_stopping() {
                return None;
            } else {
                self.head.check_slow_commits(&mut self.chain);
                self.send(FlushPolicy::All).await;
                self.block_on(std::future::pending(), u64::MAX).await;
            }
        }

        let has_backlog = self.head.has_backlog();
        if let Some(mark) = self.head.final_mark.take_if(|_| !has_backlog) {
            self.pass_watermark(mark).await;
        }

        self.head.unstaged_bytes = 0;
        self.head.requested = false;
        self.head.is_muted &= checkpoints.participant.generation().is_shadow;

        let mut entries = entries.into_iter().flatten();
        let mut saved = Vec::new();
        for index in 0..self.head.outboxes.len() {
            let entry = entries.next().unwrap_or_else(|| checkpoints.entry(self.head.parts.infos[index].task));
            saved.push(self.save_outbox(checkpoints, index, number, entry));
        }
        (!checkpoints.participant.has_failed()).then_some(HeadEntries { entries: saved, all_assigned: true })
    }

    /// Brings the differences of a rebuild up to date. Returns `None` if the slot stops first.
    async fn compare_results(&mut self, checkpoints: &LaneCheckpoints) -> Option<()> {
        let is_shadow = checkpoints.participant.generation().is_shadow;

        for index in 0..self.head.outboxes.len() {
            let slice = self.head.parts.infos[index].rebuild.as_ref().and_then(|part| part.slice);
            let until_ns = slice.map_or(u64::MAX, |slice| self.chain.now_ns() + nanos(slice));

            loop {
                let may_pause = self.chain.wake() >= until_ns;
                if self.with_outbox(index, |outbox| outbox.compare(may_pause)) != Some(true) {
                    break;
                }
                self.yield_if_due().await;
                if self.is_stopping() {
                    return None;
                }
            }

            if let Some(outbox) = self.head.outboxes[index].as_mut().filter(|_| !is_shadow) {
                outbox.end_comparison();
                outbox.rewind();
            }
        }
        Some(())
    }

    /// Takes the next step that precedes a task's answer to a barrier.
    fn step(&mut self, checkpoints: &LaneCheckpoints, index: usize, number: u64) -> Step {
        let progress = checkpoints.participant.progress();
        let is_last = (progress.barrier >= number).then_some(progress.last);
        let entry = checkpoints.entry(self.head.parts.infos[index].task);
        let attachment = &mut self.head.tasks[index].attachment;

        if attachment.is_detached {
            if is_last != Some(false) {
                return Step::Waits;
            }
            attachment.skipped = number;
            let target = attachment.target.clone();
            return Step::Answered(Box::new(TaskEntry { owed: attachment.owed.clone(), target, ..entry }));
        }

        if attachment.barrier < number {
            return self.send_barrier(index, number, is_last);
        }

        let task = &mut self.head.tasks[index];
        let Some(staged) = task.link.progress().staged.take() else { return Step::Waits };
        let target = task.link.progress().target.take();

        let owed = OwedOutput {
            checkpoint: number,
            index: entry.index,
            staged: staged.clone(),
            is_committed: false,
            is_rescaled: false,
        };
        task.attachment.owed = Vec::from_iter((staged != Section::default()).then_some(owed));
        task.attachment.target = target.as_deref().map(TargetEntry::findings);
        task.attachment.awaits_answer = false;
        Step::Answered(Box::new(TaskEntry { staged, target, ..entry }))
    }

    /// Gives a writer the barrier, or the next rows of the outbox that must precede it.
    fn send_barrier(&mut self, index: usize, number: u64, is_last: Option<bool>) -> Step {
        let task = &self.head.tasks[index];
        if self.head.awaits_writer(index) || !task.unsent.is_empty() {
            return Step::Waits;
        }

        let outbox = self.head.outboxes[index].as_ref().filter(|outbox| outbox.has_rows());
        if outbox.is_some_and(|it| it.empties_at_barrier() || is_last != Some(false)) {
            if is_last.is_none() || task.held.len() >= CHUNKS_AT_ONCE || !self.is_ready_for_rows() {
                return Step::Waits;
            }

            let max_rows = self.head.tasks[index].limits.max_rows.max(1);
            let take = |outbox: &mut Outbox| match outbox.take_queued(max_rows)? {
                Some(page) => Ok(Some(page)),
                None => outbox.take_waiting(max_rows),
            };
            match self.with_outbox(index, take) {
                Some(Some(page)) => self.send_page(index, page),
                Some(None) => {}
                None => return Step::Waits,
            }
            return Step::Worked;
        }

        let task = &mut self.head.tasks[index];
        task.writer.send_barrier(number);
        task.attachment.barrier = number;
        task.attachment.awaits_answer = true;
        Step::Worked
    }

    /// Adds a task's outbox to its entry, and hands its changes to the participant.
    fn save_outbox(&mut self, checkpoints: &LaneCheckpoints, index: usize, number: u64, entry: TaskEntry) -> TaskEntry {
        let task = self.head.parts.infos[index].task;
        let Some(outbox) = &mut self.head.outboxes[index] else { return entry };
        let replay = checkpoints.pass_followed(task, outbox.store());
        let described = outbox.entry().map(Box::new);

        if described.is_some()
            && !outbox.store().is_blank()
            && let Some(sealed) = self.with_outbox(index, |outbox| outbox.store().seal())
        {
            checkpoints.upload_runs(number, task, sealed, &self.chain.nodes[0].user_metrics);
        }
        let standing = self.head.tasks.get(index).map(|task| &task.link.standing);
        let is_independent = self.head.can_detach(index) && standing.is_some_and(Standing::is_independent);
        TaskEntry { outbox: described, replay, is_independent, ..entry }
    }
}
