//! Matches the components of two plans.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::{Node, Plan, Role, split_name};
use super::refusal::UnsafeEdit;

/// Two plans, and the old node that each new one follows.
#[derive(Clone)]
pub(super) struct Comparison<'a> {
    pub old: &'a Plan,
    pub new: &'a Plan,
    old_nodes: BTreeMap<&'a str, &'a Node>,
    new_nodes: BTreeMap<&'a str, &'a Node>,
    /// By the name of the new node. No old node occurs twice.
    predecessors: BTreeMap<&'a str, &'a Node>,
    /// The inverse of `predecessors`.
    followers: BTreeMap<&'a str, &'a Node>,
    /// The new nodes that start empty on request: those of a rebuild, or of a reset and everything downstream.
    pub reset: BTreeSet<&'a str>,
}

impl<'a> Comparison<'a> {
    fn unmatched(old: &'a Plan, new: &'a Plan) -> Self {
        Self {
            old,
            new,
            old_nodes: old.index(),
            new_nodes: new.index(),
            predecessors: BTreeMap::new(),
            followers: BTreeMap::new(),
            reset: BTreeSet::new(),
        }
    }

    /// Matches nodes by `renamed_from`, then by name, and then by their definitions.
    pub fn by_definition(old: &'a Plan, new: &'a Plan, reset: &'a [String]) -> Result<Self, UnsafeEdit> {
        let mut comparison = Self::unmatched(old, new);
        if let Some(name) = reset.iter().find(|name| comparison.new_node(name).is_none()) {
            let known = new.nodes.iter().map(|node| node.name.clone()).collect();
            return Err(UnsafeEdit::UnknownReset { name: name.clone(), known });
        }
        comparison.reset = new.with_downstream(reset.iter().map(String::as_str).collect());

        for node in &new.nodes {
            // The key stays in the file after the rename has been deployed.
            let from = node.renamed_from.as_ref().filter(|_| !comparison.old_nodes.contains_key(node.name.as_str()));
            if let Some(from) = from.filter(|from| !old.nodes.is_empty() && !comparison.match_name(node, from)) {
                return Err(UnsafeEdit::UnknownRename { name: node.name.clone(), from: from.clone() });
            }
        }
        for node in &new.nodes {
            comparison.match_name(node, &node.name);
        }

        // Inputs come first, so a node's inputs have been matched before it is compared.
        for node in &new.nodes {
            if comparison.predecessor(node).is_none()
                && let Some(old) = comparison.find_renamed(node)?
            {
                comparison.match_name(node, &old.name);
            }
        }
        Ok(comparison)
    }

    /// Matches the nodes that have the same stored data.
    pub fn by_stored_name(old: &'a Plan, new: &'a Plan) -> Self {
        let mut comparison = Self::unmatched(old, new);
        for node in &new.nodes {
            // A reset does not change the stored name of a sink.
            let has_same_data = |old: &&Node| {
                old.base_name() == node.base_name() && (old.reset == node.reset || node.role == Role::Sink)
            };
            if let Some(old) = old.nodes.iter().find(has_same_data) {
                comparison.match_name(node, &old.name);
            }
        }
        comparison
    }

    /// Makes `node` follow the old node `name`. Returns `false` unless that exists, is free and has the same role.
    fn match_name(&mut self, node: &'a Node, name: &str) -> bool {
        let Some(old) = self.old_nodes.get(name).copied().filter(|old| self.is_free(old, node.role)) else {
            return false;
        };

        self.predecessors.insert(&node.name, old);
        self.followers.insert(&old.name, node);
        true
    }

    fn is_free(&self, old: &Node, role: Role) -> bool {
        old.role == role && !self.followers.contains_key(old.name.as_str())
    }

    /// Returns the old node that `node` is under another name.
    fn find_renamed(&self, node: &'a Node) -> Result<Option<&'a Node>, UnsafeEdit> {
        let candidates =
            self.closest(node, self.old.nodes.iter().filter(|old| self.is_free(old, node.role)), |old| (node, old));
        let Some(first) = candidates.first().copied() else { return Ok(None) };

        let unmatched = self.new.nodes.iter().filter(|it| it.role == node.role && self.predecessor(it).is_none());
        let rivals = self.closest(first, unmatched, |new| (new, first));
        if rivals.iter().all(|rival| rival.name != node.name) {
            return Ok(None);
        }

        let has_stored_data = node.role == Role::Source || node.is_stateful || node.target.is_some();
        if has_stored_data && !self.is_reset(node) && (candidates.len() > 1 || rivals.len() > 1) {
            let candidates = candidates.iter().map(|old| old.name.clone()).collect();
            return Err(UnsafeEdit::AmbiguousRename { name: node.name.clone(), candidates });
        }
        Ok(Some(first))
    }

    /// Returns the `others` that could be the same component as `node`. `pair` gives the new and the old of the two.
    ///
    /// A node with a target is identified by that, and its definition only breaks ties.
    fn closest(
        &self,
        node: &'a Node,
        others: impl Iterator<Item = &'a Node>,
        pair: impl Fn(&'a Node) -> (&'a Node, &'a Node),
    ) -> Vec<&'a Node> {
        let is_equal = |other: &&'a Node| {
            let (new, old) = pair(other);
            self.has_definition_of(new, old)
        };
        let (equal, different): (Vec<_>, Vec<_>) = others.filter(|other| node.has_target_of(other)).partition(is_equal);

        if equal.is_empty() && node.has_target() { different } else { equal }
    }

    fn has_definition_of(&self, node: &Node, old: &Node) -> bool {
        node.logic == old.logic && self.has_inputs_of(node, old)
    }

    fn has_inputs_of(&self, node: &Node, old: &Node) -> bool {
        let old_name = |input: &String| {
            let (name, suffix) = split_name(input);
            Some(format!("{}{suffix}", self.kept(self.new_node(name)?)?.name))
        };
        let Some(mut inputs) = node.inputs.iter().map(old_name).collect::<Option<Vec<_>>>() else { return false };

        let mut before = old.inputs.clone();
        if !node.is_query() {
            inputs.sort();
            before.sort();
        }
        inputs == before
    }

    pub fn new_node(&self, name: &str) -> Option<&'a Node> {
        self.new_nodes.get(name).copied()
    }

    /// Returns the new nodes whose default streams `reader` reads. Rejected and late rows only append.
    pub fn producers(&self, reader: &Node) -> Vec<&'a Node> {
        reader.inputs.iter().filter_map(|input| self.new_node(input)).collect()
    }

    /// Like [`producers`](Self::producers), in the old plan.
    pub fn old_producers(&self, reader: &Node) -> Vec<&'a Node> {
        reader.inputs.iter().filter_map(|input| self.old_nodes.get(input.as_str()).copied()).collect()
    }

    /// Returns the old node that `node` follows, even if that had another target.
    pub fn predecessor(&self, node: &Node) -> Option<&'a Node> {
        self.predecessors.get(node.name.as_str()).copied()
    }

    /// Returns the old node that `node` continues. A source or sink with another target is new.
    pub fn kept(&self, node: &Node) -> Option<&'a Node> {
        self.predecessor(node).filter(|old| node.has_target_of(old))
    }

    /// Returns the new node that continues `old`.
    pub fn successor(&self, old: &Node) -> Option<&'a Node> {
        self.followers.get(old.name.as_str()).copied().filter(|node| node.has_target_of(old))
    }

    /// Returns the old node that `node` continues under another name.
    pub fn renamed(&self, node: &Node) -> Option<&'a Node> {
        self.kept(node).filter(|old| old.name != node.name && !self.is_reset(node))
    }

    /// Returns `true` for a source that loads its tables again through another replication slot.
    pub fn has_new_slot(&self, node: &Node) -> bool {
        self.kept(node).is_some_and(|old| old.slot != node.slot)
    }

    pub fn is_reset(&self, node: &Node) -> bool {
        self.reset.contains(node.name.as_str())
    }

    /// Returns `true` if `node` starts without state or positions.
    pub fn starts_empty(&self, node: &Node) -> bool {
        self.kept(node).is_none() || self.is_reset(node)
    }

    /// Returns `true` if `node` continues with the same definition and inputs.
    pub fn is_unchanged(&self, node: &Node) -> bool {
        !self.is_reset(node) && self.kept(node).is_some_and(|old| self.has_definition_of(node, old))
    }
}
