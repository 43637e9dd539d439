//! Avro and Protobuf, whose schemas are in a file or in a Confluent schema registry.
//!
//! A message is decoded with its writer's schema into a tree, in which the declared fields are found by their paths. So
//! fields are matched by name, whichever version of the schema wrote them.
//!
//! Decoding never waits for the registry. A source first calls [`Decoder::prepare`](crate::Decoder::prepare)
//! on a thread of its own, where it can retry and report an outage.

#[cfg(feature = "avro")]
mod avro;
#[cfg(feature = "schemas")]
mod cache;
#[cfg(feature = "schemas")]
mod client;
#[cfg(feature = "schemas")]
mod codec;
#[cfg(not(feature = "schemas"))]
mod disabled;
mod frame;
mod options;
#[cfg(feature = "schemas")]
mod parse;
#[cfg(feature = "protobuf")]
mod protobuf;
#[cfg_attr(not(feature = "avro"), allow(dead_code, reason = "only the codecs build trees"))]
mod tree;
#[cfg(feature = "schemas")]
mod writer;

use std::path::Path;
use std::sync::Arc;

use squall::{Column, Value};

#[cfg(feature = "avro")]
pub(crate) use self::avro::container::{BAD_RECORD, Container};
#[cfg(feature = "schemas")]
pub(crate) use self::cache::Schemas;
#[cfg(not(feature = "schemas"))]
pub(crate) use self::disabled::Schemas;
#[cfg(not(feature = "schemas"))]
use self::disabled::Writer;
pub(crate) use self::frame::{MessageType, json_of};
use self::options::Location;
pub use self::options::{IMPORT_ROOT, IMPORTS_SUFFIX, RegistryError, SchemaRegistryOptions};
pub(crate) use self::tree::{Payload, RecordReader, Selection, Tree};
#[cfg(feature = "schemas")]
use self::writer::Writer;
use crate::{DecodeOptions, EncodeError, Format, FormatError};

/// Validates the options that concern schemas, and reads a schema file. Returns `None` if records need no schema, or
/// are in files that hold their own.
pub(crate) fn open(
    options: &DecodeOptions,
    registry: Option<&SchemaRegistryOptions>,
    has_messages: bool,
) -> Result<Option<Schemas>, FormatError> {
    let (format, file) = (options.format.unwrap_or_default(), options.schema_file.as_deref());
    let location = Location { format, file, message_type: options.message_type.as_deref(), registry };
    // A registry tells which messages are JSON, and decodes the others.
    let is_registered_json = format.is_json() && registry.is_some();
    let has_schema = Location { registry: registry.filter(|_| !is_registered_json), ..location }.check()?;

    let (key, message) = match (has_schema || is_registered_json, file, registry) {
        (false, ..) => return Ok(None),
        _ if options.encoding.is_some() => ("encoding", "text in this format is always UTF-8; remove `encoding`"),
        _ if !has_messages && format == Format::Protobuf => {
            ("format", "the protobuf format applies only to the messages of a broker or a WebSocket")
        }
        _ if !has_messages && format == Format::DebeziumAvro => {
            ("format", "the debezium-avro format applies only to the messages of a broker")
        }
        (_, Some(_), _) if !has_messages => ("schema_file", "an Avro file holds its own schema; remove `schema_file`"),
        _ if !has_messages => return Ok(None),
        (_, None, None) => ("format", options::NO_SCHEMA),
        (_, Some(_), Some(_)) => ("schema_file", "each message names its schema in the registry; remove `schema_file`"),
        (_, None, _) if location.message_type.is_some() => {
            ("message_type", "each message names its type in the registry; remove `message_type`")
        }
        _ => return Schemas::new(location).map(Some),
    };
    Err(FormatError::new(key, message))
}

/// Packs the files that a `.proto` file imports, directly or not. Returns `None` if it imports only built-in files.
///
/// A copy of the `.proto` file finds its imports if the result is stored at the copy's path plus [`IMPORTS_SUFFIX`].
///
/// # Errors
/// Fails if a file cannot be read or compiled.
pub fn pack_imports(path: &Path) -> Result<Option<Vec<u8>>, FormatError> {
    let location = Location { format: Format::Protobuf, file: Some(path), message_type: None, registry: None };
    #[cfg(feature = "protobuf")]
    {
        let definition = parse::read_definition(location, path)?;
        let imports = protobuf::imports(&definition, path).map_err(|cause| parse::unusable(path, &cause))?;
        Ok((!imports.is_empty()).then(|| serde_json::json!(imports).to_string().into_bytes()))
    }
    #[cfg(not(feature = "protobuf"))]
    {
        Err(location.unsupported())
    }
}

/// Encodes rows as Avro or Protobuf messages. Clones share their schema.
#[derive(Clone)]
pub struct SchemaEncoder(Arc<Writer>);

impl SchemaEncoder {
    /// Validates the options and reads the schema `file`. Returns `None` if `format` has no schema.
    ///
    /// With a `registry`, which must have a subject, each message starts with the id of its schema.
    ///
    /// # Errors
    /// Fails if an option is invalid, or if the schema does not fit the columns.
    pub fn new(
        format: Format,
        file: Option<&Path>,
        message_type: Option<&str>,
        registry: Option<&SchemaRegistryOptions>,
        columns: &[Column],
    ) -> Result<Option<Self>, FormatError> {
        let location = Location { format, file, message_type, registry };
        // `Encoder` refuses debezium-avro.
        if !location.check()? || format.is_debezium() {
            return Ok(None);
        }
        Writer::new(location, columns).map(|writer| Some(Self(Arc::new(writer))))
    }

    /// Finds or registers the schema in the registry, unless that is done. Call this before [`row`](Self::row).
    ///
    /// This blocks, so do not call it in an async task.
    ///
    /// # Errors
    /// Fails if the registry cannot be used, or refuses the schema.
    pub fn load_schema(&self) -> Result<(), RegistryError> {
        self.0.load()
    }

    /// Appends the message of a row to `out`.
    ///
    /// # Errors
    /// Fails, and appends nothing, if a value does not fit its field.
    pub fn row(&self, row: &[Value], out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let start = out.len();
        self.0.write(row, out).map_err(EncodeError).inspect_err(|_| out.truncate(start))
    }
}
