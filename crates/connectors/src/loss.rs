//! The option `on_loss` of the file, S3 and Kafka sources.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The action when input has disappeared before it was read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum OnLoss {
    /// Stops reading the file or partition and reports an error.
    #[default]
    Fail,
    /// Logs a warning and continues with the remaining input.
    Skip,
}

impl OnLoss {
    /// Handles the loss of a file's unread records. `cause` describes it.
    pub(crate) fn apply_to_file(self, cause: &str, logger: &squall::Logger) -> Result<(), String> {
        if self == Self::Fail {
            return Err(format!("{cause}; put it back, or set `on_loss = \"skip\"` to continue without its records"));
        }
        logger.warn(&format!("{cause}; skipping its unread records"));
        Ok(())
    }
}
