//! The facts about a pipeline that masters need. A description holds them under the key `pipeline`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use squall_types::cluster::SecretName;

/// Describes how a pipeline became a topology. Slots never receive it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    /// The release of Squall that compiled the pipeline.
    pub release: String,
    /// The label that the pipeline was applied with.
    pub group: String,
    /// Whether the description also holds the pipeline's text.
    pub has_text: bool,
    /// Whether the pipeline leaves its placement to the cluster. It then gets no more slots than its highest
    /// parallelism, and is placed by its measured use.
    pub is_compact: bool,
    /// The stored secrets that the pipeline refers to.
    pub secrets: BTreeSet<SecretName>,
}

impl Origin {
    /// Reads a description's origin. Rust topologies and pipelines of releases before 0.4 have none.
    pub fn of(description: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Listed {
            pipeline: Origin,
        }
        serde_json::from_str(description).ok().map(|it: Listed| it.pipeline)
    }

    /// Writes the origin into a description.
    pub fn add_to(&self, description: &mut Value) {
        if let Some(object) = description.as_object_mut() {
            object.insert("pipeline".to_owned(), json!(self));
        }
    }
}
