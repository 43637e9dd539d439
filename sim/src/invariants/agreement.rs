//! Checks that all masters have the same state and events at each revision.

use std::collections::BTreeMap;

use squall_control::Event;

use super::{StateChanges, Violation};

#[derive(Debug, Default)]
pub struct Agreement {
    digests: BTreeMap<u64, (u64, usize)>,
    /// The events of each revision up to `known`, with the master on which they were first seen. Revisions without
    /// events are omitted.
    events: BTreeMap<u64, (Vec<Event>, usize)>,
    known: u64,
}

impl Agreement {
    /// Checks one master's new state.
    pub fn see(&mut self, master: usize, fresh: &StateChanges) -> Result<(), Violation> {
        if let Some(digest) = fresh.digest {
            let revision = fresh.revision;
            let (other, first) = *self.digests.entry(revision).or_insert((digest, master));
            if digest != other {
                return Err(format!(
                    "masters {first} and {master} have applied {revision} and differ: {other:016x}, {digest:016x}"
                ));
            }
        }
        let known = self.known;
        for together in fresh.events.chunk_by(|one, next| one.revision == next.revision) {
            let revision = together[0].revision.get();
            match self.events.get(&revision) {
                Some((events, _)) if events == together => {}
                Some((events, first)) => {
                    return Err(format!(
                        "masters {first} and {master} differ in what happened at {revision}: {events:?}, {together:?}"
                    ));
                }
                None if revision <= known => {
                    return Err(format!(
                        "master {master} has events at {revision}, where others have none: {together:?}"
                    ));
                }
                None => drop(self.events.insert(revision, (together.to_vec(), master))),
            }
        }
        self.known = known.max(fresh.revision);
        Ok(())
    }

    /// Returns all events, in order.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.events.values().flat_map(|(events, _)| events)
    }
}
