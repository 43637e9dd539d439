//! Avro messages whose schemas are in a Confluent schema registry.
//!
//! A message is converted to JSON with its writer's schema, and then decoded like any JSON record. So fields are
//! matched by name, whichever version of the schema wrote them.
//!
//! Decoding never waits for the registry. A source first calls [`Decoder::load_schema`](crate::Decoder::load_schema)
//! on a thread of its own, where it can retry and report an outage.

#[cfg(feature = "avro")]
mod client;
#[cfg(feature = "avro")]
mod datum;
#[cfg(feature = "avro")]
mod schemas;
#[cfg(feature = "avro")]
mod tolerance;

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;
use squall::Secret;

#[cfg(feature = "avro")]
pub(crate) use self::schemas::Schemas;
use crate::{DecodeOptions, Format, FormatError};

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
    /// The subject by which the registry chooses a schema context. The Kafka source uses `TOPIC-value` by default.
    pub subject: Option<String>,
}

impl SchemaRegistryOptions {
    /// Creates options without credentials.
    pub fn new(url: impl Into<String>) -> Self {
        Self { url: url.into(), username: None, password: None, ca_file: None, subject: None }
    }
}

/// A failed attempt to fetch a schema. The message that needs the schema is not at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct RegistryError {
    /// The cause and the next step.
    pub message: String,
    /// Whether the configuration is wrong, so that waiting does not help.
    pub is_setup: bool,
}

/// Validates the options that concern Avro. Returns an empty cache of schemas if that is the format.
pub(crate) fn open(
    options: &DecodeOptions,
    registry: Option<&SchemaRegistryOptions>,
) -> Result<Option<Schemas>, FormatError> {
    let (key, message) = match (options.format == Some(Format::Avro), registry) {
        (false, None) => return Ok(None),
        (true, Some(registry)) if options.encoding.is_none() => return Schemas::new(registry).map(Some),
        (true, Some(_)) => ("encoding", "text in Avro is always UTF-8; remove `encoding`"),
        (true, None) => ("format", "the avro format needs a Kafka source with `schema_registry = { url = \"...\" }`"),
        (false, Some(_)) => {
            ("schema_registry", "this option applies only to Avro; remove it or set `format = \"avro\"`")
        }
    };
    Err(FormatError::new(key, message))
}

/// Without the feature, no cache can exist.
#[cfg(not(feature = "avro"))]
pub(crate) enum Schemas {}

#[cfg(not(feature = "avro"))]
impl Schemas {
    fn new(_: &SchemaRegistryOptions) -> Result<Self, FormatError> {
        let message = "this build has no Avro support; enable the cargo feature `avro`, which \
                       `cargo install --locked --path crates/cli` includes";
        Err(FormatError::new("format", message))
    }

    pub fn load(&self, _: &[u8]) -> Result<(), RegistryError> {
        match *self {}
    }

    pub fn to_json(&self, _: &[u8]) -> Result<String, String> {
        match *self {}
    }
}
