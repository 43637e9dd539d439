//! The state of one aggregate for the rows of one key, in a [`Combiner`](super::combiner::Combiner).
//!
//! It loses nothing, so a result does not depend on where the rows were cut into parts.

use std::slice;

use squall::Value;
use squall_sql::physical::{Accumulator, Aggregate};
use squall_types::{Decimal, FromValue as _};

/// Smaller terms cannot add up to the size from which an exact sum scales them.
const MAX_TERM: f64 = 1e200;
/// A sum of digits below this cannot exceed 38 digits by adding terms of 64 bits.
const MAX_RESCALED: u128 = 10_u128.pow(36);

pub(super) enum State {
    Plain(Accumulator),
    /// The exact sum of `count` floats is that of `high`, `low` and `rest`.
    Floats {
        count: i64,
        high: f64,
        low: f64,
        rest: Vec<f64>,
    },
    Decimals(DecimalTerms),
    /// The arguments in their order. See [`Aggregate::combines_as_list`].
    Arguments(Vec<Value>),
    /// The same for a variance or a statistic of two variables, as the bytes of floats.
    Numbers(Vec<u8>),
}

/// The exact sum of `count` decimals is that of `digits` at `scale`, and `rest`.
#[derive(Default)]
pub(super) struct DecimalTerms {
    count: i64,
    digits: i128,
    scale: u8,
    rest: Vec<Value>,
}

impl DecimalTerms {
    /// Adds a term. Returns `false`, and adds nothing, if it does not fit the digits so far.
    #[inline]
    pub fn add_digits(&mut self, digits: i64, scale: u8) -> bool {
        let digits = if scale == self.scale { Some(digits) } else { self.align(digits, scale) };
        let Some(digits) = digits else { return false };

        self.digits += i128::from(digits);
        self.count += 1;
        true
    }

    /// Gives the sum and a term one scale, and returns the digits of the term.
    fn align(&mut self, digits: i64, scale: u8) -> Option<i64> {
        if scale < self.scale {
            return digits.checked_mul(10_i64.checked_pow((self.scale - scale).into())?);
        }

        let rescaled = self.digits.checked_mul(10_i128.checked_pow((scale - self.scale).into())?)?;
        if rescaled.unsigned_abs() >= MAX_RESCALED {
            return None;
        }
        self.digits = rescaled;
        self.scale = scale;
        Some(digits)
    }

    /// Adds a term that is not null. Returns the memory that this retains.
    pub fn add(&mut self, term: &Value) -> usize {
        if let Some(exact) = Decimal::from_value(term)
            && let Ok(digits) = i64::try_from(exact.digits())
            && self.add_digits(digits, exact.scale())
        {
            return 0;
        }

        self.count += 1;
        self.rest.push(term.clone());
        size_of::<Value>() + term.heap_bytes()
    }
}

/// Returns the rounded sum of two floats, and its rounding error.
#[inline]
fn two_sum(a: f64, b: f64) -> (f64, f64) {
    let sum = a + b;
    let share = sum - a;
    (sum, (a - (sum - share)) + (b - share))
}

impl State {
    pub fn new(aggregate: &Aggregate) -> Self {
        if aggregate.sums_floats() {
            Self::Floats { count: 0, high: 0.0, low: 0.0, rest: Vec::new() }
        } else if aggregate.sums_decimals() {
            Self::Decimals(DecimalTerms::default())
        } else if aggregate.is_variance() || aggregate.is_regression() {
            Self::Numbers(Vec::new())
        } else if aggregate.combines_as_list() {
            Self::Arguments(Vec::new())
        } else {
            Self::Plain(aggregate.start())
        }
    }

    /// Adds an argument. Returns an upper bound on the memory that this retains.
    #[inline(always)]
    pub fn add(&mut self, argument: &Value) -> usize {
        match self {
            _ if argument.is_null() => 0,
            Self::Plain(accumulator) => {
                accumulator.update(argument);
                accumulator.retained_bytes(argument)
            }
            Self::Floats { count, high, low, rest } => {
                let Some(mut term) = argument.as_f64() else { return 0 };
                *count += 1;
                if term.abs() < MAX_TERM {
                    (*high, term) = two_sum(*high, term);
                    (*low, term) = two_sum(*low, term);
                }
                if term == 0.0 {
                    return 0;
                }
                rest.push(term);
                size_of::<Value>()
            }
            Self::Decimals(terms) => terms.add(argument),
            Self::Arguments(arguments) => {
                arguments.push(argument.clone());
                size_of::<Value>() + argument.heap_bytes()
            }
            Self::Numbers(bytes) => {
                let numbers = argument.as_list().unwrap_or(slice::from_ref(argument));
                for number in numbers {
                    bytes.extend(number.as_f64().unwrap_or(f64::NAN).to_le_bytes());
                }
                numbers.len() * size_of::<f64>()
            }
        }
    }

    /// Returns the state's only value, or a list of its values. Those of a sum of floats or decimals are the count,
    /// followed by terms that have the same sum.
    pub fn into_value(self, buffer: &mut Vec<Value>) -> Value {
        match self {
            Self::Plain(accumulator) => accumulator.write(buffer),
            Self::Floats { count, high, low, rest } => {
                buffer.push(Value::Int(count));
                buffer.extend([high, low].into_iter().chain(rest).map(Value::Float));
            }
            Self::Decimals(DecimalTerms { count, digits, scale, rest }) => {
                let sum = Decimal::new(digits, scale.into()).expect("the digits stay below 38, as does their scale");
                buffer.extend([Value::Int(count), sum.into()].into_iter().chain(rest));
            }
            Self::Arguments(arguments) => return Value::List(arguments.into()),
            Self::Numbers(bytes) => return Value::Bytes(bytes.into()),
        }
        if buffer.len() == 1 { buffer.remove(0) } else { Value::List(buffer.drain(..).collect()) }
    }
}
