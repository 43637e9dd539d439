//! Finds the choices that a file must make, because no default gives the right result.
//!
//! A file with such a choice is valid, so that a pipeline from an earlier release can continue. It is refused only where
//! it would start a new one.

use std::collections::BTreeSet;

use squall_control::edit::{ChoiceKind, OpenChoice, OpenChoices};

use crate::model::{Component, Pipeline, Table};
use crate::plan::{Plan, Run};
use crate::problem::{InvalidFile, Problem, Problems, Span};

/// The facts about a file's defaults that its components do not show.
#[derive(Default)]
pub(crate) struct Findings {
    /// The bolts that follow the clock although the file does not say so.
    pub clocked: BTreeSet<String>,
    /// The first problem that the file would have if its other comparisons with `now()` followed the clock.
    pub clock_obstacle: Option<Problem>,
}

impl Pipeline {
    /// Checks that the file can start a new pipeline.
    ///
    /// # Errors
    /// Fails with each choice that the file leaves open.
    pub fn require_choices(&self) -> Result<(), InvalidFile> {
        let mut problems = Problems::default();
        for (choice, span) in self.find_choices() {
            let problem = match span {
                Some(span) => problems.at(&span, choice.cause),
                None => problems.general(choice.cause),
            };
            problem.code(OpenChoice::CODE).help(choice.next_step);
        }

        if problems.is_empty() { Ok(()) } else { Err(problems.into_error(&self.quotable)) }
    }

    pub(crate) fn open_choices(&self) -> OpenChoices {
        OpenChoices { is_complete: true, list: self.find_choices().into_iter().map(|(choice, _)| choice).collect() }
    }

    /// Returns the open choices, with their places in the file.
    fn find_choices(&self) -> Vec<(OpenChoice, Option<Span>)> {
        let mut choices = Vec::new();

        let plan = Plan::of(self, Run::Durable);
        for table in &self.tables {
            if self.refreshes_by_default(table) && plan.joins_with_changes(table) {
                choices.push((self.refresh_choice(table), Some(self.root.span_of(["table", &table.id]))));
            }
        }

        for bolt in self.arrival_filters() {
            choices.push((self.clock_choice(bolt), Some(bolt.span.clone())));
        }
        choices
    }

    fn clock_choice(&self, bolt: &Component) -> OpenChoice {
        let name = &bolt.id;
        let set = |value: bool| {
            if self.is_script() {
                format!("add SET 'squall.bolt.{name}.follow_clock' = '{value}'")
            } else {
                format!("give `{name}` follow_clock = {value}")
            }
        };

        let to_follow = match &self.findings.clock_obstacle {
            Some(Problem { message, help: Some(help), .. }) => format!("remove this obstacle: {message}; {help}"),
            Some(Problem { message, .. }) => format!("remove this obstacle: {message}"),
            None => format!("{} and pass --rebuild", set(true)),
        };

        OpenChoice {
            kind: ChoiceKind::Clock,
            cause: format!(
                "`{name}` compares each row with now() only when it arrives, so old rows stay in the result"
            ),
            next_step: format!("to accept that, {}; to follow the clock, {to_follow}", set(false)),
        }
    }

    fn refresh_choice(&self, table: &Table) -> OpenChoice {
        let name = &table.id;
        let option = if self.is_script() { "'squall.refresh' = 'never'" } else { "refresh = \"never\"" };

        OpenChoice {
            kind: ChoiceKind::Refresh,
            cause: format!("an updating result joins `{name}`, so the table is loaded once and its changes are missed"),
            next_step: format!(
                "give `{name}` {option} to accept that; or join it before the rows are grouped, or follow it with a CDC source"
            ),
        }
    }
}
