//! Tests of the formats through their public API.

#[cfg(feature = "avro")]
mod avro;
mod encode;
mod infer;
mod pool;
mod properties;
mod reading;
mod support;
mod values;
