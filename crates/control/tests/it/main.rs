//! Integration tests of the control plane, in one binary so that they link once.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod assign;
mod attachments;
mod bucket;
mod cells;
mod clock;
mod cluster;
mod codec;
mod common;
mod events;
mod fencing;
mod history;
mod holders;
mod lifecycle;
mod migration_model;
mod migrations;
mod planned;
mod recovery;
mod refusals;
mod registry;
mod requests;
mod scenarios;
mod script;
mod shape;
mod topologies;
mod upgrades;
