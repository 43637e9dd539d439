//! Serializable sets and sketches for `DISTINCT` and the approximate aggregates.

use datasketches::hll::{HllSketch, HllType, HllUnion};
use datasketches::tdigest::TDigestMut;
use hashbrown::HashSet;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use squall_types::Value;

use super::AggregateError;

/// The distinct arguments of a group.
#[derive(Clone, Default)]
pub(super) struct ValueSet(pub HashSet<Value>);

impl ValueSet {
    pub fn insert(&mut self, value: &Value) {
        self.0.get_or_insert_with(value, Value::clone);
    }
}

impl Serialize for ValueSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Equal state must produce equal bytes.
        let mut values: Vec<_> = self.0.iter().collect();
        values.sort_unstable();
        values.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ValueSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(Vec::deserialize(deserializer)?.into_iter().collect()))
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
