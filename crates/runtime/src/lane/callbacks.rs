//! The calls that a node makes without an input row: ticks, watermarks, timers and flushes.

use std::panic::{AssertUnwindSafe, catch_unwind};

use squall_component::api::{Bolt, Collector, CollectorExt as _, Failure, Row, take_failure};
use squall_component::metrics::StateMetrics;
use squall_component::output::{AckOut, Outputs, Run};
use squall_engine::state::TimeDomain;
use squall_types::{KeyGroup, Timestamp};

use super::node::{Node, TaskCell};
use crate::control::Phase;

/// The most timers that fire before the lane sends their output and may yield its core.
const TIMERS_PER_STEP: usize = 64;

impl Node {
    /// Calls every task's `tick`.
    pub fn tick(&mut self, run: &mut Run, acks: &mut AckOut) {
        let chained_rows = |outputs: &Outputs| -> u32 {
            outputs.streams.iter().filter(|stream| !stream.chained.is_empty()).map(|stream| stream.rows).sum()
        };
        let before = chained_rows(&self.outputs);
        self.call_all(run, acks, Bolt::tick);
        if self.tasks.iter().any(|cell| cell.bolt.ticks_change_state()) {
            self.mark_changed();
        }
        self.tick_emitted = chained_rows(&self.outputs) > before;
    }

    /// Calls every task's `watermark`.
    pub fn watermark(&mut self, to: Timestamp, run: &mut Run, acks: &mut AckOut) {
        self.call_all(run, acks, |bolt, out| bolt.watermark(to, out));
    }

    /// Calls `flush` on the running tasks. Returns `true` if any emitted a row.
    ///
    /// This runs whenever the lane goes idle, so it does not read the clock for each task.
    pub fn flush_bolts(&mut self, run: &mut Run, acks: &mut AckOut) -> bool {
        if self.tasks.is_empty() {
            return false;
        }
        self.flushes = self.flushes.map(|flushes| flushes + 1);
        let (before, began_ns) = (self.outputs.appended, run.clock.now_ns());
        self.spacing.iter_mut().for_each(|spacing| spacing.flush(began_ns));
        self.metrics.run_begins(began_ns);
        for task in 0..self.tasks.len() {
            if self.tasks[task].is_running() {
                self.call(task, KeyGroup::NONE, run, acks, Bolt::flush);
                self.publish_state(task);
            }
        }
        self.end_calls(began_ns, run.clock.now_ns());
        self.outputs.appended > before
    }

    /// Ends a series of calls, and counts its time as busy. The time is divided among the tasks in proportion to their
    /// rows.
    fn end_calls(&self, began_ns: u64, now_ns: u64) {
        self.metrics.run_ends(now_ns);
        let mut metrics = self.metrics.tasks();
        let weight = |cell: &TaskCell, rows: u64| if cell.is_gone() { 0.0 } else { (rows + 1) as f64 };
        let total: f64 = self.tasks.iter().zip(metrics.iter()).map(|(cell, task)| weight(cell, task.executed)).sum();
        let per_row = now_ns.saturating_sub(began_ns) as f64 / total.max(1.0);
        for (cell, task) in self.tasks.iter().zip(metrics.iter_mut()) {
            task.busy_ns += (per_row * weight(cell, task.executed)) as u64;
        }
    }

    /// Updates the metrics of a task's stored state.
    pub(super) fn publish_state(&mut self, task: usize) {
        let TaskCell { info, state, state_metrics, .. } = &mut self.tasks[task];
        if state.stored.is_used() {
            let metrics = state_metrics.get_or_insert_with(|| StateMetrics::new(&self.user_metrics, info.task));
            metrics.publish(state.stored.stats());
        }
    }

    /// Holds or releases the timers of a bolt that asks for it. A topology that stops while it is inactive keeps them held.
    pub fn follow_phase(&mut self, phase: Phase) {
        if phase <= Phase::Active {
            self.holds_timers = phase < Phase::Active && self.hints.first().is_some_and(|hints| hints.pauses_timers);
        }
    }

    /// Returns the time of the earliest timer in a domain.
    pub fn next_timer(&mut self, domain: TimeDomain) -> Option<Timestamp> {
        if self.holds_timers && domain == TimeDomain::Processing {
            return None;
        }
        // All tasks run the same code, so one tells whether the bolt uses timers.
        if !self.tasks.iter().find(|cell| !cell.is_gone()).is_some_and(|cell| cell.state().has_timers()) {
            return None;
        }
        let next = self.tasks.iter_mut().filter_map(|cell| cell.state_mut().next_timer(domain)).min();
        for task in 0..self.tasks.len() {
            if let Some(error) = self.tasks[task].state.take_error() {
                self.record_error(task, &error.into(), false);
            }
        }
        next
    }

    /// Fires timers up to `until`, each task's in time order. Stops early after a full batch of output or
    /// [`TIMERS_PER_STEP`] timers.
    pub fn fire_timers(&mut self, domain: TimeDomain, until: Timestamp, run: &mut Run, acks: &mut AckOut) {
        let began_ns = run.clock.now_ns();
        self.metrics.run_begins(began_ns);
        self.mark_changed();
        let mut budget = TIMERS_PER_STEP;
        // Tasks take turns at going first, so that one with endless timers does not starve the others.
        self.timer_turn = (self.timer_turn + 1) % self.tasks.len().max(1);
        for task in (self.timer_turn..self.tasks.len()).chain(0..self.timer_turn) {
            while budget > 0
                && self.tasks[task].is_running()
                && let Some(timer) = self.tasks[task].state_mut().pop_timer(domain, until)
            {
                let before = self.outputs.appended;
                self.call(task, timer.group(), run, acks, |bolt, out| bolt.timer(&timer.view(), out));
                if domain == TimeDomain::Event && self.outputs.appended > before {
                    self.emitted_until = self.emitted_until.max(Some(timer.view().at()));
                }

                budget = if self.outputs.is_full() { 0 } else { budget - 1 };
            }
        }
        self.end_calls(began_ns, run.clock.now_ns());
    }

    fn call_all(
        &mut self,
        run: &mut Run,
        acks: &mut AckOut,
        call: impl Fn(&mut dyn Bolt, &mut Collector<'_>) -> Result<(), Failure>,
    ) {
        for task in 0..self.tasks.len() {
            if !self.tasks[task].is_gone() {
                let began_ns = run.clock.now_ns();
                self.metrics.run_begins(began_ns);
                self.call(task, KeyGroup::NONE, run, acks, &call);
                let now_ns = run.clock.now_ns();
                self.metrics.run_ends(now_ns);
                self.metrics.tasks()[task].busy_ns += now_ns.saturating_sub(began_ns);
            }
        }
    }

    /// Calls one task with `group` as its current key group. Discards the output if the call fails.
    fn call(
        &mut self,
        task: usize,
        group: KeyGroup,
        run: &mut Run,
        acks: &mut AckOut,
        call: impl FnOnce(&mut dyn Bolt, &mut Collector<'_>) -> Result<(), Failure>,
    ) {
        (run.node, run.has_input) = (self.index, false);
        run.more.clear();
        self.outputs.begin();
        let before = self.outputs.appended;
        let row = Row { group, ..Row::none(u16::try_from(task).expect("tasks fit u16")) };
        let TaskCell { bolt, state, .. } = &mut self.tasks[task];
        if state.stored.is_used() {
            state.stored.set_now(run.clock.timestamp(run.began_ns));
        }
        let mut collector = Collector::new(&mut self.outputs, state, run, row);
        match catch_unwind(AssertUnwindSafe(|| call(&mut **bolt, &mut collector))) {
            Ok(result) => {
                if collector.row().failed {
                    self.roll_back(task, "it failed a record outside `execute`");
                }
                let emitted = self.outputs.error.take().map(|error| Failure::from(*error));
                let Some(failure) = result.err().or(emitted) else {
                    self.tasks[task].run.emitted += (self.outputs.appended - before) as u64;
                    return;
                };
                self.outputs.withdraw(acks);
                self.record_error(task, &failure, false);
            }
            Err(panic) => {
                self.outputs.withdraw(acks);
                // If the restart is delayed, the next run completes it.
                let _ = self.panicked(task, &take_failure(&*panic), &run.clock);
            }
        }
        self.metrics.tasks()[task].errors.outside += 1;
    }
}
