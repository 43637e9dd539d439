//! Removes text that may quote rows from the reports of slots.
//!
//! A slot's text is private unless the slot also sends a public form, or a code or kind says enough. A program of an
//! earlier release sends no public forms, so its text is hidden too.

use squall_types::{Code, Message, ProblemKind};

use crate::live::{PUBLIC_REJECTION_METRIC, REJECTION_METRIC};
use crate::v1;

/// The request header with which a caller of any role asks for responses that quote no rows. Its value is ignored.
pub const HIDE_ROWS: &str = "squall-hide-rows";

/// The start of the names of Squall's own text metrics. A program publishes the others on purpose.
const OWN_METRICS: &str = "squall.";

/// Replaces a private text with its public form, which may be empty. An empty text stays empty.
pub fn hide(text: &mut String, public: &str) {
    if !text.is_empty() {
        let shown = if public.is_empty() { Message::HIDDEN } else { public };
        shown.clone_into(text);
    }
}

/// Describes a problem by its kind alone.
pub fn describe(kind: &ProblemKind) -> String {
    let summary: &str = match kind {
        ProblemKind::Unreachable(address) => &format!("it cannot connect to {address}"),
        ProblemKind::Silent => "its server does not answer",
        ProblemKind::Refused => "its server has answered with an error",
        ProblemKind::HostRefused => "its server refuses this machine",
        ProblemKind::Local => "the cause is on its own machine",
        _ => return Message::HIDDEN.to_owned(),
    };
    Message::with_hidden_details(summary)
}

impl v1::SlotStats {
    /// Removes all text that may quote rows.
    pub fn hide_rows(&mut self) {
        for component in &mut self.components {
            component.hide_rows();
        }
        if let Some(checkpoints) = &mut self.checkpoints {
            checkpoints.hide_rows();
        }
    }
}

impl v1::ComponentStats {
    fn hide_rows(&mut self) {
        hide(&mut self.last_error, "");
        if let Some(doubt) = &mut self.doubt {
            hide(doubt, "");
        }
        if let Some(problem) = &mut self.problem {
            problem.hide_rows();
        }
        for issue in &mut self.issues {
            issue.hide_rows();
        }
        for load in &mut self.task_loads {
            load.top_key.clear();
        }

        let public_rejection = self.texts.get(PUBLIC_REJECTION_METRIC).cloned().unwrap_or_default();
        for (name, text) in &mut self.texts {
            if name == REJECTION_METRIC {
                hide(text, &public_rejection);
            } else if name.starts_with(OWN_METRICS) && name != PUBLIC_REJECTION_METRIC {
                hide(text, "");
            }
        }
    }
}

impl v1::CheckpointStats {
    /// Removes all text that may quote rows.
    pub fn hide_rows(&mut self) {
        hide(&mut self.last_error, &self.public_error);
    }
}

impl v1::TaskProblem {
    /// Removes all text that may quote rows.
    pub fn hide_rows(&mut self) {
        self.cause =
            if self.public_cause.is_empty() { describe(&self.problem_kind()) } else { self.public_cause.clone() };
    }
}

impl v1::ComponentIssue {
    /// Removes all text that may quote rows.
    pub fn hide_rows(&mut self) {
        self.cause = match u16::try_from(self.code) {
            Ok(number) => Message::of_issue(Code::new(number), &self.cause).redacted(),
            Err(_) => Message::HIDDEN.to_owned(),
        };
    }
}

#[cfg(test)]
mod tests {
    use squall_types::{ServerAddress, TaskId, codes};

    use super::*;

    const ROW: &str = "Failing row contains (CARD-5199, 50, 4)";

    /// Returns a report without public forms, as a program of release 0.5 sends it.
    fn report(kind: &ProblemKind) -> v1::SlotStats {
        let component = v1::ComponentStats {
            last_error: ROW.to_owned(),
            doubt: Some(ROW.to_owned()),
            problem: Some(v1::TaskProblem::new(TaskId::new(1), true, kind, ROW.to_owned())),
            issues: vec![v1::ComponentIssue { code: 9030, cause: ROW.to_owned(), ..Default::default() }],
            task_loads: vec![v1::TaskLoad { top_key: ROW.to_owned(), ..Default::default() }],
            texts: [REJECTION_METRIC, "squall.fatal"].map(|name| (name.to_owned(), ROW.to_owned())).into(),
            ..Default::default()
        };
        let checkpoints = v1::CheckpointStats { last_error: ROW.to_owned(), ..Default::default() };
        v1::SlotStats { components: vec![component], checkpoints: Some(checkpoints), ..Default::default() }
    }

    #[test]
    fn text_without_a_public_form_is_hidden_and_a_problem_is_described_by_its_kind() {
        let mut stats = report(&ProblemKind::Unreachable(ServerAddress::new("db", 5432).unwrap()));
        stats.hide_rows();

        assert!(!format!("{stats:?}").contains("CARD"), "{stats:?}");
        assert!(stats.components[0].problem.as_ref().unwrap().cause.starts_with("it cannot connect to db:5432"));
    }

    #[test]
    fn public_forms_public_issues_and_a_programs_own_metrics_remain() {
        let mut stats = report(&ProblemKind::Refused);
        let component = &mut stats.components[0];
        component.problem.as_mut().unwrap().public_cause = "bad record".to_owned();
        component.texts.insert(PUBLIC_REJECTION_METRIC.to_owned(), "invalid value".to_owned());
        component.texts.insert("listen_url".to_owned(), "http://w:80".to_owned());
        component.issues[0].code = codes::LATE_ROWS_DROPPED.number().into();
        component.issues[0].cause = "7 late rows".to_owned();
        stats.hide_rows();

        let component = &stats.components[0];
        assert_eq!(component.problem.as_ref().unwrap().cause, "bad record");
        assert_eq!(component.texts[REJECTION_METRIC], "invalid value");
        assert_eq!(component.texts["listen_url"], "http://w:80");
        assert_eq!(component.issues[0].cause, "7 late rows");
    }
}
