//! Integration tests of the SQL crate.

mod plans;
mod scalar;
