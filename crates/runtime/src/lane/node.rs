//! Runs one bolt's tasks in a lane, and restarts them after a panic.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use squall_component::api::work::{Failed, Rows, RunCounts, Work};
use squall_component::api::{
    Bolt, BoltContext, BoltContextExt as _, BoltFactory, Collector, CollectorExt as _, Failure, FailureExt as _,
    FlushSpacing, Hints, Row, take_failure,
};
use squall_component::checkpoint::Participant;
use squall_component::clock::Clock;
use squall_component::metrics::{NodeMetrics, StateMetrics, UserMetrics};
use squall_component::output::reject::Rejecter;
use squall_component::output::{AckOut, BATCH, Blocked, FlushPolicy, OnError, Outputs, RoutingTable, Run};
use squall_component::rejected::Offers;
use squall_component::task::TaskInfo;
use squall_engine::backoff::RestartPolicy;
use squall_state::{StoredError, TaskState};
use squall_types::topology::Input;
use squall_types::{ComponentId, EdgeId, Tuple};

use super::spacing::Spacing;

/// A task's bolt instance, its keyed state, and its counts for the current stretch of rows.
pub struct TaskCell {
    pub info: TaskInfo,
    pub(super) bolt: Box<dyn Bolt>,
    pub(super) state: TaskState,
    /// Created once the task uses the state store.
    pub(super) state_metrics: Option<StateMetrics>,
    restart: RestartPolicy,
    /// The earliest time of the next restart, in nanoseconds. Set while the instance is not prepared.
    restart_at: Option<u64>,
    pub(super) run: RunCounts,
    /// Whether the task has moved to another slot or lane.
    gone: bool,
}

impl TaskCell {
    /// Creates a task that is not prepared yet.
    pub fn new(info: TaskInfo, bolt: Box<dyn Bolt>, state: TaskState) -> Self {
        Self {
            info,
            bolt,
            state,
            state_metrics: None,
            restart: RestartPolicy::default(),
            restart_at: None,
            run: RunCounts::default(),
            gone: false,
        }
    }

    /// Returns the task's keyed state.
    pub fn state(&self) -> &TaskState {
        &self.state
    }

    /// Returns `true` if the task has moved away.
    pub fn is_gone(&self) -> bool {
        self.gone
    }

    /// Returns `true` if the task is prepared and has not moved away.
    pub fn is_running(&self) -> bool {
        !self.gone && self.restart_at.is_none()
    }

    /// Returns the task's keyed state mutably.
    pub fn state_mut(&mut self) -> &mut TaskState {
        &mut self.state
    }
}

/// The outcome of a stretch: the rows that a node executes between two clock readings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stretch {
    /// All rows of the stretch were executed.
    Done,
    /// The outputs are full, and must be routed first.
    Full,
    /// A task has panicked, and restarts at this time, in nanoseconds.
    Restarting(u64),
}

/// Returns `true` for a task's first failure and every thousandth, so that failures cannot flood the log.
fn should_log(failures: u64) -> bool {
    const EVERY: u64 = 1_000;
    failures == 1 || failures.is_multiple_of(EVERY)
}

/// A bolt's tasks and outputs in one lane.
pub struct Node {
    pub component: ComponentId,
    pub tasks: Vec<TaskCell>,
    pub outputs: Outputs,
    pub metrics: Arc<NodeMetrics>,
    pub user_metrics: UserMetrics,
    factory: Option<BoltFactory>,
    pub(super) index: u16,
    /// The index of the next row to execute.
    pub cursor: usize,
    /// Whether the rows of its parent belong to the rebuild of other components.
    pub is_bypassed: bool,
    /// The number of tasks that have panicked and are not running yet.
    restarting: usize,
    /// The moving average of the time per row, in nanoseconds. Zero while unknown.
    pub row_cost_ns: u64,
    /// The most rows to execute between two clock readings.
    max_stretch: usize,
    /// Whether a tick has emitted rows to chained bolts since the node last executed a row.
    pub(super) tick_emitted: bool,
    /// The task whose timers fired first in the last step.
    pub(super) timer_turn: usize,
    /// The number of flushes so far, if the bolt buffers rows. The number selects the task that gets all chained rows
    /// until the next flush.
    pub(super) flushes: Option<usize>,
    /// The requests that each task made when it was first prepared.
    pub(super) hints: Vec<Hints>,
    /// Set if the bolt [spaces its flushes](Hints::spacing).
    pub(super) spacing: Option<Spacing>,
    /// Whether the processing-time timers [wait](Hints::pauses_timers) for the topology to become active.
    pub(super) holds_timers: bool,
    /// How far the forwarded watermark lags the received one.
    pub(super) watermark_delay: Duration,
    /// Whether a pending event-time timer keeps the node from being idle.
    pub(super) emits_on_event_timers: bool,
    /// The highest time of an event-time timer that has emitted rows.
    pub(super) emitted_until: Option<squall_types::Timestamp>,
    /// The slot's part in checkpoints, if the topology takes them.
    pub(super) participant: Option<Participant>,
    /// Whether a failed call ends the generation, because checkpoints replace acks.
    pub(super) rolls_back: bool,
    /// The bolt's inputs if it has keyed state, and otherwise none.
    pub inputs: Vec<Input>,
    /// The kept rows that each task must take again. Empty unless the bolt rejects rows and the topology keeps them.
    pub(super) offers: Vec<Offers>,
}

impl Node {
    /// Creates the node at `index` in its chain. The node of a spout or an asynchronous bolt has outputs but no tasks.
    pub fn new(
        (component, index): (ComponentId, u16),
        tasks: Vec<TaskCell>,
        outputs: Outputs,
        factory: Option<BoltFactory>,
        (metrics, user_metrics): (Arc<NodeMetrics>, UserMetrics),
    ) -> Self {
        Self {
            component,
            tasks,
            outputs,
            metrics,
            user_metrics,
            factory,
            index,
            cursor: 0,
            restarting: 0,
            row_cost_ns: 0,
            max_stretch: BATCH,
            tick_emitted: false,
            timer_turn: 0,
            flushes: None,
            hints: Vec::new(),
            spacing: None,
            holds_timers: false,
            is_bypassed: false,
            watermark_delay: Duration::ZERO,
            emits_on_event_timers: false,
            emitted_until: None,
            participant: None,
            rolls_back: false,
            inputs: Vec::new(),
            offers: Vec::new(),
        }
    }

    /// Marks the bolt as blocking, so that the node runs fewer rows at a time. Such a bolt can become slow at any row,
    /// and acks are sent only between runs.
    pub fn set_blocking(&mut self) {
        self.max_stretch = 16;
    }

    /// Returns `true` if the node can tick in the middle of a batch. Its tasks must be running, and its ticks must not
    /// keep the chained bolts so busy that the batch never advances.
    pub fn can_tick_in_batch(&self) -> bool {
        self.restarting == 0 && !self.tick_emitted
    }

    /// Prepares all tasks.
    ///
    /// # Errors
    /// Returns the first task that fails, with its error.
    #[expect(clippy::result_large_err, reason = "this runs once, when the lane starts")]
    pub fn prepare(&mut self, clock: &Clock) -> Result<(), (TaskInfo, Failure)> {
        self.hints.clear();
        for task in 0..self.tasks.len() {
            let prepared = Rejecter::of_bolt(&self.tasks[task].info, &self.user_metrics)
                .map_err(Failure::from)
                .and_then(|rejecter| {
                    if rejecter.is_some() {
                        self.offers.extend(self.tasks[task].info.task_keeper().map(Offers::new));
                    }
                    self.outputs.rejects.extend(rejecter);
                    self.prepare_one(task, clock)
                });
            self.hints.push(prepared.map_err(|failure| (self.tasks[task].info.clone(), failure))?);
        }
        if let Some(TaskCell { bolt, .. }) = self.tasks.first() {
            (self.flushes, self.watermark_delay) = (bolt.buffers_rows().then_some(0), bolt.watermark_delay());
            self.emits_on_event_timers = bolt.emits_on_event_timers();
            // Without a final barrier, the slot could stop while rows wait.
            let spacing = self.hints[0].spacing.filter(|_| self.participant.is_some());
            self.spacing = spacing.map(|spacing| Spacing::new(spacing == FlushSpacing::AlsoBeforeWatermarks));
        }
        Ok(())
    }

    fn prepare_one(&mut self, task: usize, clock: &Clock) -> Result<Hints, Failure> {
        let cell = &mut self.tasks[task];
        let mut context = BoltContext::new(&cell.info, clock, &self.user_metrics, Some(&mut cell.state), None);
        let bolt = &mut cell.bolt;
        catch_unwind(AssertUnwindSafe(|| bolt.prepare(&mut context)))
            .unwrap_or_else(|panic| Err(take_failure(&*panic)))?;

        Ok(std::mem::take(context.hints()))
    }

    /// Returns the number of rows that take about 100 µs.
    pub fn stretch_rows(&self) -> usize {
        const STRETCH_NS: u64 = 100_000;
        match self.row_cost_ns {
            0 => 1,
            cost => usize::try_from(STRETCH_NS / cost).unwrap_or(BATCH).clamp(1, self.max_stretch),
        }
    }

    /// Executes at most one stretch of rows, starting at the cursor.
    pub fn run(&mut self, rows: &Rows<'_>, run: &mut Run, acks: &mut AckOut) -> Stretch {
        if let Some(until) = self.restart(&run.clock, run.began_ns) {
            return Stretch::Restarting(until);
        }
        self.tick_emitted = false;
        self.spacing.iter_mut().for_each(Spacing::receive);
        if self.cursor == 0 && !self.inputs.is_empty() {
            self.prefetch(rows);
        }
        let end = rows.rows.min(self.cursor + self.stretch_rows());
        (run.node, run.has_input) = (self.index, true);
        run.more.clear();
        while self.cursor < end {
            if self.outputs.is_full() {
                return Stretch::Full;
            }
            let at = rows.places.at(self.cursor);
            let task = usize::from(at.task);
            let (done, appended) = (self.cursor, self.outputs.appended);
            let run_end;
            (run_end, run.behind) = rows.split_at_behind(done, end);
            let worked = self.work(task, rows, run_end, run);
            if let Some(behind) = run.behind.take().filter(|_| self.cursor > done && matches!(worked, Ok(None))) {
                self.outputs.inherit(behind);
            }
            let panicked = match worked {
                Ok(failed) => {
                    if let Some(failed) = failed {
                        self.failed(task, failed, rows, run, acks);
                    }
                    None
                }
                Err(panic) => {
                    let failure = take_failure(&*panic);
                    run.heads.fail(rows.places.at(self.cursor).head, Some(failure.describe().into()));
                    run.rejection = None;
                    self.outputs.withdraw(acks);
                    self.tasks[task].run.failed += 1;
                    self.cursor += 1;
                    Some(failure)
                }
            };
            let counts = &mut self.tasks[task].run;
            counts.rows += (self.cursor - done) as u64;
            // The output of a failed call has already been withdrawn.
            counts.emitted += (self.outputs.appended - appended) as u64;
            if let Some(until) = panicked.and_then(|failure| self.panicked(task, &failure, &run.clock)) {
                return Stretch::Restarting(until);
            }
        }
        Stretch::Done
    }

    /// Executes a task's consecutive rows from the cursor, until `end`, a full batch or a failed call.
    fn work(
        &mut self,
        task: usize,
        rows: &Rows<'_>,
        end: usize,
        run: &mut Run,
    ) -> Result<Option<Failed>, Box<dyn Any + Send>> {
        // With a single task, all rows are its own.
        let end = if self.tasks.len() > 1 { rows.places.run_end(self.cursor, end) } else { end };
        let TaskCell { bolt, state, run: counts, .. } = &mut self.tasks[task];
        let number = u16::try_from(task).expect("tasks fit u16");
        if state.stored.is_used() {
            state.stored.set_now(run.clock.timestamp(run.began_ns));
        }
        let collector = Collector::new(&mut self.outputs, state, run, Row::none(number));
        let mut work = Work::new(rows, (&mut self.cursor, end), collector, counts);
        catch_unwind(AssertUnwindSafe(|| {
            bolt.execute_rows(&mut work);
            work.into_failed()
        }))
    }

    /// Handles a call that failed or rejected its row: withdraws its output, then fails or rejects the row.
    #[cold]
    fn failed(&mut self, task: usize, failed: Failed, rows: &Rows<'_>, run: &mut Run, acks: &mut AckOut) {
        let emitted = self.outputs.error.take().map(|error| Failure::from(*error));
        self.outputs.withdraw(acks);
        // Under checkpoints, an error causes a rollback. Reject the row instead if the policy allows that.
        let rejects = self.outputs.rejects.get(task).is_some_and(|(it, _)| it.on_error() == OnError::Reject);
        let is_rows_fault = |failure: &&Failure| !failure.source().is::<StoredError>();
        let dead_letter = failed.failure.as_ref().filter(|_| rejects && self.rolls_back);
        let dead_letter = dead_letter.filter(is_rows_fault).map(Failure::describe);
        let failure = failed.failure.or(emitted);
        if let Some(reason) = run.rejection.take().filter(|_| failure.is_none()).or(dead_letter)
            && self.reject((task, failed.head, failed.kept), (&reason, failure.is_none()), rows, run)
        {
            return;
        }
        run.heads.fail(failed.head, failure.as_ref().map(|failure| failure.describe().into()));
        match failure {
            Some(failure) => self.record_error_untimed(task, &failure, false, &run.clock),
            None => self.roll_back(task, "it failed a tuple"),
        }
    }

    /// Ends the generation after a failed call, if checkpoints replace acks. The call's state changes cannot be
    /// undone, so they must not be saved.
    #[cold]
    pub(super) fn roll_back(&self, task: usize, cause: &str) {
        if self.rolls_back {
            self.end_generation(task, cause);
        }
    }

    /// Ends the generation, if there is one, because of a task's failure.
    #[cold]
    pub(super) fn end_generation(&self, task: usize, cause: &str) {
        self.participant.iter().for_each(|it| it.fail_task(&self.component, self.outputs.task_ids[task], cause));
    }

    /// Keeps the next periodic checkpoints from being skipped.
    #[inline]
    pub(super) fn mark_changed(&self) {
        self.participant.iter().for_each(Participant::mark_changed);
    }

    /// Rejects the row before the cursor. Returns `false` if the policy is to fail it.
    ///
    /// `is_untouched` tells that the bolt has rejected the row itself, which it does before it changes state.
    fn reject(
        &mut self,
        (task, head, kept): (usize, u32, bool),
        (reason, is_untouched): (&str, bool),
        rows: &Rows<'_>,
        run: &mut Run,
    ) -> bool {
        let width = rows.schema.fields().len();
        let values = &rows.values[(self.cursor - 1) * width..][..width];
        let anchor = run.begin(head);
        let row = Row { head, anchor, ..Row::none(u16::try_from(task).expect("tasks fit u16")) };
        let TaskCell { state, run: counts, .. } = &mut self.tasks[task];
        let mut collector = Collector::new(&mut self.outputs, state, run, row);
        collector.reject_tuple(rows.schema, values, reason, is_untouched);
        let Row { sum, failed, .. } = collector.row();
        if sum != EdgeId::ZERO || !run.more.is_empty() {
            run.end(head, sum);
        }
        if !failed {
            // Correct the counts. The row loop counted the rejected row as failed, unless a token is responsible for
            // counting it.
            counts.failed -= u64::from(!kept || !anchor.root.is_some());
            counts.acked += u64::from(!kept && anchor.root.is_some());
        }
        !failed
    }

    /// Records an error, and excludes the time that this takes from the bolt's metrics, because capturing a backtrace
    /// is slow.
    fn record_error_untimed(&self, task: usize, failure: &Failure, panic: bool, clock: &Clock) {
        let in_run = self.metrics.running_since().is_some();
        self.metrics.run_ends(clock.now_ns());
        self.record_error(task, failure, panic);
        if in_run {
            self.metrics.run_begins(clock.now_ns());
        }
    }

    /// Counts and logs a task's error, and stores it as the latest one.
    pub fn record_error(&self, task: usize, failure: &Failure, panic: bool) {
        let (what, backtrace) = (failure.describe(), failure.backtrace());
        // No replay repairs a state store that has failed.
        if self.rolls_back || failure.source().is::<StoredError>() {
            self.end_generation(task, &what);
        }
        let failures = {
            let mut metrics = self.metrics.tasks();
            let errors = &mut metrics[task].errors;
            if panic {
                errors.panics += 1;
            } else {
                errors.failures += 1;
            }
            errors.last = Some(what.clone());
            errors.backtrace = backtrace;
            errors.failures
        };
        if panic || should_log(failures) {
            squall_component::public_log::call_failed(&self.component, self.outputs.task_ids[task], panic);
        }

        let (component, task) = (&self.component, self.outputs.task_ids[task].get());
        if panic {
            tracing::error!(%component, task, error = what, "a task panicked");
        } else if should_log(failures) {
            tracing::warn!(%component, task, error = what, failures, "a tuple failed");
        } else {
            tracing::debug!(%component, task, error = what, failures, "a tuple failed");
        }
    }

    /// Records a panic and restarts the task. Returns the time of the next attempt if a task must wait.
    #[cold]
    pub(super) fn panicked(&mut self, task: usize, failure: &Failure, clock: &Clock) -> Option<u64> {
        self.record_error_untimed(task, failure, true, clock);
        self.reset(task);
        let now_ns = clock.now_ns();
        let cell = &mut self.tasks[task];
        cell.restart_at = Some(now_ns + cell.restart.after_panic(now_ns));
        self.restart(clock, now_ns)
    }

    fn reset(&mut self, task: usize) {
        if let Some(factory) = &self.factory {
            // Dropping the old instance and creating the new one both run user code, which may panic.
            let made = catch_unwind(AssertUnwindSafe(|| self.tasks[task].bolt = factory()));
            if let Err(panic) = made {
                self.record_error(task, &take_failure(&*panic), true);
            }
        }
        let cell = &mut self.tasks[task];
        self.restarting += usize::from(cell.restart_at.is_none());
        cell.restart_at = Some(0);
        self.metrics.tasks()[task].restarts += 1;
    }

    /// Prepares the tasks whose restart is due. Returns the time of the next attempt if a task must still wait.
    pub fn restart(&mut self, clock: &Clock, now_ns: u64) -> Option<u64> {
        if self.restarting == 0 {
            return None;
        }
        for task in 0..self.tasks.len() {
            if self.tasks[task].restart_at.is_none_or(|at| at > now_ns) {
                continue;
            }
            let prepared = self.prepare_one(task, clock).map(drop);
            let cell = &mut self.tasks[task];
            cell.restart_at =
                prepared.is_err().then(|| now_ns + cell.restart.after_panic(now_ns).max(RestartPolicy::FIRST_NS));
            match prepared {
                Ok(()) => self.restarting -= 1,
                Err(failure) => self.record_error(task, &failure, false),
            }
        }
        self.tasks.iter().filter_map(|cell| cell.restart_at).min()
    }

    /// Restarts a task between two rows, as if it had panicked. If that fails, the next stretch retries.
    pub fn kill(&mut self, task: usize, clock: &Clock) {
        if self.tasks[task].gone {
            return;
        }
        self.reset(task);
        let _ = self.restart(clock, clock.now_ns());
    }

    /// Routes the rows of the streams without chained bolts, or of all streams if `chained_too` is set.
    pub fn route(&mut self, now_ns: u64, acks: &mut AckOut, chained_too: bool) {
        if self.outputs.appended > 0 {
            self.mark_changed();
        }

        let tasks = &mut self.tasks;
        if tasks.is_empty() {
            // A spout's or an asynchronous bolt's tasks are not cells of this node.
            let mut metrics = self.metrics.tasks();
            let count = |task: u16, copies| metrics[usize::from(task)].transferred += copies;
            self.outputs.route(now_ns, acks, chained_too, count);
        } else {
            let count = |task: u16, copies| tasks[usize::from(task)].run.transferred += copies;
            self.outputs.route(now_ns, acks, chained_too, count);
        }
        if self.outputs.has_misrouted() {
            self.keep_misrouted();
        }
    }

    /// Applies a new routing table to the outputs.
    #[cold]
    pub fn reroute(&mut self, routing: &RoutingTable, now_ns: u64, acks: &mut AckOut) {
        // Only a lane with a single task leaves rows to be routed here, so all copies count for task 0.
        let mut transferred = 0;
        self.outputs.reroute(routing, now_ns, acks, |_, copies| transferred += copies);
        if transferred > 0 {
            self.metrics.tasks()[0].transferred += transferred;
        }
        if self.outputs.has_misrouted() {
            self.keep_misrouted();
        }
    }

    /// Records the errors of rows that a grouping has failed.
    #[cold]
    fn keep_misrouted(&mut self) {
        let streams = self.outputs.streams.iter_mut();
        let misrouted: Vec<_> = streams.flat_map(|stream| std::mem::take(&mut stream.misrouted)).collect();
        for (task, error) in misrouted {
            self.record_error(usize::from(task), &Failure::from(error), false);
        }
    }

    /// Records the metrics of a stretch that took `spent_ns`. The rows' batch was sent at `sent_ns`.
    pub fn record(&mut self, spent_ns: u64, sent_ns: Option<u64>, now_ns: u64) {
        let rows: u64 = self.tasks.iter().map(|cell| cell.run.rows).sum();
        let per_row = spent_ns / rows.max(1);
        if rows > 0 {
            self.row_cost_ns = average(self.row_cost_ns, per_row.max(1));
        }
        let mut metrics = self.metrics.tasks();
        for (cell, task) in self.tasks.iter_mut().zip(metrics.iter_mut()) {
            let run = std::mem::take(&mut cell.run);
            task.emitted += run.emitted;
            task.transferred += run.transferred;
            if run.rows == 0 {
                continue;
            }
            task.executed += run.rows;
            task.acked += run.acked;
            task.failed += run.failed;
            task.busy_ns += per_row * run.rows;
            task.execute.record(per_row, run.rows);
            if let Some(sent) = sent_ns {
                task.process.record(now_ns.saturating_sub(sent), run.rows);
            }
        }
    }

    /// Calls `cleanup` on all tasks that have not moved away.
    pub fn cleanup(&mut self) {
        for task in (0..self.tasks.len()).filter(|task| !self.tasks[*task].gone).collect::<Vec<_>>() {
            let bolt = &mut *self.tasks[task].bolt;
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| bolt.cleanup())) {
                self.record_error(task, &take_failure(&*panic), true);
            }
        }
    }
}

/// A placeholder for the bolt of a task that has moved away.
struct MovedBolt;

impl Bolt for MovedBolt {
    fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result<(), Failure> {
        Err(Failure::from("the task runs elsewhere"))
    }
}

impl Node {
    /// Cleans up a task that has moved away. The tuples that it still holds fail.
    pub fn release(&mut self, task: usize) {
        let ended = catch_unwind(AssertUnwindSafe(|| self.tasks[task].bolt.cleanup()));
        let cell = &mut self.tasks[task];
        self.restarting -= usize::from(cell.restart_at.take().is_some());
        cell.gone = true;
        cell.state.clear();
        let bolt = std::mem::replace(&mut cell.bolt, Box::new(MovedBolt));
        // Dropping the bolt also runs user code.
        let dropped = catch_unwind(AssertUnwindSafe(|| drop(bolt)));
        for panic in [ended.err(), dropped.err()].into_iter().flatten() {
            self.record_error(task, &take_failure(&*panic), true);
        }
    }

    /// Selects the task for the next chained rows, round-robin among the tasks that have not moved away.
    pub fn in_turn(&self, turn: usize) -> usize {
        let (count, turn) = (self.tasks.len(), self.flushes.unwrap_or(turn));
        (0..count).map(|further| (turn + further) % count).find(|task| !self.tasks[*task].gone).unwrap_or(0)
    }
}

/// Updates a moving average whose half-life is about six values.
fn average(old: u64, new: u64) -> u64 {
    if old == 0 { new } else { (old * 7 + new) / 8 }
}

impl Node {
    /// Sends the batches that `policy` selects. Returns a receiver that had no room, if there is one.
    pub fn flush(&mut self, now_ns: u64, policy: FlushPolicy) -> Option<Blocked> {
        let mut transferred = 0;
        let blocked = self.outputs.flush(now_ns, policy, |_, copies| transferred += copies);
        if transferred > 0 {
            // Only a lane with a single task leaves rows to be routed at the flush, so all copies count for task 0.
            self.metrics.tasks()[0].transferred += transferred;
        }
        blocked
    }
}
