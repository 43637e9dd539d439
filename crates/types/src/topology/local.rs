//! Finds local edges, whose rows can stay in the slot that emitted them.

use super::{Checked, Execution, Grouping, Kind, Source};

impl Checked {
    /// The component and stream that a bolt may be handed its rows by within a slot, as far as the topology says: the bolt computes, has
    /// this one input, lies in no cycle, and the edge leaves it open which task gets a row, between equal parallelisms. That is a **local
    /// edge**: executor `i` of both belongs into one slot, and its rows stay there.
    ///
    /// Masters place by it and slots run by it, so both ask here.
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
}
