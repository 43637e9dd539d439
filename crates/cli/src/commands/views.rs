//! Renders output shared by several commands: confirmations, health issues and the stale-data notice.

use serde_json::{Value, json};
use squall_api::model;
use squall_proto::v1;

use crate::output::View;

/// The confirmation of a change.
pub struct Done {
    what: String,
    applied: v1::Applied,
}

impl Done {
    /// Creates a confirmation from the change's description and revision.
    pub fn new(what: impl Into<String>, applied: Option<v1::Applied>) -> Self {
        Self { what: what.into(), applied: applied.unwrap_or_default() }
    }
}

impl View for Done {
    fn text(&self, wide: bool) -> String {
        let revision = if wide { format!(" (revision {})", self.applied.revision) } else { String::new() };
        format!("{}{revision}\n", self.what)
    }

    fn json(&self) -> Value {
        json!({ "done": self.what, "revision": self.applied.revision, "repeated": self.applied.repeated })
    }
}

/// Converts a health issue to JSON.
pub fn concern(concern: &v1::Concern) -> Value {
    json!(model::Concern::from(concern))
}

/// Formats health issues in the order given. A consequence is one indented line under its cause.
pub fn concerns<'a>(concerns: &'a [v1::Concern]) -> String {
    let mut cause_subject = "";
    let line = |it: &'a v1::Concern| {
        let code = if it.code.is_empty() { String::new() } else { format!(" [{}]", it.code) };
        if it.consequence {
            let subject = if it.subject == cause_subject { String::new() } else { format!("{}: ", it.subject) };
            return format!("       as a result: {subject}{}{code}\n", it.cause);
        }
        cause_subject = &it.subject;
        let next = if it.next_step.is_empty() { String::new() } else { format!("       next: {}\n", it.next_step) };
        format!("{:<6} {}: {}{code}\n{next}", crate::output::health(it.health), it.subject, it.cause)
    };
    concerns.iter().map(line).collect()
}

/// Prints the masters' warnings on stderr.
pub fn warn(warnings: &[String]) {
    for warning in warnings {
        crate::output::write_stderr(&format!("warning: {}\n", warning.replace(char::is_control, " ")));
    }
}

const STALE: &str =
    "stale: the masters have no quorum, so this data may be out of date; run `squall status` for recovery steps\n";

/// Returns the notice for a stale response, or an empty string.
pub fn stale(stale: bool) -> &'static str {
    if stale { STALE } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consequences_are_folded_under_their_cause() {
        let concern = |subject: &str, cause: &str, consequence| v1::Concern {
            health: v1::Health::Red.into(),
            subject: subject.to_owned(),
            code: "SQ1".to_owned(),
            cause: cause.to_owned(),
            next_step: "act".to_owned(),
            consequence,
            ..v1::Concern::default()
        };
        let text = concerns(&[concern("a", "down", false), concern("a", "late", true), concern("b", "slow", true)]);
        let lines = ["red    a: down [SQ1]", "next: act", "as a result: late [SQ1]", "as a result: b: slow [SQ1]"];
        assert_eq!(text, lines.join("\n       ") + "\n");
    }
}
