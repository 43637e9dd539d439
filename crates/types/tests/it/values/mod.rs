//! Tests of value comparison, formatting and serialization.

mod binary;
mod convert;
mod decimal;
mod depth;
mod embedded;
mod json;
mod order;
mod show;
mod text;
mod timestamp;

use proptest::prelude::*;
use squall_types::{Str, Timestamp, Value};

/// Generates floats, with special values as likely as ordinary ones.
fn float() -> impl Strategy<Value = f64> {
    prop_oneof![
        any::<f64>(),
        any::<u64>().prop_map(f64::from_bits),
        prop_oneof![
            Just(0.0),
            Just(-0.0),
            Just(f64::NAN),
            Just(-f64::NAN),
            Just(f64::INFINITY),
            Just(f64::NEG_INFINITY)
        ],
    ]
}

/// Generates keys that are often tags or their escapes.
fn key() -> impl Strategy<Value = Str> {
    prop_oneof![
        "[a-z]{0,3}".prop_map(Str::from),
        r"\${0,3}(timestamp|bytes|float|map|x)".prop_map(Str::from),
        ".{20,30}".prop_map(Str::from),
    ]
}

/// Generates any value, a few levels deep.
fn value() -> impl Strategy<Value = Value> {
    let flat = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::Bool),
        prop_oneof![any::<i64>(), -3..3_i64].prop_map(Value::Int),
        float().prop_map(Value::Float),
        ".{0,40}".prop_map(Value::from),
        proptest::collection::vec(any::<u8>(), 0..40).prop_map(Value::from),
        any::<i64>().prop_map(|micros| Value::Timestamp(Timestamp::from_micros(micros))),
    ];
    flat.prop_recursive(4, 40, 5, |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
            proptest::collection::btree_map(key(), inner, 0..3).prop_map(Value::from),
        ]
    })
}

/// Returns `levels` nested lists, the innermost of which is empty.
fn nested(levels: usize) -> Value {
    (1..levels).fold(Value::List([].into()), |inner, _| Value::List([inner].into()))
}
