//! Decides what each component does with rows that are out of order or follow a pause.

use std::collections::BTreeMap;

use squall::{EventTime, OnLate};
use squall_operators::computed_event_time;
use squall_sql::Query;
use squall_sql::physical::PhysicalNode;

use crate::clock::is_live;
use crate::keys::{Dialect, ErrorPolicy, EventTimeKeys, LatePolicy};
use crate::model::{Component, Kind, Pipeline};
use crate::plan::Retractions;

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

/// Returns `true` for a query that emits a result when event time passes the end of a window.
pub(crate) fn closes_windows(component: &Component) -> bool {
    let Kind::Query { query, .. } = &component.kind else { return false };
    query.lowered().nodes.iter().any(PhysicalNode::closes_windows)
}

/// Returns `true` for a query with an `OVER` in the order of event time.
fn sorts_by_event_time(component: &Component) -> bool {
    let Kind::Query { query, .. } = &component.kind else { return false };
    query.lowered().nodes.iter().any(PhysicalNode::sorts_by_event_time)
}

/// Returns `true` for a query with a window whose first result is final.
fn holds_windows(component: &Component) -> bool {
    let Kind::Query { query, .. } = &component.kind else { return false };
    query.lowered().nodes.iter().any(PhysicalNode::holds_windows)
}

/// Returns `true` for a query that emits nothing while event time stands still.
fn awaits_watermark(component: &Component) -> bool {
    closes_windows(component) || holds_windows(component) || sorts_by_event_time(component)
}

fn with_keys(mut time: EventTime, keys: &EventTimeKeys) -> EventTime {
    time.idle_after = keys.idle_after.map_or(time.idle_after, |after| after.0);
    time.max_future = keys.max_future.map_or(time.max_future, |limit| limit.0);
    time.advance_when_idle = keys.advance_when_idle.unwrap_or(time.advance_when_idle);
    time
}

impl Pipeline {
    /// Returns the event time with which a spout runs.
    pub(crate) fn event_time_of(&self, spout: &Component) -> Option<EventTime> {
        let time = self.declared_time_of(spout)?;
        let waits = self.cause_of_waiting(spout, &Retractions::of(self)).is_some();
        Some(if waits { time.advance_when_idle(false) } else { time })
    }

    /// Returns the reason why an idle spout's event time stops, although the file does not say so.
    pub(crate) fn cause_of_waiting(&self, spout: &Component, retractions: &Retractions) -> Option<String> {
        self.reason_to_wait(spout, retractions).filter(|_| self.timed_operator(spout).is_none())
    }

    /// Returns a bolt such as an alert, which follows a spout's event time without a window in between.
    ///
    /// It would wait with the spout's windows, so no default suits both.
    pub(crate) fn timed_operator(&self, spout: &Component) -> Option<&Component> {
        let follows_spout = |bolt: &&Component| {
            self.upstream(bolt).any(|it| it.id == spout.id) && !self.upstream(bolt).any(awaits_watermark)
        };
        let is_timed = |it: &&Component| {
            it.is_stateful()
                && matches!(it.kind, Kind::Operator(_))
                && it.inputs.iter().any(|input| self.streams.get(input).is_some_and(|it| it.event_time.is_some()))
        };
        self.components.iter().filter(is_timed).find(follows_spout)
    }

    /// Returns the reason why the clock must not advance an idle spout's event time, unless the file decides that.
    ///
    /// A producer may only have stalled, so the clock may close a window only if its result can be corrected.
    pub(crate) fn reason_to_wait(&self, spout: &Component, retractions: &Retractions) -> Option<String> {
        let Kind::Source { keys: own, .. } = &spout.kind else { return None };
        let computes_time = |bolt: &&Component| computed(&self.components, bolt).is_some_and(|it| it.0.id == spout.id);
        let keys = spout.event_time().or_else(|| self.components.iter().find(computes_time)?.event_time())?;

        // The rows after a pause have later arrival times, so they belong to no closed window.
        let is_arrival = own.arrival_column.as_ref() == Some(&keys.field);
        if keys.advance_when_idle.is_some() || is_arrival || !is_live(spout) {
            return None;
        }

        let diverts = self.declared_time_of(spout)?.on_late == OnLate::Divert;
        let is_fed = |bolt: &&Component| self.upstream(bolt).any(|it| it.id == spout.id);
        self.components.iter().filter(|it| awaits_watermark(it)).filter(is_fed).find_map(|bolt| {
            if sorts_by_event_time(bolt) {
                return Some(format!("`{}` could not correct the results of its OVER", bolt.id));
            }

            let cause = if holds_windows(bolt) {
                "it reads rows that can be removed".to_owned()
            } else if diverts {
                format!("`{}` diverts late rows", spout.id)
            } else {
                retractions.cause_of_drops(self, bolt)?
            };
            Some(format!("`{}` could not correct a window, because {cause}", bolt.id))
        })
    }

    /// Returns the cause for each spout whose windows wait for its next rows.
    pub(crate) fn waiting_sources(&self) -> BTreeMap<String, String> {
        let retractions = Retractions::of(self);
        let with_cause = |spout: &Component| Some((spout.id.clone(), self.cause_of_waiting(spout, &retractions)?));
        self.components.iter().filter_map(with_cause).collect()
    }

    /// Returns the event time that the file gives a spout: its own, or the one that a query computes from its rows.
    pub(crate) fn declared_time_of(&self, spout: &Component) -> Option<EventTime> {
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

    /// Returns `true` if the rows that a component drops as late reach no sink, and the file has not chosen that.
    pub(crate) fn loses_late(&self, component: &Component) -> bool {
        !self.delivers_late(component) && !self.accepts_late(component)
    }

    /// Returns `true` if each event time up to a component has `on_late`, or the script follows a system that drops
    /// late rows.
    fn accepts_late(&self, component: &Component) -> bool {
        let times = Vec::from_iter(self.upstream(component).chain([component]).filter_map(Component::event_time));
        let is_written = !times.is_empty() && times.iter().all(|keys| keys.on_late.is_some());
        is_written || self.top.dialect.is_some_and(|dialect| dialect != Dialect::Squall)
    }

    /// Returns `true` if the rows that a component drops as late reach a sink.
    fn delivers_late(&self, component: &Component) -> bool {
        let [late, rejected] = ["late", "rejected"].map(|stream| format!("{}.{stream}", component.id));
        let uses_rejected = !matches!(component.kind, Kind::Source { .. })
            && component.common.on_error == ErrorPolicy::Reject
            && self.readers(&late).is_empty();
        self.reaches_sink(if uses_rejected { &rejected } else { &late })
    }

    /// Returns the value of [`squall::LATE_SETTING`] for a component, if it needs one.
    pub(crate) fn late_setting(&self, component: &Component) -> Option<&'static str> {
        let fails = |it: &Component| it.event_time().is_some_and(|keys| keys.on_late == Some(LatePolicy::Fail));

        if self.delivers_late(component) {
            None
        } else if self.upstream(component).any(fails) {
            Some("fail")
        } else if self.accepts_late(component) {
            Some("drop")
        } else {
            Some("report")
        }
    }
}
