//! Aggregates that depend on an order. Their argument is a list of the value and its sort keys.
//!
//! A percentile that is never stored takes a plain number instead of a list of one.

use std::cmp::{Ordering, Reverse};
use std::sync::Arc;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use squall_types::Value;

use super::AggregateError;
use super::collections::Items;
use crate::functions::json_edit;
use crate::functions::param::MAX_BYTES;

/// The directions of the sort keys, with one bit for each key. This type is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Order {
    keys: u8,
    descending: u8,
    nulls_first: u8,
}

impl Order {
    /// Appends a key. Returns `None` beyond eight.
    pub(crate) fn then(self, descending: bool, nulls_first: bool) -> Option<Self> {
        let bit = 1u8.checked_shl(self.keys.into())?;
        Some(Self {
            keys: self.keys + 1,
            descending: self.descending | (bit * u8::from(descending)),
            nulls_first: self.nulls_first | (bit * u8::from(nulls_first)),
        })
    }

    /// Returns `true` if the first key is descending.
    pub(crate) fn starts_descending(self) -> bool {
        self.descending & 1 == 1
    }

    /// Compares two arguments by their last items. The other items break ties, so that the order of the rows does not
    /// matter. Without keys, all arguments are equal.
    #[inline]
    pub(super) fn compare(self, a: &Value, b: &Value) -> Ordering {
        let ordering = match (a, b) {
            (Value::Float(x), Value::Float(y)) => x.partial_cmp(y).unwrap_or_else(|| a.cmp(b)),
            (Value::Int(x), Value::Int(y)) => x.cmp(y),
            _ => return self.compare_parts(a, b),
        };
        if self.starts_descending() { ordering.reverse() } else { ordering }
    }

    fn compare_parts(self, a: &Value, b: &Value) -> Ordering {
        let keys = |argument| {
            let items = parts(argument);
            &items[items.len().saturating_sub(self.keys.into())..]
        };
        let by_key = |(index, (a, b)): (usize, (&Value, &Value))| {
            let (ordering, is_reversed) = match a.is_null() || b.is_null() {
                true => (a.is_null().cmp(&b.is_null()), self.nulls_first),
                false => (a.cmp(b), self.descending),
            };
            if is_reversed >> index & 1 == 1 { ordering.reverse() } else { ordering }
        };
        let difference = keys(a).iter().zip(keys(b)).enumerate().map(by_key).find(|ordering| ordering.is_ne());
        difference.unwrap_or_else(|| if self.keys == 0 { Ordering::Equal } else { a.cmp(b) })
    }
}

fn parts(argument: &Value) -> &[Value] {
    argument.as_list().unwrap_or(std::slice::from_ref(argument))
}

/// Returns item `index` of an argument.
pub(super) fn part(argument: &Value, index: usize) -> &Value {
    parts(argument).get(index).unwrap_or(&Value::Null)
}

/// The result that is built from all values of a group. Checkpoints store it as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Collect {
    List,
    JsonArray,
    /// Each argument is a key and its value.
    JsonObject,
    /// Each argument has its separator after the value.
    Text,
    /// `percentile_cont`, with its fraction.
    Interpolated(f64),
    /// `percentile_disc`, with its fraction.
    Nearest(f64),
    /// The first of the most frequent values.
    Mode,
}

impl Collect {
    /// Returns `true` if the result holds all values, so that it can be too large.
    pub(super) fn has_size_limit(self) -> bool {
        matches!(self, Self::List | Self::JsonArray | Self::JsonObject | Self::Text)
    }

    /// Returns the position of a percentile among `count` sorted arguments, rounded down.
    pub(super) fn position(self, count: usize) -> Option<usize> {
        let last = count.checked_sub(1)?;

        match self {
            Self::Interpolated(fraction) => Some((fraction * last as f64) as usize),
            Self::Nearest(fraction) => Some(((fraction * count as f64).ceil() as usize).saturating_sub(1)),
            _ => None,
        }
    }

    /// Returns the result for the argument that was selected from `count`. `next` follows it, or repeats the last one.
    pub(super) fn select(self, count: usize, selected: &Value, next: &Value) -> Value {
        let Self::Interpolated(fraction) = self else { return part(selected, 0).clone() };
        let share = (fraction * (count - 1) as f64).fract();
        let [low, high] = [selected, next].map(|argument| part(argument, 0).as_f64().unwrap_or(f64::NAN));

        Value::Float(if share == 0.0 || low == high { low } else { low + share * (high - low) })
    }

    pub(super) fn finish(self, arguments: &Items, order: Order) -> Result<Value, AggregateError> {
        if arguments.is_empty() {
            return Ok(Value::Null);
        }
        if self.has_size_limit() && arguments.exceed_limit() {
            return Err(AggregateError::TooLarge);
        }

        let mut sorted: Vec<&Value> = arguments.iter().collect();
        if let Some(at) = self.position(sorted.len()) {
            let (_, selected, later) = sorted.select_nth_unstable_by(at, |a, b| order.compare(a, b));
            let next = later.iter().min_by(|a, b| order.compare(a, b)).unwrap_or(selected);
            return Ok(self.select(arguments.len(), selected, next));
        }

        sorted.sort_by(|a, b| order.compare(a, b));
        let values = || sorted.iter().map(|argument| part(argument, 0));
        let is_too_large = |bytes: usize| bytes > MAX_BYTES;
        match self {
            Self::Interpolated(_) | Self::Nearest(_) => Err(AggregateError::Malformed),
            Self::Mode => {
                let longest = sorted.chunk_by(PartialEq::eq).min_by_key(|run| Reverse(run.len()));
                Ok(longest.map_or(Value::Null, |run| part(run[0], 0).clone()))
            }
            _ if is_too_large(values().map(Value::payload_bytes).sum()) => Err(AggregateError::TooLarge),
            Self::List => Ok(Value::List(values().cloned().collect())),
            Self::JsonArray => {
                json_edit::checked(Value::List(values().cloned().collect())).map_err(|_| AggregateError::TooLarge)
            }
            Self::JsonObject => {
                let entries = sorted.iter().filter_map(|argument| match part(argument, 0) {
                    Value::Str(key) => Some((key.clone(), part(argument, 1).clone())),
                    _ => None,
                });
                json_edit::checked(Value::Map(Arc::new(entries.collect()))).map_err(|_| AggregateError::TooLarge)
            }
            Self::Text => {
                let mut text = CompactString::default();
                for (index, argument) in sorted.iter().enumerate() {
                    text.push_str(part(argument, 1).as_str().filter(|_| index > 0).unwrap_or(""));
                    text.push_str(part(argument, 0).as_str().unwrap_or(""));
                    if is_too_large(text.len()) {
                        return Err(AggregateError::TooLarge);
                    }
                }
                Ok(text.as_str().into())
            }
        }
    }
}
