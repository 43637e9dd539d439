//! The messages between a master and the process that compiles a pipeline.
//!
//! The process is a `squall` binary with the single argument [`ARGUMENT`]. It reads a [`Request`] from stdin and writes
//! a [`Response`] to stdout, both as JSON. Its current folder holds the submitted files. A master also runs the binaries
//! of other releases, so a new field needs a default, and no field may change.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The argument that makes a `squall` binary compile a pipeline.
pub const ARGUMENT: &str = "--compile-for-master";
/// The longest time that a compilation may take.
pub const TIME_LIMIT: Duration = Duration::from_secs(30);
/// The most memory that the process may allocate, in bytes.
pub const MEMORY_LIMIT: u64 = 2 << 30;

/// The input of a compilation.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Request {
    /// The pipeline file.
    pub text: String,
    /// Overrides of its parameters.
    pub params: BTreeMap<String, String>,
    /// The names of the files in the current folder.
    pub files: BTreeSet<String>,
    /// The folder against which relative data paths are resolved, or empty.
    pub base_folder: String,
    /// The cluster's workers.
    pub workers: Vec<Worker>,
    /// Whether the pipeline starts in one slot unless it sets its size.
    pub may_compact: bool,
    /// A random number that keeps the hash of the literal secrets from revealing them.
    pub salt: u64,
    /// The revision of SQL that the pipeline's state needs, if it continues from any.
    pub sql_revision: Option<u32>,
    /// Whether that state is from a release in which materialized views had no results.
    pub omits_results: bool,
    /// Whether that state has compared rows with `now()` only when they arrived.
    pub keeps_arrival_filters: bool,
    /// Whether the Kafka sinks of a script have been at least once by default.
    pub keeps_at_least_once: bool,
    /// The topics to which a script has written Squall's own keys, although a new one would write another system's.
    pub own_keys: BTreeSet<String>,
    /// Whether the pipeline has run without checkpoints since a release in which only state turned them on.
    pub predates_default: bool,
    /// The components that start empty all the same.
    pub reset: Vec<String>,
    /// The results that the text can name.
    pub results: squall_types::contract::ResultCatalog,
    /// The description of a pipeline whose text is not stored. If set, it is compiled again instead of `text`, and the
    /// files are its attachments.
    pub description: Option<String>,
}

/// A worker that could run the pipeline.
#[derive(Clone, Serialize, Deserialize)]
pub struct Worker {
    /// The daemon's address.
    pub address: String,
    /// The worker's CPU, in percent of a core.
    pub cpu_percent: u32,
    /// The worker's tags.
    pub tags: Vec<String>,
}

/// The result of a compilation.
pub type Response = Result<Compiled, Vec<Problem>>;

/// An error in the text.
#[derive(Serialize, Deserialize)]
pub struct Problem {
    /// The error code.
    pub code: String,
    /// The cause.
    pub cause: String,
    /// The suggested fix, or empty.
    pub next_step: String,
    /// The line, from 1. Zero if the problem has no place.
    pub line: u32,
    /// The column, from 1.
    pub column: u32,
}

/// A compiled pipeline.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Compiled {
    /// The topology's description, without attachments.
    pub description: Value,
    /// For each attachment that is a submitted file, the name of that file.
    pub attached: BTreeMap<String, String>,
    /// The contents of the other attachments.
    pub generated: BTreeMap<String, Vec<u8>>,
    /// The file's placement and update options, as an encoded `squall.v1.SubmitHeader`.
    pub header: Vec<u8>,
    /// Whether the pipeline starts in one slot.
    pub is_compact: bool,
    /// Whether a path is relative to the base folder.
    pub uses_base_folder: bool,
    /// The stored secrets that the pipeline refers to.
    pub secrets: BTreeSet<String>,
    /// The bytes of the text that are literal secrets, in order.
    pub hidden_ranges: Vec<Range<usize>>,
    /// The parameters whose values are secret.
    pub hidden_params: BTreeSet<String>,
    /// The tables, topics and paths that the pipeline writes.
    pub targets: BTreeSet<String>,
    /// A text that is equal for versions with the same results. It can hold secrets.
    pub logic: String,
}
