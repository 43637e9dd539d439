//! Summarises a pipeline as the plan from which its edits are classified.

use squall_control::edit::{Node, Output, Plan, Role};
use squall_sql::physical::{Operator, Step, Window};
use squall_types::topology::Topology;
use squall_types::topology::rebuild::{SINK_OUTPUT, Writes};

use super::facts::describe_sink;
use super::portable::is_attached;
use crate::document;
use crate::model::{Component, Kind, Pipeline, owner};

/// The options that decide where a file's records begin and end.
const FRAMING: [&str; 6] = ["format", "delimiter", "quote", "escape", "records", "encoding"];

impl Pipeline {
    /// Returns the plan of this pipeline, from which `topology` was built. It reads the files that the pipeline ships.
    pub(crate) fn edit_plan(&self, topology: &Topology) -> Plan {
        let mut nodes = Vec::new();
        for component in &self.components {
            let node = self.plan_node(component, topology, &nodes);
            nodes.push(node);
        }
        Plan {
            has_checkpoints: topology.checkpoints.is_some(),
            nodes,
            sql_revision: self.latest_like(self.revision),
            sql_values: squall_sql::VALUES_REVISION,
            outdated: self.outdated(),
            open_choices: self.open_choices(),
            waiting_sources: self.waiting_sources(),
            dialect_keys: self.topics_with_dialect_keys(),
            has_facts: true,
            can_shadow: true,
            implies_results: !self.omits_results,
            options: Some(self.hash_of_options()),
            meaning: Some(self.hash_of_meaning()),
            ..Plan::default()
        }
    }

    fn plan_node(&self, component: &Component, topology: &Topology, earlier: &[Node]) -> Node {
        let options = self.options_of(component.section(), &component.id);
        let text = |key: &str| options?.get(key)?.item.to_text();
        let (logic, inputs) = self.logic_of(component);

        let parts = topology.components.iter().filter(|part| owner(part.id.as_str()) == component.id);
        let with_state = parts.filter(|part| !part.keeps.is_empty());
        let versions = with_state.map(|part| (part.id.as_str()[component.id.len()..].to_owned(), part.state.version));

        let mut node = Node {
            name: component.id.clone(),
            kind: component.type_name.to_owned(),
            logic,
            revised: self.revised(component),
            inputs,
            state_versions: versions.collect(),
            renamed_from: component.common.renamed_from.clone(),
            clock: self.clock_feature(component, options).map(str::to_owned),
            varies_by: self.varying_feature(component).map(str::to_owned),
            windows: operators(component).filter_map(window).collect(),
            ranks_windows: operators(component).any(|it| matches!(it, Operator::TopN(_))),
            ..Node::default()
        };
        match &component.kind {
            Kind::Source { connector, .. } => {
                node.role = Role::Source;
                node.output = self.output_of(component, earlier);
                node.reader = self.shared_reader(component).map(str::to_owned);

                let facts = connector.facts();
                if facts.reads_files {
                    let has_header = options.and_then(|it| it.get("columns")).is_none();
                    node.framing = serde_json::json!((FRAMING.map(text), has_header)).to_string();
                }
                self.describe_source(component, facts, &mut node);
            }
            Kind::Query { .. } | Kind::Operator(_) => {
                node.output = self.output_of(component, earlier);
                node.is_stateful = component.is_stateful();
                node.waits = self.waits(component, &node);
                if node.output == Output::Totals && self.schema_of(component).removes_rows() {
                    node.filter = Some(self.logic_after_grouping(component).unwrap_or_else(|| node.logic.clone()));
                }

                // No edit of a query that reads an updating result is accepted.
                let reads_updates = component.inputs.iter().any(|input| self.streams[input].is_updating());
                if node.output == Output::Changes && !reads_updates {
                    node.removal_steps = self.hash_removal_steps(component);
                }
            }
            Kind::Sink { connector, reading, .. } => {
                node.role = Role::Sink;
                node.shares_target = self.shares_target(component);

                let part = topology.components.iter().find(|part| part.id.as_str() == component.id);
                node.sink = part.and_then(|part| SINK_OUTPUT.get(&part.config)).unwrap_or_default();
                if node.sink.writes == Writes::Upserts {
                    node.columns = self.schema_of(component).columns.iter().map(|it| it.name.clone()).collect();
                }

                let is_final = reading.as_ref().is_some_and(|it| it.is_final);
                describe_sink(component, connector.facts(), is_final, &mut node);
            }
            Kind::View(_) => node.role = Role::View,
            Kind::Result(_) => {
                node.is_stateful = true;
                node.is_result = true;
            }
        }
        node
    }

    /// Describes the time for which a bolt keeps rows back. Only that of windows is known to survive an edit.
    fn waits(&self, bolt: &Component, node: &Node) -> Option<String> {
        let sources = self.upstream(bolt).filter_map(Component::event_time);
        let times = Vec::from_iter(sources.map(|keys| keys.field.as_str())).join(",");

        let has_other = match &bolt.kind {
            Kind::Operator(operators) => operators.live.drops_late_rows() && bolt.type_name != "alert",
            _ => operators(bolt).any(|operator| match operator {
                Operator::Over(_) => !times.is_empty(),
                Operator::TopN(_) => node.windows.is_empty(),
                Operator::Clock(filter) => !filter.removes_rows(),
                other => matches!(other, Operator::Join(_) | Operator::Temporal(_) | Operator::Held(_)),
            }),
        };

        let bounds = if has_other { node.logic.clone() } else { node.windows.join(",") };
        (!bounds.is_empty()).then(|| format!("{bounds} by {times}"))
    }

    /// Returns `true` if a source has arrival times that can change a result.
    fn reads_arrival_times(&self, source: &Component) -> bool {
        let schema = self.schema_of(source);
        let Some(column) = schema.arrival_time else { return false };

        let reads = |reader: &&Component| match &reader.kind {
            Kind::Query { query, .. } => query.depends_on(&source.id, column),
            _ => true,
        };
        let has_late_reader = !self.readers(&format!("{}.late", source.id)).is_empty();
        schema.event_time == Some(column) || has_late_reader || self.readers(&source.id).iter().any(reads)
    }

    /// Names the feature through which a component's rows depend on when they are processed.
    fn clock_feature(&self, component: &Component, options: Option<&document::Node>) -> Option<&'static str> {
        let text = |key: &str| options?.get(key)?.as_text();
        let inputs = || component.inputs.iter().map(|input| &self.streams[input]);

        match (&component.kind, component.type_name) {
            // An alert keeps its state.
            (Kind::Sink { .. } | Kind::View(_) | Kind::Result(_), _) | (_, "alert") => None,
            // The source checks that its server has stored the times.
            (Kind::Source { connector, .. }, _) if connector.facts().stores_arrival_times => None,
            (Kind::Source { .. }, _) => self.reads_arrival_times(component).then_some("arrival times or proctime()"),
            // A replay nets the whole history, so such a bolt would see one creation for each row.
            _ if component.is_stateful() && self.follows_change_rows(component) => Some("the rows of a `changes` bolt"),
            _ if text("ttl").is_some() => Some("`ttl`"),
            (_, "dedupe") if text("time") == Some("processing") => Some("processing time"),
            (_, "pattern" | "dedupe") if inputs().all(|it| it.event_time.is_none()) => Some("processing time"),
            _ => operators(component).find_map(|operator| match operator {
                Operator::Watermark => Some("the current watermark"),
                Operator::Held(window) if window.clock == squall_sql::physical::WindowClock::Processing => {
                    Some("processing time")
                }
                // The old version has sent only some of the rows that were due at its last checkpoint, and a muted reader
                // would never get the others.
                Operator::Clock(_) if self.reaches_as_appended_rows(component) => {
                    Some("`follow_clock` to delay the rows of a sink or an alert")
                }
                // Rows that leave during the rebuild are never removed, and only an unshared target reports them as stale.
                Operator::Clock(filter) if filter.removes_rows() && self.reaches_shared_target(component) => {
                    Some("`follow_clock` before a sink with `shared_target`")
                }
                Operator::Current(_) | Operator::Temporal(_) if inputs().any(squall_sql::StreamSchema::is_updating) => {
                    Some("a temporal join against an updating result")
                }
                _ => None,
            }),
        }
    }

    /// Names the feature through which a bolt can give the same rows other results when it computes them again.
    fn varying_feature(&self, bolt: &Component) -> Option<&'static str> {
        let Kind::Query { query, .. } = &bolt.kind else {
            return matches!(bolt.type_name, "python" | "shell").then_some("a script");
        };

        // The contents of an attached table are part of the bolt's logic.
        let can_change = |step: &Step| match step {
            Step::Lookup(lookup) => !self.tables.iter().any(|table| table.id == lookup.table && is_attached(table)),
            _ => false,
        };
        if query.lowered().nodes.iter().flat_map(|node| &node.transform.steps).any(can_change) {
            return Some("a lookup table");
        }

        operators(bolt).find_map(|operator| match operator {
            Operator::Clock(_) => Some("`follow_clock`"),
            Operator::Call(_) | Operator::Keep => Some("the time, a random value or a user-defined function"),
            _ => None,
        })
    }

    pub(crate) fn shares_target(&self, sink: &Component) -> bool {
        let option = self.options_of(sink.section(), &sink.id).and_then(|options| options.get("shared_target"));
        option.is_some_and(|node| node.item == document::Item::Bool(true))
    }

    fn reaches_shared_target(&self, bolt: &Component) -> bool {
        let mut sinks = self.components.iter().filter(|it| self.shares_target(it));
        sinks.any(|sink| self.upstream(sink).any(|it| it.id == bolt.id))
    }

    /// Returns `true` if a sink or an alert after a bolt reads rows that only append.
    fn reaches_as_appended_rows(&self, bolt: &Component) -> bool {
        self.components.iter().any(|reader| {
            let is_output = reader.sink_facts().is_some() || reader.type_name == "alert";
            let appends = reader.inputs.iter().any(|input| !self.streams[input].is_updating());
            is_output
                && appends
                && !self.schema_of(bolt).is_updating()
                && self.upstream(reader).any(|it| it.id == bolt.id)
        })
    }

    /// Returns the options of a component, table or function.
    pub(crate) fn options_of(&self, section: &str, id: &str) -> Option<&document::Node> {
        self.root.get(section)?.get(id)
    }

    fn output_of(&self, component: &Component, earlier: &[Node]) -> Output {
        let schema = self.schema_of(component);
        let mut inputs = earlier.iter().filter(|node| component.inputs.contains(&node.name));

        match &component.kind {
            _ if !schema.is_updating() => Output::Appends,
            Kind::Source { .. } => Output::Changes,
            _ if inputs.any(|input| input.output == Output::Changes) => Output::Changes,
            _ if schema.has_changes && component.is_stateful() => Output::Changes,
            _ => Output::Totals,
        }
    }

    /// Returns the source after which the reader of an updating source is named.
    pub(crate) fn shared_reader(&self, source: &Component) -> Option<&str> {
        let Kind::Source { connector, .. } = &source.kind else { return None };
        connector.change_key()?;

        let shares = |it: &&Component| match &it.kind {
            Kind::Source { connector: other, .. } => it.id == source.id || connector.shares_reader(other.as_ref()),
            _ => false,
        };
        self.components.iter().filter(shares).map(|it| it.id.as_str()).min()
    }
}

fn operators(component: &Component) -> impl Iterator<Item = &Operator> {
    let nodes = if let Kind::Query { query, .. } = &component.kind { &query.lowered().nodes[..] } else { &[] };
    nodes.iter().map(|node| &node.operator)
}

/// Describes the bounds of an operator's windows. Checkpoints store the text, so it must not change.
fn window(operator: &Operator) -> Option<String> {
    let Operator::Window(aggregate) = operator else { return None };

    Some(match aggregate.window {
        Window::Fixed(window) => format!("{} every {}", window.size, window.slide),
        Window::Session { gap } => format!("gap {gap}"),
    })
}
