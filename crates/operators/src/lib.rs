//! Bolts for SQL queries, windows, joins, alerts, patterns and online learning.
//!
//! Plan a query with [`squall_sql::plan`], then add its bolts to a topology with [`add_query`]. Other components read
//! the results as they would from any bolt.
//!
//! ```
//! use squall::testing::{CompleteOptions, assert_same_rows, complete_topology};
//! use squall::{Column, DataType, Declarer, Next, Result, Spout, SpoutCollector, Timestamp, TopologyBuilder};
//! use squall_operators::{QueryOptions, add_query};
//! use squall_sql::{Catalog, StreamSchema};
//!
//! struct Clicks;
//!
//! impl Spout for Clicks {
//!     type Id = ();
//!
//!     fn declare(&self, streams: &mut Declarer) {
//!         streams.stream("default", ["page", "at"]);
//!     }
//!
//!     fn next(&mut self, out: &mut SpoutCollector<'_, ()>) -> Result<Next> {
//!         for (page, millis) in [("/", 1_000), ("/about", 2_000), ("/", 3_000), ("/", 61_000)] {
//!             out.emit((page, Timestamp::from_millis(millis)));
//!         }
//!         // A live spout closes windows with `out.watermark`. The end of input closes them all.
//!         Ok(Next::Done)
//!     }
//! }
//!
//! // The catalog gives the spout's fields their types, in the same order.
//! let columns = vec![Column::new("page", DataType::Text), Column::new("at", DataType::Timestamp)];
//! let mut catalog = Catalog::default();
//! catalog.streams.insert("clicks".into(), StreamSchema::new(columns).with_event_time(1));
//!
//! let sql = "SELECT page, count(*) FROM TUMBLE(clicks, at, INTERVAL '1 minute') GROUP BY page, window_start";
//! let query = squall_sql::plan(sql, &catalog).expect("the query is valid");
//!
//! let mut topology = TopologyBuilder::new("pages");
//! topology.spout("clicks", || Clicks);
//! add_query(&mut topology, "views", &query, QueryOptions::default());
//!
//! let done = complete_topology(topology, CompleteOptions::new())?;
//! assert_same_rows(done.rows("views", "default"), [("/", 2), ("/about", 1), ("/", 1)]);
//! # Ok::<(), squall::testing::CompleteError>(())
//! ```
//!
//! To join a [`Table`], list its columns in the catalog and its loader in [`QueryOptions::tables`]. A function that
//! blocks, or that is faster for many rows at once, is a [`BatchFunction`].
//!
//! A query whose result [has changes](squall_sql::StreamSchema::has_changes) has the stream [`CHANGES`] instead of a
//! default stream. Read it with a bolt that sums weights, or prepare it for a sink with [`add_delivery`].
//!
//! The other operators read one stream. [Plan](OperatorOptions::plan) their options, such as [`AlertOptions`], and add
//! the result with [`add_operator`].

// The library needs only the part of the SDK that is below the runtime. Its tests use the whole SDK.
#[cfg(not(test))]
extern crate squall_component as squall;

mod aggregate;
mod allowance;
mod builtin;
mod call;
mod changes;
mod clock;
mod closed;
mod combine;
mod computed_time;
mod corrections;
mod decoder;
mod dedupe;
mod events;
mod expiry;
mod expression;
mod history;
mod inspect;
mod join;
mod keep;
mod keyed;
mod keys;
mod learning;
mod map;
mod memory_tables;
mod onnx;
mod operator;
mod options;
mod ordered;
mod precompute;
mod prefilter;
mod range;
mod results;
mod setup;
mod stored_result;
mod table;
mod table_index;
mod top_n;
mod topology;
mod total;
mod transform;
mod values;
mod volatile;
mod window;

pub use call::{BatchCaller, BatchFunction, whole_waves};
pub use changes::{BEFORE, CHANGES, DELETED, Delivery, OP, WEIGHT, add_delivery};
pub use changes::{ChangesOptions, UpsertTable, add_upsert_router, add_upserts};
pub use clock::StoppedClock;
pub use computed_time::computed_event_time;
pub use corrections::{COMPLETE, Corrections, additive_columns, additive_columns_through, can_complete};
pub use dedupe::{DedupeOptions, DedupeTime};
pub use events::{AlertOptions, PatternOptions, PatternStep};
#[doc(hidden)]
pub use inspect::{key_state_json, source_row_json, state_json};
pub use keyed::OPEN_WINDOWS;
pub use learning::{AnomalyMethod, AnomalyOptions, LearnModel, LearnOptions};
pub use onnx::OnnxOptions;
pub use operator::{Operator, OperatorError, OperatorInput, OperatorOptions, add_operator};
pub use options::{QueryOptions, Table};
pub use precompute::Precomputation;
#[doc(hidden)]
pub use prefilter::prefilter;
#[doc(hidden)]
pub use results::{ResultTable, add_result_sink};
#[doc(hidden)]
pub use stored_result::{ResultInput, StoredResult, add_stored_result};
#[doc(hidden)]
pub use topology::add_plan;
pub use topology::{Added, Pinned, add_query};
