//! Redacts a topology's settings before they are shown.

use std::collections::HashMap;

use serde_json::Value;
use squall_control::Version;
use squall_daemon::redact::Redaction;

/// Returns a version's description with its settings redacted.
pub(super) fn description(version: &Version, redaction: Redaction) -> String {
    let mut description = serde_json::from_str::<Value>(&version.description).unwrap_or_default();
    redaction.description(&mut description);
    description.to_string()
}

/// Returns the redacted settings that override those in a version's description.
pub(super) fn overrides(version: &Version, redaction: Redaction) -> HashMap<String, String> {
    version.config.iter().map(|(name, value)| (name.clone(), redaction.setting(name, value))).collect()
}
