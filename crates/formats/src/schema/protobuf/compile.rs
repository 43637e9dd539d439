//! Compiles a `.proto` file with its imports.

use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::prost::Message as _;
use protox::prost_reflect::FileDescriptor;
use protox::prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto, MessageOptions};
use protox::{Compiler, Error};

use super::{built_in, options};
use crate::schema::codec::Definition;
use crate::schema::options::IMPORT_ROOT;

pub(super) fn is_built_in(name: &str) -> bool {
    is_standard(name) || built_in::source(name).is_some()
}

/// Returns `true` for a file that comes with the compiler.
fn is_standard(name: &str) -> bool {
    name.starts_with("google/protobuf/")
}

/// Parses `.proto` text, or the base64 descriptor that Confluent's clients register and some registries return.
fn parse(name: &str, source: &str) -> Result<File, Error> {
    let bytes = BASE64_STANDARD.decode(source).ok().filter(|bytes| !bytes.is_empty());
    match bytes.and_then(|bytes| FileDescriptorProto::decode(&bytes[..]).ok()) {
        Some(descriptor) => Ok(FileDescriptorProto { name: Some(name.to_owned()), ..descriptor }.into()),
        None => File::from_source(name, source).map(without_custom_options),
    }
}

fn without_custom_options(file: File) -> File {
    let mut descriptor = file.file_descriptor_proto().clone();
    options::strip_custom(&mut descriptor);
    // Only the original has the text, which gives errors their line and column.
    if descriptor == *file.file_descriptor_proto() { file } else { descriptor.into() }
}

/// Returns `true` if a schema has a field `map<K, V>`, whose entry type it does not declare.
pub(super) fn has_map_syntax(definition: &Definition) -> bool {
    // The parser sets the option for such a field. In a declared type, the option is not interpreted yet.
    fn has_map(message: &DescriptorProto) -> bool {
        message.options.as_ref().is_some_and(MessageOptions::map_entry) || message.nested_type.iter().any(has_map)
    }

    let file = File::from_source("", &definition.schema);
    file.is_ok_and(|file| file.file_descriptor_proto().message_type.iter().any(has_map))
}

struct Resolver {
    /// The name and the text of each file that is in memory.
    sources: Vec<(String, String)>,
    folders: Vec<PathBuf>,
}

impl FileResolver for Resolver {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        if let Some((_, source)) = self.sources.iter().find(|(known, _)| known == name) {
            return parse(name, source);
        }

        match (find(&self.folders, name), built_in::source(name)) {
            (Some(path), _) if !is_standard(name) => File::open(name, &path).map(without_custom_options),
            (_, Some(source)) => File::from_source(name, &source),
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

/// Returns the name and the text of each file that the schema at `path` needs, except the built-in ones that are not
/// in its folders.
pub(in crate::schema) fn imports(definition: &Definition, path: &Path) -> Result<Vec<(String, String)>, String> {
    let (root, folders) = (compile(definition, Some(path))?, import_folders(path));
    let mut imports = definition.references.clone();
    for file in root.parent_pool().files() {
        let name = file.name();
        let is_needed = name != root.name() && !is_standard(name) && imports.iter().all(|(known, _)| known != name);
        if let Some(found) = find(&folders, name).filter(|_| is_needed) {
            let text = std::fs::read_to_string(found).map_err(|error| format!("cannot read {name}: {error}"))?;
            imports.push((name.to_owned(), text));
        }
    }
    Ok(imports)
}

/// Compiles a schema. If it has a `path`, its imports are relative to that folder or to one above it.
pub(super) fn compile(definition: &Definition, path: Option<&Path>) -> Result<FileDescriptor, String> {
    let name = path.and_then(|path| path.file_name()?.to_str()).unwrap_or("registered.proto");
    let folders = path.map_or_default(import_folders);
    let own = (name.to_owned(), definition.schema.clone());
    let sources = std::iter::once(own).chain(definition.references.iter().cloned()).collect();
    let mut compiler = Compiler::with_file_resolver(Resolver { sources, folders });
    // Only the debug form of an error has its line and column.
    compiler.open_file(name).map_err(|error| format!("{error:?}").chars().take(300).collect::<String>())?;
    compiler.descriptor_pool().get_file_by_name(name).ok_or_else(|| "the compiler has lost the file".to_owned())
}
