//! Detects flapping workers and computes their quarantine, which grows with each repeat.

use std::collections::VecDeque;
use std::time::Duration;

/// The number of flaps within [`WINDOW`] that triggers a quarantine.
const FLAP_THRESHOLD: usize = 3;
const WINDOW: Duration = Duration::from_secs(10 * 60);
/// The length of the first quarantine. Each consecutive one is twice as long.
const MIN_QUARANTINE: Duration = Duration::from_secs(60);
const MAX_QUARANTINE: Duration = Duration::from_secs(60 * 60);
/// The strike count resets after this long without a flap.
const STRIKE_RESET: Duration = Duration::from_secs(2 * 60 * 60);

/// The recent flaps of one worker. A flap is a return from death or an unexpected restart.
#[derive(Clone, Debug)]
pub(super) struct Flaps {
    strikes: u32,
    recent: VecDeque<Duration>,
    last: Duration,
}

impl Flaps {
    pub const fn new(now: Duration, strikes: u32) -> Self {
        Self { strikes, recent: VecDeque::new(), last: now }
    }

    /// Records a flap. If it triggers a quarantine, returns the duration and the number of consecutive quarantines.
    pub fn count(&mut self, now: Duration) -> Option<(Duration, u32)> {
        if now.saturating_sub(self.last) >= STRIKE_RESET {
            self.strikes = 0;
        }
        self.last = now;
        self.recent.retain(|at| now.saturating_sub(*at) < WINDOW);
        self.recent.push_back(now);
        if self.recent.len() < FLAP_THRESHOLD {
            return None;
        }
        self.recent.clear();
        self.strikes = self.strikes.saturating_add(1);
        let duration =
            MIN_QUARANTINE.saturating_mul(1_u32.checked_shl(self.strikes - 1).unwrap_or(u32::MAX)).min(MAX_QUARANTINE);
        Some((duration, self.strikes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Records `times` flaps one second apart, and returns the resulting quarantines.
    fn flap_repeatedly(flaps: &mut Flaps, from: Duration, times: u32) -> Vec<(Duration, u32)> {
        (0..times).filter_map(|number| flaps.count(from + SECOND * number)).collect()
    }

    #[test]
    fn two_flaps_cause_no_quarantine() {
        assert_eq!(flap_repeatedly(&mut Flaps::new(SECOND, 0), SECOND, 2), []);
    }

    #[test]
    fn each_quarantine_lasts_twice_as_long_up_to_an_hour() {
        let duration: Vec<_> =
            flap_repeatedly(&mut Flaps::new(SECOND, 0), SECOND, 24).into_iter().map(|(it, _)| it.as_secs()).collect();
        assert_eq!(duration, [60, 120, 240, 480, 960, 1_920, 3_600, 3_600]);
    }

    #[test]
    fn infrequent_flaps_cause_no_quarantine() {
        let mut flaps = Flaps::new(SECOND, 0);
        assert!((1..20).all(|number| flaps.count(WINDOW / 2 * number).is_none()));
    }

    #[test]
    fn strikes_survive_an_election_and_reset_after_a_calm_period() {
        let mut flaps = Flaps::new(SECOND, 3);
        assert_eq!(flap_repeatedly(&mut flaps, SECOND, 3), [(MIN_QUARANTINE * 8, 4)]);
        assert_eq!(flap_repeatedly(&mut flaps, STRIKE_RESET * 2, 3), [(MIN_QUARANTINE, 1)]);
    }

    #[test]
    fn the_strike_count_saturates() {
        assert_eq!(flap_repeatedly(&mut Flaps::new(SECOND, u32::MAX - 1), SECOND, 6), [(MAX_QUARANTINE, u32::MAX); 2]);
    }
}
