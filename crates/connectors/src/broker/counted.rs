//! The messages that a task has counted, and that the broker may deliver again.
//!
//! A task acknowledges a message only after its checkpoint has committed, so a crash in between makes the broker repeat
//! it. Each position therefore lists the IDs before it, until the broker confirms that it has their acknowledgements.
//!
//! Only a delivery that the broker marks as a repeat may be skipped, because the IDs of a new stream can start again.

use std::fmt::{self, Write as _};

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The ID of a message. Later messages of a stream have higher ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MessageId(pub u128);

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
        let index = self.0.partition_point(|span| span.last < id);
        self.0.get(index).is_some_and(|span| span.contains(id))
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

    /// Removes the IDs below `end`.
    pub(super) fn remove_before(&mut self, end: MessageId) {
        let removed = self.0.partition_point(|span| span.last < end);
        self.0.drain(..removed);

        if let Some(span) = self.0.first_mut() {
            span.first = span.first.max(end);
        }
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

/// The counted messages of one consumer or group. Positions store this type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Counted {
    /// See [`Session::id_scope`](super::Session::id_scope).
    pub scope: String,
    pub ids: IdSet,
}

impl Counted {
    pub(super) fn new(scope: String) -> Self {
        Self { scope, ids: IdSet::default() }
    }

    /// Adds the messages that another task has counted, unless they are from another stream.
    pub(super) fn inherit(&mut self, other: &Self) {
        if other.scope != self.scope {
            return;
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
        let mut counted = Counted::new("a".to_owned());
        for (scope, ids) in [("a", "1-2"), ("b", "3-4"), ("a", "7-8")] {
            counted.inherit(&Counted { scope: scope.to_owned(), ids: IdSet::parse(ids).unwrap() });
        }
        assert_eq!(counted.ids.to_string(), "1-2 7-8");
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
