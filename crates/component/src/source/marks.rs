//! Computes a source task's watermark, and queues the marks that announce it.

use std::sync::atomic::Ordering::Relaxed;

use squall_types::{Mark, Timestamp};

use super::task::{Task, UPDATE_NS};
use super::{OnLate, Rewind, SourceEvent, SplitHandle};

impl Task {
    /// Returns `true` if rows behind the watermark are forwarded, and the watermark can therefore go back.
    pub(super) fn forwards_late_rows(&self) -> bool {
        self.settings.event_time.as_ref().is_some_and(|time| time.on_late == OnLate::Forward)
    }

    /// Returns `true` if the task's splits may wait for slower ones.
    pub(super) fn may_wait(&self) -> bool {
        self.forwards_late_rows() && self.settings.rewind != Rewind::Never && self.settings.rate.is_none()
    }

    /// Returns `true` if a row's event time is the time at which this task reads it, and the clock may close windows.
    ///
    /// A server's arrival times do not count, because a record can become visible long after it was stored.
    fn is_timed_by_own_clock(&self) -> bool {
        let Some(time) = &self.settings.event_time else { return false };
        let is_arrival = self.settings.arrival_field.as_ref() == Some(&time.field);

        is_arrival
            && time.advance_when_idle
            && self.shared.has_clock_arrivals.load(Relaxed)
            && !self.shared.has_server_arrivals.load(Relaxed)
    }

    /// Updates the event time. Returns the time to wake the task: `now_ns` if a split was resumed, or else `u64::MAX`.
    pub(super) fn update_event_time(&mut self, now_ns: u64) -> u64 {
        let mut wake_ns = u64::MAX;
        // Do not advance the watermark while splits are being assigned, because it could overtake them.
        if !self.splits.is_settled() || self.halted {
            return wake_ns;
        }
        let queued = self.reports.events.iter().filter(|(_, event)| matches!(event, SourceEvent::Batch(..)));
        let current = self.current.iter().map(|(_, end)| end.split);
        let unread = queued.map(|(split, _)| *split).chain(current).map(|split| split.0).chain(self.aligner.waiting());
        unread.for_each(|split| self.tracker.touch(split));
        if self.is_timed_by_own_clock() {
            self.tracker.follow_clock(self.clock.timestamp(now_ns));
        }

        self.tracker.update(now_ns, std::mem::take(&mut self.polled));

        self.aligner.unmarked = 0;
        // Align the splits with the source's slowest split in this slot, unless they already follow a bolt's watermark.
        if self.settings.rewind != Rewind::Never {
            let slowest = self.shared.alignment().report(self.index, self.tracker.slowest(), now_ns);
            let slowest = slowest.filter(|_| !(self.may_wait() && self.shared.consumers().is_some()));
            self.tracker.align(slowest, |split, paused| {
                self.source.pause(SplitHandle(split), paused);
                wake_ns = if paused { wake_ns } else { now_ns };
            });
        }
        wake_ns
    }

    /// Rewinds the task's watermark if it has passed this split. Returns `true` if a mark must be sent before the
    /// split's next rows.
    pub(super) fn rewind_for(&mut self, split: usize) -> bool {
        let Some(to) = self.tracker.rewind_for(split) else { return false };
        self.window.lower_watermarks(to);
        self.mark = self.mark.rewound(to);
        self.outbox.push_back(Mark::Rewind(to));
        true
    }

    /// Queues the watermark if it has changed. The watermark never passes a row that may still be emitted or replayed.
    pub(super) fn queue_marks(&mut self, now_ns: u64) {
        let mark = match self.window.watermark(self.settings.replay) {
            // A source without event time must not hold back the other inputs of its receivers.
            _ if self.settings.event_time.is_none() => Mark::Idle(None),
            Some(held) => Mark::Watermark(held),
            // Do not report the task as idle, because its final watermark follows. Other inputs could otherwise
            // overtake the results that this watermark releases.
            None if self.has_no_more_splits() => Mark::Watermark(self.tracker.watermark),
            None => self.tracker.mark(),
        };

        if std::mem::replace(&mut self.mark, mark) == mark {
            return;
        }
        self.mark_ns = now_ns + UPDATE_NS;

        let watermark = mark.watermark().unwrap_or(Timestamp::MIN);
        if self.forwards_late_rows() {
            if self.floor.replace(self.tracker.floor) != Some(self.tracker.floor) {
                self.outbox.push_back(Mark::Floor(self.tracker.floor));
            }
        } else if let Some(time) = self.settings.event_time.as_ref().filter(|_| watermark > Timestamp::MIN)
            && (self.settings.replay || self.window.is_empty())
        {
            // After a restart, a row of an idle split must not reopen a window that this watermark closes.
            for split in self.tracker.overtaken() {
                self.splits.record(split, None, watermark + time.max_delay);
                self.shared.positions.mark_changed();
            }
        }

        self.outbox.push_back(mark);
    }
}
