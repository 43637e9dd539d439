//! Summarises a pipeline as the plan from which its edits are classified.

use squall_control::edit::{Node, Output, Plan, Role};
use squall_types::topology::Topology;

use crate::document;
use crate::model::{Component, Kind, Pipeline, owner};

impl Pipeline {
    /// Returns the plan of this pipeline, from which `topology` was built. It reads the files that the pipeline ships.
    pub(crate) fn edit_plan(&self, topology: &Topology) -> Plan {
        let mut nodes = Vec::new();
        for component in &self.components {
            let node = self.plan_node(component, topology, &nodes);
            nodes.push(node);
        }
        Plan { has_checkpoints: topology.checkpoints.is_some(), nodes, last_reset: 0 }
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
            inputs,
            state_versions: versions.collect(),
            renamed_from: component.common.renamed_from.clone(),
            ..Node::default()
        };
        match &component.kind {
            Kind::Source { connector, .. } => {
                node.role = Role::Source;
                node.output = self.output_of(component, earlier);
                node.target = options.and_then(|options| target(component, options));
                node.database = options.and_then(|options| database(component, options));
                node.reader = self.shared_reader(component).map(str::to_owned);

                let is_live = matches!(component.type_name, "mqtt" | "http-ingest" | "sse" | "bluesky");
                node.reads_history =
                    connector.is_replayable() && !is_live && text("start").as_deref() != Some("latest");
            }
            Kind::Query { .. } | Kind::Operator(_) => {
                node.output = self.output_of(component, earlier);
                node.is_stateful = component.is_stateful();
                if node.output == Output::Totals && self.schema_of(component).removes_rows() {
                    node.filter = Some(self.logic_after_grouping(component).unwrap_or_else(|| node.logic.clone()));
                }
            }
            Kind::Sink { reading, .. } => {
                node.role = Role::Sink;

                // Such a sink writes its whole result at the end, to any target.
                let options = options.filter(|_| !reading.as_ref().is_some_and(|it| it.is_final));
                node.target = options.and_then(|options| target(component, options));
                node.database = options.and_then(|options| database(component, options));
            }
            Kind::View(_) => node.role = Role::View,
        }
        node
    }

    /// Returns the options of a component, table or function.
    pub(super) fn options_of(&self, section: &str, id: &str) -> Option<&document::Node> {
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
    fn shared_reader(&self, source: &Component) -> Option<&str> {
        let Kind::Source { connector, .. } = &source.kind else { return None };
        connector.change_key()?;

        let shares = |it: &&Component| match &it.kind {
            Kind::Source { connector: other, .. } => it.id == source.id || connector.shares_reader(other.as_ref()),
            _ => false,
        };
        self.components.iter().filter(shares).map(|it| it.id.as_str()).min()
    }
}

/// Names the table, topic or path of a source or sink. The server is left out, because data can move to another.
fn target(component: &Component, options: &document::Node) -> Option<String> {
    let is_source = matches!(component.kind, Kind::Source { .. });
    let keys: &[&str] = match component.type_name {
        "file" => &["path"],
        "s3" => &["url"],
        "postgres" | "postgres-cdc" => &["table"],
        "kafka" | "mqtt" => &["topic"],
        // These servers keep the position, under the name of the consumer or group.
        "nats" if is_source => &["stream", "consumer"],
        "redis" if is_source => &["stream", "group"],
        "nats" => &["subject"],
        "redis" => &["stream", "hash", "sorted_set"],
        _ => &[],
    };

    let values: Vec<_> = keys.iter().filter_map(|key| options.get(key)?.item.to_text()).collect();
    let target = values.join(" ");

    // Positions have the names of their files, so another pattern in the same folder reads nothing twice.
    let is_pattern = is_source && matches!(component.type_name, "file" | "s3");
    if let Some(wildcard) = target.find(['*', '?', '[']).filter(|_| is_pattern) {
        let folder = target[..wildcard].rfind('/').map_or(0, |slash| slash + 1);
        return Some(format!("{}*", &target[..folder]));
    }

    let target = target.strip_prefix("public.").filter(|_| keys == ["table"]).unwrap_or(&target);
    (!values.is_empty()).then(|| target.to_owned())
}

fn database(component: &Component, options: &document::Node) -> Option<String> {
    match component.type_name {
        "redis" => Some(options.get("database").and_then(|it| it.item.to_text()).unwrap_or_else(|| "0".to_owned())),
        "postgres" | "postgres-cdc" => {
            let (_, rest) = options.get("url")?.as_text()?.split_once("://")?;

            let (address, query) = rest.split_once('?').unwrap_or((rest, ""));

            // With an `@` in the query, the text before it could be part of a password.
            let (_, path) = address.rsplit('@').next()?.split_once('/')?;
            (!path.is_empty() && !query.contains('@')).then(|| path.to_owned())
        }
        _ => None,
    }
}
