//! Notices a gap between two connections, if the server numbers its events consecutively.
//!
//! The protocol gives IDs no meaning, so a jump proves a loss only if other IDs are known to have no jumps.

/// The kind of IDs that a server has sent within its connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Numbering {
    #[default]
    Unknown,
    Consecutive,
    Other,
}

/// The last ID before a connection, and the first one in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Gap {
    pub last: u64,
    pub next: u64,
}

/// The evidence about event IDs that one connection passes on to the next.
#[derive(Clone, Copy, Default)]
pub(super) struct Evidence {
    numbering: Numbering,
    /// The first jump that is not known to be a gap yet.
    jump: Option<Gap>,
}

/// The IDs of one connection.
#[derive(Default)]
pub(super) struct Sequence {
    numbering: Numbering,
    /// Whether a gap stops the source. It then cannot wait for later IDs to confirm one.
    stops: bool,
    last: Option<u64>,
    has_ids: bool,
    jump: Option<Gap>,
}

impl Sequence {
    pub fn new(last_id: &str, evidence: Evidence, stops: bool) -> Self {
        // A source that stops has not passed the jump, so this connection may still deliver the missing events.
        let jump = evidence.jump.filter(|_| !stops);
        Self { numbering: evidence.numbering, stops, last: last_id.parse().ok(), has_ids: false, jump }
    }

    pub fn evidence(&self) -> Evidence {
        Evidence { numbering: self.numbering, jump: self.jump }
    }

    /// Records an ID that differs from the previous one.
    pub fn observe(&mut self, id: &str) {
        if self.is_stopped() {
            return;
        }
        let next = id.parse().ok();
        let pair = std::mem::replace(&mut self.last, next).zip(next).map(|(last, next)| Gap { last, next });
        let is_consecutive = pair.is_some_and(|pair| pair.last.checked_add(1) == Some(pair.next));
        if !std::mem::replace(&mut self.has_ids, true) {
            self.jump = self.jump.or(pair.filter(|_| !is_consecutive));
        } else if self.numbering != Numbering::Other {
            self.numbering = if is_consecutive { Numbering::Consecutive } else { Numbering::Other };
        }
    }

    /// Returns `true` if no more events of this connection may be read.
    pub fn is_stopped(&self) -> bool {
        self.stops && self.jump.is_some() && self.numbering != Numbering::Other
    }

    /// Returns the gap before this connection once, as soon as it is known to be one.
    pub fn take_gap(&mut self) -> Option<Gap> {
        let is_known = self.is_stopped() || self.numbering == Numbering::Consecutive;
        self.jump.take_if(|_| is_known)
    }
}

#[cfg(test)]
mod tests {
    use super::Numbering::{Consecutive, Other, Unknown};
    use super::*;

    #[test]
    fn a_later_connection_can_show_that_a_jump_was_a_gap() {
        let mut first = Sequence::new("4", Evidence::default(), false);
        first.observe("9");
        assert_eq!(first.take_gap(), None);

        let mut second = Sequence::new("9", first.evidence(), false);
        second.observe("10");
        second.observe("11");
        assert_eq!(second.take_gap(), Some(Gap { last: 4, next: 9 }));
    }

    #[test]
    fn a_jump_is_a_gap_only_among_consecutive_ids() {
        for (last_id, numbering, stops, ids, expected) in [
            ("4", Unknown, false, "9 10", Some(9)),
            ("4", Unknown, false, "9", None),
            ("4", Unknown, false, "9 20 21", None),
            ("4", Consecutive, false, "9", Some(9)),
            ("4", Consecutive, false, "1", Some(1)),
            ("4", Consecutive, false, "5 6", None),
            ("4", Unknown, true, "9 20", Some(9)),
            ("4", Other, true, "9 10", None),
            ("", Unknown, true, "9 10", None),
            ("a", Unknown, true, "c d", None),
        ] {
            let mut sequence = Sequence::new(last_id, Evidence { numbering, jump: None }, stops);
            ids.split(' ').for_each(|id| sequence.observe(id));
            assert_eq!(sequence.take_gap().map(|gap| gap.next), expected, "{last_id} {numbering:?} {ids}");
            assert_eq!(sequence.take_gap(), None);
        }
    }
}
