//! The order of values in expressions, and the operators that compare them.

use std::cmp::Ordering;

use sqlparser::ast::BinaryOperator;
use squall_types::{Decimal, FromValue as _, Value};

/// A comparison operator, as the set of orderings for which it is true.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Comparison {
    less: bool,
    pub equal: bool,
    greater: bool,
}

impl Comparison {
    pub const AT_LEAST: Self = Self { less: false, equal: true, greater: true };
    pub const AT_MOST: Self = Self { less: true, equal: true, greater: false };

    pub fn of(op: &BinaryOperator) -> Option<Self> {
        let (less, equal, greater) = match op {
            BinaryOperator::Eq => (false, true, false),
            BinaryOperator::NotEq => (true, false, true),
            BinaryOperator::Lt => (true, false, false),
            BinaryOperator::LtEq => (true, true, false),
            BinaryOperator::Gt => (false, false, true),
            BinaryOperator::GtEq => (false, true, true),
            _ => return None,
        };
        Some(Self { less, equal, greater })
    }

    pub fn needs_order(self) -> bool {
        self.less != self.greater
    }

    /// This has no branch, which rows in random order would mispredict.
    #[inline]
    pub fn holds(self, ordering: Ordering) -> bool {
        self.holds_for(ordering.is_lt(), ordering.is_gt())
    }

    #[inline]
    pub fn holds_for(self, is_less: bool, is_greater: bool) -> bool {
        (self.less & is_less) | (self.equal & !(is_less | is_greater)) | (self.greater & is_greater)
    }

    #[inline]
    pub fn apply(self, a: &Value, b: &Value) -> Option<bool> {
        order(a, b).map(|ordering| self.holds(ordering))
    }
}

/// Compares two values of one SQL type. Returns `None` if either is NULL.
#[inline]
pub(super) fn order(a: &Value, b: &Value) -> Option<Ordering> {
    match (a, b) {
        (Value::Int(a), Value::Int(b)) => Some(a.cmp(b)),
        (Value::Timestamp(a), Value::Timestamp(b)) => Some(a.cmp(b)),
        (Value::Null, _) | (_, Value::Null) => None,
        (Value::Float(a), Value::Float(b)) => Some(float_order(*a, *b)),
        _ => Some(total_order(a, b)),
    }
}

/// NaN equals itself and sorts last.
#[inline]
fn float_order(a: f64, b: f64) -> Ordering {
    a.partial_cmp(&b).unwrap_or_else(|| a.is_nan().cmp(&b.is_nan()))
}

/// Differs from `Value::cmp` in that `1` equals `1.0`, as in JSON, and NULL sorts last in a list.
pub(crate) fn total_order(a: &Value, b: &Value) -> Ordering {
    let first_difference = |ordering: &Ordering| ordering.is_ne();
    match (a, b) {
        (Value::Int(a), Value::Float(_)) => Value::Float(*a as f64).cmp(b),
        (Value::Float(_), Value::Int(b)) => a.cmp(&Value::Float(*b as f64)),
        (Value::Null, _) | (_, Value::Null) => a.is_null().cmp(&b.is_null()),
        (Value::Bytes(_), Value::Int(_) | Value::Float(_)) | (Value::Int(_) | Value::Float(_), Value::Bytes(_)) => {
            Decimal::from_value(a).zip(Decimal::from_value(b)).map_or_else(|| a.cmp(b), |(a, b)| a.cmp(&b))
        }
        (Value::List(a), Value::List(b)) => {
            let items = a.iter().zip(b.iter()).map(|(a, b)| total_order(a, b)).find(first_difference);
            items.unwrap_or(a.len().cmp(&b.len()))
        }
        (Value::Map(a), Value::Map(b)) => {
            let mut entries = a.iter().zip(b.iter()).map(|(a, b)| a.0.cmp(b.0).then_with(|| total_order(a.1, b.1)));
            entries.find(first_difference).unwrap_or(a.len().cmp(&b.len()))
        }
        _ => a.cmp(b),
    }
}

/// Returns bytes that sort as PostgreSQL sorts `jsonb`: by type, and containers first by their length.
pub fn json_key(doc: &Value) -> Vec<u8> {
    let mut key = Vec::new();

    // PostgreSQL puts an empty array before everything else.
    if doc.as_list().is_none_or(|items| !items.is_empty()) {
        write_key(crate::functions::json::unmark(doc), &mut key);
    }
    key
}

fn write_key(doc: &Value, key: &mut Vec<u8>) {
    match (doc, doc.as_f64()) {
        (Value::Null, _) => key.push(0),
        (Value::Bool(truth), _) => key.extend([3, u8::from(*truth)]),
        (Value::List(items), _) => {
            key.push(4);
            key.extend((items.len() as u64).to_be_bytes());
            items.iter().for_each(|item| write_key(item, key));
        }
        (Value::Map(entries), _) => {
            key.push(5);
            key.extend((entries.len() as u64).to_be_bytes());

            let mut entries = Vec::from_iter(entries.iter());
            entries.sort_by_key(|(name, _)| name.len());
            for (name, item) in entries {
                write_text(name, key);
                write_key(item, key);
            }
        }
        (_, Some(number)) => {
            let bits = (number + 0.0).to_bits();
            key.push(2);
            key.extend(if number < 0.0 { !bits } else { bits | 1 << 63 }.to_be_bytes());

            // Numbers with the same nearest float can still differ.
            let exact = Decimal::from_value(doc).unwrap_or(Decimal::from(0));
            let unit = 10_i128.pow(exact.scale().into());
            let fraction = exact.digits() % unit * 10_i128.pow((Decimal::MAX_DIGITS - exact.scale()).into());
            key.extend([exact.digits() / unit, fraction].into_iter().flat_map(|it| (it ^ i128::MIN).to_be_bytes()));
        }
        _ => write_text(&doc.to_string(), key),
    }
}

/// UTF-8 has no byte 255, so adding 1 frees the 0 for the end.
fn write_text(text: &str, key: &mut Vec<u8>) {
    key.push(1);
    key.extend(text.bytes().map(|byte| byte + 1));
    key.push(0);
}
