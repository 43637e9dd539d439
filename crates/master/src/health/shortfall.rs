//! Tracks the masters that cannot keep their copies of checkpoint files.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use squall_proto::v1;
use squall_types::Code;
use squall_types::cluster::{MasterName, RaftId};

use crate::health::issues::amber;

/// The error code for a master that cannot store checkpoint files.
const COPIES_MISSING: Code = Code::new(6531);

/// The part of the checkpoints that a master cannot keep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shortfall {
    /// The files that other masters have, and that this one has failed to store.
    pub missing_files: u32,
    /// Whether the master refuses files, to keep room for the Raft log.
    pub is_disk_low: bool,
}

impl Shortfall {
    /// Returns the health issue of a master with this shortfall, if it has any.
    pub(crate) fn issue(self, master: &MasterName) -> Option<v1::Concern> {
        let reason = if self.is_disk_low { "its disk is nearly full" } else { "it cannot write them" };
        let cause =
            format!("the master does not keep checkpoint files, because {reason}; it lacks {}", self.missing_files);
        let next_step = "free space on its disk, and check its log; output stops if half of the masters keep no copies";

        (self != Self::default()).then(|| amber(format!("master {master}"), COPIES_MISSING, cause, next_step))
    }
}

/// This master's shortfall and, on the leader, the latest that each other member has reported.
#[derive(Default)]
pub(crate) struct Shortfalls(Mutex<BTreeMap<RaftId, Shortfall>>);

impl Shortfalls {
    pub(crate) fn record(&self, member: RaftId, shortfall: Shortfall) {
        self.lock().insert(member, shortfall);
    }

    pub(crate) fn all(&self) -> BTreeMap<RaftId, Shortfall> {
        self.lock().clone()
    }

    pub(crate) fn of(&self, member: RaftId) -> Shortfall {
        self.lock().get(&member).copied().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RaftId, Shortfall>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
