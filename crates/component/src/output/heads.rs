//! Tracks the anchors of a chain's input rows, called head rows.
//!
//! Rows inside a chain have no edge ids. The edges of all tuples that the chain derives from a head row are XORed into
//! that row's anchor, which is acked once the chain has run.

use std::sync::Arc;

use squall_engine::edges::EdgeIds;
use squall_types::{Anchor, EdgeId};

use super::acks::AckOut;

/// The head index of an unanchored row.
pub const NO_HEAD: u32 = u32::MAX;

/// The anchors of the head rows: the rows that enter a chain. Empty if nothing is tracked.
#[derive(Debug, Default)]
pub struct Heads {
    /// The first anchor of each head row. The rows that arrived in the batch come first, followed by head rows that
    /// were created inside the chain.
    pub anchors: Vec<Anchor>,
    /// The additional anchors, by head row.
    pub more: Vec<(u32, Anchor)>,
    /// Failed heads, with their error messages.
    failed: Vec<(u32, Option<Arc<str>>)>,
}

impl Heads {
    /// Returns the first anchor of a head row.
    #[inline]
    pub fn get(&self, head: u32) -> Anchor {
        self.anchors.get(head as usize).copied().unwrap_or(Anchor::NONE)
    }

    /// XORs the edges that a call created into the head's anchor.
    #[inline]
    pub fn add_sum(&mut self, head: u32, sum: EdgeId) {
        if let Some(anchor) = self.anchors.get_mut(head as usize) {
            anchor.edge ^= sum;
        }
    }

    /// Appends the head's additional roots to `roots`, with zero sums.
    #[cold]
    pub fn further(&self, head: u32, roots: &mut Vec<Anchor>) {
        let of_head = self.more.iter().filter(|(of, _)| *of == head);
        roots.extend(of_head.map(|(_, anchor)| Anchor { root: anchor.root, edge: EdgeId::ZERO }));
    }

    /// XORs sums into the head's further anchors; `sums` are in the order of [`further`](Self::further).
    #[cold]
    pub fn add_further(&mut self, head: u32, sums: &[Anchor]) {
        let of_head = self.more.iter_mut().filter(|(of, _)| *of == head);
        for ((_, anchor), sum) in of_head.zip(sums) {
            anchor.edge ^= sum.edge;
        }
    }

    /// Creates a new edge below a head for each of its roots.
    pub fn branch(&mut self, head: u32, ids: &mut EdgeIds) -> Vec<Anchor> {
        let first = self.anchors.get_mut(head as usize).filter(|anchor| anchor.root.is_some());
        let more = self.more.iter_mut().filter(|(of, _)| *of == head).map(|(_, anchor)| anchor);
        first
            .into_iter()
            .chain(more)
            .map(|anchor| {
                let edge = ids.next();
                anchor.edge ^= edge;
                Anchor { root: anchor.root, edge }
            })
            .collect()
    }

    /// Adds a head that was created within the chain, with these anchors.
    pub fn add(&mut self, anchors: &[Anchor]) -> u32 {
        let head = u32::try_from(self.anchors.len()).expect("heads fit u32");
        self.anchors.push(anchors.first().copied().unwrap_or(Anchor::NONE));
        self.more.extend(anchors.iter().skip(1).map(|anchor| (head, *anchor)));
        head
    }

    /// Marks a head as failed, which fails its roots.
    #[cold]
    pub fn fail(&mut self, head: u32, error: Option<Arc<str>>) {
        if head != NO_HEAD {
            self.failed.push((head, error));
        }
    }

    /// Acks or fails the heads marked in `finished`, and forgets them. The others keep their indices.
    #[cold]
    pub fn settle_some(&mut self, finished: &[bool], acks: &mut AckOut) {
        let is_finished = |head: u32| finished.get(head as usize) == Some(&true);
        let take = |(anchor, finished): (&mut Anchor, &bool)| {
            if *finished { std::mem::replace(anchor, Anchor::NONE) } else { Anchor::NONE }
        };
        let mut settled = Self {
            anchors: self.anchors.iter_mut().zip(finished).map(take).collect(),
            more: self.more.extract_if(.., |(head, _)| is_finished(*head)).collect(),
            failed: self.failed.extract_if(.., |(head, _)| is_finished(*head)).collect(),
        };
        settled.settle(acks);
    }

    /// Acks or fails all remaining heads, once the chain has processed them.
    pub fn settle(&mut self, acks: &mut AckOut) {
        if self.failed.is_empty() && self.more.is_empty() {
            acks.ack_all(&self.anchors);
        } else {
            self.settle_each(acks);
        }
        self.anchors.clear();
        self.more.clear();
        self.failed.clear();
    }

    #[cold]
    fn settle_each(&mut self, acks: &mut AckOut) {
        self.failed.sort_by_key(|(head, _)| *head);
        let outcome_of = |head: u32| {
            let first = self.failed.partition_point(|(of, _)| *of < head);
            self.failed.get(first).filter(|(of, _)| *of == head).map(|(_, error)| error)
        };
        let firsts = self.anchors.iter().enumerate().map(|(head, anchor)| (head as u32, *anchor));
        for (head, anchor) in firsts.chain(self.more.iter().copied()) {
            match outcome_of(head) {
                Some(error) => acks.fail(anchor.root, error.clone()),
                None => acks.ack(anchor),
            }
        }
    }
}
