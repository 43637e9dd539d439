//! A sum of floats without rounding errors, from which terms can be removed.

use serde::{Deserialize, Serialize};

/// Terms from this size on are summed separately and scaled down, so that no partial sum overflows.
const HUGE: f64 = 1e270;
const SCALE: f64 = (1_u128 << 120) as f64;

/// The sum is that of floats whose bits do not overlap (Shewchuk's expansions). Stored in keyed state.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct ExactSum {
    parts: Vec<f64>,
    huge_parts: Vec<f64>,
    /// The numbers of terms that are NaN, infinity and minus infinity.
    special: [i64; 3],
}

fn grow(parts: &mut Vec<f64>, mut term: f64) {
    parts.retain_mut(|part| {
        let (large, small) = if term.abs() < part.abs() { (*part, term) } else { (term, *part) };
        term = large + small;
        *part = small - (term - large);
        *part != 0.0
    });
    parts.extend((term != 0.0).then_some(term));
}

/// Returns the float that is nearest to the sum of the parts. It therefore does not depend on the order of the terms.
fn round(mut parts: &[f64]) -> f64 {
    let (mut sum, mut error) = (0.0_f64, 0.0_f64);
    while let [smaller @ .., part] = parts
        && error == 0.0
    {
        let rounded = sum + part;
        (sum, error, parts) = (rounded, part - (rounded - sum), smaller);
    }
    // If the error is exactly half of the last place, the remaining parts break the tie.
    let other = sum + 2.0 * error;
    let is_tie = (other - sum).to_bits() == (2.0 * error).to_bits();
    if is_tie && parts.last().is_some_and(|next| (*next < 0.0) == (error < 0.0)) { other } else { sum }
}

impl ExactSum {
    pub fn add(&mut self, term: f64, copies: i64) {
        if !term.is_finite() {
            self.special[if term.is_nan() { 0 } else { 1 + usize::from(term < 0.0) }] += copies;
            return;
        }
        let (parts, term) =
            if term.abs() < HUGE { (&mut self.parts, term) } else { (&mut self.huge_parts, term / SCALE) };
        let product = term * copies as f64;
        grow(parts, product);
        if copies.abs() > 1 {
            grow(parts, term.mul_add(copies as f64, -product));
        }
    }

    pub fn total(&self) -> f64 {
        let special =
            [f64::NAN, f64::INFINITY, f64::NEG_INFINITY].into_iter().zip(self.special).filter(|(_, count)| *count > 0);
        special
            .map(|(term, _)| term)
            .reduce(|a, b| a + b)
            .unwrap_or_else(|| round(&self.huge_parts) * SCALE + round(&self.parts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tiny_term_breaks_a_tie_in_any_order() {
        let (half, tiny) = (f64::EPSILON / 2.0, 1e-60);
        for (tiny, expected) in [(tiny, 1.0 + f64::EPSILON), (-tiny, 1.0), (0.0, 1.0)] {
            for terms in [[1.0, half, tiny], [tiny, half, 1.0], [tiny, 1.0, half]] {
                let mut sum = ExactSum::default();
                terms.into_iter().for_each(|term| sum.add(term, 1));
                assert_eq!(sum.total(), expected, "{terms:?}");
            }
        }
    }

    #[test]
    fn a_removed_term_leaves_nothing_behind() {
        let mut sum = ExactSum::default();
        sum.add(0.1, 1);
        for term in [1e20, 0.3, f64::MAX, f64::NAN, f64::NEG_INFINITY, -1e-300] {
            sum.add(term, 3);
            sum.add(term, -1);
            sum.add(term, -2);
            assert_eq!(sum.total(), 0.1, "{term}");
        }
        sum.add(f64::INFINITY, 1);
        assert_eq!(sum.total(), f64::INFINITY);
    }
}
