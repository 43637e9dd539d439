//! Typed SQL expressions and query plans.
