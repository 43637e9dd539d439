//! Tracks the masters that cannot keep or delete their copies of checkpoint files.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};
use squall_proto::v1;
use squall_types::cluster::{MasterName, RaftId};
use squall_types::{Code, codes};

use crate::health::components::printable;
use crate::health::issues::amber;

/// The error code for a master that cannot store checkpoint files.
const COPIES_MISSING: Code = Code::new(6531);

/// The part of the checkpoints that a master cannot keep or delete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shortfall {
    /// The files that other masters have, and that this one has failed to store.
    pub missing_files: u32,
    /// Whether the master refuses files, to keep room for the Raft log.
    pub is_disk_low: bool,
    /// Describes a file that the master keeps failing to delete.
    pub cleanup_error: Option<String>,
}

impl Shortfall {
    /// Returns the health issues of a master with this shortfall.
    pub(crate) fn issues(&self, master: &MasterName) -> Vec<v1::Concern> {
        [self.copies_issue(master), self.cleanup_issue(master)].into_iter().flatten().collect()
    }

    fn copies_issue(&self, master: &MasterName) -> Option<v1::Concern> {
        if self.missing_files == 0 && !self.is_disk_low {
            return None;
        }

        let reason = if self.is_disk_low { "its disk is nearly full" } else { "it cannot write them" };
        let cause =
            format!("the master does not keep checkpoint files, because {reason}; it lacks {}", self.missing_files);
        let next_step = "free space on its disk, and check its log; output stops if half of the masters keep no copies";

        Some(amber(format!("master {master}"), COPIES_MISSING, cause, next_step))
    }

    fn cleanup_issue(&self, master: &MasterName) -> Option<v1::Concern> {
        let cause = format!("old checkpoint files cannot be deleted: {}", printable(self.cleanup_error.as_ref()?));
        let next_step = "check the master's disk, and the permissions of that file's folder; Squall keeps retrying";

        Some(amber(format!("master {master}"), codes::CHECKPOINT_CLEANUP_FAILED, cause, next_step))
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
        self.lock().get(&member).cloned().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RaftId, Shortfall>> {
        self.0.lock()
    }
}
