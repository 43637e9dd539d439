//! The declarations of generated fields.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use schemars::JsonSchema;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// Generates rows from a seed.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct GeneratorOptions {
    /// The name and rule of each field.
    #[serde(deserialize_with = "in_order")]
    #[schemars(with = "BTreeMap<String, GeneratedField>")]
    #[schemars(extend("x-role" = "shape", "x-template" = true))]
    pub fields: Vec<(String, GeneratedField)>,
    /// The number of rows. Without it, the generator never ends.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub count: Option<u64>,
    /// The seed. The same seed gives the same rows.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub seed: u64,
}

/// The rule for one field.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "lowercase", deny_unknown_fields)]
#[non_exhaustive]
pub enum GeneratedField {
    /// Integers that change by a fixed step.
    Sequence {
        /// The first value.
        #[serde(default = "one")]
        start: i64,
        /// The difference between consecutive values.
        #[serde(default = "one")]
        step: i64,
        /// The number of values after which the sequence starts again.
        cycle: Option<u64>,
    },
    /// Uniformly distributed integers.
    Int {
        /// The lowest value.
        min: i64,
        /// The highest value.
        max: i64,
    },
    /// Uniformly distributed floats.
    Float {
        /// The lowest value.
        min: f64,
        /// The highest value.
        max: f64,
        /// The number of decimal places to round to.
        decimals: Option<u8>,
    },
    /// A random choice from a list.
    Choice {
        /// The values, all of one type.
        values: Vec<Literal>,
        /// The relative frequency of each value. By default, all are equally likely.
        #[serde(default)]
        weights: Vec<f64>,
    },
    /// A random walk between two bounds.
    Walk {
        /// The lowest value.
        min: f64,
        /// The highest value.
        max: f64,
        /// The largest change from one value to the next.
        step: f64,
        /// The value from which the walk starts. By default it is random.
        start: Option<f64>,
        /// A `choice`, `int` or cyclic `sequence` field. Each of its values has its own walk.
        per: Option<String>,
        /// The number of decimal places to round to.
        decimals: Option<u8>,
    },
    /// Text with the values of other fields.
    Template {
        /// The text. `{name}` stands for a field that is not a template, and `{{` and `}}` for braces.
        text: String,
    },
    /// The current time, or times that advance by a fixed step.
    Timestamp {
        /// The first time. Without it, each row has the current time.
        start: Option<String>,
        /// The time between rows, if `start` is set. The default is `1s`.
        #[serde(default, deserialize_with = "squall::duration::option::deserialize")]
        #[schemars(with = "Option<String>")]
        step: Option<Duration>,
        /// The largest random amount by which a time is moved back, which puts rows out of order.
        #[serde(default, deserialize_with = "squall::duration::option::deserialize")]
        #[schemars(with = "Option<String>")]
        jitter: Option<Duration>,
    },
}

/// A value of a `choice` field.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "a choice must be a string, a number or a bool")]
#[non_exhaustive]
pub enum Literal {
    /// A bool.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A float.
    Float(f64),
    /// A string.
    Text(String),
}

fn one() -> i64 {
    1
}

fn in_order<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<(String, GeneratedField)>, D::Error> {
    struct InOrder;
    impl<'de> Visitor<'de> for InOrder {
        type Value = Vec<(String, GeneratedField)>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a table of fields, such as { id = { type = \"sequence\" } }")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            std::iter::from_fn(|| map.next_entry().transpose()).collect()
        }
    }
    deserializer.deserialize_map(InOrder)
}
