//! The types of a build without Avro and Protobuf. They have no values.

use std::sync::Arc;

use squall::{Column, Value};

use super::frame::MessageType;
use super::options::{Location, RegistryError};
use super::tree::{Payload, RecordReader, Selection};
use crate::FormatError;

pub(crate) enum Schemas {}

impl Schemas {
    pub(super) fn new(location: Location<'_>) -> Result<Self, FormatError> {
        Err(location.unsupported())
    }

    pub fn load<'a>(&self, _: impl Iterator<Item = &'a [u8]>, _: bool) -> Result<(), RegistryError> {
        match *self {}
    }

    pub fn type_of(&self, _: &[u8]) -> Option<MessageType> {
        match *self {}
    }

    pub fn columns(&self, _: &[u8]) -> Vec<Column> {
        match *self {}
    }

    pub fn prefix<'a>(&self, _: &'a [u8]) -> Option<&'a [u8]> {
        match *self {}
    }

    pub fn record_reader(&self, _: &[u8]) -> Option<Arc<dyn RecordReader>> {
        match *self {}
    }

    pub fn read<'a>(&self, _: &'a [u8], _: &Selection) -> Result<Payload<'a>, String> {
        match *self {}
    }
}

pub(super) enum Writer {}

impl Writer {
    pub fn new(location: Location<'_>, _: &[Column]) -> Result<Self, FormatError> {
        Err(location.unsupported())
    }

    pub fn load(&self) -> Result<(), RegistryError> {
        match *self {}
    }

    #[allow(clippy::ptr_arg, reason = "the signature is that of the real writer")]
    pub fn write(&self, _: &[Value], _: &mut Vec<u8>) -> Result<(), String> {
        match *self {}
    }
}
