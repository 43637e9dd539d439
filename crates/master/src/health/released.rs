//! Fills in the fields that workers and programs before release 0.5 give only as text.
//!
//! This is the only place where the leader reads a sentence. Those releases are fixed, so their sentences are too.

use squall_proto::v1;
use squall_types::codes;

/// Adds the topology, slot and peers to a worker's issue.
pub(crate) fn concern(mut concern: v1::Concern) -> v1::Concern {
    // The cause begins with `slot NUMBER of TOPOLOGY`.
    if concern.topology.is_empty()
        && let Some(worker) = concern.subject.strip_prefix("worker ")
        && let Some((number, rest)) = concern.cause.strip_prefix("slot ").and_then(|it| it.split_once(" of "))
        && let Ok(number) = number.parse::<u16>()
    {
        concern.slot = Some(v1::Slot { worker: worker.to_owned(), number: number.into() });
        concern.topology = rest.split([':', ' ']).next().unwrap_or_default().to_owned();
    }

    // The cause lists each peer as `WORKER/NUMBER at ADDRESS (CAUSE)`.
    if concern.peers.is_empty() && concern.code.parse() == Ok(codes::SLOT_UNREACHED) {
        concern.peers = concern.cause.split(' ').filter_map(slot).collect();
    }
    concern
}

/// Adds the slot that a coordinator waits for, and marks the components of a generation that has ended.
pub(crate) fn stats(mut stats: v1::SlotStats) -> v1::SlotStats {
    // The text is `slot WORKER/NUMBER (CAUSE)` while a slot has not accepted its session.
    if let Some(checkpoints) = stats.checkpoints.as_mut().filter(|it| it.unanswered.is_none()) {
        let waiting = checkpoints.waiting_for.strip_prefix("slot ").and_then(|it| it.split_once(" ("));
        checkpoints.unanswered = waiting.and_then(|(peer, _)| slot(peer));
    }

    // The counters of stopped tasks remain, but their loads do not.
    for component in &mut stats.components {
        component.stopped |= component.task_loads.is_empty() && !component.counters.is_empty();
    }
    stats
}

fn slot(text: &str) -> Option<v1::Slot> {
    let (worker, number) = text.split_once('/')?;
    let slot = v1::Slot { worker: worker.to_owned(), number: number.parse().ok()? };
    slot.id().map(|_| slot)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::issues::amber;

    #[test]
    fn an_issue_gets_the_topology_that_its_cause_begins_with() {
        for (cause, topology) in [
            ("slot 3 of word-count: state was lost", "word-count"),
            ("slot 0 of a cannot reach w/1", "a"),
            ("slot 3 runs words@1 of another epoch", ""),
            ("the disk of w is full", ""),
        ] {
            assert_eq!(concern(amber("worker w".to_owned(), codes::WORKER_AMBER, cause, "")).topology, topology);
        }
    }
}
