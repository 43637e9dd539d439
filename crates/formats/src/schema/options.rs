//! The options that locate a schema.

use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{ProblemKind, Secret};

use crate::{Format, FormatError};

pub(super) const NO_SCHEMA: &str =
    "this format needs a schema; set `schema_file`, or for a broker `schema_registry = { url = \"...\" }`";

/// The address and credentials of a Confluent schema registry.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SchemaRegistryOptions {
    /// An `http` or `https` URL.
    pub url: String,
    /// The user for basic authentication.
    pub username: Option<String>,
    /// The password for basic authentication.
    pub password: Option<Secret>,
    /// A PEM file with the certificate authorities to trust. Defaults to the system's.
    pub ca_file: Option<PathBuf>,
    /// The subject of a sink's schema, or the one that selects a source's schema context. Kafka's default is
    /// `TOPIC-value`.
    pub subject: Option<String>,
    /// For Protobuf: whether the entries of maps count as nested types in the indexes of a message's type. By default,
    /// the schema and the messages decide.
    pub count_map_entries: Option<bool>,
}

impl SchemaRegistryOptions {
    /// Creates options without credentials.
    pub fn new(url: impl Into<String>) -> Self {
        Self { url: url.into(), username: None, password: None, ca_file: None, subject: None, count_map_entries: None }
    }
}

/// The name of a file that marks its folder as the highest one in which the imports of a `.proto` file are searched.
pub const IMPORT_ROOT: &str = ".squall-import-root";

/// Follows the path of a `.proto` file in the path of its [packed imports](crate::pack_imports).
pub const IMPORTS_SUFFIX: &str = ".imports.json";

/// The reason why messages cannot be read or written for now, such as a missing schema. They are not at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct RegistryError {
    /// The cause and the next step.
    pub message: String,
    /// Whether the configuration is wrong, so that waiting does not help.
    pub is_setup: bool,
    /// The kind of the problem. An address is the registry's, even if a proxy is in use.
    pub kind: ProblemKind,
}

impl RegistryError {
    pub(crate) fn setup(message: String) -> Self {
        Self { message, is_setup: true, kind: ProblemKind::Refused }
    }
}

/// The options of a source or a sink that concern its schema.
#[derive(Clone, Copy)]
pub(super) struct Location<'a> {
    pub format: Format,
    pub file: Option<&'a Path>,
    pub message_type: Option<&'a str>,
    pub registry: Option<&'a SchemaRegistryOptions>,
}

impl Location<'_> {
    /// Returns `true` if the format has a schema. Fails if an option does not apply to it, or the build lacks it.
    pub fn check(self) -> Result<bool, FormatError> {
        let unused = |key, formats| FormatError::new(key, format!("`{key}` applies only to {formats}; check `format`"));
        match self.format {
            Format::Avro | Format::DebeziumAvro if cfg!(not(feature = "avro")) => Err(self.unsupported()),
            Format::Protobuf if cfg!(not(feature = "protobuf")) => Err(self.unsupported()),
            Format::Protobuf => Ok(true),
            _ if self.message_type.is_some() => Err(unused("message_type", "Protobuf")),
            Format::Avro | Format::DebeziumAvro => Ok(true),
            _ if self.file.is_some() => Err(unused("schema_file", "Avro and Protobuf")),
            _ if self.registry.is_some() => Err(unused("schema_registry", "Avro and Protobuf")),
            _ => Ok(false),
        }
    }

    pub fn unsupported(self) -> FormatError {
        let feature = if self.format == Format::Protobuf { "protobuf" } else { "avro" };
        let help = "which `cargo install --locked --path crates/cli` includes";
        FormatError::new("format", format!("this build lacks the format; enable the cargo feature `{feature}`, {help}"))
    }
}
