//! A source of PostgreSQL's changes, a sink that writes to it, and lookup tables that are loaded from it.
//!
//! Names are always quoted, and values travel as parameters or `COPY` data.
//!
//! A pooler may run each transaction of a sink or table on another server connection, so no prepared statement,
//! setting or lock may outlive its transaction. Use the client's `*_typed` methods, which prepare no named statement.
//! The one exception is the label of a sink's fence.

mod aliases;
mod apply;
mod blocked;
mod catalog;
mod cdc;
mod certificate;
mod commit;
mod connection;
mod conninfo;
mod constraints;
mod destination;
mod encode;
mod facts;
mod fault;
mod fence;
mod group;
mod label;
mod markers;
mod names;
mod partitions;
mod relocation;
mod session;
mod sink;
mod stale;
mod table;
mod target;
mod task;
mod tls;
mod url;
mod write;

use squall::Secret;

pub use cdc::{DescribedField, DescribedTable, PostgresCdcOptions, describe_table};
pub use sink::PostgresSinkOptions;
pub use table::{PostgresTableOptions, load_table};

use crate::connector::OptionError;

/// Checks a literal URL. Other secrets are only available where the topology runs.
fn check_url(url: &Secret) -> Result<(), OptionError> {
    match url.is_literal().then(|| url.resolve()) {
        Some(Ok(url)) => url::Url::parse(&url).map(drop).map_err(|error| OptionError::new("url", error)),
        _ => Ok(()),
    }
}
