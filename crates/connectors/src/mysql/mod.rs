//! A sink that writes to MySQL or MariaDB, and lookup tables that are loaded from them.
//!
//! Names are always quoted, and values travel as parameters of prepared statements.

mod catalog;
mod connection;
mod decode;
mod encode;
mod fault;
mod keys;
mod markers;
mod names;
mod sink;
mod stale;
mod table;
mod target;
mod task;
mod tls;
mod types;
mod url;
mod write;

pub use sink::MysqlSinkOptions;
pub use table::MysqlTableOptions;
