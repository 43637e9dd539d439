//! Checks the settings for event time and late rows that involve several components.

use crate::document::Node;
use crate::event_time::{computed, is_timed_by_arrival, origin};
use crate::keys::{IMPLICIT_ARRIVAL, LatePolicy};
use crate::model::{Component, Kind};
use crate::problem::Problems;

pub(super) fn check(components: &[Component], root: &Node, problems: &mut Problems) {
    let mut timed: Vec<(&str, &str)> = Vec::new();
    for component in components {
        let span =
            |key: &[&str]| root.span_of([component.section(), &component.id].into_iter().chain(key.iter().copied()));
        let (id, late) = (&component.id, format!("{}.late", component.id));
        if let Kind::Source { keys, .. } = &component.kind
            && keys.arrival_column.as_deref() == Some(IMPLICIT_ARRIVAL)
            && let Some(other) =
                components.iter().find(|it| it.inputs.contains(id) && !matches!(it.kind, Kind::Query { .. }))
        {
            let message = format!("proctime() adds a column to `{id}`, which `{}` would read too", other.id);
            problems.at(&component.span, message).help("name that column with arrival_column = \"arrived_at\"");
        }
        let Some(keys) = component.event_time() else { continue };
        if let Kind::Source { .. } = component.kind {
            let is_read = components.iter().any(|reader| reader.inputs.contains(&late));
            if is_read && keys.on_late.is_some_and(|policy| policy != LatePolicy::Divert) {
                let message = format!("`{late}` is read, but stays empty because late rows flow on");
                let help = "read the `late` stream of the bolt that drops them, or set on_late = \"divert\"";
                problems.at(&span(&["event_time", "on_late"]), message).help(help);
            }
            continue;
        }
        if keys.on_late == Some(LatePolicy::Divert) {
            let problem = problems.at(&span(&["event_time", "on_late"]), "only a source can divert late rows");
            problem.help("remove `on_late`, and read the `late` stream of the bolt that drops them");
        }
        let earlier = |spout: &Component| timed.iter().find(|(own, _)| *own == spout.id).map(|(_, bolt)| *bolt);
        let (message, help) = match computed(components, component).map(|(spout, _)| spout) {
            // An invalid component on the way has been reported already.
            None if !problems.is_empty() && origin(components, component).is_none() => continue,
            None => (
                "`event_time` needs a query that only selects, filters and unnests the rows of one source".to_owned(),
                "compute the time in such a query, and join, combine or aggregate its result in a later bolt"
                    .to_owned(),
            ),
            Some(spout) if spout.event_time().is_some() || is_timed_by_arrival(components, spout) => (
                format!("the rows of `{}` already have an event time", spout.id),
                "remove one `event_time`, or read the input with a second source".to_owned(),
            ),
            Some(spout) => match earlier(spout) {
                Some(bolt) => (
                    format!("`{bolt}` already gives the rows of `{}` an event time", spout.id),
                    format!("read `{bolt}` here and remove this `event_time`, or use a second source"),
                ),
                None => {
                    timed.push((&spout.id, id));
                    continue;
                }
            },
        };
        problems.at(&span(&["event_time"]), message).help(help);
    }
}
