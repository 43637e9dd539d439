//! Applies a [`Logic`] to the entry of one key: orders its rows and expires its deadlines.

use squall::Value;

use super::{EVENT, Entry, Fixed, Logic, Plan, Task, WALL};

impl<L: Logic> Plan<L> {
    /// Returns `true` if the end of input advances event time only up to the newest row.
    pub(super) fn stops_at_newest_row(&self) -> bool {
        let has_durations = self.time.is_some() && self.logic.longest_duration().is_some();
        has_durations || (self.silence.is_some() && !self.wall_clock)
    }

    /// Returns the time at which the entry's duration has passed, on the rows' clock.
    fn completion(&self, entry: &Entry<L::State>) -> Option<i64> {
        self.logic.completion(&entry.state, entry.last?)
    }

    /// Returns the index of the rows' clock, and the time at which the entry's duration needs a timer on it.
    fn completion_timer(&self, entry: &Entry<L::State>, task: &Task) -> Option<(usize, i64)> {
        let at = self.completion(entry)?;
        match self.time {
            Some(_) => task.end.is_none_or(|end| at < end).then_some((EVENT, at.saturating_add(1))),
            None => Some((WALL, at.max(task.completes_from))),
        }
    }

    /// Returns `true` if the entry's duration would complete before any of its timers fires.
    pub(super) fn lacks_completion_timer(&self, entry: &Entry<L::State>, task: &Task) -> bool {
        self.completion_timer(entry, task).is_some_and(|(clock, at)| entry.timers[clock].is_none_or(|set| set > at))
    }

    /// Handles the duration and the deadlines before the event time `time`, in order. Returns the last deadline.
    fn expire(&self, entry: &mut Entry<L::State>, time: i64, key: &[Value], task: &mut Task) -> Option<i64> {
        let mut last = None;
        loop {
            let deadline = if self.wall_clock { None } else { self.logic.deadline(&entry.state) };
            if let Some(at) = self.completion(entry).filter(|at| *at < time && deadline.is_none_or(|it| *at <= it)) {
                self.logic.complete(&mut entry.state, at, &mut task.step(key));
            } else if let Some(at) = deadline.filter(|at| *at < time) {
                self.logic.expire(&mut entry.state, at, &mut task.step(key));
                last = Some(at);
            } else {
                return last;
            }
        }
    }

    /// Returns the next deadline on the wall clock. A key is not forgotten while it has waiting rows, because they
    /// would create a state that has no deadline.
    pub(super) fn wall_deadline(&self, entry: &Entry<L::State>) -> Option<i64> {
        self.logic.deadline(&entry.state).filter(|_| entry.times.is_empty() || !self.logic.forgets_next(&entry.state))
    }

    /// Returns the time at which the entry's next wall-clock deadline expires.
    fn due(&self, entry: &Entry<L::State>, deadline: i64, task: &Task) -> i64 {
        if let Some(fixed) = task.fixed_at(deadline) {
            return fixed.due;
        }

        let forgets = self.logic.forgets_next(&entry.state);
        let deadline = if forgets { task.postponement.apply(deadline) } else { deadline };
        deadline.saturating_add(1).max(task.not_before)
    }

    /// Handles the duration and the deadlines that are due on the wall clock, in order.
    pub(super) fn expire_by_wall_clock(&self, entry: &mut Entry<L::State>, key: &[Value], now: i64, task: &mut Task) {
        loop {
            let deadline = self.wall_deadline(entry).filter(|at| self.due(entry, *at, task) <= now);
            let completion =
                self.completion(entry).filter(|at| self.time.is_none() && now >= task.completes_from.max(*at));

            if let Some(at) = completion.filter(|at| deadline.is_none_or(|it| *at <= it)) {
                self.logic.complete(&mut entry.state, at, &mut task.step(key));
            } else if let Some(at) = deadline {
                self.logic.expire(&mut entry.state, at, &mut task.step(key));
            } else {
                return;
            }
        }
    }

    /// Fixes the next wall-clock deadline if it is near.
    pub(super) fn fix_deadline(&self, entry: &Entry<L::State>, now: i64, task: &mut Task) {
        if let Some((deadline, fixed_for)) = self.wall_deadline(entry).zip(self.fixed_for) {
            let due = self.due(entry, deadline, task);
            if due - fixed_for <= now {
                task.fixed = Some(Fixed { deadline, due });
            }
        }
    }

    /// Drops a row that is older than its key's last processed row. Returns `true` if it did.
    fn drop_late(entry: &Entry<L::State>, row: &[Value], time: i64, task: &mut Task) -> bool {
        let is_late = entry.last.is_some_and(|last| time < last);
        if is_late {
            task.late.push((row.to_vec(), time));
        }
        is_late
    }

    /// Accepts a row if deadlines use the wall clock. `time` is the row's event time if it has one.
    pub(super) fn arrive(&self, entry: &mut Entry<L::State>, key: &[Value], row: &[Value], time: i64, task: &mut Task) {
        if self.time.is_some() && Self::drop_late(entry, row, time, task) {
            return;
        }
        if let Some(now) = task.now {
            self.expire_by_wall_clock(entry, key, now, task);
            if self.silence.is_some() {
                self.logic.heard(&mut entry.state, now, &mut task.step(key));
            }
        }
        if self.time.is_none() {
            // The wall clock can step back.
            let time = entry.last.map_or(time, |last| last.max(time));
            entry.last = Some(time);
            return self.process(&mut entry.state, key, row, time, task);
        }
        if entry.times.last().is_none_or(|last| *last <= time) {
            entry.times.push(time);
            entry.rows.extend_from_slice(row);
        } else {
            let index = entry.times.partition_point(|at| *at <= time);
            entry.times.insert(index, time);
            entry.rows.splice(index * row.len()..index * row.len(), row.iter().cloned());
        }
    }

    fn process(&self, state: &mut L::State, key: &[Value], row: &[Value], time: i64, task: &mut Task) {
        if let Err(reason) = self.logic.row(state, row, time, &mut task.step(key)) {
            task.rejected.push((row.to_vec(), reason));
        }
    }

    /// Processes the key's next row in event time, after the duration and the deadlines before it.
    fn process_next(&self, entry: &mut Entry<L::State>, key: &[Value], row: &[Value], time: i64, task: &mut Task) {
        self.expire(entry, time, key, task);
        if !self.wall_clock && self.silence.is_some() {
            self.logic.heard(&mut entry.state, time, &mut task.step(key));
        }

        self.process(&mut entry.state, key, row, time, task);
        entry.last = Some(time);
    }

    /// Processes the entry's waiting rows that are older than `until`.
    fn process_waiting(&self, entry: &mut Entry<L::State>, key: &[Value], until: i64, task: &mut Task) {
        let (due, width) = (entry.times.partition_point(|at| *at < until), self.input.len());
        if due == 0 {
            return;
        }

        let mut rows = std::mem::take(&mut entry.rows);
        for (index, row) in rows.chunks_exact(width).take(due).enumerate() {
            let time = entry.times[index];
            self.process_next(entry, key, row, time, task);
        }
        entry.times.drain(..due);
        rows.drain(..due * width);
        entry.rows = rows;
    }

    /// Processes a row from the queue of the key's group.
    pub(super) fn process_queued(
        &self,
        entry: &mut Entry<L::State>,
        key: &[Value],
        row: &[Value],
        time: i64,
        task: &mut Task,
    ) {
        if !Self::drop_late(entry, row, time, task) {
            self.process_waiting(entry, key, time + 1, task);
            self.process_next(entry, key, row, time, task);
        }
    }

    /// Processes the rows and deadlines before the watermark. A row at the watermark waits, because more can follow.
    pub(super) fn advance(&self, entry: &mut Entry<L::State>, key: &[Value], watermark: i64, task: &mut Task) {
        self.process_waiting(entry, key, watermark, task);
        if self.time.is_some() {
            let until = task.end.unwrap_or(watermark);
            let expired = self.expire(entry, until, key, task);
            // A row up to that deadline could have continued the match.
            entry.last = entry.last.max(expired.filter(|_| L::MATCHES_ROWS).map(|at| at.saturating_add(1)));
        }
    }

    /// Returns the times at which the key next needs attention.
    pub(super) fn timers(&self, entry: &Entry<L::State>, task: &Task) -> [Option<i64>; 2] {
        let row = entry.times.first().map(|at| at + 1);
        let mut timers = if self.wall_clock {
            let early = |at| self.fixed_for.filter(|_| task.fixed_at(at).is_none()).unwrap_or(0);
            [row, self.wall_deadline(entry).map(|at| self.due(entry, at, task) - early(at))]
        } else {
            let deadline = self.logic.deadline(&entry.state).filter(|at| task.end.is_none_or(|end| *at < end));
            [row.into_iter().chain(deadline.map(|at| at.saturating_add(1))).min(), None]
        };

        if let Some((clock, at)) = self.completion_timer(entry, task) {
            timers[clock] = Some(timers[clock].map_or(at, |other| other.min(at)));
        }
        timers
    }
}
