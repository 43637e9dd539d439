//! An exact sum of decimals, from which terms can be removed.

use serde::{Deserialize, Serialize};
use squall_types::{Decimal, FromValue as _, Value};

use super::Accumulator;
use super::accumulator::{State, add_decimals, overflowed};
use crate::functions::decimal;

/// Digits are split at this power of ten, so that neither half's sum can overflow.
const SPLIT: i128 = 10_i128.pow(19);

/// An exact sum of decimals. It recovers from an overflow when the terms that caused it are removed. Stored in keyed state.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct DecimalSum {
    /// For each scale, the sums of the high and of the low digits.
    parts: Vec<(u8, i128, i128)>,
    /// The bits of each term that is a float, such as NaN, and its number of copies.
    floats: Vec<(u64, i64)>,
    count: i64,
}

impl DecimalSum {
    /// Continues the sum in an accumulator. Returns `None` unless that is a sum of decimals which has not overflowed.
    #[doc(hidden)]
    pub fn resume(accumulator: &Accumulator) -> Option<Self> {
        let State::DecimalSum { sum, count } = &accumulator.0 else { return None };
        let mut resumed = Self::default();
        resumed.add(sum, 1);

        sum.as_f64().map(|_| Self { count: *count, ..resumed })
    }

    /// Adds a term `copies` times. That number may be negative. Nulls are ignored.
    pub fn add(&mut self, term: &Value, copies: i64) {
        match Decimal::from_value(term).filter(|_| !decimal::is_beyond(term)) {
            _ if term.is_null() => return,
            Some(term) => {
                let at = self.parts.iter().position(|part| part.0 == term.scale()).unwrap_or_else(|| {
                    self.parts.push((term.scale(), 0, 0));
                    self.parts.len() - 1
                });
                self.parts[at].1 += term.digits() / SPLIT * i128::from(copies);
                self.parts[at].2 += term.digits() % SPLIT * i128::from(copies);
            }
            None => {
                let bits = term.as_f64().unwrap_or(f64::NAN).to_bits();
                let known = self.floats.iter().position(|float| float.0 == bits).map(|at| self.floats.remove(at).1);
                self.floats.extend(Some((bits, known.unwrap_or(0) + copies)).filter(|(_, copies)| *copies != 0));
            }
        }
        self.count += copies;
    }

    fn estimate(&self) -> f64 {
        let part = |&(scale, high, low): &(u8, i128, i128)| {
            (high as f64 * SPLIT as f64 + low as f64) / 10_f64.powi(scale.into())
        };
        self.parts.iter().map(part).sum()
    }

    /// Returns the state of a `sum` or an `avg` over the terms.
    pub fn accumulator(&self) -> Accumulator {
        let short = self.parts.iter().try_fold(Decimal::from(0), |sum, (scale, high, low)| {
            sum.checked_add(Decimal::new(high.checked_mul(SPLIT)?.checked_add(*low)?, (*scale).into())?)
        });
        let long = || {
            let halves =
                |(scale, high, low): &(u8, i128, i128)| [(*high, i64::from(*scale) - 19), (*low, (*scale).into())];
            decimal::sum(self.parts.iter().flat_map(halves)).ok()
        };
        let floats = self.floats.iter().filter(|(_, copies)| *copies > 0);
        let floats = floats.map(|(bits, copies)| Value::Float(f64::from_bits(*bits) * *copies as f64));
        let sum = floats.fold(short.or_else(long).map_or_else(|| overflowed(self.estimate()), Value::from), |a, b| {
            add_decimals(&a, &b)
        });
        Accumulator(State::DecimalSum { sum, count: self.count })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_term_leaves_nothing_behind_even_after_an_overflow() {
        let number = |text: &str| Value::from(text.parse::<Decimal>().unwrap());
        let total = |sum: &DecimalSum| super::super::Function::SumDecimal.finish(&sum.accumulator().0).ok();
        let (mut sum, huge) = (DecimalSum::default(), number(&"9".repeat(38)));
        sum.add(&number("0.10"), 3);
        for term in [huge.clone(), number("-0.00000000000000000000000000000000000001"), Value::Float(f64::NAN)] {
            sum.add(&term, 5);
            sum.add(&term, -5);
            assert_eq!(total(&sum), Some(number("0.3")), "{term}");
        }
        sum.add(&huge, 2);
        assert_eq!(total(&sum), None);
        sum.add(&huge, -1);
        assert_eq!(total(&sum), Some(huge));
    }
}
