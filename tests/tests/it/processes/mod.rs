//! Tests master processes under kills, pauses, partitions, disk loss, corruption and membership changes.

mod calls;
mod damage;
mod deaths;
mod histories;
mod limits;
mod lines;
mod members;
pub mod python;
mod stale;
mod support;
mod upgrade;
mod watching;
