//! Delays further migrations of a topology after one fails to prepare.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_types::cluster::TopologyName;

/// The pause after the first; it doubles with each.
const FIRST: Duration = Duration::from_secs(1);
/// The longest pause.
const LONGEST: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
struct Backoff {
    pause: Duration,
    until: Duration,
    /// A move was put off for it.
    held: bool,
}

/// The topologies whose last move was undone. Times are this leader's.
#[derive(Debug, Default)]
pub(super) struct MigrationBackoff(BTreeMap<TopologyName, Backoff>);

impl MigrationBackoff {
    /// A move was undone while it was being prepared.
    pub(super) fn undone(&mut self, name: &TopologyName, now: Duration) {
        let pause = self.0.get(name).map_or(FIRST, |before| (2 * before.pause).min(LONGEST));
        self.0.insert(name.clone(), Backoff { pause, until: now + pause, held: false });
    }

    /// What stood in its way may be gone: it was switched to, or somebody has changed what is wanted.
    pub(super) fn forget(&mut self, name: &TopologyName) {
        self.0.remove(name);
    }

    /// The same, of all.
    pub(super) fn forget_all(&mut self) {
        self.0.clear();
    }

    /// Puts a move off, if it is too early for one. Says so.
    pub(super) fn holds(&mut self, name: &TopologyName, now: Duration) -> bool {
        let Some(setback) = self.0.get_mut(name).filter(|setback| now < setback.until) else { return false };
        setback.held = true;
        true
    }

    /// When a move that was put off may be tried again.
    pub(super) fn next(&self) -> Option<Duration> {
        self.0.values().filter(|setback| setback.held).map(|setback| setback.until).min()
    }

    /// Whether a move that was put off may be tried again now. It says so once.
    pub(super) fn are_due(&mut self, now: Duration) -> bool {
        let mut due = false;
        for setback in self.0.values_mut().filter(|setback| setback.until <= now) {
            due |= std::mem::take(&mut setback.held);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    fn name(text: &str) -> TopologyName {
        text.parse().unwrap()
    }

    #[test]
    fn pauses_double_up_to_a_minute_and_begin_again_once_a_move_is_switched_to() {
        let (mut backoff, one) = (MigrationBackoff::default(), name("one"));
        let mut now = Duration::ZERO;
        let mut pauses = Vec::new();
        for _ in 0..8 {
            backoff.undone(&one, now);
            assert!(backoff.holds(&one, now));
            let until = backoff.next().unwrap();
            pauses.push((until - now).as_secs());
            assert!(!backoff.holds(&one, until));
            now = until;
        }
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 60, 60]);
        backoff.forget(&one);
        backoff.undone(&one, now);
        assert!(backoff.holds(&one, now) && backoff.next() == Some(now + S));
    }

    #[test]
    fn only_a_move_that_was_put_off_is_due_and_only_once() {
        let mut backoff = MigrationBackoff::default();
        backoff.undone(&name("one"), Duration::ZERO);
        backoff.undone(&name("two"), Duration::ZERO);
        assert_eq!(backoff.next(), None, "nothing waits for it");
        assert!(!backoff.are_due(2 * S));
        assert!(backoff.holds(&name("two"), S / 2) && !backoff.holds(&name("three"), S / 2));
        assert!(!backoff.are_due(S / 2) && backoff.are_due(S) && !backoff.are_due(S));
        assert_eq!(backoff.next(), None);
    }
}
