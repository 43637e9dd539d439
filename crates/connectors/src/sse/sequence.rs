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

/// The IDs of one connection.
#[derive(Default)]
pub(super) struct Sequence {
    pub numbering: Numbering,
    /// Whether a gap stops the source. It then cannot wait for later IDs to confirm one.
    stops: bool,
    last: Option<u64>,
    has_ids: bool,
    jump: Option<Gap>,
}

impl Sequence {
    pub fn new(last_id: &str, numbering: Numbering, stops: bool) -> Self {
        Self { numbering, stops, last: last_id.parse().ok(), has_ids: false, jump: None }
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
            self.jump = pair.filter(|_| !is_consecutive);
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
            let mut sequence = Sequence::new(last_id, numbering, stops);
            ids.split(' ').for_each(|id| sequence.observe(id));
            assert_eq!(sequence.take_gap().map(|gap| gap.next), expected, "{last_id} {numbering:?} {ids}");
            assert_eq!(sequence.take_gap(), None);
        }
    }
}
