//! Protocol Buffers, with schemas that are compiled at run time.

mod built_in;
mod compile;
mod indexes;
mod options;
mod read;
mod types;
mod write;

use protox::prost::Message as _;
use protox::prost_reflect::{FieldDescriptor, FileDescriptor, MessageDescriptor};
use squall::{Column, Value};

pub(super) use self::compile::imports;
use self::indexes::{Candidates, Indexes};
use super::codec::{Codec, Definition, Typed, check_names};
use super::frame::unframe;
use super::options::Location;
use super::tree::{Selection, Tree};
use crate::error::quote;

pub(super) struct ProtoSchema {
    file: FileDescriptor,
    /// The type of the messages that do not name their own.
    message: MessageDescriptor,
    indexes: Indexes,
}

impl ProtoSchema {
    /// Compiles a schema from a file or a registry.
    pub fn parse(definition: &Definition, location: Location<'_>) -> Result<Self, String> {
        let file = compile::compile(definition, location.file)?;
        let names = || Vec::from_iter(file.messages().take(12).map(|it| it.name().to_owned())).join(", ");
        let message = match location.message_type {
            Some(name) => {
                let find = |name: &str| file.parent_pool().get_message_by_name(name);
                let found = find(name).or_else(|| find(&format!("{}.{name}", file.package_name())));
                let found = found.filter(|message| message.parent_file() == file);
                found.ok_or_else(|| {
                    format!("it has no message {}; set `message_type` to one of {}", quote(name), names())
                })?
            }
            None if location.file.is_some() && file.messages().len() > 1 => {
                return Err(format!("it has several messages; set `message_type` to one of {}", names()));
            }
            None => file.messages().next().ok_or("it has no message")?,
        };

        let chosen = location.registry.and_then(|registry| registry.count_map_entries);
        let counts_entries = chosen.or_else(|| (!compile::has_map_syntax(definition)).then_some(true));
        Ok(Self { indexes: Indexes::new(file.clone(), counts_entries), file, message })
    }
}

impl Codec for ProtoSchema {
    fn name(&self) -> &'static str {
        "Protobuf"
    }

    fn read(&self, mut data: &[u8], is_framed: bool, selection: &Selection) -> Result<Tree, String> {
        if is_framed {
            return read::decode(&self.indexes.select(&mut data)?, data, selection);
        }

        // No message starts like a schema id, so a source with a schema file can read a registry's messages too.
        if let Some((_, framed)) = unframe(data) {
            data = framed;
            let Candidates { counted, skipped } = self.indexes.candidates(&mut data);
            if ![counted.as_ref(), skipped.as_ref()].contains(&Some(&self.message)) {
                let found = counted.or(skipped).ok_or("the message names a type that the schema does not have")?;
                return Err(format!("the message has the type {}, not {}", found.name(), self.message.name()));
            }
        }
        read::decode(&self.message, data, selection)
    }

    fn observe(&self, data: &[u8]) -> bool {
        self.indexes.observe(data)
    }

    fn check_settled(&self, data: &[u8]) -> Result<(), String> {
        self.indexes.check_settled(data)
    }

    fn type_name(&self, mut data: &[u8]) -> String {
        self.indexes.select(&mut data).map_or_default(|message| message.full_name().to_owned())
    }

    fn columns(&self, mut data: &[u8]) -> Vec<Column> {
        self.indexes.select(&mut data).map_or_default(|message| types::columns(&message))
    }

    fn check_columns(&self, columns: &[Column]) -> Result<(), String> {
        let fields = Vec::from_iter(self.message.fields());
        check_names(columns, &Vec::from_iter(fields.iter().map(FieldDescriptor::name)))
    }

    fn write(&self, columns: &[Column], row: &[Value], is_framed: bool, out: &mut Vec<u8>) -> Result<(), String> {
        let message = write::message(&self.message, &Typed::of_row(columns, row))?;
        if is_framed {
            self.indexes.write(&self.message, out);
        }
        message.encode(out).map_err(|error| error.to_string())
    }

    fn first_import(&self) -> Option<String> {
        self.file.dependencies().map(|file| file.name().to_owned()).find(|name| !compile::is_built_in(name))
    }
}
