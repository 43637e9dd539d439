//! The graph of pipelines that read each other's results.

use std::collections::{BTreeMap, BTreeSet};

use squall_control::{Lifecycle, State};
use squall_proto::v1::Health;
use squall_types::result::READS_RESULTS;
use squall_types::topology::Checked;

use super::handle::Condition;

/// The pipelines whose results each pipeline reads.
pub(crate) struct Chains(BTreeMap<String, Vec<String>>);

impl Chains {
    pub fn of(state: &State) -> Self {
        let mut chains = Self(BTreeMap::new());
        for topology in state.topologies().values().filter(|it| !matches!(it.lifecycle(), Lifecycle::Killed { .. })) {
            chains.set(topology.name().as_str(), topology.shape().checked());
        }
        chains
    }

    /// Adds a pipeline, or replaces its version.
    pub fn set(&mut self, name: &str, topology: &Checked) {
        let reads = topology.components().iter().filter_map(|it| READS_RESULTS.get(&it.config));
        self.0.insert(name.to_owned(), reads.flatten().collect());
    }

    /// Returns the pipelines that read a result of `name`.
    pub fn readers(&self, name: &str) -> Vec<&str> {
        let readers = self.0.iter().filter(|(_, reads)| reads.iter().any(|it| it == name));
        readers.map(|(reader, _)| reader.as_str()).collect()
    }

    /// Returns each pipeline that `start` depends on, with the pipeline that reads it on one path from `start`.
    fn upstream<'a>(&'a self, start: &'a str) -> BTreeMap<&'a str, &'a str> {
        let mut found = BTreeMap::new();
        let mut open = BTreeSet::from([start]);

        while let Some(reader) = open.pop_first() {
            for name in self.0.get(reader).into_iter().flatten() {
                if !found.contains_key(name.as_str()) {
                    found.insert(name.as_str(), reader);
                    open.insert(name);
                }
            }
        }
        found
    }

    /// Returns a path from `start` back to it, on which each pipeline reads the next.
    pub fn cycle<'a>(&'a self, start: &'a str) -> Option<Vec<&'a str>> {
        let upstream = self.upstream(start);
        let mut path = vec![start, *upstream.get(start)?];
        while path[path.len() - 1] != start {
            path.push(upstream[path[path.len() - 1]]);
        }

        path.reverse();
        Some(path)
    }

    /// Returns the condition of a pipeline's results, which are only as current as those that it reads.
    pub fn condition(&self, name: &str, conditions: &BTreeMap<String, Condition>) -> Condition {
        let mut worst = Health::Unspecified;
        let mut all_are_idle = true;
        for name in self.upstream(name).into_keys().chain([name]) {
            let (health, is_idle) = conditions.get(name).copied().unwrap_or((Health::Red, false));
            worst = worst.max(health);
            all_are_idle &= is_idle;
        }

        // A pipeline that cannot read its input also has none.
        (worst, all_are_idle && worst == Health::Green)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chains(edges: &[(&str, &str)]) -> Chains {
        Chains(edges.iter().map(|(reader, read)| ((*reader).to_owned(), vec![(*read).to_owned()])).collect())
    }

    #[test]
    fn a_cycle_is_found_only_through_its_members() {
        let chains = chains(&[("a", "b"), ("b", "c"), ("c", "a"), ("d", "a")]);
        assert_eq!(chains.cycle("a").unwrap(), ["a", "b", "c", "a"]);
        assert_eq!(chains.cycle("d"), None);
    }

    #[test]
    fn a_result_is_only_as_current_as_the_start_of_its_chain() {
        let chains = chains(&[("last", "middle"), ("middle", "first")]);
        let condition = |first: Option<Condition>| {
            let mut all = BTreeMap::from(["last", "middle"].map(|name| (name.to_owned(), (Health::Green, true))));
            all.extend(first.map(|first| ("first".to_owned(), first)));
            chains.condition("last", &all)
        };

        assert_eq!(condition(Some((Health::Green, true))), (Health::Green, true));
        assert_eq!(condition(Some((Health::Green, false))), (Health::Green, false));
        assert_eq!(condition(Some((Health::Amber, true))), (Health::Amber, false));
        assert_eq!(condition(None), (Health::Red, false));
    }
}
