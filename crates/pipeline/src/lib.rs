//! Checks pipeline files and builds topologies from them.
//!
//! [`Pipeline::parse`] checks a file without opening a connector, and reports all of its errors at once. A checked pipeline can
//! then be [built](Pipeline::local) for a local run, [deployed](Pipeline::deploy) to a cluster,
//! [tested](Pipeline::test) against its fixtures, or [outlined](Pipeline::outline). A [`Session`] builds a topology
//! for an ad hoc query.

mod adhoc;
mod backtest;
mod build;
mod check;
mod choices;
mod clock;
pub mod codes;
mod connectors;
mod deploy;
mod document;
mod event_time;
mod files;
mod fixtures;
mod guarantee;
mod keys;
mod links;
mod model;
mod operators;
mod options;
mod other_results;
mod outline;
mod plan;
mod problem;
mod resume;
mod revision;
mod scaffold;
mod schema;
mod scripts;
mod secrets;
mod source_text;
mod sql_file;
mod warnings;

pub use adhoc::{
    AdHocQuery, Definition, Form, Inference, KEYWORDS, NamedInput, Results, Session, Statement, Stdin, WrittenQuery,
    split_statements,
};
pub use backtest::{Backtest, Episode, RuleTotals};
pub use check::MAX_FILE_BYTES;
pub use clock::follows_clock_by_default;
pub use deploy::{Attachment, Compiled, Deployment, Literals, Submitted, Worker, rebuild, recompile};
pub use fixtures::{Mismatch, TestResult};
pub use guarantee::Guarantee;
pub use keys::DeployKeys;
pub use links::Links;
pub use model::Pipeline;
pub use other_results::OtherResults;
pub use outline::{ComponentOutline, Outline, ResultOutline, Role};
pub use problem::{InvalidFile, Problem};
pub use scaffold::scaffold;
pub use schema::{option_schemas, option_types, schema};
pub use sql_file::{DIALECTS, script_in_dialect};
