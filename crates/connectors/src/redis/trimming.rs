//! Finds the entries that were trimmed from a stream before its group read them.
//!
//! Redis skips them without notice. Its count of the entries that a group has read falls behind after a trim, a restart
//! or a failover, so the source keeps a count of its own, and takes only differences from Redis.

use serde::{Deserialize, Serialize};

/// The ID of an entry: milliseconds and a sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct EntryId(u64, u64);

impl EntryId {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (millis, sequence) = text.split_once('-')?;
        Some(Self(millis.parse().ok()?, sequence.parse().ok()?))
    }

    /// Returns `true` if the ID is a time between the years 2001 and 2286. Producers may choose IDs such as counters.
    pub(super) fn is_time(self) -> bool {
        (10_u64.pow(12)..10_u64.pow(13)).contains(&self.0)
    }
}

impl std::fmt::Display for EntryId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}

/// The state of a stream, and that of its group a moment later.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    /// The number of entries that were ever added.
    pub added: u64,
    pub length: u64,
    /// The IDs of the first and the last entry, unless the stream is empty.
    pub entries: Option<(EntryId, EntryId)>,
    pub delivered: EntryId,
    /// Redis's count of the entries up to `delivered`.
    pub read: Option<u64>,
    /// The number of entries that are not acknowledged.
    pub pending: u64,
}

/// The progress of a group at an observation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    added: u64,
    pub delivered: EntryId,
    read: Option<u64>,
    /// The number of entries that are read or known to be lost.
    passed: Option<u64>,
}

/// A change of the stream that has taken unread entries with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// At least this many were trimmed.
    Trimmed(u64),
    Replaced,
}

impl Observation {
    fn removed(&self) -> u64 {
        self.added.saturating_sub(self.length)
    }

    fn starts_after(&self, id: EntryId) -> bool {
        self.entries.is_none_or(|(first, _)| first > id)
    }

    fn is_caught_up(&self) -> bool {
        self.entries.is_none_or(|(_, last)| last <= self.delivered)
    }

    /// Estimates the number of entries that are read or known to be lost.
    fn passed(&self, before: Option<Progress>) -> Option<u64> {
        let Some(before) = before else { return self.read };
        match (before.passed, before.read, self.read) {
            (passed, ..) if self.delivered == before.delivered => passed.or(self.read),
            (Some(passed), Some(old), Some(new)) if new > old && self.delivered > before.delivered => {
                // A newer server adds the trimmed entries to its count, which would then be in the sum twice.
                let most = if self.starts_after(self.delivered) { self.removed() } else { self.added };
                Some(if passed + (new - old) > most { new } else { passed + (new - old) })
            }
            (_, None, read) => read,
            _ => None,
        }
    }

    /// Returns the progress of the group, and any loss since it had the progress `before`.
    pub(super) fn compare(&self, before: Option<Progress>) -> (Progress, Option<Loss>) {
        let is_replaced = before.is_some_and(|it| {
            // A stream that starts after an entry must have removed all entries up to it.
            let lacks_history = self.starts_after(it.delivered) && Some(self.removed()) < it.passed;
            self.added < it.added || self.delivered < it.delivered && lacks_history
        });
        let (mut passed, mut loss) = (self.passed(before), None);
        if is_replaced {
            (passed, loss) = (None, Some(Loss::Replaced));
        }
        if self.starts_after(self.delivered) {
            let count = passed.map_or(0, |passed| self.removed().saturating_sub(passed));
            (passed, loss) = (Some(self.removed()), loss.or((count > 0).then_some(Loss::Trimmed(count))));
        } else if self.is_caught_up() {
            passed = Some(self.added);
        }
        (Progress { added: self.added, delivered: self.delivered, read: self.read, passed }, loss)
    }

    /// Estimates the number of entries that the group has not read. It is 0 only if there are none.
    pub(super) fn unread(&self, before: Option<Progress>) -> u64 {
        if self.is_caught_up() {
            return 0;
        }
        let passed = self.compare(before).0.passed.unwrap_or_default();
        self.added.saturating_sub(passed).min(self.length).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes a stream whose entries have the IDs 1 to `added`, and that still has those after `removed`.
    fn observe(removed: u64, added: u64, delivered: u64, read: u64) -> Observation {
        let entries = (added > removed).then_some((EntryId(removed + 1, 0), EntryId(added, 0)));
        let (length, delivered) = (added - removed, EntryId(delivered, 0));
        Observation { added, length, entries, delivered, read: Some(read), pending: 0 }
    }

    fn losses(observations: &[Observation]) -> Vec<Loss> {
        let mut before = None;
        let mut step = |it: &Observation| {
            let (progress, loss) = it.compare(before);
            before = Some(progress);
            loss
        };
        observations.iter().filter_map(&mut step).collect()
    }

    #[test]
    fn each_trim_is_counted_once_whether_or_not_redis_corrects_its_count() {
        for correction in [0, 400] {
            let (first, second) = (observe(500, 600, 100, 100), observe(570, 600, 550, 150 + correction));
            let end = observe(600, 600, 600, 180 + correction);
            assert_eq!(losses(&[first, first, second, second, end]), [Loss::Trimmed(400), Loss::Trimmed(20)]);
        }
    }

    #[test]
    fn a_count_that_a_restart_has_set_back_is_no_loss_and_no_lag() {
        let (before, restarted) = (observe(0, 600, 300, 300), observe(600, 600, 600, 16));
        assert!(losses(&[before, restarted]).is_empty());
        assert_eq!(observe(0, 600, 600, 16).unread(None), 0);
    }

    #[test]
    fn a_new_stream_is_noticed_even_if_it_is_longer() {
        let entries = Some((EntryId(1_000, 0), EntryId(1_299, 0)));
        let longer = Observation { entries, read: None, ..observe(0, 300, 0, 0) };
        for new in [observe(0, 50, 0, 0), longer] {
            assert_eq!(losses(&[observe(0, 100, 100, 100), new, new]), [Loss::Replaced]);
        }
        assert!(losses(&[observe(0, 100, 100, 100), observe(0, 100, 0, 0)]).is_empty(), "an operator has rewound it");
    }
}
