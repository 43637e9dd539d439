//! The place where a topology keeps its checkpoints.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The place where a topology keeps its checkpoints.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum CheckpointStore {
    /// On a cluster, the masters store the checkpoints. A local run uses its state directory, or memory if it has none.
    #[default]
    Default,
    /// An S3 bucket. Convert a `squall::S3Store` to create it; masters do not interpret the settings.
    S3(serde_json::Value),
}

impl CheckpointStore {
    /// Returns `true` for [`CheckpointStore::Default`].
    pub fn is_default(&self) -> bool {
        *self == Self::Default
    }

    /// Returns the URL of an S3 store, or `None` for the default store. Equal results mean the same location.
    pub fn url(&self) -> Option<&str> {
        let Self::S3(settings) = self else { return None };
        Some(settings["url"].as_str().unwrap_or_default().trim_end_matches('/'))
    }
}

/// Omits the S3 settings, which may contain keys.
impl fmt::Debug for CheckpointStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_default() { "Default" } else { "S3(..)" })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unknown_s3_settings_survive_a_round_trip() {
        let written = json!({ "s3": { "url": "s3://bucket/prefix", "future": 1 } });
        let store: CheckpointStore = serde_json::from_value(written.clone()).unwrap();
        assert!(!store.is_default());
        assert_eq!((store.url(), CheckpointStore::Default.url()), (Some("s3://bucket/prefix"), None));
        assert_eq!(serde_json::to_value(&store).unwrap(), written);
        assert_eq!(serde_json::to_value(CheckpointStore::default()).unwrap(), json!("default"));
    }

    #[test]
    fn debug_output_hides_the_settings() {
        let store = CheckpointStore::S3(json!({ "secret_access_key": "hunter2" }));
        assert_eq!(format!("{store:?} {:?}", CheckpointStore::Default), "S3(..) Default");
    }
}
