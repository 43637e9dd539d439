//! The requests that Squall's own operators make of the runtime while they are prepared. They are not part of the SDK.

use std::ops::Range;

use squall_engine::groups::KeyGroups;
use squall_engine::hash::key_hash;
use squall_engine::state::StateStore;
use squall_types::topology::key_groups_of_task;
use squall_types::{KeyGroup, Value};

use super::{Collector, Result};

/// A function that moves restored in-memory state to new keys. It gets a key group, and a copy of that group's tables.
pub type Rekey = Box<dyn Fn(KeyGroup, StateStore, &mut Collector<'_>) -> Result + Send>;

/// The requests of one task.
#[derive(Default)]
pub struct Hints {
    /// If set, an idle lane flushes the bolt at most every 10 ms, so that it combines more rows. This applies only under
    /// checkpoints, and never to the flush at a barrier.
    pub spacing: Option<FlushSpacing>,
    /// Set by a blocking bolt that collects rows and processes them when it is flushed: the number that it can process at
    /// once. Its lane then hands it all waiting rows before a flush, even those behind a watermark.
    pub rows_at_once: Option<usize>,
    /// Whether the bolt's processing-time timers wait while the topology is inactive, so that it emits nothing then.
    pub pauses_timers: bool,
    /// After a restore, this is called for every key group of the component that has in-memory tables, including the
    /// groups of other tasks.
    pub rekey: Option<Rekey>,
}

/// The flushes that a lane may delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushSpacing {
    /// Those before the lane waits for input.
    WhileIdle,
    /// Also those before a watermark. The bolt's `watermark` must emit the rows that the watermark may not overtake.
    AlsoBeforeWatermarks,
}

/// The key groups of one task.
#[derive(Clone)]
pub struct OwnKeys {
    groups: KeyGroups,
    own: Range<u16>,
}

impl OwnKeys {
    pub(super) fn new(groups: u16, tasks: u16, position: u16) -> Self {
        Self { groups: KeyGroups::new(groups, tasks), own: key_groups_of_task(groups, tasks, position) }
    }

    /// Returns a key's group if the key belongs to the task.
    pub fn group_of(&self, key: &[Value]) -> Option<KeyGroup> {
        let group = self.groups.group_of(key_hash(key, &Vec::from_iter((0_u16..).take(key.len()))));
        self.own.contains(&group.get()).then_some(group)
    }
}
