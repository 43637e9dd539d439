//! Computes reachability between the components of a topology.

use std::collections::BTreeSet;

use squall_types::topology::Checked;

/// For each component, the components that its rows and their descendants can reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reach {
    direct: Vec<BTreeSet<usize>>,
    all: Vec<BTreeSet<usize>>,
}

impl Reach {
    /// Computes the reachability of a topology.
    pub fn new(topology: &Checked) -> Self {
        let components = topology.components();
        let subscribers = |component: usize| {
            let streams = components[component].streams.iter();
            streams.flat_map(|stream| topology.consumers(component, &stream.id)).map(|input| input.component).collect()
        };
        let direct: Vec<BTreeSet<usize>> = (0..components.len()).map(subscribers).collect();
        let all = (0..components.len()).map(|component| spread(&direct, component)).collect();
        Self { direct, all }
    }

    /// Returns `true` if `to` subscribes to a stream of `from`.
    pub fn feeds(&self, from: usize, to: usize) -> bool {
        self.direct[from].contains(&to)
    }

    /// Returns `true` if `to` is `from` or is downstream of it.
    pub fn reaches(&self, from: usize, to: usize) -> bool {
        from == to || self.all[from].contains(&to)
    }
}

fn spread(direct: &[BTreeSet<usize>], from: usize) -> BTreeSet<usize> {
    let mut found = BTreeSet::new();
    let mut left: Vec<usize> = direct[from].iter().copied().collect();
    while let Some(component) = left.pop() {
        if found.insert(component) {
            left.extend(&direct[component]);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use squall_types::topology::{Component, Fields, Grouping, Input, Kind, StreamDecl, Topology};
    use squall_types::{ComponentId, StreamId};

    use super::*;

    /// There are two spouts. The second one's rows enter a cycle, and the first one's reach only the last bolt.
    #[test]
    fn reachability_follows_streams_and_cycles_but_never_goes_upstream() {
        let ids = ["s", "t", "a", "b", "end"];
        let inputs: [&[usize]; 5] = [&[], &[], &[1, 3], &[2], &[0, 3]];
        let mut topology = Topology::new("t");
        for (id, from) in ids.iter().zip(inputs) {
            let kind = if from.is_empty() { Kind::Spout } else { Kind::Bolt };
            let mut component = Component::new(ComponentId::new(*id), kind);
            component.streams.push(StreamDecl::new(StreamId::default_stream(), Fields::new(["x"])));
            component.inputs = from
                .iter()
                .map(|from| Input::new(ids[*from].into(), StreamId::default_stream(), Grouping::Shuffle))
                .collect();
            topology.components.push(component);
        }
        let reach = Reach::new(&topology.validate().unwrap());
        let reached = |from: usize| (0..5).filter(|to| reach.reaches(from, *to)).collect::<Vec<_>>();
        assert_eq!(reached(0), [0, 4]);
        assert_eq!(reached(1), [1, 2, 3, 4]);
        assert_eq!(reached(2), [2, 3, 4]);
        assert_eq!(reached(4), [4]);
        let fed = |from: usize| (0..5).filter(|to| reach.feeds(from, *to)).collect::<Vec<_>>();
        assert_eq!([fed(0), fed(1), fed(2), fed(3)], [vec![4], vec![2], vec![3], vec![2, 4]]);
    }
}
