//! Maps keys to key groups, and key groups to tasks.

use std::ops::Range;
use std::sync::Arc;

use squall_types::KeyGroup;
use squall_types::topology::key_groups_of_task;

/// Assigns one component's key groups to its tasks, in contiguous ranges whose sizes differ by at most one.
///
/// The group of a key depends on the number of groups alone, so when the number of tasks changes, whole groups move.
/// Cloning is cheap.
#[derive(Clone, Debug)]
pub struct KeyGroups {
    owners: Arc<[u16]>,
    tasks: u16,
}

impl KeyGroups {
    /// Assigns `groups` groups to `tasks` tasks. A count of 0 is treated as 1. With fewer groups than tasks, some tasks
    /// own none.
    pub fn new(groups: u16, tasks: u16) -> Self {
        let (groups, tasks) = (groups.max(1), tasks.max(1));
        let owners = (0..tasks).flat_map(|task| key_groups_of_task(groups, tasks, task).map(move |_| task)).collect();
        Self { owners, tasks }
    }

    /// Returns the number of groups.
    #[inline]
    pub fn groups(&self) -> u16 {
        // The count fits, because `new` creates at most `u16::MAX` groups.
        self.owners.len() as u16
    }

    /// Returns the number of tasks.
    #[inline]
    pub fn tasks(&self) -> u16 {
        self.tasks
    }

    /// Returns the group of the key with this hash. Scaling the hash's upper half spreads keys evenly over the groups.
    #[inline]
    pub fn group_of(&self, hash: u64) -> KeyGroup {
        KeyGroup::new(scale(hash >> 32, self.owners.len() as u64) as u16)
    }

    /// Returns a key's second group for partial-key grouping, from the lower half of its hash.
    ///
    /// With the groups arranged in a ring, the second group is 3/8 to 5/8 of the way around from the first. The two
    /// groups then always belong to different tasks if there are at least three tasks. With two tasks they differ for 7
    /// keys in 8, compared with 1 in 2 for independent choices. If there is only one group, both are the same.
    #[inline]
    pub fn second_group_of(&self, hash: u64) -> KeyGroup {
        let groups = self.owners.len() as u64;
        let nearest = (groups * 3 / 8).max(1);
        let offset = nearest + scale(hash & u64::from(u32::MAX), (groups / 4).max(1));
        let second = u64::from(self.group_of(hash).get()) + offset;
        KeyGroup::new((if second >= groups { second - groups } else { second }) as u16)
    }

    /// Returns the index, within its component, of the task that owns a group. Out-of-range groups map to the last
    /// task.
    #[inline]
    pub fn task_of(&self, group: KeyGroup) -> u16 {
        self.owners.get(group.index()).copied().unwrap_or(self.tasks - 1)
    }

    /// Returns the groups that a task owns. The range is empty for an unknown task.
    pub fn groups_of(&self, task: u16) -> Range<u16> {
        if task < self.tasks {
            key_groups_of_task(self.groups(), self.tasks, task)
        } else {
            self.groups()..self.groups()
        }
    }
}

/// Maps 32 bits onto `0..n` by multiplying and shifting.
#[inline]
fn scale(bits: u64, n: u64) -> u64 {
    (bits * n) >> 32
}

/// The sender's side of a partial-key grouping. Each key has two groups, and a row goes to the group whose task has
/// been sent fewer rows.
///
/// Each sender counts only its own rows, so senders need no coordination.
#[derive(Clone, Debug)]
pub struct PartialKey {
    groups: KeyGroups,
    sent: Box<[u64]>,
}

impl PartialKey {
    /// Creates the state of a sender that has sent nothing yet.
    pub fn new(groups: KeyGroups) -> Self {
        let sent = vec![0; usize::from(groups.tasks())].into();
        Self { groups, sent }
    }

    /// Picks the group for a key's hash, and counts the row as sent. A tie goes to the key's first group.
    #[inline]
    pub fn pick(&mut self, hash: u64) -> KeyGroup {
        let (first, second) = (self.groups.group_of(hash), self.groups.second_group_of(hash));
        let (one, other) = (self.task_index(first), self.task_index(second));
        let (group, task) = if self.sent[other] < self.sent[one] { (second, other) } else { (first, one) };
        self.sent[task] += 1;
        group
    }

    /// Returns the assignment of groups to tasks.
    pub fn groups(&self) -> &KeyGroups {
        &self.groups
    }

    #[inline]
    fn task_index(&self, group: KeyGroup) -> usize {
        usize::from(self.groups.task_of(group))
    }
}

#[cfg(test)]
mod tests;
