//! Finds local edges, whose rows can stay in the slot that emitted them.

use super::settings::SAME_KEY;
use super::{Checked, Execution, Grouping, Kind, Source};

impl Checked {
    /// Returns the stream that feeds a bolt over a **local edge**, if it has one. That needs a synchronous bolt with
    /// one input and no cycle, a grouping that allows any task, and equal parallelism. Executor `i` of both components
    /// then belongs in one slot, where its rows stay.
    ///
    /// The masters' placement and the slots' routing must agree, so both call this.
    pub fn local_parent(&self, component: usize) -> Option<Source> {
        let bolt = self.component(component);
        let [input] = &*bolt.inputs else { return None };
        let source = self.source(component, 0);
        let parent = self.component(source.component);
        let computes = bolt.execution == Execution::Sync
            && match parent.kind {
                Kind::Spout => true,
                Kind::Bolt => parent.execution == Execution::Sync,
            };
        let open = matches!(input.grouping, Grouping::LocalOrShuffle | Grouping::Shuffle | Grouping::None);
        let in_cycle = self.in_cycle(component) || self.in_cycle(source.component);
        let stays = input.chain && computes && open && !in_cycle && bolt.parallelism == parent.parallelism;
        stays.then_some(source)
    }

    /// Returns the input that a bolt names in [`SAME_KEY`], if both have as many executors and tasks.
    ///
    /// Task `i` of that input then sends all its rows to task `i` of the bolt, so their executors belong in one slot.
    /// Unlike a local edge, the edge keeps its grouping and its queue.
    pub fn same_key_parent(&self, component: usize) -> Option<usize> {
        let bolt = self.component(component);
        let named = SAME_KEY.get(&bolt.config)?;
        let mut parents = (0..bolt.inputs.len()).map(|input| self.source(component, input).component);
        let index = parents.find(|parent| self.component(*parent).id.as_str() == named)?;
        let parent = self.component(index);
        let is_aligned = (bolt.parallelism, bolt.tasks) == (parent.parallelism, parent.tasks);
        (is_aligned && !self.in_cycle(component)).then_some(index)
    }
}
