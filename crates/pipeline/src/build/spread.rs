//! Decides whether a slow component without a key trades the order of its rows for the use of all its tasks.

use super::{Builder, Target};
use crate::model::{Component, producers};

impl Builder<'_> {
    /// Returns `true` if each row may go to the least busy task, instead of the one that its sender is pinned to.
    ///
    /// That takes a `parallelism` in the component's own section, so that the order does not depend on the machine's cores.
    pub(super) fn spreads_rows(&self, component: &Component) -> bool {
        let Some(parallelism) = component.common.parallelism.filter(|it| *it > 1) else { return false };
        // A test compares rows in their order.
        if matches!(self.target, Target::Test(_)) {
            return false;
        }
        let producers = producers(&self.pipeline.components, &component.inputs);

        // A change, or an alert's `resolved` row, is valid only after the earlier rows of its key.
        let has_changes = self.plan.reading(component).is_some() || self.pipeline.follows_changes(component);
        if has_changes || producers.iter().any(|it| it.type_name == "alert") {
            return false;
        }

        // The same number on the source gives each of its tasks a task here, which keeps the order of each partition.
        let matches = |source: &&Component| {
            !source.is_single_task() && source.common.parallelism.or(self.pipeline.top.parallelism) == Some(parallelism)
        };
        !producers.iter().filter(|it| it.source_facts().is_some()).all(matches)
    }
}
