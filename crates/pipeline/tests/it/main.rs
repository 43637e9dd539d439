//! Integration tests of pipeline files.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod adhoc;
mod agreement;
mod backtest;
mod change_rows;
mod changes;
mod check;
mod choices;
mod clock;
mod deploy;
mod docs;
mod edits;
mod event_time;
mod first_load;
mod fixtures;
mod held;
#[cfg(feature = "onnx")]
mod onnx;
mod other_results;
mod precompute;
mod released;
mod revisions;
mod scaling;
mod sql_files;
mod ttl;

use squall_pipeline::{InvalidFile, Pipeline};

/// A spout `s` and a sink `out` that reads the bolt `q`, which each test adds.
const FRAME: &str = r#"name = "t"
[spout.s]
type = "file"
path = "in.jsonl"
fields = { k = "text", n = "int", at = "timestamp" }
event_time = { field = "at", max_delay = "1s" }
[sink.out]
type = "stdout"
input = "q"
"#;

fn parse(text: &str, params: &[(&str, &str)]) -> Result<Pipeline, InvalidFile> {
    let params: Vec<_> = params.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    Pipeline::parse("t.toml", text.as_bytes(), &params)
}

#[track_caller]
fn valid(text: &str, params: &[(&str, &str)]) -> Pipeline {
    parse(text, params).unwrap_or_else(|invalid| panic!("{invalid}"))
}

#[track_caller]
fn invalid(text: &str, params: &[(&str, &str)]) -> InvalidFile {
    parse(text, params).err().expect("the file is accepted")
}

/// Returns [`FRAME`] with `sql` as the bolt `q`, followed by `rest`.
fn with_query(sql: &str, rest: &str) -> String {
    format!("{FRAME}[bolt.q]\nsql = \"{sql}\"\n{rest}\n")
}
