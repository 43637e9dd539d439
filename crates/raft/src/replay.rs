//! Replays a log without a quorum, to recover a cluster from its last surviving master.

use raft::eraftpb::EntryType;
use squall_types::cluster::{Revision, Term};

use crate::error::StopReason;
use crate::host::change;
use crate::machine::StateMachine;
use crate::members::Members;
use crate::store::{self, Contents, Corruption, StorageError};
use crate::wire::entry_from_store;

/// The state at the end of a replayed log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replayed {
    /// The final membership.
    pub members: Members,
    /// The index of the last entry.
    pub last: Revision,
    /// The latest term that the master had seen.
    pub term: Term,
    /// The commit index on disk. One disk cannot tell whether later entries were committed.
    pub committed: Revision,
}

/// Applies the whole log to a state machine. Returns `None` if the disk has no log.
///
/// Entries beyond the commit index are applied too, because only the lost masters may have known that they were
/// committed. If one was not, applying it is still safe: no client was told its outcome.
///
/// # Errors
/// Fails if the log is corrupt, or if this release cannot apply an entry.
pub fn replay<M: StateMachine>(contents: &Contents, machine: &mut M) -> Result<Option<Replayed>, StopReason> {
    let Some(log) = &contents.log else { return Ok(None) };
    log.validate().map_err(StopReason::Storage)?;
    let image = store::decode_image(&log.snapshot.image).map_err(StopReason::Storage)?;
    let start = Revision::new(log.snapshot.index);
    machine.restore(start, &image.state).map_err(StopReason::Machine)?;
    machine.members_changed(start, &image.members);
    let mut members = image.members;
    let mut last = start;
    for entry in log.entries.iter().filter(|entry| entry.index > start.get()) {
        let damaged = || StopReason::Storage(StorageError::Damaged { what: "the Raft log", flaw: Corruption::Content });
        let entry = entry_from_store(entry.clone()).ok_or_else(damaged)?;
        last = Revision::new(entry.index);
        match entry.get_entry_type() {
            EntryType::EntryNormal if entry.data.is_empty() => {}
            EntryType::EntryNormal => drop(machine.apply(last, &entry.data).map_err(StopReason::Machine)?),
            EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                let change = change::decode_change(&entry)?;
                change::apply_to_members(&mut members, &entry, &change);
                machine.members_changed_by(last, &members, &change.context);
            }
        }
    }
    let committed = Revision::new(log.hard.commit);
    Ok(Some(Replayed { members, last, term: Term::new(log.hard.term), committed }))
}
