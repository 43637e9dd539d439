//! Half-space trees, after Tan, Ting and Liu, "Fast Anomaly Detection for Streaming Data" (IJCAI 2011).
//!
//! Each tree splits the feature space at random, independently of the data. A node's mass is the number of rows that
//! passed through it. Rows are scored against the masses of the previous window while those of the next are counted.

use std::hint::select_unpredictable;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::Model;

/// A split stays this share of its range away from both ends, so that neither side is a sliver.
const PADDING: f64 = 0.15;
/// Scoring stops at a node that holds less than this share of the window.
const MIN_MASS: f64 = 0.1;

/// The trees' structure, which all keys share. Node `i` of a tree has the children `2i + 1` and `2i + 2`.
pub(super) struct HalfSpaceTrees {
    /// The feature and threshold of each inner node, tree after tree.
    splits: Vec<(usize, f64)>,
    height: u32,
    window: usize,
}

/// The masses of all nodes, tree after tree.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Masses {
    /// Empty during the first window.
    previous: Vec<u32>,
    current: Vec<u32>,
    rows: usize,
}

/// Returns a number from 0 to 1. Saved masses depend on the splits, so this sequence must be the same in every release.
fn random(seed: u64, index: usize) -> f64 {
    (xxhash_rust::xxh3::xxh3_64_with_seed(&(index as u64).to_le_bytes(), seed) >> 11) as f64 / (1_u64 << 53) as f64
}

impl HalfSpaceTrees {
    pub fn new(ranges: &[(f64, f64)], window: usize, trees: usize, height: u32, seed: u64) -> Self {
        let mut splits = Vec::new();
        for _ in 0..trees {
            // The part of the unit cube that each node of a level covers.
            let mut level = vec![vec![(0.0, 1.0); ranges.len()]];
            for _ in 0..height {
                let mut next = Vec::new();
                for cell in level {
                    // A feature is chosen in proportion to the width that it has left.
                    let mut rest =
                        random(seed, 2 * splits.len()) * cell.iter().map(|(low, high)| high - low).sum::<f64>();
                    let is_chosen = |(low, high): &(f64, f64)| {
                        rest -= high - low;
                        rest < 0.0
                    };
                    let feature = cell.iter().position(is_chosen).unwrap_or(0);
                    let (low, high) = cell[feature];
                    let at =
                        low + (high - low) * (PADDING + (1.0 - 2.0 * PADDING) * random(seed, 2 * splits.len() + 1));
                    splits.push((feature, ranges[feature].0 + at * (ranges[feature].1 - ranges[feature].0)));
                    let (mut left, mut right) = (cell.clone(), cell);
                    (left[feature].1, right[feature].0) = (at, at);
                    next.extend([left, right]);
                }
                level = next;
            }
        }
        Self { splits, height, window }
    }
}

impl Model for HalfSpaceTrees {
    type State = Masses;

    fn step(&self, masses: &mut Masses, features: &[f64], _: Option<f64>) -> Result<Option<f64>, String> {
        let (inner, nodes) = ((1 << self.height) - 1, (2 << self.height) - 1);
        let trees = self.splits.len() / inner;
        masses.current.resize(trees * nodes, 0);
        let (min_mass, mut sum) = ((MIN_MASS * self.window as f64).ceil() as u32, 0_u64);
        // Each step in a tree depends on the one before. Descending all trees level by level, without branching on the
        // data, lets the CPU overlap the steps of different trees.
        let mut paths = SmallVec::<(usize, bool), 32>::from_iter(std::iter::repeat_n((0, true), trees));
        let (previous, current) = (masses.previous.as_slice(), masses.current.as_mut_slice());
        for depth in 0..=self.height {
            for (tree, (node, is_scoring)) in paths.iter_mut().enumerate() {
                let index = tree * nodes + *node;
                current[index] += 1;
                let mass = previous.get(index).copied().unwrap_or(0);
                sum += u64::from(select_unpredictable(*is_scoring, mass, 0)) << depth;
                *is_scoring &= mass >= min_mass;
                if depth < self.height {
                    let (feature, threshold) = self.splits[tree * inner + *node];
                    *node = 2 * *node + 1 + usize::from(features[feature] >= threshold);
                }
            }
        }
        let score = (!masses.previous.is_empty()).then(|| 1.0 - sum as f64 / (trees * nodes * self.window) as f64);
        masses.rows += 1;
        if masses.rows == self.window {
            std::mem::swap(&mut masses.previous, &mut masses.current);
            masses.current.clear();
            masses.rows = 0;
        }
        Ok(score)
    }
}
