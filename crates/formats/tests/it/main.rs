//! Tests of the formats through their public API.

mod encode;
mod infer;
mod pool;
mod properties;
mod reading;
mod support;
mod values;
