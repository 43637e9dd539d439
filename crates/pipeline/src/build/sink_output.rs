//! Describes how each sink writes, from which a rebuild and the search for stale keys are planned.

use std::collections::BTreeSet;

use squall::DataType;
use squall_connectors::facts::{self, Compares, History, SinkFacts};
use squall_operators::Delivery;
use squall_sql::physical::PhysicalNode;
use squall_types::topology::rebuild::{SINK_OUTPUT, SinkOutput, Writes};

use super::Builder;
use crate::connectors::AnySink;
use crate::document::Node;
use crate::model::{Component, Kind};

impl Builder<'_> {
    /// Gives a sink the setting [`SINK_OUTPUT`], unless it only appends.
    pub(super) fn describe_output(&mut self, sink: &Component, connector: &dyn AnySink) {
        let output = self.output_of(sink, connector);

        if output.writes != Writes::Appends && self.topology.topology().checkpoints.is_some() {
            let set = self.topology.set_config(Some(&sink.id), SINK_OUTPUT.key(), serde_json::json!(output));
            set.expect("the sink has been added");
        }
    }

    fn option(&self, sink: &Component, key: &str) -> Option<&Node> {
        self.pipeline.root.get("sink")?.get(&sink.id)?.get(key)
    }

    pub(super) fn output_of(&self, sink: &Component, connector: &dyn AnySink) -> SinkOutput {
        let schema = self.pipeline.schema_of(sink);
        let delivery = self.plan.reading(sink).map(|reading| reading.delivery);
        let facts = connector.facts();
        let is_store = matches!(facts.writes, facts::Writes::Upserts(_));
        let upserts = is_store || self.option(sink, "emit").and_then(Node::as_text) == Some("upsert");
        let own_key = schema.unique_keys().next().filter(|_| schema.is_updating() && sink.inputs.len() == 1);

        let (writes, key) = match (delivery, own_key) {
            (Some(Delivery::Final), _) => (Writes::Final, Vec::new()),
            (Some(Delivery::Log), _) => (Writes::Log, Vec::new()),
            // Even a sink that upserts these rows would miss the deletions that a new result implies.
            _ if self.pipeline.follows_change_rows(sink) => (Writes::Log, Vec::new()),
            _ if upserts => (Writes::Upserts, self.key_of(sink, connector, &facts)),
            (_, Some(key)) => (Writes::Versions, key.clone()),
            _ => (Writes::Appends, Vec::new()),
        };

        let closes_windows = |it: &Component| matches!(&it.kind, Kind::Query { query, .. } if query.lowered().nodes.iter().any(PhysicalNode::closes_windows));
        let has_windows = self.pipeline.upstream(sink).any(closes_windows);
        let follows_snapshot = |it: &Component| match &it.kind {
            Kind::Source { connector, .. } => connector.facts().history == History::Snapshot,
            Kind::Operator(_) => false,
            _ => true,
        };

        // Only a time in the key tells a stale window from one that is older than the input.
        let is_time =
            |column: &usize| matches!(schema.columns[*column].data_type, DataType::Timestamp | DataType::Date);
        let can_compare = match facts.compares {
            Compares::Keys => !has_windows,
            Compares::KeysAndWindows => !has_windows || key.iter().any(is_time),
            _ => false,
        };

        // A rebuild does not repeat all rejected and late rows.
        let has_dropped_rows =
            self.pipeline.upstream(sink).chain([sink]).flat_map(|it| &it.inputs).any(|it| it.contains('.'));
        let reconciles =
            !has_dropped_rows && writes == Writes::Upserts && is_store && connector.can_delete() && can_compare;

        // Another sink could write a key that this one deletes.
        let is_alone = match facts.compares {
            Compares::Nothing => !self.pipeline.shares_target(sink),
            _ => self.own_target(sink).is_some(),
        };
        let is_keyed = writes == Writes::Upserts
            || writes == Writes::Versions
                && BTreeSet::from_iter(&key) == BTreeSet::from_iter(&self.key_of(sink, connector, &facts));
        let deletes =
            is_keyed && connector.can_delete() && schema.is_updating() && sink.inputs.len() == 1 && !has_dropped_rows;
        let remembers = (deletes && is_alone).then(|| {
            let columns = key.iter().map(|column| &schema.columns[*column]);
            let columns = Vec::from_iter(columns.map(|it| format!("{} {}", it.name, it.data_type)));
            format!("{} by {}", facts.target.as_ref().map_or("", |it| &it.name), columns.join(", "))
        });

        SinkOutput {
            remembers,
            writes,
            is_net: delivery.is_some(),
            reconciles: self
                .own_target(sink)
                .filter(|_| reconciles)
                .map(|it| format!("{it} by {}", connector.key().join(", "))),
            follows_snapshots: delivery.is_some() && self.pipeline.upstream(sink).all(follows_snapshot),
            has_windows,
            key,
        }
    }

    /// Returns the columns that identify a row in the target.
    fn key_of(&self, sink: &Component, connector: &dyn AnySink, facts: &SinkFacts) -> Vec<usize> {
        let names = match &facts.writes {
            facts::Writes::Upserts(key) => key.as_slice(),
            _ => connector.key(),
        };

        let columns = &self.pipeline.schema_of(sink).columns;
        names.iter().filter_map(|name| columns.iter().position(|column| column.name == *name)).collect()
    }

    /// Returns a sink's table or key, unless other rows belong there too.
    fn own_target(&self, sink: &Component) -> Option<String> {
        let target = |sink: &Component| {
            let name = sink.sink_facts().filter(|facts| facts.compares != Compares::Nothing)?.target?.name;

            // Checkpoints store the name without this prefix, whatever the connector.
            Some(name.strip_prefix("public.").unwrap_or(&name).to_owned())
        };
        let own = target(sink)?;

        let others = self.pipeline.components.iter().filter(|it| it.id != sink.id && it.type_name == sink.type_name);
        let contains = |outer: &str, inner: &str| format!("{inner}:").starts_with(&format!("{outer}:"));
        let overlaps = others.filter_map(target).any(|other| contains(&own, &other) || contains(&other, &own));

        (!overlaps && !self.pipeline.shares_target(sink)).then_some(own)
    }
}
