//! Prepares a topology's settings for display.

use std::collections::HashMap;

use serde_json::Value;
use squall_control::{Deployed, Version};
use squall_daemon::redact::Redaction;
use squall_proto::v1;
use squall_types::topology::settings::{GUARANTEES, PLAN, SinkGuarantee};

/// Returns a version's description with its settings redacted.
pub(super) fn description(version: &Version, redaction: Redaction) -> String {
    let mut description = serde_json::from_str::<Value>(&version.description).unwrap_or_default();
    // Only `Pipelines.Get` returns a pipeline's text, which needs a stronger role.
    description.as_object_mut().and_then(|object| object.remove(crate::pipelines::source::KEY));
    description.get_mut("config").and_then(Value::as_object_mut).and_then(|config| config.remove(PLAN.key()));
    redaction.description(&mut description);
    description.to_string()
}

/// Returns the redacted settings that override those in a version's description.
pub(super) fn overrides(version: &Version, redaction: Redaction) -> HashMap<String, String> {
    version.config.iter().map(|(name, value)| (name.clone(), redaction.setting(name, value))).collect()
}

/// Returns the revision of SQL that a pipeline's state needs, or 0 if none is recorded.
pub(super) fn sql_revision(topology: &Deployed) -> u32 {
    let plan = topology.shape().checked().topology().config.get(PLAN.key());
    plan.and_then(|plan| plan["sql_revision"].as_u64()?.try_into().ok()).unwrap_or(0)
}

/// Returns `true` if a pipeline's materialized views have their results.
pub(super) fn implies_results(topology: &Deployed) -> bool {
    let plan = topology.shape().checked().topology().config.get(PLAN.key());
    plan.is_some_and(|plan| plan["implies_results"] == true)
}

/// Returns the guarantees that a topology's description states for its sinks.
pub(crate) fn guarantees(topology: &Deployed) -> Vec<v1::SinkGuarantee> {
    let stated = GUARANTEES.get(&topology.shape().checked().topology().config).unwrap_or_default();
    let printable = |text: &String| text.replace(char::is_control, " ");

    let convert = |(sink, it): (&String, &SinkGuarantee)| v1::SinkGuarantee {
        sink: printable(sink),
        level: printable(&it.level),
        reasons: it.reasons.iter().map(printable).collect(),
    };
    stated.iter().map(convert).collect()
}
