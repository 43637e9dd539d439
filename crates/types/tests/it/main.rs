//! Integration tests of the shared types, in one binary so that they link once.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod columns;
mod durations;
mod error_pages;
mod ids;
mod marks;
mod rows;
mod sizes;
mod values;
