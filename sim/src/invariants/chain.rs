//! Checks that a topology's assignments form an unbroken, immutable chain.

use std::collections::BTreeMap;
use std::sync::Arc;

use squall_control::{Assignment, EventKind, UpgradeStep};
use squall_types::cluster::{AssignmentVersion, TopologyName};

use super::{StateChanges, Violation};

/// Each assignment has the previous one as its parent, none is skipped, and none ever changes.
#[derive(Debug, Default)]
pub struct Chain {
    assignments: BTreeMap<(TopologyName, AssignmentVersion), (Arc<Assignment>, usize)>,
    /// The last revision whose events have been read.
    read: u64,
    newest: BTreeMap<TopologyName, AssignmentVersion>,
}

impl Chain {
    /// Checks one master's new state.
    pub fn see(&mut self, master: usize, fresh: &StateChanges) -> Result<(), Violation> {
        for event in fresh.events.iter().filter(|event| event.revision.get() > self.read) {
            match &event.what {
                EventKind::TopologyAssigned { name, version, .. } | EventKind::TopologyMoving { name, version, .. } => {
                    let before = self.newest.insert(name.clone(), *version);
                    if let Some(before) = before.filter(|before| before.next() != *version) {
                        return Err(format!("{name}'s assignment {version} came after {before}"));
                    }
                }
                // A later topology of the same name continues from the highest version of any removed one.
                EventKind::TopologyForgotten(name)
                | EventKind::TopologyUpgrading { name, to: Some(UpgradeStep::Switch | UpgradeStep::Undo(_)), .. } => {
                    self.newest.remove(name);
                }
                _ => {}
            }
        }
        self.read = self.read.max(fresh.revision);
        for (name, assignment) in &fresh.assignments {
            self.known(master, name, assignment)?;
        }
        Ok(())
    }

    fn known(&mut self, master: usize, name: &TopologyName, assignment: &Arc<Assignment>) -> Result<(), Violation> {
        let version = assignment.version;
        if assignment.parent.next() != version {
            return Err(format!("{name}'s assignment {version} has {} as its parent", assignment.parent));
        }
        let key = (name.clone(), version);
        let (known, first) = self.assignments.entry(key).or_insert_with(|| (assignment.clone(), master));
        if Arc::ptr_eq(known, assignment) || known == assignment {
            return Ok(());
        }
        Err(format!("masters {first} and {master} have another assignment {version} of {name}"))
    }
}
