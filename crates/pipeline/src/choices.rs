//! Finds the choices that a file must make, because no default gives the right result.
//!
//! A file with such a choice is valid, so that a pipeline from an earlier release can continue. It is refused only where
//! it would start a new one.

use squall_control::edit::{ChoiceKind, OpenChoice, OpenChoices};

use crate::model::{Pipeline, Table};
use crate::plan::{Plan, Run};
use crate::problem::{InvalidFile, Problems, Span};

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
        choices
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
