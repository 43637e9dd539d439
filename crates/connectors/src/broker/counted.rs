//! The messages that a task has counted, and that the broker may deliver again.
//!
//! A task acknowledges a message only after its checkpoint has committed, so a crash in between makes the broker repeat
//! it. Each position therefore lists the IDs before it, until the broker confirms that it has their acknowledgements.
//!
//! Only a delivery that the broker marks as a repeat may be skipped, because the IDs of a new stream can start again.
//!
//! The confirmed IDs move to the [`History`], from which a rebuild finds all messages that the source has counted.

use std::fmt::{self, Write as _};

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The ID of a message. Later messages of a stream have higher ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MessageId(pub u128);

impl MessageId {
    pub(super) fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// The IDs from `first` to `last`, inclusive. It may include IDs that the source can never receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub first: MessageId,
    pub last: MessageId,
}

impl Span {
    pub(super) fn contains(self, id: MessageId) -> bool {
        (self.first..=self.last).contains(&id)
    }

    /// Returns `true` if there is an ID after this span and before `other`.
    fn is_apart_before(self, other: Self) -> bool {
        self.last.0.saturating_add(1) < other.first.0
    }
}

/// A set of IDs. Its spans are sorted, and neither overlap nor touch.
///
/// It is stored as text, such as `1-1f 2a-2a`, because every batch copies it into a position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct IdSet(Vec<Span>);

impl IdSet {
    pub(super) fn spans(&self) -> &[Span] {
        &self.0
    }

    #[cfg_attr(not(any(feature = "nats", feature = "redis")), allow(dead_code, reason = "MQTT has no message IDs"))]
    pub(super) fn contains(&self, id: MessageId) -> bool {
        self.find(id).is_some()
    }

    /// Returns the span that contains `id`.
    pub(super) fn find(&self, id: MessageId) -> Option<Span> {
        let index = self.0.partition_point(|span| span.last < id);
        self.0.get(index).copied().filter(|span| span.contains(id))
    }

    /// Returns the span from the lowest ID to the highest.
    pub(super) fn hull(&self) -> Option<Span> {
        Some(Span { first: self.0.first()?.first, last: self.0.last()?.last })
    }

    /// Adds `spans` and all IDs between any two of the set.
    fn fill(&mut self, spans: &[Span]) {
        for span in spans {
            self.insert(*span);
        }
        self.0 = Vec::from_iter(self.hull());
    }

    /// Returns the IDs that are not in `other`.
    pub(super) fn without(&self, other: &Self) -> Self {
        let mut left = Vec::new();
        for span in &self.0 {
            let mut first = Some(span.first);
            let after = &other.0[other.0.partition_point(|cut| cut.last < span.first)..];

            for cut in after.iter().take_while(|cut| cut.first <= span.last) {
                if let Some(first) = first.filter(|first| *first < cut.first) {
                    left.push(Span { first, last: MessageId(cut.first.0 - 1) });
                }
                first = (cut.last < span.last).then(|| cut.last.next());
            }
            left.extend(first.map(|first| Span { first, last: span.last }));
        }
        Self(left)
    }

    pub(super) fn insert(&mut self, mut new: Span) {
        let start = self.0.partition_point(|span| span.is_apart_before(new));
        let end = self.0.partition_point(|span| !new.is_apart_before(*span));

        if start < end {
            new.first = new.first.min(self.0[start].first);
            new.last = new.last.max(self.0[end - 1].last);
        }
        self.0.splice(start..end, [new]);
    }

    /// Removes the IDs below `end`, and returns them.
    pub(super) fn remove_before(&mut self, end: MessageId) -> Vec<Span> {
        let whole = self.0.partition_point(|span| span.last < end);
        let mut removed: Vec<_> = self.0.drain(..whole).collect();

        if let Some(span) = self.0.first_mut().filter(|span| span.first < end) {
            removed.push(Span { first: span.first, last: MessageId(end.0 - 1) });
            span.first = end;
        }
        removed
    }

    fn parse(text: &str) -> Option<Self> {
        let id = |text| u128::from_str_radix(text, 16).ok().map(MessageId);

        let mut set = Self::default();
        for span in text.split_whitespace() {
            let (first, last) = span.split_once('-')?;
            let span = Span { first: id(first)?, last: id(last)? };
            if span.last < span.first {
                return None;
            }
            set.insert(span);
        }
        Some(set)
    }
}

impl fmt::Display for IdSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, span) in self.0.iter().enumerate() {
            if index > 0 {
                f.write_char(' ')?;
            }
            write!(f, "{:x}-{:x}", span.first.0, span.last.0)?;
        }
        Ok(())
    }
}

impl Serialize for IdSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for IdSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?).ok_or_else(|| D::Error::custom("invalid message IDs"))
    }
}

/// The counted messages that the broker will not deliver again. Positions store this type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct History {
    /// One span from the first to the last of them. All messages in it are acknowledged, so some task has counted them.
    acked: IdSet,
    /// See [`Task::set_selection`](super::Task::set_selection).
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub selection: String,
    /// The number of tasks in the run.
    pub tasks: usize,
}

/// The counted messages of one consumer or group. Positions store this type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Counted {
    /// See [`Session::id_scope`](super::Session::id_scope).
    pub scope: String,
    pub ids: IdSet,
    /// `None` if the earlier messages are unknown. Releases before 0.6 did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,
}

impl Counted {
    /// Creates the list of one of `tasks` tasks that have read nothing.
    pub(super) fn new(scope: String, tasks: usize) -> Self {
        Self { scope, ids: IdSet::default(), history: Some(History { tasks, ..History::default() }) }
    }

    /// Returns `true` if it is known that no message has been counted.
    pub(super) fn is_unused(&self) -> bool {
        self.ids.0.is_empty() && self.history.as_ref().is_some_and(|history| history.acked.0.is_empty())
    }

    /// Returns the IDs of the list and of its history.
    pub(super) fn all(&self) -> IdSet {
        let mut all = self.ids.clone();
        if let Some(acked) = self.history.as_ref().and_then(|history| history.acked.hull()) {
            all.insert(acked);
        }
        all
    }

    /// Returns `true` if the broker has confirmed the acknowledgement of this message, or of a later one.
    #[cfg(feature = "redis")]
    pub(super) fn has_confirmed(&self, id: MessageId) -> bool {
        self.history.as_ref().and_then(|history| history.acked.hull()).is_some_and(|acked| id <= acked.last)
    }

    /// Moves the IDs below `end` to the history. The broker must have the acknowledgements of all messages before it.
    pub(super) fn confirm_before(&mut self, end: MessageId) {
        let confirmed = self.ids.remove_before(end);
        if let Some(history) = &mut self.history {
            history.acked.fill(&confirmed);
        }
    }

    /// Records the selection of the next messages. No replay could repeat a history with two of them.
    pub(super) fn select(&mut self, selection: &str) {
        let is_unused = self.is_unused();
        self.history.take_if(|history| !is_unused && history.selection != selection);

        if let Some(history) = &mut self.history {
            selection.clone_into(&mut history.selection);
        }
    }

    /// Adds the messages that another task has counted, unless they are from another stream.
    pub(super) fn inherit(&mut self, other: &Self) {
        if other.scope != self.scope || other.is_unused() {
            return;
        }

        match &other.history {
            Some(theirs) => {
                self.select(&theirs.selection);
                if let Some(own) = &mut self.history {
                    own.acked.fill(theirs.acked.spans());
                }
            }
            None => self.history = None,
        }

        for span in other.ids.spans() {
            self.ids.insert(*span);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_stored_form_is_stable() {
        let stored = r#"{"scope":"a.b","ids":"1-1f 2a-2a"}"#;
        let counted: Counted = serde_json::from_str(stored).unwrap();

        assert_eq!([31, 32, 42].map(|id| counted.ids.contains(MessageId(id))), [true, false, true]);
        assert_eq!(serde_json::to_string(&counted).unwrap(), stored);
        for invalid in ["1", "2-1", "1-x", "1-2-3"] {
            assert_eq!(IdSet::parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn the_ids_of_another_stream_are_not_inherited() {
        let mut counted = Counted::new("a".to_owned(), 1);
        for (scope, ids) in [("a", "1-2"), ("b", "3-4"), ("a", "7-8")] {
            counted.inherit(&Counted { scope: scope.to_owned(), ids: IdSet::parse(ids).unwrap(), history: None });
        }
        assert_eq!(counted.ids.to_string(), "1-2 7-8");
    }

    #[test]
    fn a_history_spans_the_confirmed_ids_of_one_selection() {
        let mut counted = Counted::new("a".to_owned(), 1);
        counted.select("x");
        counted.ids = IdSet::parse("2-3 6-8 b-c").unwrap();
        counted.confirm_before(MessageId(8));

        let stored = r#"{"scope":"a","ids":"8-8 b-c","history":{"acked":"2-7","selection":"x","tasks":1}}"#;
        assert_eq!(serde_json::to_string(&counted).unwrap(), stored);
        assert_eq!(counted.all().to_string(), "2-8 b-c");

        counted.select("x");
        assert!(counted.history.is_some());
        counted.select("y");
        assert!(counted.history.is_none());
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..Default::default()
        })]

        #[test]
        fn spans_behave_like_a_set(steps in prop::collection::vec((0..60_u128, 0..5_u128, 0..8_u8), 0..30)) {
            let mut set = IdSet::default();
            let mut model = BTreeSet::new();
            for (first, length, action) in steps {
                if action == 0 {
                    set.remove_before(MessageId(first));
                    model.retain(|id| *id >= first);
                } else if action == 1 {
                    set = set.without(&IdSet::parse(&format!("{first:x}-{:x} 20-22", first + length)).unwrap());
                    model.retain(|id| !(first..=first + length).contains(id) && !(0x20..=0x22).contains(id));
                } else {
                    set.insert(Span { first: MessageId(first), last: MessageId(first + length) });
                    model.extend(first..=first + length);
                }
            }

            prop_assert!((0..70).all(|id| set.contains(MessageId(id)) == model.contains(&id)));
            prop_assert!(set.spans().is_sorted_by(|one, next| one.is_apart_before(*next)));
            prop_assert_eq!(IdSet::parse(&set.to_string()), Some(set));
        }
    }
}
