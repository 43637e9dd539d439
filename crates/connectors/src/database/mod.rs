//! The logic that the connectors for SQL databases share.
//!
//! A sink keeps its rows in memory, and writes them in one transaction for each checkpoint or batch. This module decides
//! when a commit is due, whether a refused row is rejected or held, and when stale keys may be deleted. A
//! [`Database`](task::Database) supplies the connection and the SQL.
#![cfg_attr(not(all(feature = "mysql", feature = "postgres")), allow(dead_code, reason = "one database is left out"))]

pub(crate) mod commit;
pub(crate) mod held;
pub(crate) mod lookup;
pub(crate) mod output;
mod refused;
pub(crate) mod stale;
pub(crate) mod task;
