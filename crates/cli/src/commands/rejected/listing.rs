//! The table of a pipeline's rejected records by cause.

use serde_json::{Value, json};
use squall_proto::v1;
use squall_types::Timestamp;

use crate::output::{Grouped, Table, View, size};

/// The kept and the lost records of a pipeline.
pub struct Listing<'a> {
    name: &'a str,
    list: v1::ListRejectedResponse,
    /// The number of records that the command has asked the pipeline to resend.
    requested: Option<u64>,
}

impl<'a> Listing<'a> {
    pub fn new(name: &'a str, list: v1::ListRejectedResponse) -> Self {
        Self { name, list, requested: None }
    }

    /// Presents the records as those that remain after a resend of `requested` records.
    pub fn after_resend(self, requested: u64) -> Self {
        Self { requested: Some(requested), ..self }
    }

    /// Returns the number of kept records.
    pub fn records(&self) -> u64 {
        self.list.components.iter().map(|it| it.records).sum()
    }

    /// Returns the lines about one component that do not fit the table.
    fn notes(&self, component: &v1::RejectedComponent) -> String {
        let id = &component.component;
        let mut notes = String::new();
        let mut note = |text: String| notes += &format!("{id}: {}\n", text.replace(char::is_control, " "));

        for cause in component.causes.iter().filter(|cause| !cause.obstacle.is_empty()) {
            note(format!("{} record(s) were not resent: {}", Grouped(cause.records), cause.obstacle));
        }
        if component.is_resending {
            note("a resend is waiting for the pipeline".to_owned());
        }
        if component.awaited > 0 {
            note(format!("the target lacks the latest row of {} key(s)", Grouped(component.awaited)));
        }

        let accept = format!("`squall accept-loss {}` accepts that", self.name);
        if component.not_kept > 0 {
            note(format!("{} more record(s) were not kept; {accept}", Grouped(component.not_kept)));
        }
        if let Some(records) = component.lost_input {
            note(format!("at least {} record(s) left the input before they were read; {accept}", Grouped(records)));
        }
        notes
    }
}

impl View for Listing<'_> {
    fn text(&self, _: bool) -> String {
        let mut table = Table::new(["COMPONENT", "RECORDS", "FIRST", "LAST", "CAUSE"]);
        let mut notes = String::new();
        for component in &self.list.components {
            for cause in &component.causes {
                let times = [cause.first_at_ms, cause.last_at_ms].map(|at| time(at - at % 1_000));
                let counts = [component.component.clone(), Grouped(cause.records).to_string()];
                table.row(counts.into_iter().chain(times).chain([cause.cause.clone()]));
            }
            notes += &self.notes(component);
        }

        let mut text = String::new();
        if let Some(requested) = self.requested {
            text += &format!("requested {} record(s); {} are kept now\n", Grouped(requested), Grouped(self.records()));
        }
        if self.records() > 0 || self.requested.is_none() {
            text += &table.text(&format!("{} has no rejected records", self.name));
        }
        if self.records() > 0 && self.list.limit > 0 {
            text += &format!("\nThe store holds {} of {}.\n", size(self.list.bytes), size(self.list.limit));
        }
        text + &notes
    }

    fn json(&self) -> Value {
        let cause = |it: &v1::RejectedCause| {
            json!({
                "cause": it.cause, "records": it.records, "awaited": it.awaited, "first_at": time(it.first_at_ms),
                "last_at": time(it.last_at_ms), "not_resent": Some(&it.obstacle).filter(|it| !it.is_empty()),
            })
        };
        let component = |it: &v1::RejectedComponent| {
            json!({
                "component": it.component, "records": it.records, "awaited": it.awaited, "resending": it.is_resending,
                "not_kept": it.not_kept, "lost_input": it.lost_input,
                "causes": it.causes.iter().map(cause).collect::<Vec<_>>(),
            })
        };

        json!({
            "records": self.records(),
            "requested": self.requested,
            "bytes": self.list.bytes,
            "limit": Some(self.list.limit).filter(|limit| *limit > 0),
            "components": self.list.components.iter().map(component).collect::<Vec<_>>(),
        })
    }
}

/// Formats a time in Unix milliseconds.
pub fn time(millis: u64) -> String {
    Timestamp::from_millis(i64::try_from(millis).unwrap_or(i64::MAX)).to_string()
}
