//! Groups executors for placement: either singly, or as a *unit* that shares a slot.
//!
//! Components joined by local edges form trees. The executors with the same index in all components of a tree form a
//! unit.

use std::collections::BTreeSet;

use squall_types::topology::Resources;

use super::Topology;

/// The executors that are placed in one step: one from each member component, all with the same index.
pub(super) struct Piece {
    /// The member components, parents first.
    pub members: Vec<usize>,
    /// The sum of the members' resource requests.
    pub needs: Resources,
    /// The tags that a worker must have to run all members.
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

    /// Returns the root component, which receives the piece's external input. The piece's score is computed from the
    /// root's share and neighbours.
    pub fn root(&self) -> usize {
        self.members[0]
    }

    /// Returns `true` if a member accepts connections.
    pub fn listens(&self, topology: &Topology) -> bool {
        self.members.iter().any(|member| topology.options.listeners.contains_key(member))
    }

    /// Returns `true` if the piece has more than one member.
    pub fn is_unit(&self) -> bool {
        self.members.len() > 1
    }
}

/// A topology's components, both grouped into trees and individually.
pub(super) struct Pieces {
    /// One piece for each tree, ordered by root component. Every component is in exactly one.
    pub whole: Vec<Piece>,
    /// One piece for each component.
    pub alone: Vec<Piece>,
    /// Each component's parent on a local edge.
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

    /// Returns the piece in `whole` that contains a component.
    pub fn whole_of(&self, component: usize) -> &Piece {
        let holds = |piece: &&Piece| piece.members.contains(&component);
        self.whole.iter().find(holds).unwrap_or(&self.alone[component])
    }

    /// Returns a component's neighbours on local edges, parent first.
    pub fn peers(&self, component: usize) -> impl Iterator<Item = usize> + '_ {
        let children = (component + 1..self.parents.len()).filter(move |&it| self.parents[it] == Some(component));
        self.parents[component].into_iter().chain(children)
    }
}
