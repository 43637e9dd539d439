//! Decides how a window that appends its results passes on rows that come after idleness has closed it.

use std::collections::BTreeSet;

use squall::{DataType, OnLate};
use squall_operators::{Corrections, ResultInput, additive_columns, additive_columns_through, can_complete};
use squall_sql::physical::Operator;

use crate::clock::is_live;
use crate::event_time::closes_windows;
use crate::model::{Component, Kind, Pipeline};

impl Pipeline {
    /// Returns the output of a query's windows if they get more rows after idleness has closed them.
    pub(super) fn corrections(&self, component: &Component) -> Corrections {
        let Kind::Query { query, .. } = &component.kind else { return Corrections::None };
        let (replacing, appending): (Vec<_>, Vec<_>) =
            self.readers(&component.id).into_iter().partition(|reader| self.replaces_rows(reader));
        let adds_up = |columns| appending.iter().all(|reader| self.adds_rows(reader, &component.id, &columns));
        let is_additive = additive_columns(query).is_some_and(adds_up);
        let ends_with_window =
            query.lowered().nodes.last().is_some_and(|node| matches!(node.operator, Operator::Window(_)));
        match (replacing.is_empty(), appending.is_empty()) {
            (true, _) if is_additive => Corrections::Additive,
            (false, true) if can_complete(query) => Corrections::Complete,
            (false, false) if is_additive && ends_with_window && can_complete(query) => Corrections::Both,
            _ => Corrections::None,
        }
    }

    /// Returns `true` if a window's new result replaces its previous one wherever this reader's output goes.
    pub(super) fn replaces_rows(&self, reader: &Component) -> bool {
        match &reader.kind {
            Kind::Sink { connector, .. } => {
                // A message key that names the window is meant for consumers that replace rows.
                let mut times = self.schema_of(reader).columns.iter().filter(|it| it.data_type == DataType::Timestamp);
                let key = connector.key();
                !key.is_empty() && (connector.is_idempotent() || times.any(|column| key.contains(&column.name)))
            }
            Kind::View(view) => view.replaces_rows(),
            Kind::Result(result) => result.has_fixed_identity(self.schema_of(reader)),
            Kind::Query { query, .. } if !query.is_stateful() && can_complete(query) => {
                let readers = self.readers(&reader.id);
                !readers.is_empty() && readers.iter().all(|reader| self.replaces_rows(reader))
            }
            Kind::Query { .. } | Kind::Operator(_) | Kind::Source { .. } => false,
        }
    }

    /// Returns `true` if a reader of the stream `input` stays right when a window's `columns` come in several parts.
    fn adds_rows(&self, reader: &Component, input: &str, columns: &BTreeSet<usize>) -> bool {
        match &reader.kind {
            Kind::Sink { .. } | Kind::View(_) => !self.replaces_rows(reader),
            Kind::Result(result) => result.input == ResultInput::Anonymous,
            Kind::Query { query, .. } => additive_columns_through(query, input, columns).is_some_and(|columns| {
                columns.is_empty() || self.readers(&reader.id).iter().all(|it| self.adds_rows(it, &reader.id, &columns))
            }),
            Kind::Operator(_) | Kind::Source { .. } => false,
        }
    }

    /// Returns `true` if a component has windows that can get more rows after idleness has closed them.
    pub(super) fn can_reopen(&self, component: &Component) -> bool {
        let can_be_idle = |it: &Component| {
            is_live(it) && self.declared_time_of(it).is_some_and(|time| time.on_late == OnLate::Forward)
        };
        closes_windows(component) && self.upstream(component).any(can_be_idle)
    }
}
