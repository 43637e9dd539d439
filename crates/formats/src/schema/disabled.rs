//! The types of a build without Avro and Protobuf. They have no values.

use std::collections::BTreeSet;

use squall::{Column, Value};

use super::options::{Location, RegistryError};
use super::tree::{Payload, Selection};
use crate::FormatError;

pub(crate) enum Schemas {}

impl Schemas {
    pub(super) fn new(location: Location<'_>) -> Result<Self, FormatError> {
        Err(location.unsupported())
    }

    pub fn load<'a>(&self, _: impl Iterator<Item = &'a [u8]>, _: bool) -> Result<(), RegistryError> {
        match *self {}
    }

    pub fn new_columns(&self, _: &[u8], _: &mut BTreeSet<String>) -> Option<Vec<Column>> {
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
