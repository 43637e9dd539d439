//! Parses the schemas of files and registries.

use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use squall_types::strip_bom;

use super::codec::{Codec, Definition};
use super::options::{IMPORTS_SUFFIX, Location};
use crate::error::quote;
use crate::{Format, FormatError};

const MAX_FILE_BYTES: u64 = 8 << 20;

/// Returns the name that registries use for the schemas of a format.
pub(super) fn kind(format: Format) -> &'static str {
    if format == Format::Protobuf { "PROTOBUF" } else { "AVRO" }
}

pub(super) fn parse(location: Location<'_>, definition: &Definition) -> Result<Arc<dyn Codec>, String> {
    match location.format {
        format if definition.kind != kind(format) => {
            Err(format!("its type is {}, but `format` needs {}", quote(&definition.kind), kind(format)))
        }
        #[cfg(feature = "avro")]
        Format::Avro | Format::DebeziumAvro => Ok(Arc::new(super::avro::AvroSchema::parse(definition)?)),
        #[cfg(feature = "protobuf")]
        Format::Protobuf => Ok(Arc::new(super::protobuf::ProtoSchema::parse(definition, location)?)),
        _ => Err(location.unsupported().message),
    }
}

pub(super) fn unusable(path: &Path, cause: &str) -> FormatError {
    FormatError::new("schema_file", format!("cannot use {}: {cause}", path.display()))
}

fn read_text(path: &Path) -> Result<String, FormatError> {
    // Opening a pipe would block.
    if std::fs::metadata(path).is_ok_and(|it| !it.is_file() || it.len() > MAX_FILE_BYTES) {
        return Err(unusable(path, &format!("it is not a regular file of at most {} MiB", MAX_FILE_BYTES >> 20)));
    }
    let mut text = String::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_string(&mut text));
    read.map_err(|error| unusable(path, &error.to_string()))?;
    Ok(strip_bom(&text).to_owned())
}

/// Reads a schema file, and its packed imports if it has them.
pub(super) fn read_definition(location: Location<'_>, path: &Path) -> Result<Definition, FormatError> {
    let (schema, mut packed) = (read_text(path)?, path.to_owned());
    packed.as_mut_os_string().push(IMPORTS_SUFFIX);
    let mut references = Vec::new();
    if packed.exists() {
        references =
            serde_json::from_str(&read_text(&packed)?).map_err(|error| unusable(&packed, &error.to_string()))?;
    }
    Ok(Definition { kind: kind(location.format).to_owned(), schema, references })
}

/// Returns the schema in a file, and its text.
pub(super) fn read_file(location: Location<'_>, path: &Path) -> Result<(Arc<dyn Codec>, Definition), FormatError> {
    let definition = read_definition(location, path)?;
    Ok((parse(location, &definition).map_err(|cause| unusable(path, &cause))?, definition))
}
