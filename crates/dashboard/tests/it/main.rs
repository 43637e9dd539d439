//! Tests of the dashboard's API that need no cluster.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

mod typescript;
