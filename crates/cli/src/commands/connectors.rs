//! `squall connectors`: lists the sources, sinks and lookup tables that this binary includes, or the options of one.

use std::process::ExitCode;

use serde::Serialize;
use serde_json::{Value, json};
use squall_connectors::facts::OptionRole;

use crate::error::{CliError, PipelineError};
use crate::output::{Output, Table, View, show};

/// The kinds in display order.
const KINDS: [&str; 3] = ["source", "sink", "table"];

/// Arguments of `squall connectors`.
#[derive(clap::Args)]
pub struct ConnectorsArgs {
    /// List the options of the connectors with this `type`, such as kafka
    #[arg(value_name = "TYPE")]
    name: Option<String>,
}

#[derive(Serialize)]
struct ConnectorOption {
    name: String,
    /// The types or the values that the option accepts.
    types: Vec<String>,
    required: bool,
    role: OptionRole,
    default: Value,
    description: String,
}

/// Returns the options in a connector's schema, the required ones first.
fn options(schema: &Value) -> Vec<ConnectorOption> {
    let option = |(name, option): (&String, &Value)| ConnectorOption {
        name: name.clone(),
        types: squall_pipeline::option_types(option).iter().map(|it| it.replace('`', "\"")).collect(),
        required: schema["required"].as_array().is_some_and(|names| names.iter().any(|it| it == name)),
        role: OptionRole::of(option),
        default: option["default"].clone(),
        description: Vec::from_iter(option["description"].as_str().unwrap_or_default().split_whitespace()).join(" "),
    };
    let mut options: Vec<_> = schema["properties"].as_object().into_iter().flatten().map(option).collect();
    options.sort_by_key(|option| !option.required);
    options
}

#[derive(Serialize)]
struct Connector {
    kind: &'static str,
    /// The value of `type` in a pipeline.
    #[serde(rename = "type")]
    name: String,
    description: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    options: Option<Vec<ConnectorOption>>,
}

impl Connector {
    fn describe(&self) -> String {
        let mut text = format!("[{}.NAME] with type = {:?}\n{}\n", self.kind, self.name, self.description);
        for option in self.options.iter().flatten() {
            let note = match &option.default {
                _ if option.required => "; required".to_owned(),
                Value::Null | Value::Array(_) | Value::Object(_) => String::new(),
                default => format!("; default {default}"),
            };
            text += &format!("\n  {} ({}{note})\n      {}\n", option.name, option.types.join(", "), option.description);
        }
        text
    }
}

struct Connectors(Vec<Connector>);

impl Connectors {
    fn of_this_binary(with_options: bool) -> Self {
        let schemas = squall_pipeline::option_schemas();
        let mut connectors = Vec::new();
        for kind in KINDS {
            connectors.extend(schemas.iter().filter_map(|(key, schema)| {
                let name = key.strip_prefix(kind)?.strip_prefix(' ')?.to_owned();
                let paragraph = schema["description"].as_str().unwrap_or_default().split("\n\n").next()?;
                let options = with_options.then(|| options(schema));
                Some(Connector { kind, name, description: paragraph.replace('\n', " "), options })
            }));
        }
        Self(connectors)
    }
}

impl View for Connectors {
    fn text(&self, wide: bool) -> String {
        if self.0.iter().any(|connector| connector.options.is_some()) {
            return Vec::from_iter(self.0.iter().map(Connector::describe)).join("\n");
        }
        let mut table = Table::new(["KIND", "TYPE", "DESCRIPTION"]);
        for Connector { kind, name, description, .. } in &self.0 {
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

/// Prints the list, or the options of one type.
pub fn run(args: &ConnectorsArgs, output: Output) -> Result<ExitCode, CliError> {
    let mut connectors = Connectors::of_this_binary(args.name.is_some());
    if let Some(name) = &args.name {
        let nearest = squall_types::nearest(name, connectors.0.iter().map(|it| it.name.as_str()));
        let help = match (squall_connectors::registry::missing_feature(name), nearest) {
            (Some(feature), _) => format!("this build lacks it; install Squall with the cargo feature `{feature}`"),
            (None, Some(nearest)) => format!("did you mean `{nearest}`?"),
            (None, None) => "`squall connectors` lists the types".to_owned(),
        };
        connectors.0.retain(|connector| connector.name == *name);
        if connectors.0.is_empty() {
            return Err(PipelineError::UnknownConnector { name: name.clone(), help }.into());
        }
    }
    show(&connectors, output)?;
    Ok(ExitCode::SUCCESS)
}
