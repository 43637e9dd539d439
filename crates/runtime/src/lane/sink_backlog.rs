//! Lets checkpoints go on while a sink's target is down.
//!
//! The lane then *detaches* the task's writer, which keeps repeating its call. Rows go to the task's outbox, and the lane
//! answers barriers and commits itself. Once the writer has finished its call, the lane attaches it again.
//!
//! Invariants:
//! - each checkpoint of a detached task has all output that its writer may not have committed;
//! - a generation's last checkpoint waits for the writer, so a topology at rest owes nothing;
//! - after a rescale, no task writes while another owes older rows, which could replace its newer ones.

use squall_component::checkpoint::format::{OwedOutput, TargetEntry, load_runs};
use squall_component::checkpoint::{LaneReport, Owing, Progress, STATE_FAILED};
use squall_component::health::Severity;
use squall_component::program::StartError;
use squall_component::sink::{Link, Outbox};
use squall_types::codes::SINK_BACKLOG;

use super::checkpoint::LaneCheckpoints;
use super::driver::Lane;
use super::sink::{SinkHead, SinkTask};

/// A writer is detached once its calls have failed for this long.
const FAILING_NS: u64 = 1_000_000_000;
/// It is also detached if one call takes this long.
const SILENT_NS: u64 = 10_000_000_000;
/// The interval at which the lane looks at a writer that is behind.
const FOLLOW_NS: u64 = 250_000_000;
/// The number of chunks from the outbox that a writer has at once. A barrier waits for them.
pub(super) const CHUNKS_AT_ONCE: usize = 2;

/// The relation between a task's writer and the checkpoints.
#[derive(Default)]
pub(super) struct Attachment {
    pub is_detached: bool,
    /// The latest barrier that the writer has got, and whether the lane has yet to take its answer.
    pub barrier: u64,
    pub awaits_answer: bool,
    /// The latest barrier that the lane has answered without the writer.
    pub skipped: u64,
    /// The output that the writer has until it is current.
    pub owed: Vec<OwedOutput>,
    /// Whether the task must write nothing, because another one owes output from before a rescale.
    awaits_others: bool,
    /// The task's latest findings about its target.
    pub target: Option<Box<TargetEntry>>,
    /// The time since which the writer has had work, and has finished none.
    behind_since_ns: Option<u64>,
    /// The time of the next report, while the task has a backlog.
    report_ns: Option<u64>,
}

impl Attachment {
    pub fn new(link: &Link) -> Self {
        let Some(checkpoints) = &link.checkpoints else { return Self::default() };
        let restored = checkpoints.participant.generation().tasks_of(checkpoints.info.stored_name());
        let target = restored.get(checkpoints.info.index).and_then(|task| task.target.clone());

        let awaits_others = checkpoints.may_overtake_others();
        Self { owed: checkpoints.restored_output(), awaits_others, target, ..Self::default() }
    }
}

/// The reason why a writer is behind.
#[derive(Clone, Copy)]
enum Delay {
    /// The target fails.
    Failing,
    /// The call has not returned. The sink may take `usual_ns` to begin it.
    Silent { usual_ns: u64 },
    /// The sink has stopped at a row or a fatal error. Its owner must decide how to go on.
    Stopped,
}

const fn is_due_to_detach(delay: Delay, waited_ns: u64) -> bool {
    match delay {
        Delay::Failing => waited_ns >= FAILING_NS,
        Delay::Silent { usual_ns } => waited_ns >= SILENT_NS.saturating_add(usual_ns),
        Delay::Stopped => false,
    }
}

impl SinkTask {
    /// Returns `true` if the writer is open, and has committed all output that it has staged.
    fn is_current(&self) -> bool {
        let standing = &self.link.standing;
        standing.is_ready() && (!self.transactional || standing.committed() >= self.attachment.barrier)
    }

    /// Returns `true` if the writer has work for which a checkpoint would wait.
    fn is_behind(&self, progress: &Progress) -> bool {
        if !self.link.standing.is_ready() {
            true
        } else if self.transactional {
            !self.is_current() && progress.committed >= self.attachment.barrier
        } else {
            !self.held.is_empty()
        }
    }

    fn delay(&self) -> Delay {
        if self.failed {
            Delay::Stopped
        } else if self.link.standing.is_unavailable() {
            Delay::Failing
        } else if self.link.progress().retrying {
            Delay::Stopped
        } else if self.transactional {
            Delay::Silent { usual_ns: 0 }
        } else {
            Delay::Silent { usual_ns: squall_component::clock::nanos(self.limits.max_age) }
        }
    }
}

impl SinkHead {
    pub(super) fn can_detach(&self, index: usize) -> bool {
        self.outboxes[index].as_ref().is_some_and(|outbox| outbox.limit().is_some())
    }

    /// Returns `true` if a task's writer must get no rows yet, because it may still be detached.
    pub(super) fn awaits_writer(&self, index: usize) -> bool {
        let task = &self.tasks[index];
        self.can_detach(index) && (!task.is_current() || task.attachment.awaits_others)
    }

    /// Returns `true` if a task has output that its writer has not got, or is behind with.
    pub(super) fn has_backlog(&self) -> bool {
        let has_rows = !self.tasks.is_empty() && self.outboxes.iter().flatten().any(Outbox::has_rows);
        has_rows || self.tasks.iter().any(|task| task.attachment.is_detached)
    }

    /// Returns `true` if the lane must take no rows, because an outbox is full.
    pub(super) fn is_at_limit(&self) -> bool {
        (0..self.tasks.len()).any(|index| self.is_task_at_limit(index))
    }

    fn is_task_at_limit(&self, index: usize) -> bool {
        let Some(outbox) = &self.outboxes[index] else { return false };
        // Keyed rows leave only at a barrier, which is behind the next rows.
        let can_shrink = self.tasks[index].attachment.is_detached || outbox.has_queue();
        can_shrink && outbox.limit().is_some_and(|limit| outbox.bytes() >= limit)
    }

    /// Returns the time at which an idle lane must look at its writers.
    pub(super) fn next_follow_ns(&self, now_ns: u64) -> Option<u64> {
        let is_watched = |it: &Attachment| it.behind_since_ns.is_some() || it.report_ns.is_some();
        self.tasks.iter().any(|task| is_watched(&task.attachment)).then_some(now_ns + FOLLOW_NS)
    }
}

impl Lane<SinkHead> {
    /// Creates the tasks' outboxes, with their state.
    pub(super) async fn restore_outboxes(&mut self, checkpoints: &LaneCheckpoints) -> Result<(), StartError> {
        let participant = &checkpoints.participant;
        let generation = participant.generation();
        let parts = &self.head.parts;

        for (info, place) in parts.infos.iter().zip(&mut self.head.outboxes) {
            let Some(mut outbox) = Outbox::new(info, &parts.schemas, generation, &parts.pool) else { continue };
            let saved = outbox.continue_from(generation, info);
            let saved = saved.map_err(|cause| checkpoints.restore_error(info.task, STATE_FAILED, &cause))?;

            if !generation.is_trial() && !saved.is_empty() {
                let saved = saved.iter().map(|task| &task.runs).collect();
                let downloads = parts.pool.allows_downloads().then(|| participant.downloads());
                let loaded =
                    load_runs(participant.store(), &parts.pool, saved, checkpoints.key_groups(info.task), downloads);
                let (runs, horizons) =
                    loaded.await.map_err(|error| checkpoints.restore_error(info.task, error.code(), &error))?;
                outbox.store().adopt(runs, horizons);
            }

            checkpoints.follow_old_state(info.task, outbox.store()).await?;
            *place = Some(outbox);
        }
        Ok(())
    }

    /// Detaches the writers that are behind, and attaches those that have caught up.
    pub(super) fn follow_writers(&mut self) {
        for index in 0..self.head.tasks.len() {
            if !self.head.can_detach(index) {
                continue;
            }
            let Some(progress) = self.progress() else { return };

            self.follow_others(index, &progress);
            if self.head.tasks[index].attachment.is_detached {
                self.try_attach(index);
            } else if self.must_detach(index, &progress) {
                self.detach(index, &progress);
            }

            while !self.head.awaits_writer(index)
                && let Some(held) = self.head.tasks[index].unsent.pop_front()
            {
                self.send_chunk(index, held);
            }

            self.answer_commit(index, &progress);
            self.report_backlog(index);
        }
    }

    /// Keeps a task detached until a checkpoint shows that all output from before a rescale is committed.
    fn follow_others(&mut self, index: usize, progress: &Progress) {
        let task = &mut self.head.tasks[index];
        if !task.attachment.awaits_others {
            return;
        }

        let is_ready = task.link.standing.is_ready();
        let can_wait = task.attachment.is_detached || task.link.standing.can_wait();
        let is_settled = progress.committed > 0 && progress.owing != Owing::Rescaled;
        // The last checkpoint waits for all tasks, and so does each one of a sink that cannot be detached.
        if is_settled || progress.last || is_ready && !can_wait {
            task.attachment.awaits_others = false;
            return;
        }

        // The others may be waiting for this task too.
        let owed = &mut task.attachment.owed;
        let has_paid = is_ready && owed.iter().any(OwedOutput::holds_others);
        if has_paid {
            owed.iter_mut().for_each(|output| output.is_committed = true);
        }

        let must_detach = can_wait && !task.attachment.is_detached;
        if must_detach {
            self.detach(index, progress);
        }
        if has_paid || must_detach {
            self.checkpoints.iter().for_each(|it| it.participant.report(LaneReport::Request));
        }
    }

    fn must_detach(&mut self, index: usize, progress: &Progress) -> bool {
        let now_ns = self.chain.now_ns();
        let task = &mut self.head.tasks[index];
        if !task.is_behind(progress) {
            task.attachment.behind_since_ns = None;
            return false;
        }

        let since_ns = task.committed_ns.max(*task.attachment.behind_since_ns.get_or_insert(now_ns));
        let waited_ns = now_ns.saturating_sub(since_ns);
        waited_ns >= FAILING_NS
            && !progress.last
            && task.link.standing.can_wait()
            && is_due_to_detach(task.delay(), waited_ns)
    }

    fn detach(&mut self, index: usize, progress: &Progress) {
        let task = &mut self.head.tasks[index];
        tracing::debug!(task = self.head.parts.infos[index].task.get(), "checkpoints go on without a sink");
        task.attachment.is_detached = true;
        task.detached.set(1);

        let mut copies = Vec::new();
        let unsent = std::mem::take(&mut task.unsent);
        for held in &mut task.held {
            self.head.held_bytes -= std::mem::take(&mut held.bytes);
            self.head.meter.iter().for_each(|meter| meter.released(held.metered_rows));
            held.metered_rows = 0;
            copies.extend(held.values.take().map(|values| (held.input, values)));
        }

        let checkpoint = self.chain.run.next_checkpoint.max(progress.barrier);
        for (input, values) in copies {
            self.with_outbox(index, |outbox| outbox.keep_copy(input, &values, checkpoint));
        }

        for held in unsent {
            self.head.held_bytes -= held.bytes;
            self.head.meter.iter().for_each(|meter| meter.released(held.metered_rows));
            self.keep(index, &held);
        }
    }

    fn try_attach(&mut self, index: usize) {
        let task = &mut self.head.tasks[index];
        if task.attachment.awaits_answer && task.link.progress().staged.take().is_some() {
            task.attachment.awaits_answer = false;
        }
        let is_waiting = task.attachment.awaits_answer || task.attachment.awaits_others;
        if is_waiting || !task.is_current() || !task.held.is_empty() {
            return;
        }

        tracing::debug!(task = self.head.parts.infos[index].task.get(), "a sink has caught up");
        task.attachment.is_detached = false;
        task.detached.set(0);
        task.attachment.behind_since_ns = None;
        // A barrier that it has answered late did not cover the outbox.
        if !task.transactional {
            task.attachment.barrier = 0;
        }

        self.with_outbox(index, Outbox::drop_copies);
        self.with_outbox(index, |outbox| {
            outbox.rewind();
            Ok(())
        });
        self.checkpoints.iter().for_each(|it| it.participant.report(LaneReport::Request));
    }

    /// Answers the coordinator's commit for a writer that is behind, or that has no output in the checkpoint.
    fn answer_commit(&self, index: usize, progress: &Progress) {
        let task = &self.head.tasks[index];
        let is_left_out = task.attachment.is_detached || progress.committed <= task.attachment.skipped;
        if !task.transactional || !is_left_out || progress.last {
            return;
        }

        if let Some(checkpoints) = &self.checkpoints
            && task.link.standing.take_report(progress.committed)
        {
            checkpoints.participant.report(LaneReport::Committed(self.head.parts.infos[index].task));
        }
    }

    fn report_backlog(&mut self, index: usize) {
        let now_ns = self.chain.now_ns();
        let is_at_limit = self.head.is_task_at_limit(index);
        let task = &mut self.head.tasks[index];
        let Some(outbox) = &self.head.outboxes[index] else { return };

        let is_detached = task.attachment.is_detached;
        if !is_detached && (task.attachment.report_ns.is_none() || !outbox.has_rows()) {
            if task.attachment.report_ns.take().is_some() {
                task.health.resolve(SINK_BACKLOG);
            }
            return;
        }
        if task.attachment.report_ns.is_some_and(|report_ns| now_ns < report_ns) {
            return;
        }
        task.attachment.report_ns = Some(now_ns + FAILING_NS);

        let rows = outbox.rows() + task.link.committing.get().unsigned_abs();
        let percent = outbox.bytes().saturating_mul(100) / outbox.limit().unwrap_or(1).max(1);
        let kept = format!("{rows} rows wait for the target, and take {}% of the sink's `backlog`", percent.min(100));
        let (cause, next_step) = if !is_detached {
            (format!("the sink is catching up: {kept}"), "wait")
        } else if is_at_limit {
            (format!("{kept}, so the sources wait too"), "restore the target, or raise `backlog`")
        } else {
            (format!("{kept}; the other outputs go on"), "restore the target; the sink then writes the rows")
        };
        task.health.raise_until_resolved(Severity::Amber, SINK_BACKLOG, &cause, next_step);
    }

    /// Gives the writers that have room the next rows of their queues. Returns `true` if any got some.
    pub(super) fn release_queues(&mut self) -> bool {
        let mut has_sent = false;

        for index in 0..self.head.tasks.len() {
            let task = &self.head.tasks[index];
            let has_queue = self.head.outboxes[index].as_ref().is_some_and(Outbox::has_queue);
            let is_held = task.attachment.is_detached || self.head.awaits_writer(index);
            if !has_queue || is_held || task.held.len() >= CHUNKS_AT_ONCE || !task.is_current() {
                continue;
            }

            let max_rows = task.limits.max_rows;
            if let Some(page) = self.with_outbox(index, |outbox| outbox.take_queued(max_rows)).flatten() {
                self.send_page(index, page);
                has_sent = true;
            }
            self.checkpoints.iter().for_each(|it| it.participant.mark_changed());
        }
        has_sent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_target_is_left_sooner_than_a_slow_one_and_a_stopped_sink_never() {
        assert!(!is_due_to_detach(Delay::Failing, FAILING_NS - 1));
        assert!(is_due_to_detach(Delay::Failing, FAILING_NS));
        assert!(!is_due_to_detach(Delay::Silent { usual_ns: 5 }, SILENT_NS));
        assert!(is_due_to_detach(Delay::Silent { usual_ns: 5 }, SILENT_NS + 5));
        assert!(!is_due_to_detach(Delay::Stopped, u64::MAX));
    }
}
