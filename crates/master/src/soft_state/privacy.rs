//! Removes text that may quote rows from the leader's soft state, before a response is built from it.

use squall_control::leader::Avoidance;
use squall_proto::privacy::hide;
use squall_proto::v1;
use squall_types::Message;

use super::progress::ComponentProgress;
use super::view::View;

impl View {
    /// Returns the view for a caller: the whole view if it `sees_rows`, and otherwise one that quotes no rows.
    pub(crate) fn for_caller(mut self, sees_rows: bool) -> Self {
        if !sees_rows {
            self.hide_rows();
        }
        self
    }

    fn hide_rows(&mut self) {
        // Every field is named, so that a new one needs a decision.
        let Self {
            hides_rows,
            workers,
            reported,
            concerns,
            components,
            progress,
            checkpoints,
            // Its hot keys are left out when it is described.
            scaling: _,
            // These have no text from a slot that could quote a row.
            daemons: _,
            certificates: _,
            result_servers: _,
            shadows: _,
            shortfalls: _,
            rejected: _,
            tickets: _,
            roots: _,
            applied: _,
            clocks: _,
            bucket: _,
            violations: _,
            stuck: _,
            blocked: _,
        } = self;

        *hides_rows = true;
        reported.hide_rows();

        for avoidance in workers.values_mut().flat_map(|worker| worker.blame.avoided_by.values_mut()) {
            if let Avoidance::CannotStart(error) = avoidance {
                hide(error, "");
            }
        }
        for concern in concerns.values_mut().flatten() {
            hide_slot_issue(concern);
        }
        for problem in components.iter_mut().filter_map(|report| report.problem.as_mut()) {
            problem.hide_rows();
        }
        for component in progress.values_mut().flat_map(|version| version.components.values_mut()) {
            component.hide_rows();
        }
        for report in checkpoints {
            report.stats.hide_rows();
        }
    }
}

/// Hides the cause of an issue that a worker has passed on from a slot, unless its code is public.
fn hide_slot_issue(concern: &mut v1::Concern) {
    let Some(slot) = &concern.slot else { return };
    let cause = std::mem::take(&mut concern.cause);
    let message = match concern.code.parse() {
        Ok(code) => Message::of_issue(code, cause),
        Err(_) => Message::from(cause),
    };
    concern.cause =
        message.or_summary(&format!("slot {} of {} has an issue", slot.number, concern.topology)).redacted();
}

impl ComponentProgress {
    fn hide_rows(&mut self) {
        hide(&mut self.last_rejection, &self.public_rejection);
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
    }
}

#[cfg(test)]
mod tests {
    use squall_control::leader::{SlotReport, SlotState};
    use squall_control::{Audit, Command, Line, RollbackReason, UpgradeStep};
    use squall_types::codes;

    use super::*;
    use crate::api::convert;
    use crate::health::issues::{amber, healed};
    use crate::health::topology_issues;
    use crate::soft_state::{CheckpointReport, ComponentReport, VersionProgress};
    use crate::testing::{History, running, slot, topology, worker};

    const ROW: &str = "Failing row contains (CARD-5199, 50, 4)";

    #[test]
    fn a_readers_view_has_no_text_from_slots() {
        let problem = Some(v1::TaskProblem { cause: ROW.to_owned(), ..Default::default() });
        let mut view = View::default();

        let failed = SlotReport { text: ROW.to_owned(), restore_error: ROW.to_owned(), failures: 3, ..running(0, "t") };
        let waiting = SlotReport { text: "downloading".to_owned(), state: SlotState::Waiting, ..running(1, "t") };
        view.reported.update(&worker("w"), &[failed, waiting]);

        let issue = |code, cause: &str| v1::Concern {
            slot: Some(convert::slot(&slot("w", 0))),
            ..amber("worker w".to_owned(), code, cause, "")
        };
        let issues = vec![issue(codes::STATE_UNREADABLE, ROW), issue(codes::SLOT_UNREACHED, "cannot reach v/0")];
        view.concerns.insert(worker("w"), issues);

        let stats = v1::CheckpointStats { last_error: ROW.to_owned(), ..Default::default() };
        view.checkpoints.push(CheckpointReport { slot: slot("w", 0), topology: "t".to_owned(), stats });
        view.components.push(ComponentReport {
            has_backlog: false,
            slot: slot("w", 0),
            topology: "t".to_owned(),
            component: "out".to_owned(),
            task_times: Vec::new(),
            problem: problem.clone(),
        });

        let component = ComponentProgress {
            last_rejection: ROW.to_owned(),
            last_error: ROW.to_owned(),
            doubt: Some(ROW.to_owned()),
            issues: vec![v1::ComponentIssue { cause: ROW.to_owned(), ..Default::default() }],
            problem,
            ..Default::default()
        };
        let components = [("out".to_owned(), component)].into();
        view.progress.insert(("t".to_owned(), 1), VersionProgress { components, ..Default::default() });

        assert_eq!(view.clone().for_caller(true), view);
        let shown = format!("{:?}", view.for_caller(false));
        assert!(!shown.contains("CARD"), "{shown}");
        for kept in ["failed 3 times in a row", "downloading", "cannot reach v/0"] {
            assert!(shown.contains(kept), "{kept}: {shown}");
        }
    }

    #[test]
    fn a_reader_gets_no_text_that_a_slot_has_put_in_the_log() {
        let mut history = History::new(1);
        history.registers("w", 1, "w:7500");
        history.submits("words", None);
        history.assigns("words", &[slot("w", 0)]);
        history.upgrades("words", &[slot("w", 1)]);
        let message = Line::lossy(ROW);
        history.steps("words", UpgradeStep::Undo(RollbackReason::Failing { slot: slot("w", 1), message }));
        let cause = Line::lossy(ROW);
        history.done(Command::Audit(Audit::Healing { topology: topology("words"), worker: worker("w"), cause }));

        let state = &history.state;
        for (sees_rows, quotes) in [(true, 4), (false, 0)] {
            let events = state.events_since(state.oldest_event()).unwrap();
            let events: Vec<_> = events.map(|event| convert::event(state, event, sees_rows)).collect();
            let issues = topology_issues(state, &View::default().for_caller(sees_rows), history.now, None);
            let shown = format!("{events:?} {issues:?} {:?}", healed(state, &worker("w"), sees_rows));

            assert_eq!(shown.matches("CARD").count(), quotes, "{shown}");
            assert_eq!(shown.matches("process in slot w/1 keeps failing").count(), 2, "{shown}");
        }
    }
}
