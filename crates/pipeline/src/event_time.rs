//! Decides what each component does with rows that are out of order or follow a pause.

use squall::{EventTime, OnLate};
use squall_operators::computed_event_time;
use squall_sql::Query;

use crate::keys::{ErrorPolicy, EventTimeKeys, LatePolicy};
use crate::model::{Component, Kind, Pipeline};

/// Returns the spout that feeds a query through a line of queries, and those queries in order, including this one.
pub(crate) fn origin<'a>(components: &'a [Component], bolt: &'a Component) -> Option<(&'a Component, Vec<&'a Query>)> {
    let (mut current, mut queries) = (bolt, Vec::new());
    while let (Kind::Query { query, .. }, [input]) = (&current.kind, current.inputs.as_slice()) {
        queries.insert(0, &**query);
        current = components.iter().find(|component| component.id == *input)?;
    }
    matches!(current.kind, Kind::Source { .. }).then_some((current, queries))
}

/// Returns the spout that must compute a query's `event_time`, and the settings with which it does so.
pub(crate) fn computed<'a>(components: &'a [Component], bolt: &'a Component) -> Option<(&'a Component, EventTime)> {
    let (keys, (spout, queries)) = (bolt.event_time()?, origin(components, bolt)?);
    let column = queries.last()?.output().columns.iter().position(|column| column.name == keys.field)?;
    Some((spout, with_keys(computed_event_time(&queries, column, keys.max_delay.0)?, keys)))
}

/// Returns `true` if a window uses the time of arrival of a spout that has no event time.
pub(crate) fn is_timed_by_arrival(components: &[Component], spout: &Component) -> bool {
    components.iter().any(|it| matches!(&it.kind, Kind::Query { query, .. } if query.is_timed_by_arrival(&spout.id)))
}

fn with_keys(mut time: EventTime, keys: &EventTimeKeys) -> EventTime {
    time.idle_after = keys.idle_after.map_or(time.idle_after, |after| after.0);
    time.max_future = keys.max_future.map_or(time.max_future, |limit| limit.0);
    time.advance_when_idle = keys.advance_when_idle.unwrap_or(time.advance_when_idle);
    time
}

impl Pipeline {
    /// Returns the event time of a spout: its own, or the one that a query computes from its rows.
    pub(crate) fn event_time_of(&self, spout: &Component) -> Option<EventTime> {
        if let Kind::Source { keys, .. } = &spout.kind
            && let Some(column) = keys.arrival_column.as_ref().filter(|_| is_timed_by_arrival(&self.components, spout))
        {
            return Some(EventTime::new(column, std::time::Duration::ZERO).on_late(OnLate::Forward));
        }
        let Some(keys) = spout.event_time() else {
            let mut all = self.components.iter().filter_map(|bolt| computed(&self.components, bolt));
            return all.find(|(origin, _)| origin.id == spout.id).map(|(_, time)| time);
        };
        // A deletion has no time, and must not be rejected for that.
        if let Some(column) = self.schema_of(spout).version_time {
            let time = EventTime::computed(keys.max_delay.0, move |row, each| {
                row[column].as_timestamp().into_iter().for_each(each);
            });
            return Some(with_keys(time, keys));
        }
        let late = format!("{}.late", spout.id);
        let is_read = !self.readers(&late).is_empty() || self.fixtures.iter().any(|fixture| fixture.expects(&late));
        let diverts = keys.on_late.map_or(is_read, |policy| policy == LatePolicy::Divert);
        let time = with_keys(EventTime::new(&keys.field, keys.max_delay.0), keys);
        Some(time.on_late(if diverts { OnLate::Divert } else { OnLate::Forward }))
    }

    /// Returns `true` if the rows that a component drops as late reach no sink.
    pub(crate) fn loses_late(&self, component: &Component) -> bool {
        let [late, rejected] = ["late", "rejected"].map(|stream| format!("{}.{stream}", component.id));
        let uses_rejected = !matches!(component.kind, Kind::Source { .. })
            && component.common.on_error == ErrorPolicy::Reject
            && self.readers(&late).is_empty();
        !self.reaches_sink(if uses_rejected { &rejected } else { &late })
    }

    /// Returns the value of [`squall::LATE_SETTING`] for a component, if it needs one.
    pub(crate) fn late_setting(&self, component: &Component) -> Option<&'static str> {
        let fails = |it: &Component| it.event_time().is_some_and(|keys| keys.on_late == Some(LatePolicy::Fail));
        self.loses_late(component).then(|| if self.upstream(component).any(fails) { "fail" } else { "report" })
    }
}
