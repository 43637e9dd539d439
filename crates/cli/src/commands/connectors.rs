//! `squall connectors`: lists the sources, sinks and lookup tables that this binary includes.

use std::process::ExitCode;

use serde::Serialize;
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::{Output, Table, View, show};

/// The kinds in display order.
const KINDS: [&str; 3] = ["source", "sink", "table"];

#[derive(Serialize)]
struct Connector {
    kind: &'static str,
    /// The value of `type` in a pipeline.
    #[serde(rename = "type")]
    name: String,
    description: String,
}

struct Connectors(Vec<Connector>);

impl Connectors {
    fn of_this_binary() -> Self {
        let schemas = squall_pipeline::option_schemas();
        let mut connectors = Vec::new();
        for kind in KINDS {
            connectors.extend(schemas.iter().filter_map(|(key, schema)| {
                let name = key.strip_prefix(kind)?.strip_prefix(' ')?.to_owned();
                let paragraph = schema["description"].as_str().unwrap_or_default().split("\n\n").next()?;
                Some(Connector { kind, name, description: paragraph.replace('\n', " ") })
            }));
        }
        Self(connectors)
    }
}

impl View for Connectors {
    fn text(&self, wide: bool) -> String {
        let mut table = Table::new(["KIND", "TYPE", "DESCRIPTION"]);
        for Connector { kind, name, description } in &self.0 {
            let first_sentence = description.split_inclusive(". ").next().unwrap_or_default().trim_end();
            table.row(
                [*kind, name.as_str(), if wide { description.as_str() } else { first_sentence }].map(str::to_owned),
            );
        }
        table.text("no connectors")
    }

    fn json(&self) -> Value {
        json!({ "connectors": self.0 })
    }
}

/// Prints the list.
pub fn run(output: Output) -> Result<ExitCode, CliError> {
    show(&Connectors::of_this_binary(), output)?;
    Ok(ExitCode::SUCCESS)
}
