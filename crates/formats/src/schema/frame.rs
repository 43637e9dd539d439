//! The prefix with which a message names its schema in a registry.

use std::fmt;

/// The identifier of a schema in a registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum SchemaId {
    /// Follows the byte 0. It is unique within a schema context.
    Number(u32),
    /// Follows the byte 1.
    Guid(u128),
}

/// The id of a message's schema, and the name of its type if that schema can have several.
pub(crate) type MessageType = (SchemaId, String);

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Guid(guid) => crate::convert::uuid(*guid).fmt(f),
        }
    }
}

/// Splits a message into the id of its schema and its data.
#[inline]
pub(crate) fn unframe(message: &[u8]) -> Option<(SchemaId, &[u8])> {
    match message.split_first()? {
        (0, rest) => rest.split_first_chunk().map(|(id, data)| (SchemaId::Number(u32::from_be_bytes(*id)), data)),
        (1, rest) => rest.split_first_chunk().map(|(id, data)| (SchemaId::Guid(u128::from_be_bytes(*id)), data)),
        _ => None,
    }
}

/// Returns the JSON of a message, which may follow a schema id. No JSON text starts like one.
#[inline]
pub(crate) fn json_of(message: &[u8]) -> &[u8] {
    unframe(message).map_or(message, |(_, json)| json)
}
