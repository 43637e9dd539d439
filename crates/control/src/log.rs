//! A bounded log of recent events, which lets a watch resume on any master.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use squall_types::cluster::Revision;
use squall_types::{Code, Retry, codes};

use crate::{Event, EventKind};

/// The maximum number of retained events.
pub const MAX_RETAINED_EVENTS: usize = 8_192;

/// The error returned when some of the requested events are no longer retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("some events since revision {from} have been discarded; the oldest available revision is {oldest} (COMPACTED)")]
pub struct Compacted {
    /// The first requested revision.
    pub from: Revision,
    /// The oldest revision from which all events are retained.
    pub oldest: Revision,
}

impl Compacted {
    /// Returns the error code.
    pub const fn code(&self) -> Code {
        codes::EVENTS_COMPACTED
    }

    /// Returns advice on how to resolve the error.
    pub const fn next_step(&self) -> &'static str {
        "read the current state, then watch from its revision"
    }

    /// Returns [`Retry::No`], because the events are gone permanently.
    pub const fn retry(&self) -> Retry {
        Retry::No
    }
}

/// The most recent events. The events of one revision are retained or dropped together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EventLog {
    /// The newest revision whose events were dropped.
    dropped: Revision,
    events: VecDeque<Event>,
}

impl EventLog {
    /// Adds the events of one revision.
    pub(crate) fn add(&mut self, events: &[Event]) {
        self.events.extend(events.iter().cloned());
        while self.events.len() > MAX_RETAINED_EVENTS
            && let Some(oldest) = self.events.pop_front()
        {
            self.dropped = oldest.revision;
            while self.events.front().is_some_and(|event| event.revision == self.dropped) {
                self.events.pop_front();
            }
        }
    }

    /// Returns the oldest revision from which all events are retained.
    pub(crate) fn oldest(&self) -> Revision {
        self.dropped.next()
    }

    /// Returns an epoch's first revision if `from` lies between that revision and the last known event of the previous
    /// epoch. Revisions in that gap belong to a history that was lost in a recovery.
    fn epoch_after_gap(&self, start: usize, from: Revision) -> Option<Revision> {
        let began = self.events.get(start)?.revision;
        let before = start.checked_sub(1).and_then(|last| self.events.get(last)).map_or(self.dropped, |it| it.revision);
        // An epoch's first revision sets the membership, and its second emits `EpochBegun`.
        let second = self.events.range(start..).find(|event| event.revision != began)?;
        let begins = second.revision == began.next() && matches!(second.what, EventKind::EpochBegun { .. });
        (begins && from > before.next() && from < began).then_some(began)
    }

    /// Returns the events at or after `from`, oldest first.
    pub(crate) fn since(&self, from: Revision) -> Result<impl Iterator<Item = &Event>, Compacted> {
        if from <= self.dropped && self.dropped > Revision::ZERO {
            return Err(Compacted { from, oldest: self.oldest() });
        }
        let start = self.events.partition_point(|event| event.revision < from);
        if let Some(oldest) = self.epoch_after_gap(start, from) {
            return Err(Compacted { from, oldest });
        }
        Ok(self.events.range(start..))
    }
}
