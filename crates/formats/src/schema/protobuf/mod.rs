//! Protocol Buffers, with schemas that are compiled at run time.

mod compile;
mod read;
mod write;

use std::path::Path;

use protox::prost::Message as _;
use protox::prost::encoding::{decode_varint, encode_varint};
use protox::prost_reflect::{FieldDescriptor, FileDescriptor, MessageDescriptor};
use squall::{Column, Value};

pub(super) use self::compile::imports;
use super::codec::{Codec, Definition, Typed, check_names, unframe};
use super::tree::{Selection, Tree};
use crate::error::quote;

pub(super) struct ProtoSchema {
    file: FileDescriptor,
    /// The type of the messages that do not name their own.
    message: MessageDescriptor,
}

impl ProtoSchema {
    /// Compiles a schema. `path` is its file, unless it comes from a registry.
    pub fn parse(definition: &Definition, path: Option<&Path>, message_type: Option<&str>) -> Result<Self, String> {
        let file = compile::compile(definition, path)?;
        let names = || Vec::from_iter(file.messages().take(12).map(|it| it.name().to_owned())).join(", ");
        let message = match message_type {
            Some(name) => {
                let find = |name: &str| file.parent_pool().get_message_by_name(name);
                let found = find(name).or_else(|| find(&format!("{}.{name}", file.package_name())));
                let found = found.filter(|message| message.parent_file() == file);
                found.ok_or_else(|| {
                    format!("it has no message {}; set `message_type` to one of {}", quote(name), names())
                })?
            }
            None if path.is_some() && file.messages().len() > 1 => {
                return Err(format!("it has several messages; set `message_type` to one of {}", names()));
            }
            None => file.messages().next().ok_or("it has no message")?,
        };
        Ok(Self { file, message })
    }

    /// Removes the indexes that select a message type from the start of `data`. No index means the first type.
    fn select(&self, data: &mut &[u8]) -> Option<MessageDescriptor> {
        let mut next = || decode_varint(data).ok().filter(|zigzag| zigzag % 2 == 0).map(|zigzag| zigzag as usize / 2);
        let count = next()?;
        let mut message = self.file.messages().nth(if count == 0 { 0 } else { next()? })?;
        for _ in 1..count {
            let child = message.child_messages().filter(|child| !child.is_map_entry()).nth(next()?)?;
            message = child;
        }
        Some(message)
    }

    fn write_indexes(&self, out: &mut Vec<u8>) {
        let index = |message: MessageDescriptor| match message.parent_message() {
            Some(parent) => parent.child_messages().filter(|it| !it.is_map_entry()).position(|it| it == message),
            None => self.file.messages().position(|it| it == message),
        };
        let outwards = std::iter::successors(Some(self.message.clone()), MessageDescriptor::parent_message);
        let mut indexes = Vec::from_iter(outwards.filter_map(index));
        if indexes == [0] {
            indexes.clear();
        }
        indexes.push(indexes.len());
        indexes.into_iter().rev().for_each(|number| encode_varint(2 * number as u64, out));
    }
}

impl Codec for ProtoSchema {
    fn read(&self, data: &[u8], is_framed: bool, selection: &Selection) -> Result<Tree, String> {
        // No message starts with a zero byte, so a source with a schema file can read a registry's messages too.
        let Some(mut data) = (if is_framed { Some(data) } else { unframe(data).map(|(_, data)| data) }) else {
            return read::decode(&self.message, data, selection);
        };
        let message = self.select(&mut data).ok_or("the message names a type that the schema does not have")?;
        if !is_framed && message != self.message {
            return Err(format!("the message has the type {}, not {}", message.name(), self.message.name()));
        }
        read::decode(&message, data, selection)
    }

    fn check_columns(&self, columns: &[Column]) -> Result<(), String> {
        let fields = Vec::from_iter(self.message.fields());
        check_names(columns, &Vec::from_iter(fields.iter().map(FieldDescriptor::name)))
    }

    fn write(&self, columns: &[Column], row: &[Value], is_framed: bool, out: &mut Vec<u8>) -> Result<(), String> {
        let message = write::message(&self.message, &Typed::of_row(columns, row))?;
        if is_framed {
            self.write_indexes(out);
        }
        message.encode(out).map_err(|error| error.to_string())
    }

    fn first_import(&self) -> Option<String> {
        self.file.dependencies().map(|file| file.name().to_owned()).find(|name| !compile::is_built_in(name))
    }
}
