//! Integration tests of the SQL crate.

mod scalar;
