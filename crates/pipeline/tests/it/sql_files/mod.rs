//! Pipelines that are written as SQL scripts.

mod change_logs;
mod defaults;
mod dialect;
mod edits;
mod errors;
mod flink_time;
mod nominal;
mod public_forms;
mod results;
mod secrets;
mod servers;
mod stored;
mod topic_keys;
mod translation;
mod warnings;

use std::collections::BTreeSet;
use std::path::Path;

use squall_pipeline::{Compiled, InvalidFile, Pipeline, Submitted};
use squall_types::topology::Topology;
use squall_types::topology::settings::PIPELINE;

const KAFKA: &str = "'connector' = 'kafka', 'topic' = 't', 'properties.bootstrap.servers' = '127.0.0.1:1'";
const JDBC: &str = "'connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1:1/db', 'table-name' = 'Totals'";

/// Returns the definition of a Kafka table `s`, with further columns and options.
fn topic(columns: &str, options: &str) -> String {
    format!(
        "CREATE TABLE s (k STRING, n INT, ts TIMESTAMP(3), {columns}) WITH ({KAFKA}, 'format' = 'json', {options});\n"
    )
}

fn parse(text: &str) -> Result<Pipeline, InvalidFile> {
    Pipeline::parse("jobs/my job.sql", text.as_bytes(), &[])
}

fn valid(text: &str) -> Pipeline {
    parse(text).unwrap_or_else(|invalid| panic!("{invalid}"))
}

/// Compiles text as a master does.
fn submit(text: &str) -> Result<Compiled, InvalidFile> {
    let base_folder = Some(Path::new("/data"));
    let submitted = Submitted {
        text,
        params: &[],
        files: &BTreeSet::new(),
        base_folder,
        sql_revision: None,
        omits_results: false,
        keeps_arrival_filters: false,
        keeps_at_least_once: false,
        own_keys: &BTreeSet::new(),
        reset: &[],
        results: &squall_pipeline::OtherResults::default(),
    };

    submitted.compile(&[], true, 1)
}

/// Compiles a file as `apply` does.
fn compile(text: &str) -> Compiled {
    submit(&valid(text).text_to_submit(text)).unwrap_or_else(|invalid| panic!("{invalid}"))
}

/// Returns the portable form of a script.
fn portable(text: &str) -> String {
    let topology: Topology = serde_json::from_value(compile(text).deployment.description).unwrap();
    PIPELINE.get(&topology.config).unwrap().file
}
