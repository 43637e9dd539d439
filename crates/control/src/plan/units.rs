//! Groups executors for placement: either singly, or as a *unit* that shares a slot.
//!
//! Components joined by local edges form trees. The executors with the same index in all components of a tree form a
//! unit.

use std::collections::BTreeSet;

use squall_types::topology::Resources;

use super::Topology;

/// One executor of each of these components, all of the same number.
pub(super) struct Piece {
    /// The components, each after the one whose rows it takes.
    pub members: Vec<usize>,
    /// What they need together.
    pub needs: Resources,
    /// What a worker must be tagged with to run all of them.
    pub tags: BTreeSet<String>,
}

impl Piece {
    fn of(topology: &Topology, members: Vec<usize>) -> Self {
        let components = || members.iter().map(|&it| &topology.components[it]);
        let sum = |of: fn(&Resources) -> u32| components().map(|it| of(&it.needs)).fold(0, u32::saturating_add);
        let needs = Resources { cpu_percent: sum(|it| it.cpu_percent), memory_mib: sum(|it| it.memory_mib) };
        let tags = components().flat_map(|it| &it.tags).cloned().collect();
        Self { members, needs, tags }
    }

    /// The component that rows from elsewhere come to: its share and its neighbours are the piece's.
    pub fn lead(&self) -> usize {
        self.members[0]
    }

    /// Whether it is more than one executor.
    pub fn is_unit(&self) -> bool {
        self.members.len() > 1
    }
}

/// A topology's executors, put together and taken apart.
pub(super) struct Pieces {
    /// Every component in one of them, in the order of their leads.
    pub whole: Vec<Piece>,
    /// Each component by itself.
    pub alone: Vec<Piece>,
    /// By component: the one whose rows it takes by a local edge.
    parents: Vec<Option<usize>>,
}

impl Pieces {
    pub fn of(topology: &Topology) -> Self {
        let all = 0..topology.components.len();
        let parents: Vec<_> = all.clone().map(|place| topology.local_parent(place)).collect();
        let alone = all.map(|place| Piece::of(topology, vec![place])).collect();
        let whole = topology.trees().into_iter().map(|members| Piece::of(topology, members)).collect();
        Self { whole, alone, parents }
    }

    /// The piece of `whole` that a component is in.
    pub fn whole_of(&self, component: usize) -> &Piece {
        let holds = |piece: &&Piece| piece.members.contains(&component);
        self.whole.iter().find(holds).unwrap_or(&self.alone[component])
    }

    /// The components at the other end of a component's local edges, the one whose rows it takes first.
    pub fn mates(&self, component: usize) -> impl Iterator<Item = usize> + '_ {
        let children = (component + 1..self.parents.len()).filter(move |&it| self.parents[it] == Some(component));
        self.parents[component].into_iter().chain(children)
    }
}
