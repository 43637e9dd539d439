//! Finds the entries that were removed from a stream before its group read them.
//!
//! Redis skips them without notice. A trim removes the oldest entries, so it has spared the unread ones if the last
//! delivered entry still exists. Otherwise only a count can show that: the stream must not have removed more entries
//! than the group has passed. Without a count, the source reports a loss of unknown size.
//!
//! Redis's own count, `entries-read`, is nil for a group that starts in the middle of a stream and before a deleted
//! entry, and falls behind after a trim, a restart or a failover. The source therefore keeps a count of its own.

use serde::{Deserialize, Serialize};

use super::head::Head;
use crate::broker::MessageId;

/// The ID of an entry: milliseconds and a sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct EntryId(u64, u64);

impl EntryId {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (millis, sequence) = text.split_once('-')?;
        Some(Self(millis.parse().ok()?, sequence.parse().ok()?))
    }

    /// Returns the highest ID of a millisecond.
    pub(super) fn last_of(millis: u64) -> Self {
        Self(millis, u64::MAX)
    }

    /// Returns `true` if the ID is a time between the years 2001 and 2286. Producers may choose IDs such as counters.
    pub(super) fn is_time(self) -> bool {
        (10_u64.pow(12)..10_u64.pow(13)).contains(&self.0)
    }
}

impl From<EntryId> for MessageId {
    fn from(id: EntryId) -> Self {
        Self(u128::from(id.0) << 64 | u128::from(id.1))
    }
}

impl From<MessageId> for EntryId {
    fn from(id: MessageId) -> Self {
        Self((id.0 >> 64) as u64, id.0 as u64)
    }
}

impl std::fmt::Display for EntryId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}

/// The state of a stream. The default is that of a stream that does not exist.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stream {
    /// The number of entries that were ever added.
    pub added: u64,
    pub length: u64,
    /// The IDs of the first and the last entry, unless the stream is empty.
    pub entries: Option<(EntryId, EntryId)>,
    /// The highest ID that was ever added.
    pub generated: EntryId,
    /// The highest ID that `XDEL` has removed. A trim does not change it.
    pub deleted: EntryId,
}

impl Stream {
    pub(super) fn removed(&self) -> u64 {
        self.added.saturating_sub(self.length)
    }

    pub(super) fn starts_after(&self, id: EntryId) -> bool {
        self.entries.is_none_or(|(first, _)| first > id)
    }

    /// Returns `true` if the stream holds an entry after `id`.
    pub(super) fn continues_after(&self, id: EntryId) -> bool {
        self.entries.is_some_and(|(_, last)| last > id)
    }

    /// Returns the number of entries that a group at `id` will never read, if `id` is at either end of the stream.
    pub(super) fn passed_at(&self, id: EntryId) -> Option<u64> {
        if !self.continues_after(id) {
            return Some(self.added);
        }
        self.starts_after(id).then(|| self.removed())
    }

    fn removals(&self) -> Removals {
        Removals { count: self.removed(), first: self.entries.map(|(first, _)| first), deleted: self.deleted }
    }
}

/// The state of a consumer group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Group {
    pub delivered: EntryId,
    /// Redis's count of the entries up to `delivered`.
    pub read: Option<u64>,
    /// The number of entries that are not acknowledged.
    pub pending: u64,
}

/// The state of a group, and that of its stream a moment later.
///
/// In this order, a command of another client between the two can cause a needless report, but cannot hide a loss.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    pub group: Group,
    pub stream: Stream,
}

/// The traces of the entries that a stream has removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Removals {
    count: u64,
    first: Option<EntryId>,
    deleted: EntryId,
}

/// The progress of a group at an observation. Positions and marks store this type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    added: u64,
    pub delivered: EntryId,
    read: Option<u64>,
    /// The number of entries that are read or known to be lost.
    passed: Option<u64>,
    /// Releases before 0.5 did not store it.
    #[serde(default)]
    removals: Option<Removals>,
    /// Whether `passed` includes a loss that lies after `delivered`.
    #[serde(default)]
    has_gap: bool,
}

impl Progress {
    /// Returns `true` if a loss has been found that the group has not passed.
    pub(super) fn has_gap(self) -> bool {
        self.has_gap
    }

    /// Returns `true` if the stream had removed any entry, read or not.
    pub(super) fn has_removals(self) -> bool {
        self.removals.is_some_and(|removals| removals.count > 0)
    }

    /// Returns the progress after a read of `count` entries that ends with `last`.
    pub(super) fn after_read(self, count: u64, last: EntryId, after: &Observation) -> Self {
        let read = after.group.read.filter(|_| after.group.delivered == last);
        let passed = if last == after.stream.generated {
            Some(after.stream.added)
        } else {
            self.passed.map(|passed| passed + count).or(read)
        };
        Self { delivered: last, read, passed, has_gap: false, ..self }
    }
}

/// The group as a task last saw it.
#[derive(Serialize, Deserialize)]
pub(super) struct Cursor {
    /// The database, the stream and the group.
    pub name: (u16, String, String),
    /// `None` if the group has been created since.
    pub progress: Option<Progress>,
    /// The last entry that the group is known to have delivered.
    pub newest: EntryId,
}

/// A change of the stream that has taken unread entries with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// This many were removed, together with all entries that were read.
    Trimmed(u64),
    /// At least one was removed with `XDEL`.
    Deleted,
    /// Entries were removed, and nothing shows that the group had read them.
    Unknown,
    Replaced,
    /// The server has returned to an earlier state of both the stream and the group.
    RolledBack,
}

impl Observation {
    /// Returns the progress of the group, and any loss since it had the progress `before`.
    pub(super) fn compare(&self, before: Option<Progress>, head: &Head) -> (Progress, Option<Loss>) {
        let Self { group, stream } = self;
        let is_replaced = before.is_some_and(|before| self.is_replacement(before));

        // An earlier count says nothing about another stream, or about a group that was moved back.
        let before = before.filter(|before| !is_replaced && before.delivered <= group.delivered);
        let mut passed = self.passed(before);
        let loss = if is_replaced { Some(Loss::Replaced) } else { self.loss_ahead(before, passed, head) };
        if loss == Some(Loss::Deleted) {
            passed = passed.map(|passed| passed + 1);
        }

        let had_gap = before.is_some_and(|before| before.has_gap && before.delivered == group.delivered);
        let progress = Progress {
            added: stream.added,
            delivered: group.delivered,
            read: group.read,
            passed: stream.passed_at(group.delivered).or(passed),
            removals: Some(stream.removals()),
            has_gap: had_gap || loss.is_some(),
        };
        (progress, loss)
    }

    /// Estimates the number of entries that the group has not read. It is 0 only if there are none.
    pub(super) fn unread(&self, before: Option<Progress>) -> u64 {
        if !self.stream.continues_after(self.group.delivered) {
            return 0;
        }
        let passed = self.compare(before, &Head::default()).0.passed.unwrap_or_default();
        self.stream.added.saturating_sub(passed).min(self.stream.length).max(1)
    }

    /// Returns `true` if the group has yet to pass an entry that `XDEL` has removed.
    pub(super) fn has_deletion_ahead(&self) -> bool {
        self.stream.deleted > self.group.delivered
    }

    /// Returns `true` if a read that was sent at the progress `before` may have skipped a gap.
    pub(super) fn may_have_skipped(&self, before: Progress, head: &Head) -> bool {
        // The group has been moved back since.
        if self.group.delivered < before.delivered {
            return false;
        }

        let unmoved = Self { group: Group { delivered: before.delivered, ..self.group }, ..*self };
        unmoved.loss_ahead(Some(before), before.passed, head).is_some()
    }

    /// Returns `true` if the server has lost its latest writes since the group had the progress `before`. `checked` is
    /// the progress in the task's mark.
    ///
    /// New entries can make such a stream as long as it was. It then looks like one whose group was moved back with
    /// `XGROUP SETID`, except that this command leaves the mark ahead of the group.
    pub(super) fn has_rolled_back(&self, before: Progress, checked: Option<Progress>) -> bool {
        let delivered = self.group.delivered;
        let is_moved_by_client = checked.is_some_and(|checked| checked.delivered > delivered);
        delivered < before.delivered && !is_moved_by_client && !self.is_replacement(before)
    }

    fn is_replacement(&self, before: Progress) -> bool {
        // A stream that starts after an entry must have removed exactly the entries up to it.
        let lacks_history = self.stream.starts_after(before.delivered) && Some(self.stream.removed()) != before.passed;
        self.stream.added < before.added || self.group.delivered < before.delivered && lacks_history
    }

    /// Returns the number of entries that are read or known to be lost, if it is known.
    fn passed(&self, before: Option<Progress>) -> Option<u64> {
        let Group { delivered, read, .. } = self.group;
        let Some(before) = before else {
            // A group that was created or reset with the ID 0 starts at the oldest entry, whichever that is.
            let is_unused = delivered == EntryId::default();
            return read.or(is_unused.then(|| self.stream.removed()));
        };
        if delivered == before.delivered {
            return before.passed;
        }

        // Another task has read, or an earlier run.
        match (before.passed, before.read, read) {
            // A newer server adds a gap to its count when it passes it, so the gap would be in the sum twice.
            (Some(passed), _, Some(new)) if before.has_gap && new > passed => Some(new),
            (Some(passed), Some(old), Some(new)) if new > old => Some(passed + (new - old)),
            (_, None, read) => read,
            _ => None,
        }
    }

    /// Returns the loss that the group's next reads would skip.
    fn loss_ahead(&self, before: Option<Progress>, passed: Option<u64>, head: &Head) -> Option<Loss> {
        let Self { group, stream } = self;
        let now = stream.removals();
        if now.count == 0 || group.delivered >= stream.generated {
            return None;
        }

        let then = before.and_then(|before| before.removals);
        if then.is_some_and(|then| self.has_only_trimmed_read_entries(then, head)) {
            return None;
        }

        if stream.starts_after(group.delivered) {
            let Some(passed) = passed else { return Some(Loss::Unknown) };
            return (now.count > passed).then(|| Loss::Trimmed(now.count - passed));
        }

        if !self.has_deletion_ahead() {
            return None;
        }
        match then {
            Some(then) if now.deleted > then.deleted => Some(Loss::Deleted),
            // A deletion below the highest one shows only in the length.
            Some(then) => (now.count > then.count).then_some(Loss::Unknown),
            // A read before a deleted entry makes Redis drop its count. So a count shows that the deletion came after
            // the group's last read. Any other deletion may be older than the group.
            None => group.read.map(|_| Loss::Deleted),
        }
    }

    /// Returns `true` if `head` shows that the stream has removed nothing since `then` but delivered entries at its start.
    fn has_only_trimmed_read_entries(&self, then: Removals, head: &Head) -> bool {
        let now = self.stream.removals();
        let Some((start, end)) = then.first.zip(now.first) else { return false };

        let trimmed = head.count_delivered(start, end, self.group.delivered);
        trimmed.is_some_and(|trimmed| then.count + trimmed == now.count)
    }
}

#[cfg(test)]
mod tests {
    use super::Loss::{Deleted, Replaced, Trimmed, Unknown};
    use super::*;

    /// Observes a stream whose entries have the IDs 1 to `added`, and that still has those after `trimmed`.
    fn at(trimmed: u64, added: u64, delivered: u64, read: impl Into<Option<u64>>) -> Observation {
        let generated = EntryId(added, 0);
        let entries = (added > trimmed).then_some((EntryId(trimmed + 1, 0), generated));
        Observation {
            group: Group { delivered: EntryId(delivered, 0), read: read.into(), pending: 0 },
            stream: Stream { added, length: added - trimmed, entries, generated, deleted: EntryId::default() },
        }
    }

    /// Deletes entries from the middle of the stream.
    fn without(ids: &[u64], mut observation: Observation) -> Observation {
        observation.stream.length -= ids.len() as u64;
        observation.stream.deleted = EntryId(*ids.iter().max().unwrap(), 0);
        observation
    }

    /// Lists the entries as a task does. At most one may have been deleted.
    fn head_of(observation: &Observation) -> Head {
        let mut head = Head::default();
        let mut id = observation.stream.entries.unwrap_or_default().0;
        while head.continues_at(observation).is_some() {
            if id != observation.stream.deleted {
                head.push(id);
            }
            id.0 += 1;
        }
        head
    }

    /// Compares without a list of entries.
    fn compare(observation: Observation, before: Option<Progress>) -> (Progress, Option<Loss>) {
        observation.compare(before, &Head::default())
    }

    /// Asserts the losses that each series of observations reveals.
    fn check(cases: &[(&str, &[Observation], &[Loss])]) {
        for (name, observations, expected) in cases {
            let head = head_of(&observations[0]);
            let mut before = None;
            let mut losses = Vec::new();
            for observation in *observations {
                let (progress, loss) = observation.compare(before, &head);
                before = Some(progress);
                losses.extend(loss);
            }
            assert_eq!(losses, *expected, "{name}");
        }
    }

    #[test]
    fn a_trim_of_unread_entries_is_reported_once() {
        let gap = at(500, 6_000, 100, 100);
        let uncounted = at(500, 600, 100, None);
        check(&[
            ("with a count", &[gap, gap], &[Trimmed(400)]),
            ("without a count", &[at(0, 600, 100, None), uncounted, uncounted], &[Unknown]),
            ("without a count or a position", &[uncounted], &[Unknown]),
            ("after an unknown loss", &[uncounted, at(520, 600, 100, None)], &[Unknown, Trimmed(20)]),
            ("caught up before", &[at(0, 100, 100, None), uncounted], &[Trimmed(400)]),
            ("before the first read", &[at(0, 0, 0, None), at(500, 600, 0, None)], &[Trimmed(500)]),
            ("to nothing", &[at(600, 600, 100, 100), at(600, 610, 100, 100)], &[Trimmed(500)]),
            ("the count was dropped", &[at(0, 600, 50, 50), uncounted], &[Unknown]),
            ("the count was set back", &[at(0, 600, 50, 50), at(500, 600, 100, 16)], &[Unknown]),
            ("Redis leaves the gap out", &[gap, gap, at(570, 6_000, 550, 150)], &[Trimmed(400), Trimmed(20)]),
            ("Redis counts the gap", &[gap, gap, at(570, 6_000, 550, 550)], &[Trimmed(400), Trimmed(20)]),
        ]);
    }

    #[test]
    fn a_trim_of_entries_that_were_read_is_no_loss() {
        check(&[
            ("behind the group", &[at(0, 600, 100, None), at(99, 600, 100, None)], &[]),
            ("up to the group", &[at(0, 600, 100, 100), at(100, 600, 100, 100)], &[]),
            ("everything, with a low count", &[at(600, 600, 600, 16)], &[]),
            ("a whole new batch", &[at(0, 100, 100, None), at(100, 200, 100, None)], &[]),
            ("another task has read", &[at(0, 100, 100, 16), at(200, 300, 200, 116)], &[]),
            ("before the group was created", &[at(500, 600, 0, 500)], &[]),
            ("before another client created it", &[at(500, 600, 0, None)], &[]),
            ("the group was moved back", &[at(50, 100, 100, 100), at(50, 100, 0, None)], &[]),
        ]);
    }

    #[test]
    fn only_the_deletion_of_an_unread_entry_is_a_loss() {
        let counted = at(0, 600, 100, 100);
        let uncounted = at(0, 600, 100, None);
        let ahead = without(&[300], counted);
        let old = without(&[300], uncounted);
        check(&[
            ("read", &[counted, without(&[50], counted)], &[]),
            ("unread", &[counted, ahead, ahead], &[Deleted]),
            ("without a count", &[uncounted, old], &[Deleted]),
            ("without a position", &[ahead], &[Deleted]),
            ("older than the group", &[old, without(&[300], at(50, 600, 100, None))], &[]),
            ("below an older one", &[old, without(&[200, 300], uncounted)], &[Unknown]),
            ("below an older one, with a trim", &[old, without(&[200, 300], at(50, 600, 100, None))], &[Unknown]),
            ("an older one, and a trim up to the group", &[old, without(&[300], at(150, 600, 150, None))], &[]),
            ("an older one, and a trim past the group", &[old, without(&[300], at(151, 600, 150, None))], &[Unknown]),
            ("then a trim up to the group", &[counted, ahead, without(&[300], at(100, 600, 100, 100))], &[Deleted]),
        ]);
    }

    #[test]
    fn a_trim_of_unlisted_entries_may_hide_a_deletion() {
        let (progress, _) = compare(without(&[300], at(0, 600, 100, None)), None);

        assert_eq!(compare(without(&[300], at(50, 600, 100, None)), Some(progress)).1, Some(Unknown));
    }

    #[test]
    fn a_new_stream_is_noticed_even_if_it_is_longer() {
        let mut longer = at(0, 300, 0, None);
        longer.stream.entries = Some((EntryId(1_000, 0), EntryId(1_299, 0)));
        longer.stream.generated = EntryId(1_299, 0);
        check(&[
            ("shorter", &[at(0, 100, 100, 100), at(0, 50, 0, 0), at(0, 50, 0, 0)], &[Replaced]),
            ("longer", &[at(0, 100, 100, 100), longer, longer], &[Replaced]),
            ("without a count", &[at(0, 100, 50, None), longer], &[Replaced]),
        ]);
    }

    #[test]
    fn a_group_that_goes_back_with_its_mark_has_rolled_back() {
        let progress = |delivered| compare(at(0, 100, delivered, delivered), None).0;
        let rolled_back = |now: Observation, mark: Option<u64>| now.has_rolled_back(progress(100), mark.map(progress));

        assert!(rolled_back(at(0, 150, 40, 40), Some(40)));
        assert!(rolled_back(at(0, 150, 40, 40), None));
        assert!(!rolled_back(at(0, 150, 40, 40), Some(100)), "a client has moved the group");
        assert!(!rolled_back(at(0, 150, 100, 100), Some(40)), "the mark is only old");
        assert!(!rolled_back(at(0, 50, 40, 40), Some(40)), "the comparison reports a shorter stream");
    }

    #[test]
    fn a_task_counts_its_own_reads() {
        let (start, _) = compare(at(0, 600, 0, None), None);
        let progress = start.after_read(100, EntryId(100, 0), &at(0, 600, 100, None));

        assert_eq!(compare(at(100, 600, 100, None), Some(progress)).1, None);
        assert_eq!(compare(at(101, 600, 100, None), Some(progress)).1, Some(Trimmed(1)));
    }

    #[test]
    fn a_read_without_an_answer_may_have_skipped_a_gap() {
        let (progress, _) = compare(at(0, 600, 100, 100), None);

        assert!(at(500, 600, 550, 150).may_have_skipped(progress, &Head::default()));
        assert!(!at(100, 600, 150, 150).may_have_skipped(progress, &Head::default()));
    }

    #[test]
    fn a_count_that_a_restart_has_set_back_is_no_lag() {
        assert_eq!(at(0, 600, 600, 16).unread(None), 0);
    }

    #[test]
    fn the_progress_of_an_earlier_release_is_read() {
        let progress = serde_json::from_str(r#"{"added":100,"delivered":[100,0],"read":null,"passed":100}"#).unwrap();

        assert_eq!(compare(at(500, 600, 100, None), Some(progress)).1, Some(Trimmed(400)));
    }
}
