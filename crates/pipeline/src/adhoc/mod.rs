//! Turns an ad hoc query into a topology.
//!
//! A [`Session`] finds the inputs that a query names, writes a pipeline file for them in memory, and checks it like any
//! other. Its sink is then replaced by a channel to the caller, who reads the [`Results`].

mod base;
mod chart;
mod copy;
mod drift;
mod fields;
mod guesses;
mod input;
mod nested;
mod notes;
mod pipe;
mod query;
mod read_call;
mod results;
mod rewrite;
mod session;
mod statement;
#[doc(hidden)]
pub mod stored;
mod tokens;
mod usage;
mod views;

pub(crate) use input::{TOPIC_BYTES, topic_options};
pub use query::AdHocQuery;
pub use results::{Form, Results};
pub use session::{KEYWORDS, NamedInput, Session, Stdin};
pub(crate) use statement::identifier;
pub use statement::split_statements;
