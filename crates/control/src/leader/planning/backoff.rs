//! Delays further migrations of a topology after one fails to prepare.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_types::Backoff;
use squall_types::cluster::TopologyName;

use crate::{Advance, EventKind};

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

#[derive(Clone, Copy, Debug)]
struct Pause {
    /// The number of consecutive pauses before this one.
    retries: u32,
    until: Duration,
    /// Whether a migration is waiting for the end of the pause.
    has_waiter: bool,
}

/// The topologies whose last migration was undone.
#[derive(Debug, Default)]
pub(super) struct MigrationBackoff(BTreeMap<TopologyName, Pause>);

impl MigrationBackoff {
    /// Starts a pause after an undone migration. A successful one, or an operator's change, resets the backoff.
    pub fn observe(&mut self, event: &EventKind, now: Duration) {
        match event {
            EventKind::TopologyMoving { name, to: Some(Advance::Undo), .. } => self.undone(name, now),
            EventKind::TopologyMoving { name, to: Some(Advance::Switch), .. }
            | EventKind::TopologySubmitted { name, .. }
            | EventKind::TopologyRebalanced { name, .. }
            | EventKind::TopologyForgotten(name) => _ = self.0.remove(name),
            // Clear all backoffs, because an operator is waiting for the drain.
            EventKind::WorkerDraining(_) => self.0.clear(),
            _ => {}
        }
    }

    fn undone(&mut self, name: &TopologyName, now: Duration) {
        let retries = self.0.get(name).map_or(0, |before| before.retries.saturating_add(1));
        self.0.insert(name.clone(), Pause { retries, until: now + BACKOFF.delay_after(retries), has_waiter: false });
    }

    /// Returns `true` if a migration must wait, and remembers that it is waiting.
    pub fn delays(&mut self, name: &TopologyName, now: Duration) -> bool {
        let Some(backoff) = self.0.get_mut(name).filter(|backoff| now < backoff.until) else { return false };
        backoff.has_waiter = true;
        true
    }

    /// Returns the time at which the first waiting migration may start.
    pub fn next_due(&self) -> Option<Duration> {
        self.0.values().filter(|backoff| backoff.has_waiter).map(|backoff| backoff.until).min()
    }

    /// Returns `true` if a waiting migration's pause has ended. Such a migration no longer counts as waiting.
    pub fn take_due(&mut self, now: Duration) -> bool {
        let mut is_due = false;
        for backoff in self.0.values_mut().filter(|backoff| backoff.until <= now) {
            is_due |= std::mem::take(&mut backoff.has_waiter);
        }
        is_due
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
    fn pauses_double_up_to_a_minute_until_the_backoff_is_reset() {
        let (mut backoff, one) = (MigrationBackoff::default(), name("one"));
        let mut now = Duration::ZERO;
        let mut pauses = Vec::new();
        for _ in 0..8 {
            backoff.undone(&one, now);
            assert!(backoff.delays(&one, now));
            let until = backoff.next_due().unwrap();
            pauses.push((until - now).as_secs());
            assert!(!backoff.delays(&one, until));
            now = until;
        }
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 60, 60]);
        backoff.observe(&EventKind::TopologyForgotten(one.clone()), now);
        backoff.undone(&one, now);
        assert!(backoff.delays(&one, now) && backoff.next_due() == Some(now + S));
    }

    #[test]
    fn only_a_delayed_migration_becomes_due_and_only_once() {
        let mut backoff = MigrationBackoff::default();
        backoff.undone(&name("one"), Duration::ZERO);
        backoff.undone(&name("two"), Duration::ZERO);
        assert_eq!(backoff.next_due(), None, "no migration is waiting");
        assert!(!backoff.take_due(2 * S));
        assert!(backoff.delays(&name("two"), S / 2) && !backoff.delays(&name("three"), S / 2));
        assert!(!backoff.take_due(S / 2) && backoff.take_due(S) && !backoff.take_due(S));
        assert_eq!(backoff.next_due(), None);
    }
}
