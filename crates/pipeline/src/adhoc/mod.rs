//! Turns an ad hoc query into a topology.
//!
//! A [`Session`] parses a statement, adds the views that it reads to its tree, and replaces its paths with the names of
//! sources. It then builds the document of a pipeline around that tree, and checks it like any other. The sink is
//! replaced by a channel to the caller, who reads the [`Results`].

mod base;
mod chart;
mod copy;
mod draft;
mod drift;
mod fields;
mod guesses;
mod input;
mod nested;
mod nodes;
mod notes;
mod option;
mod pipe;
mod query;
mod read_call;
mod resolver;
mod results;
mod session;
mod statement;
mod tables;
mod text;
mod views;

pub(crate) use input::TOPIC_BYTES;
pub use query::{AdHocQuery, Inference};
pub use resolver::Stdin;
pub use results::{Form, Results};
pub use session::{KEYWORDS, NamedInput, Session};
pub(crate) use statement::identifier;
pub use statement::{Definition, Statement, WrittenQuery, split_statements};
