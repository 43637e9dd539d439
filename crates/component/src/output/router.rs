//! Routers, which map a row to the index of its receiving task.

use squall_engine::groups::{KeyGroups, PartialKey};
use squall_engine::hash::key_hash;
use squall_engine::shuffle::Shuffler;
use squall_types::{KeyGroup, TaskId, Value};

/// A user-defined grouping that chooses the receiving tasks of each row.
pub trait CustomGrouping: Send {
    /// Called once before `prepare`. One instance routes the rows of all sending tasks on a core. `index` is the
    /// zero-based index of the first of those tasks, and `tasks` is the sending component's task count.
    fn set_sender(&mut self, index: usize, tasks: usize) {
        let _ = (index, tasks);
    }

    /// Called once, with the tasks that rows can go to.
    fn prepare(&mut self, tasks: &[TaskId]) {
        let _ = tasks;
    }

    /// Chooses a row's receivers by pushing indices into `prepare`'s task list to `chosen`, which starts empty.
    ///
    /// Pushing nothing drops the row. An out-of-range index fails the row's tree and counts as an error of the sender.
    fn choose(&mut self, values: &[Value], chosen: &mut Vec<usize>);
}

/// The way in which an edge selects a row's receiver.
pub enum Router {
    /// Sends runs of rows to tasks chosen by load.
    Shuffle(Shuffler),
    /// Sends each row to the owner of its key group.
    Fields {
        /// The positions of the key fields.
        positions: Box<[u16]>,
        /// The assignment of key groups to tasks.
        groups: KeyGroups,
    },
    /// Sends each row to the less used of its key's two groups.
    PartialKey {
        /// The positions of the key fields.
        positions: Box<[u16]>,
        /// The selector between a key's two groups.
        choice: PartialKey,
    },
    /// Sends each row to all tasks.
    All,
    /// Sends each row to the first task.
    Global,
    /// Sends each row to the task that the emitter named.
    Direct,
    /// Asks a user-defined grouping.
    Custom(Box<dyn CustomGrouping>),
}

impl Router {
    /// Returns `true` if rows carry a key group.
    pub fn is_keyed(&self) -> bool {
        matches!(self, Self::Fields { .. } | Self::PartialKey { .. })
    }

    /// Returns the assignment of key groups, for a keyed grouping.
    pub fn groups(&self) -> Option<&KeyGroups> {
        match self {
            Self::Fields { groups, .. } => Some(groups),
            Self::PartialKey { choice, .. } => Some(choice.groups()),
            _ => None,
        }
    }

    /// Returns the receiving task and the key group of a keyed row.
    #[inline]
    pub fn keyed(&mut self, row: &[Value]) -> Option<(u16, KeyGroup)> {
        match self {
            Self::Fields { positions, groups } => {
                let group = groups.group_of(key_hash(row, positions));
                Some((groups.task_of(group), group))
            }
            Self::PartialKey { positions, choice } => {
                let group = choice.pick(key_hash(row, positions));
                Some((choice.groups().task_of(group), group))
            }
            _ => None,
        }
    }
}
