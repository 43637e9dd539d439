//! Models a topology, as clients see it, as a register with a revision.

use super::search::Model;

/// A request about a topology.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Creates the topology.
    Submit {
        /// The slot limit. It is unique to each submit and write, so a read shows which of them it saw.
        slots: u32,
    },
    /// Changes the slot limit.
    Write {
        /// The new slot limit.
        slots: u32,
        /// If set, the write is refused unless this is the topology's current revision.
        expected: Option<u64>,
    },
    /// Activates or deactivates the spouts.
    Activate(bool),
    /// Reads the topology.
    Get,
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Answer {
    /// The change was applied.
    Applied {
        /// The position of the change in the log.
        revision: u64,
    },
    /// The result of a read.
    Found(Seen),
    /// There is no such topology.
    Missing,
    /// The topology already exists.
    Taken,
    /// The topology's revision is not the expected one.
    Conflict,
}

/// A topology as a reader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Seen {
    /// The revision of the last change.
    pub revision: u64,
    /// Whether its spouts emit.
    pub active: bool,
    /// The slot limit.
    pub slots: u32,
}

/// The model of one topology.
pub enum Register {}

/// The model's state for a topology that exists.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Held {
    active: bool,
    slots: u32,
    changed: Changed,
}

/// The revision of the last change, as far as clients know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Changed {
    At(u64),
    /// No client saw the revision, but it is greater than this.
    After(u64),
}

impl Changed {
    const fn floor(self) -> u64 {
        match self {
            Self::At(revision) | Self::After(revision) => revision,
        }
    }

    const fn may_be(self, revision: u64) -> bool {
        match self {
            Self::At(known) => known == revision,
            Self::After(floor) => floor < revision,
        }
    }

    const fn may_differ_from(self, revision: u64) -> bool {
        !matches!(self, Self::At(known) if known == revision)
    }

    /// Returns the revision after another change, or `None` if `answer` is impossible for such a change.
    fn next(self, answer: Option<&Answer>) -> Option<Self> {
        match answer {
            Some(Answer::Applied { revision }) if *revision > self.floor() => Some(Self::At(*revision)),
            Some(_) => None,
            None => Some(Self::After(self.floor())),
        }
    }
}

impl Model for Register {
    type State = Option<Held>;

    fn step(state: &Option<Held>, request: &Request, answer: Option<&Answer>) -> Option<Option<Held>> {
        let unchanged = Some(state.clone());
        match (state, request, answer) {
            (_, Request::Get, None) => unchanged,
            (None, Request::Submit { slots }, _) => {
                let changed = Changed::After(0).next(answer)?;
                Some(Some(Held { active: true, slots: *slots, changed }))
            }
            (None, _, Some(Answer::Missing) | None) => unchanged,
            (None, ..) => None,
            (Some(_), Request::Submit { .. }, Some(Answer::Taken) | None) => unchanged,
            (Some(_), Request::Submit { .. }, _) => None,
            (Some(held), Request::Get, Some(Answer::Found(seen))) => held.read(seen).map(Some),
            (Some(_), Request::Get, Some(_)) => None,
            (Some(held), Request::Activate(active), _) => {
                let changed = held.changed.next(answer)?;
                // A request that changes nothing has a log entry, but leaves the topology's revision unchanged.
                let changed = if held.active == *active { held.changed } else { changed };
                Some(Some(Held { active: *active, changed, ..held.clone() }))
            }
            (Some(held), Request::Write { slots, expected }, _) => held.write(*slots, *expected, answer).map(Some),
        }
    }
}

impl Held {
    /// Applies a read, which reveals the exact revision.
    fn read(&self, seen: &Seen) -> Option<Self> {
        let same = self.active == seen.active && self.slots == seen.slots && self.changed.may_be(seen.revision);
        same.then(|| Self { changed: Changed::At(seen.revision), ..self.clone() })
    }

    fn write(&self, slots: u32, expected: Option<u64>, answer: Option<&Answer>) -> Option<Self> {
        match (expected, answer) {
            (Some(expected), Some(Answer::Conflict)) => self.changed.may_differ_from(expected).then(|| self.clone()),
            (Some(expected), Some(_)) if !self.changed.may_be(expected) => None,
            // An unanswered write whose expected revision cannot match must have been refused.
            (Some(expected), None) if !self.changed.may_be(expected) => Some(self.clone()),
            _ => Some(Self { slots, changed: self.changed.next(answer)?, ..self.clone() }),
        }
    }
}
