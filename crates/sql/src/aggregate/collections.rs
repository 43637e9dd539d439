//! The serializable lists, sets and sketches of the aggregates whose state grows.

use std::ops::Deref;

use datasketches::hll::{HllSketch, HllType, HllUnion};
use datasketches::tdigest::TDigestMut;
use hashbrown::HashSet;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use squall_types::Value;

use super::AggregateError;
use crate::functions::param::{MAX_BYTES, MAX_ITEMS};

/// All arguments of a group, in the order of their arrival. Only the arguments are stored.
#[derive(Clone, Default)]
pub(super) struct Items {
    arguments: Vec<Value>,
    /// The sum of their [`result_bytes`].
    bytes: usize,
}

/// Returns a lower bound on the bytes that an argument adds to a list.
fn result_bytes(argument: &Value) -> usize {
    argument.as_list().and_then(<[Value]>::first).map_or(0, least_payload)
}

/// Returns a lower bound on [`Value::payload_bytes`] that, unlike it, is the same after a restore.
fn least_payload(value: &Value) -> usize {
    let nested = |item| size_of::<Value>() + least_payload(item);

    match value {
        Value::Str(text) if text.len() > size_of::<Value>() => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::List(items) => items.iter().map(nested).sum(),
        Value::Map(entries) => entries.values().map(nested).sum(),
        _ => 0,
    }
}

impl Items {
    pub fn push(&mut self, argument: Value) {
        self.bytes += result_bytes(&argument);
        self.arguments.push(argument);
    }

    /// Returns `true` if a list of the values is certain to be too large.
    pub fn exceed_limit(&self) -> bool {
        self.arguments.len() > MAX_ITEMS || self.bytes > MAX_BYTES
    }

    /// Drops the arguments after the first one that [exceeds the limit](Self::exceed_limit).
    pub fn discard_excess(&mut self) {
        while self.exceed_limit()
            && let Some(last) = self.arguments.pop()
        {
            self.bytes -= result_bytes(&last);
            if !self.exceed_limit() {
                return self.push(last);
            }
        }
    }
}

impl Deref for Items {
    type Target = [Value];

    fn deref(&self) -> &[Value] {
        &self.arguments
    }
}

impl Serialize for Items {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.arguments.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Items {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let arguments = Vec::deserialize(deserializer)?;
        Ok(Self { bytes: arguments.iter().map(result_bytes).sum(), arguments })
    }
}

/// The distinct arguments of a group.
#[derive(Clone)]
pub(super) enum ValueSet {
    Any(HashSet<Value>),
    /// Ints take a third of the space of values, so more of a large set stays in the CPU's cache. The box keeps this
    /// variant from enlarging every accumulator.
    Ints(Box<HashSet<i64>>),
}

impl Default for ValueSet {
    fn default() -> Self {
        Self::Any(HashSet::default())
    }
}

impl ValueSet {
    #[inline]
    pub fn insert(&mut self, value: &Value) {
        // Most arguments are repeated, and a search is faster than an insertion that finds its value.
        if !matches!((&*self, value), (Self::Ints(set), Value::Int(number)) if set.contains(number)) {
            self.insert_other(value);
        }
    }

    fn insert_other(&mut self, value: &Value) {
        match (&mut *self, value) {
            (Self::Ints(set), Value::Int(number)) => _ = set.insert(*number),
            (Self::Any(set), Value::Int(number)) if set.is_empty() => *self = Self::Ints(Box::new([*number].into())),
            (Self::Any(set), _) => _ = set.get_or_insert_with(value, Value::clone),
            (Self::Ints(_), _) => *self = Self::Any(self.values().chain([value.clone()]).collect()),
        }
    }

    pub fn len(&self) -> usize {
        match self {
            Self::Any(set) => set.len(),
            Self::Ints(set) => set.len(),
        }
    }

    /// Iterates over the values in no particular order.
    pub fn values(&self) -> impl Iterator<Item = Value> {
        let (any, ints) = match self {
            Self::Any(set) => (Some(set), None),
            Self::Ints(set) => (None, Some(&**set)),
        };
        any.into_iter().flatten().cloned().chain(ints.into_iter().flatten().copied().map(Value::Int))
    }

    /// Returns the values in ascending order.
    pub fn sorted(&self) -> Vec<Value> {
        if let Self::Ints(set) = self {
            return sorted_ints(set).collect();
        }
        let mut values = Vec::from_iter(self.values());
        values.sort_unstable();
        values
    }
}

fn sorted_ints(set: &HashSet<i64>) -> impl Iterator<Item = Value> {
    let mut numbers = Vec::from_iter(set.iter().copied());
    numbers.sort_unstable();
    numbers.into_iter().map(Value::Int)
}

impl Serialize for ValueSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Equal state must produce equal bytes.
        match self {
            Self::Ints(set) => serializer.collect_seq(sorted_ints(set)),
            Self::Any(_) => self.sorted().serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for ValueSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let values = Vec::<Value>::deserialize(deserializer)?;
        let ints = values.iter().map(Value::as_i64).collect::<Option<HashSet<_>>>().filter(|set| !set.is_empty());
        Ok(ints.map_or_else(|| Self::Any(values.into_iter().collect()), |ints| Self::Ints(Box::new(ints))))
    }
}

/// A HyperLogLog sketch.
#[derive(Clone)]
pub(super) struct Cardinality(Box<HllUnion>);

impl Cardinality {
    /// 2¹² one-byte registers give a standard error of 1.6%.
    const LOG_REGISTERS: u8 = 12;

    pub fn new() -> Self {
        Self(Box::new(HllUnion::new(Self::LOG_REGISTERS).expect("the sketch size is in range")))
    }

    pub fn update(&mut self, value: &Value) {
        self.0.update_value(value);
    }

    pub fn merge(&mut self, other: &Self) {
        self.0.update(&other.0.to_sketch(HllType::Hll8));
    }

    /// Returns an estimate that does not depend on the order of the rows.
    pub fn estimate(&self) -> i64 {
        self.0.composite_estimate().round() as i64
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.serialize(HllType::Hll8)
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, AggregateError> {
        let mut sketch = Self::new();
        sketch.0.update(&HllSketch::deserialize(bytes).map_err(|_| AggregateError::Malformed)?);
        Ok(sketch)
    }
}

impl Serialize for Cardinality {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_bytes().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Cardinality {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from_bytes(&Vec::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// A t-digest.
#[derive(Clone, Default)]
pub(super) struct Digest(Box<TDigestMut>);

impl Digest {
    pub fn update(&mut self, number: f64) {
        self.0.update(number);
    }

    pub fn merge(&mut self, other: &Self) {
        self.0.merge(&other.0);
    }

    pub fn quantile(&self, rank: f64) -> Result<Option<f64>, AggregateError> {
        self.0.clone().quantile(rank).map_err(|_| AggregateError::Malformed)
    }

    pub fn into_bytes(mut self) -> Vec<u8> {
        TDigestMut::serialize(&mut self.0)
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, AggregateError> {
        TDigestMut::deserialize(bytes).map(|digest| Self(Box::new(digest))).map_err(|_| AggregateError::Malformed)
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.clone().into_bytes().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from_bytes(&Vec::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}
