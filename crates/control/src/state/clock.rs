//! Rewinds the cluster time after a wrong clock has moved it ahead.

use squall_types::cluster::UnixMillis;

use super::{CommandResult, Reply, State};
use crate::{EventKind, Lifecycle};

impl State {
    /// Sets the cluster time back to `to`. Deadlines keep their remaining time, and recorded timestamps are unchanged.
    pub(super) fn rewind_clock(&mut self, to: UnixMillis) -> CommandResult {
        let from = self.now;
        if to >= from {
            return Ok((Reply::Done, Vec::new()));
        }
        self.now = to;
        let move_deadline = |at: &mut UnixMillis| *at = (*at).min(to.plus(at.since(from)));
        for topology in self.topologies.values_mut() {
            if let Lifecycle::Killed { stops_at } = &mut topology.lifecycle {
                move_deadline(stops_at);
            }
        }
        self.workers.values_mut().filter_map(|it| it.quarantine.as_mut()).for_each(|it| move_deadline(&mut it.until));
        let standbys = self.upgrades.standbys.values_mut().map(|it| &mut it.since_at);
        let unused = self.blobs.values_mut().filter_map(|it| it.unused_since.as_mut());
        let killed = self.registry.killed.iter_mut().map(|it| &mut it.killed_at);
        standbys.chain(unused).chain(killed).for_each(|since| *since = (*since).min(to));
        let events = self.events.since(self.events.oldest()).into_iter().flatten();
        self.requests.rewind(from, to, events.filter_map(|event| Some((event.request?, event.revision))));
        Ok((Reply::Done, vec![EventKind::ClockRewound { from, to }]))
    }

    /// Returns `true` if the last command rewound the cluster time.
    pub fn was_just_rewound(&self) -> bool {
        let mut events = self.events.since(self.revision).into_iter().flatten();
        events.any(|event| matches!(event.what, EventKind::ClockRewound { .. }))
    }
}
