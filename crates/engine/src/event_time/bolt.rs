//! The event time of one bolt in a lane.

use squall_types::Timestamp;

/// A bolt's watermark, and the bounds within which it can go back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BoltClock {
    watermark: Option<Timestamp>,
    /// The floor that the senders reported last, or `None` if no sender can rewind its watermark.
    reported: Option<Timestamp>,
    floor: Option<Timestamp>,
    peak: Option<Timestamp>,
    is_idle: bool,
}

impl BoltClock {
    /// Creates a clock from saved values. Without a floor, the watermark cannot go back.
    pub fn restored(watermark: Option<Timestamp>, floor: Option<Timestamp>, peak: Option<Timestamp>) -> Self {
        let is_idle = peak == Some(Timestamp::MAX);
        let peak = peak.filter(|_| !is_idle).max(watermark);
        // The restored floor is only provisional, because the senders report their floors again before their first
        // watermarks.
        Self { watermark, reported: floor.map(|_| Timestamp::MAX), floor: floor.or(watermark), peak, is_idle }
    }

    /// Merges in the [floor](Self::floor) and [peak](Self::peak) of a task that has migrated here. Its watermark is not
    /// needed, because the senders send theirs again.
    pub fn inherit(&mut self, floor: Timestamp, peak: Option<Timestamp>) {
        let floor = self.floor().map_or(floor, |own| own.min(floor));
        (self.reported, self.floor) = (Some(floor), Some(floor));
        self.is_idle |= peak == Some(Timestamp::MAX);
        self.peak = self.peak.max(peak.filter(|peak| *peak < Timestamp::MAX));
    }

    /// Returns the watermark, if there is one yet.
    #[inline]
    pub fn watermark(&self) -> Option<Timestamp> {
        self.watermark
    }

    /// Returns the lowest time to which the watermark can go back, or `None` if no sender rewinds.
    #[inline]
    pub fn floor(&self) -> Option<Timestamp> {
        self.reported.map(|_| self.floor.unwrap_or(Timestamp::MIN))
    }

    /// Returns the highest watermark that this bolt or its receivers may have had.
    #[inline]
    pub fn peak(&self) -> Option<Timestamp> {
        if self.is_idle && self.reported.is_some() { Some(Timestamp::MAX) } else { self.peak }
    }

    /// Records the senders' floor. It takes effect with the next watermark.
    pub fn report_floor(&mut self, floor: Timestamp) {
        self.reported = Some(floor);
    }

    /// Raises the watermark. Returns `false` if it was already that high.
    pub fn raise(&mut self, to: Timestamp) -> bool {
        let rises = Some(to) > self.watermark;
        if rises {
            let floor = self.reported.filter(|_| to < Timestamp::MAX).map_or(to, |floor| floor.min(to));
            (self.watermark, self.floor) = (Some(to), self.floor.max(Some(floor)));
            self.peak = self.peak.max(Some(to));
        }
        rises
    }

    /// Lowers the watermark, but not below the floor.
    pub fn rewind(&mut self, to: Timestamp) {
        self.watermark = self.watermark.min(Some(to).max(self.floor));
    }

    /// Records whether the bolt is idle at the time `now`.
    ///
    /// While the bolt is idle, other senders can advance its receivers' watermarks up to the current time. When it
    /// becomes active again, its [peak](Self::peak) therefore rises to `now`.
    pub fn set_idle(&mut self, is_idle: bool, now: Timestamp) {
        if std::mem::replace(&mut self.is_idle, is_idle) && !is_idle && self.reported.is_some() {
            self.peak = self.peak.max(Some(now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros)
    }

    #[test]
    fn the_watermark_goes_back_as_far_as_the_floor() {
        let mut clock = BoltClock::default();
        clock.report_floor(at(10));
        clock.raise(at(50));
        let mut clock = BoltClock::restored(clock.watermark(), clock.floor(), clock.peak());
        clock.rewind(at(20));
        assert_eq!(clock.watermark(), Some(at(20)));
        clock.report_floor(at(0));
        clock.raise(at(30));
        clock.rewind(at(0));
        assert_eq!((clock.watermark(), clock.peak()), (Some(at(10)), Some(at(50))));
    }

    #[test]
    fn a_watermark_without_a_floor_and_the_end_of_input_are_final() {
        let mut clock = BoltClock::restored(Some(at(50)), None, None);
        clock.report_floor(at(0));
        clock.rewind(at(0));
        assert_eq!(clock.watermark(), Some(at(50)));
        clock.raise(Timestamp::MAX);
        clock.rewind(at(0));
        assert_eq!(clock.watermark(), Some(Timestamp::MAX));
    }

    #[test]
    fn receivers_may_have_reached_the_clock_while_the_bolt_was_idle() {
        let mut clock = BoltClock::default();
        clock.report_floor(at(0));
        clock.raise(at(10));
        clock.set_idle(true, at(100));
        let mut clock = BoltClock::restored(clock.watermark(), clock.floor(), clock.peak());
        clock.set_idle(false, at(200));
        clock.set_idle(false, at(300));
        assert_eq!(clock.peak(), Some(at(200)));
    }
}
