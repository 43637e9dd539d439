//! Files that are shipped with a topology.
//!
//! A description lists them under the key `attachments`, as a map from name to blob id. The key is omitted if there
//! are none, so such a description keeps its hash.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::BlobId;

const KEY: &str = "attachments";

/// A topology's attachments. Every name is safe to use as a file name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>", into = "BTreeMap<String, String>")]
pub struct Attachments(BTreeMap<String, BlobId>);

/// An invalid list of attachments.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttachmentError {
    /// The name is not a safe file name.
    #[error(
        "invalid attachment name {0:?}; use 1 to {max} ASCII letters, digits, '.', '_' or '-', and do not start with '.'",
        max = Attachments::MAX_NAME_BYTES
    )]
    Name(String),
    /// Two attachments have the same name.
    #[error("two attachments are named {0:?}, ignoring case")]
    Duplicate(String),
    /// There are too many attachments.
    #[error("a topology can have at most {} attachments", Attachments::MAX_COUNT)]
    TooMany,
    /// The description's list cannot be parsed.
    #[error("invalid attachments in the description: {0}")]
    Malformed(String),
}

impl Attachments {
    /// The maximum number of attachments of one topology version.
    pub const MAX_COUNT: usize = 64;
    /// The maximum length of a name.
    pub const MAX_NAME_BYTES: usize = 128;
    /// The folder in a slot's directory that holds its attachments.
    pub const FOLDER: &str = "attachments";

    /// Returns `true` if `name` can name an attachment.
    pub fn is_valid_name(name: &str) -> bool {
        (1..=Self::MAX_NAME_BYTES).contains(&name.len())
            && !name.starts_with('.')
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    }

    /// Adds an attachment.
    ///
    /// # Errors
    /// Fails if the name is invalid or taken, or the list is full. Names that differ only in case collide, because
    /// some file systems ignore case.
    pub fn insert(&mut self, name: &str, id: BlobId) -> Result<(), AttachmentError> {
        if !Self::is_valid_name(name) {
            return Err(AttachmentError::Name(name.to_owned()));
        }
        if self.0.keys().any(|known| known.eq_ignore_ascii_case(name)) {
            return Err(AttachmentError::Duplicate(name.to_owned()));
        }
        if self.0.len() == Self::MAX_COUNT {
            return Err(AttachmentError::TooMany);
        }
        self.0.insert(name.to_owned(), id);
        Ok(())
    }

    /// Reads the attachments that a description lists. Text that is not a JSON object lists none.
    ///
    /// # Errors
    /// Fails if the description has an invalid list.
    pub fn of(description: &str) -> Result<Self, AttachmentError> {
        #[derive(Deserialize)]
        struct Listed {
            attachments: Value,
        }
        let Ok(Listed { attachments }) = serde_json::from_str(description) else { return Ok(Self::default()) };
        serde_json::from_value(attachments).map_err(|error| AttachmentError::Malformed(error.to_string()))
    }

    /// Lists the attachments in `description`, unless there are none.
    pub fn add_to(&self, description: &mut Value) {
        if let Some(object) = description.as_object_mut().filter(|_| !self.is_empty()) {
            let listed = self.iter().map(|(name, id)| (name.to_owned(), Value::from(id.to_string())));
            object.insert(KEY.to_owned(), listed.collect());
        }
    }

    /// Returns `true` if there are no attachments.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over names and blob ids, in name order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, BlobId)> {
        self.0.iter().map(|(name, id)| (name.as_str(), *id))
    }

    /// Iterates over the blob ids. An id repeats if two files have the same content.
    pub fn blobs(&self) -> impl Iterator<Item = BlobId> {
        self.0.values().copied()
    }
}

impl TryFrom<BTreeMap<String, String>> for Attachments {
    type Error = Box<dyn std::error::Error>;

    fn try_from(listed: BTreeMap<String, String>) -> Result<Self, Self::Error> {
        let mut attachments = Self::default();
        for (name, id) in listed {
            attachments.insert(&name, id.parse()?)?;
        }
        Ok(attachments)
    }
}

impl From<Attachments> for BTreeMap<String, String> {
    fn from(attachments: Attachments) -> Self {
        attachments.0.into_iter().map(|(name, id)| (name, id.to_string())).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ID: BlobId = BlobId::from_bytes([7; 32]);

    #[test]
    fn unsafe_names_are_refused() {
        for name in ["", ".", "..", ".env", "a/b", "/etc", "a\\b", "a b", "a\0", "é", &"a".repeat(129)] {
            assert_eq!(Attachments::default().insert(name, ID), Err(AttachmentError::Name(name.to_owned())));
            let description = json!({ "attachments": { name: ID.to_string() } });
            assert!(Attachments::of(&description.to_string()).is_err(), "{name:?}");
        }
    }

    #[test]
    fn names_are_unique_and_limited_in_number() {
        let mut attachments = Attachments::default();
        for index in 0..Attachments::MAX_COUNT {
            attachments.insert(&format!("file-{index}.csv"), ID).unwrap();
        }
        assert!(matches!(attachments.insert("FILE-0.csv", ID), Err(AttachmentError::Duplicate(_))));
        assert_eq!(attachments.insert("more", ID), Err(AttachmentError::TooMany));
    }

    #[test]
    fn a_description_changes_only_if_there_are_attachments() {
        let (mut attachments, mut description) = (Attachments::default(), json!({ "name": "t" }));
        attachments.add_to(&mut description);
        assert_eq!(description, json!({ "name": "t" }));
        assert_eq!(Attachments::of(&description.to_string()), Ok(Attachments::default()));
        attachments.insert("a.csv", ID).unwrap();
        attachments.add_to(&mut description);
        assert_eq!(Attachments::of(&description.to_string()), Ok(attachments));
    }
}
