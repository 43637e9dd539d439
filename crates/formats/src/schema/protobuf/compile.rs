//! Compiles a `.proto` file with its imports.

use std::path::{Path, PathBuf};

use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::prost_reflect::FileDescriptor;
use protox::{Compiler, Error};

use crate::schema::codec::Definition;
use crate::schema::options::IMPORT_ROOT;

/// The files besides `google/protobuf` that schemas in a registry import without a reference.
const BUILT_IN: [(&str, &str); 4] = [
    (
        "confluent/meta.proto",
        r#"package confluent;
        import "google/protobuf/descriptor.proto";
        message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }
        extend google.protobuf.FileOptions { Meta file_meta = 1088; }
        extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
        extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
        extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
        extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }"#,
    ),
    (
        "confluent/type/decimal.proto",
        "package confluent.type; message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    ),
    ("google/type/date.proto", "package google.type; message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
    (
        "google/type/timeofday.proto",
        "package google.type;
        message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    ),
];

pub(super) fn is_built_in(name: &str) -> bool {
    name.starts_with("google/protobuf/") || BUILT_IN.iter().any(|(known, _)| *known == name)
}

struct Resolver {
    /// The name and the text of each file that is in memory.
    sources: Vec<(String, String)>,
    folders: Vec<PathBuf>,
}

impl FileResolver for Resolver {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        if let Some((_, source)) = self.sources.iter().find(|(known, _)| known == name) {
            return File::from_source(name, source);
        }
        if let Some((_, source)) = BUILT_IN.iter().find(|(known, _)| *known == name) {
            return File::from_source(name, &format!("syntax = \"proto3\"; {source}"));
        }
        match find(&self.folders, name) {
            Some(path) if !is_built_in(name) => File::open(name, &path),
            _ => GoogleFileResolver::new().open_file(name),
        }
    }
}

/// Returns the folder of a file, and the folders above it up to the import root.
fn import_folders(path: &Path) -> Vec<PathBuf> {
    let absolute = std::path::absolute(path).ok();
    let mut folders = Vec::new();
    for folder in absolute.iter().flat_map(|path| path.ancestors().skip(1)) {
        folders.push(folder.to_owned());
        if folder.join(IMPORT_ROOT).exists() {
            break;
        }
    }
    folders
}

fn find(folders: &[PathBuf], name: &str) -> Option<PathBuf> {
    // Protobuf allows no import that starts at the root or leaves its folder.
    if name.starts_with('/') || name.split('/').any(|part| part == "..") {
        return None;
    }
    folders.iter().map(|folder| folder.join(name)).find(|path| path.is_file())
}

/// Returns the name and the text of each file that the schema at `path` needs, except those that are built in.
pub(in crate::schema) fn imports(definition: &Definition, path: &Path) -> Result<Vec<(String, String)>, String> {
    let (root, folders) = (compile(definition, Some(path))?, import_folders(path));
    let mut imports = definition.references.clone();
    for file in root.parent_pool().files() {
        let name = file.name();
        if name != root.name() && !is_built_in(name) && imports.iter().all(|(known, _)| known != name) {
            let found = find(&folders, name).ok_or_else(|| format!("its import {name} is missing"))?;
            let text = std::fs::read_to_string(found).map_err(|error| format!("cannot read {name}: {error}"))?;
            imports.push((name.to_owned(), text));
        }
    }
    Ok(imports)
}

/// Compiles a schema. If it has a `path`, its imports are relative to that folder or to one above it.
pub(super) fn compile(definition: &Definition, path: Option<&Path>) -> Result<FileDescriptor, String> {
    let name = path.and_then(|path| path.file_name()?.to_str()).unwrap_or("registered.proto");
    let folders = path.map(import_folders).unwrap_or_default();
    let own = (name.to_owned(), definition.schema.clone());
    let sources = std::iter::once(own).chain(definition.references.iter().cloned()).collect();
    let mut compiler = Compiler::with_file_resolver(Resolver { sources, folders });
    // Only the debug form of an error has its line and column.
    compiler.open_file(name).map_err(|error| format!("{error:?}").chars().take(300).collect::<String>())?;
    compiler.descriptor_pool().get_file_by_name(name).ok_or_else(|| "the compiler has lost the file".to_owned())
}
