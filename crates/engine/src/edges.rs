//! Generates edge IDs: 64 pseudo-random bits per tuple, without shared state.
//!
//! The ledger treats a tree as complete when its edge IDs XOR to zero, so the generator must not be linear. With
//! xorshift seeded by task ID, one row each from tasks 4, 5, 6 and 7 would XOR to zero and complete the root early.
//! SplitMix64 avoids this because its finalizer multiplies.

use squall_types::EdgeId;

/// 2⁶⁴ divided by the golden ratio, odd: the counter visits every 64-bit number before it repeats.
const GOLDEN: u64 = 0x9E37_79B9_7F4A_7C15;

/// Generates edge ids. One generator never repeats an id or returns [`EdgeId::ZERO`].
#[derive(Clone, Debug)]
pub struct EdgeIds {
    state: u64,
}

impl EdgeIds {
    /// Creates a generator for one incarnation of a task. `key` should be random, but adjacent keys also give unrelated
    /// ids.
    pub fn new(key: u64) -> Self {
        // Without mixing, keys that differ by a multiple of `GOLDEN` would give shifted copies of one sequence.
        Self { state: mix(key) }
    }

    /// Returns the next edge id.
    #[inline]
    #[expect(
        clippy::should_implement_trait,
        reason = "an endless source; `Iterator` would wrap each id in an `Option`"
    )]
    pub fn next(&mut self) -> EdgeId {
        loop {
            self.state = self.state.wrapping_add(GOLDEN);
            let bits = mix(self.state);
            if bits != 0 {
                return EdgeId::from_bits(bits);
            }
        }
    }
}

/// Splitmix64's finaliser: a permutation of the 64-bit numbers, not linear over XOR.
#[inline]
const fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ bits >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    bits = (bits ^ bits >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    bits ^ bits >> 31
}

/// Splits a row's edge into `copies` edges that XOR to `edge`, so that the row's own ack record stays valid.
///
/// A single copy keeps the edge itself. With no copies, the caller must ack the edge at once.
#[inline]
pub fn split(edge: EdgeId, ids: &mut EdgeIds, copies: usize) -> Split<'_> {
    Split { rest: edge, ids, left: copies }
}

/// The iterator that [`split`] returns. It must be exhausted, or the edges do not XOR to the original and the root
/// times out.
#[derive(Debug)]
#[must_use = "the copies' edges add up only if each goes with its copy"]
pub struct Split<'a> {
    rest: EdgeId,
    ids: &'a mut EdgeIds,
    left: usize,
}

impl Iterator for Split<'_> {
    type Item = EdgeId;

    #[inline]
    fn next(&mut self) -> Option<EdgeId> {
        self.left = self.left.checked_sub(1)?;
        if self.left == 0 {
            return Some(self.rest);
        }
        let edge = self.ids.next();
        self.rest ^= edge;
        Some(edge)
    }

    #[inline]
    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Split<'_> {}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const KEYS: u64 = 16;

    /// Returns `true` if the edges of any subset of the generators with keys `first..first + KEYS` cancel. Subsets are
    /// visited in Gray-code order, so each differs from the last by one generator.
    fn some_cancel(first: u64, step: usize, nth: impl Fn(u64, usize) -> u64) -> bool {
        let edges: Vec<u64> = (0..KEYS).map(|i| nth(first + i, step)).collect();
        let mut sum = 0;
        (1u32..1 << KEYS).any(|subset| {
            sum ^= edges[subset.trailing_zeros() as usize];
            sum == 0
        })
    }

    fn nth_generated(key: u64, step: usize) -> u64 {
        let mut ids = EdgeIds::new(key);
        (0..=step).fold(EdgeId::ZERO, |_, _| ids.next()).to_bits()
    }

    fn nth_of_xorshift(key: u64, step: usize) -> u64 {
        (0..=step).fold(key, |mut x, _| {
            x ^= x << 13;
            x ^= x >> 7;
            x ^ x << 17
        })
    }

    #[test]
    fn generators_with_neighbouring_keys_never_cancel() {
        for first in [1, 4, 1 << 32, u64::MAX - KEYS] {
            for step in [0, 1, 2, 100] {
                assert!(!some_cancel(first, step, nth_generated), "keys from {first}, step {step}");
            }
        }
    }

    #[test]
    fn the_check_for_cancelling_catches_an_xorshift() {
        assert!(some_cancel(4, 0, nth_of_xorshift));
        assert!(some_cancel(4, 100, nth_of_xorshift));
        let all_edge_onto_four_tasks = (4..8).fold(0, |sum, task| sum ^ nth_of_xorshift(task, 3));
        assert_eq!(all_edge_onto_four_tasks, 0, "the trap: the root would complete before its rows were seen");
    }

    #[test]
    fn keys_a_golden_ratio_apart_make_different_ids() {
        let (mut a, mut b) = (EdgeIds::new(7), EdgeIds::new(7u64.wrapping_add(GOLDEN)));
        a.next();
        assert_ne!(a.next(), b.next());
    }

    #[test]
    fn the_finaliser_is_splitmix64s() {
        // The first outputs of the published generator, seeded with 1234567.
        let mut ids = EdgeIds { state: 1_234_567 };
        assert_eq!(ids.next().to_bits(), 6_457_827_717_110_365_317);
        assert_eq!(ids.next().to_bits(), 3_203_168_211_198_807_973);
        assert_eq!(ids.next().to_bits(), 9_817_491_932_198_370_423);
    }

    #[test]
    fn zero_is_skipped() {
        let mut ids = EdgeIds { state: 0u64.wrapping_sub(GOLDEN) };
        assert_eq!(ids.next().to_bits(), mix(GOLDEN), "the state before would have mixed to zero");
    }

    proptest! {
        #[test]
        fn the_edges_of_copies_add_up_to_the_rows_edge(key: u64, edge in 1u64.., copies in 1usize..20) {
            let edge = EdgeId::from_bits(edge);
            let mut ids = EdgeIds::new(key);
            let edges: Vec<EdgeId> = split(edge, &mut ids, copies).collect();
            prop_assert_eq!(edges.len(), copies);
            prop_assert_eq!(edges.iter().fold(EdgeId::ZERO, |sum, &e| sum ^ e), edge);
            // No proper prefix XORs to zero, so no single copy completes the root.
            let mut sum = edge;
            for (i, &e) in edges.iter().enumerate() {
                sum ^= e;
                prop_assert_eq!(sum.is_zero(), i + 1 == copies);
            }
        }

        #[test]
        fn a_row_without_copies_makes_no_edge(key: u64) {
            let mut ids = EdgeIds::new(key);
            prop_assert_eq!(split(EdgeId::from_bits(1), &mut ids, 0).count(), 0);
            prop_assert_eq!(ids.next(), EdgeIds::new(key).next());
        }

        #[test]
        fn a_generator_never_repeats_an_id(key: u64) {
            let mut ids = EdgeIds::new(key);
            let mut seen: Vec<u64> = (0..2_000).map(|_| ids.next().to_bits()).collect();
            seen.sort_unstable();
            seen.dedup();
            prop_assert_eq!(seen.len(), 2_000);
        }
    }
}
