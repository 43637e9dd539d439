//! A checked pipeline file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use squall::{Checkpoints, Column};
use squall_connectors::facts::{SinkFacts, SourceFacts};
use squall_operators::{Delivery, Operator, ResultInput};
use squall_sql::{Notes, Query, StreamSchema, physical};
use squall_types::result::Layout;

use crate::connectors::{AnySink, AnySource, AnyTable};
use crate::document::Node;
use crate::document::params::Params;
use crate::files::Readable;
use crate::fixtures::Fixture;
use crate::keys::{CheckpointKeys, CommonKeys, DeployKeys, EventTimeKeys, SpoutKeys, SqlKeys, TableKeys, TopKeys};
use crate::plan::Reading;
use crate::problem::{Quotable, Span};

/// The key that marks a result which a materialized view has declared by itself.
pub(crate) const IMPLIED_KEY: &str = "squall.implied";
/// The top-level key in which a script lists its `TIMESTAMP` columns, each as `INPUT.FIELD`. It is no option
/// of a source, because those are hashed, and release 0.5 gave such a column the hash of any timestamp.
pub(crate) const NOMINAL_KEY: &str = "squall.nominal";

/// A pipeline file that has passed all checks that need no data or server.
pub struct Pipeline {
    pub(crate) top: TopKeys,
    /// The section `[deploy]`.
    pub(crate) deploy: DeployKeys,
    /// The files that the check was allowed to read.
    pub(crate) readable: Readable,
    /// The section `[checkpoints]`.
    pub(crate) checkpoints: Option<CheckpointKeys>,
    /// The key `memory` of the section `[state]`.
    pub(crate) state_memory: Option<String>,
    /// The components, each after those that it reads.
    pub(crate) components: Vec<Component>,
    pub(crate) tables: Vec<Table>,
    pub(crate) functions: Vec<squall_operators::BatchFunction>,
    /// The schemas of all streams: `x`, `x.rejected` and `x.late`.
    pub(crate) streams: BTreeMap<String, StreamSchema>,
    pub(crate) fixtures: Vec<Fixture>,
    /// The document, with parameters substituted.
    pub(crate) root: Node,
    pub(crate) params: Params,
    /// The places of the values of secret options that are literals or name a stored secret.
    pub(crate) secrets: Vec<Span>,
    /// The places of parameters that an option reads as text although they have another type.
    pub(crate) coerced: Vec<Span>,
    pub(crate) quotable: Quotable,
    /// The revision of SQL that has shaped its state.
    pub(crate) revision: u32,
    /// Whether the results of its materialized views were left out, because its state is older than they.
    pub(crate) omits_results: bool,

    /// The remarks on each component's queries and expressions.
    pub(crate) notes: BTreeMap<String, Notes>,
    pub(crate) original: Original,
    pub(crate) findings: crate::choices::Findings,
    /// The warnings about the whole file, such as those from the translation of a script.
    pub(crate) file_warnings: Vec<String>,
    /// The sinks that get a column for deletions, because a rebuild may delete their keys.
    pub(crate) deleting_sinks: BTreeSet<String>,
}

/// The arguments from which a pipeline was parsed.
#[derive(Clone, Default)]
pub(crate) struct Original {
    pub file: String,
    pub contents: Vec<u8>,
    pub params: Vec<(String, String)>,
    pub sinks: DeployedSinks,
    pub resolver: crate::other_results::Resolver,
}

impl Original {
    pub fn new(file: &str, contents: &[u8], params: &[(String, String)]) -> Self {
        Self { file: file.to_owned(), contents: contents.to_vec(), params: params.to_vec(), ..Self::default() }
    }
}

/// The ways in which an earlier version of a script has written to Kafka, although a new one would not.
#[derive(Clone, Default)]
pub(crate) struct DeployedSinks {
    /// See [`Pipeline::keeping_at_least_once`].
    pub are_at_least_once: bool,
    /// See [`Pipeline::keeping_keys`].
    pub own_keys: std::collections::BTreeSet<String>,
}

/// A spout, bolt, sink, view or result.
pub(crate) struct Component {
    pub id: String,
    /// The place of the id.
    pub span: Span,
    /// The value of `type`.
    pub type_name: &'static str,
    pub common: CommonKeys,
    /// The streams that it reads.
    pub inputs: Vec<String>,
    /// Whether all its input ends.
    pub is_bounded: bool,
    pub kind: Kind,
}

pub(crate) enum Kind {
    Source { connector: Arc<dyn AnySource>, keys: SpoutKeys },
    Query { query: Box<Query>, tables: Vec<String>, keys: SqlKeys },
    Operator(Box<Operators>),
    Sink { connector: Arc<dyn AnySink>, shared: bool, backlog: Option<u64>, reading: Option<Reading> },
    View(Box<squall::View>),
    Result(Box<DeclaredResult>),
}

/// A result that clients read from checkpoints.
pub(crate) struct DeclaredResult {
    /// The name under which they read it.
    pub name: String,
    pub layout: Layout,
    /// The form of its input, unless windows retract their rows.
    pub input: ResultInput,
    pub keep: Option<Duration>,
    /// Whether it has the key [`IMPLIED_KEY`].
    pub is_implied: bool,
}

impl DeclaredResult {
    /// Returns `true` if an update of a row of `input` never changes the columns that identify it in the result.
    pub fn has_fixed_identity(&self, input: &StreamSchema) -> bool {
        let mut keys = input.unique_keys().chain(input.row_keys());
        keys.any(|key| self.layout.identity.iter().all(|column| key.contains(column)))
    }
}

/// An operator, compiled for both kinds of input.
pub(crate) struct Operators {
    pub live: Operator,
    pub recorded: Operator,
    pub reading: Option<Reading>,
}

/// A lookup table.
pub(crate) struct Table {
    pub id: String,
    pub type_name: &'static str,
    pub connector: Arc<dyn AnyTable>,
    pub keys: TableKeys,
    pub columns: Vec<Column>,
}

/// Returns the component in the file that a stream or a runtime component belongs to: `x` for `x.late`.
pub(crate) fn owner(name: &str) -> &str {
    name.split_once('.').map_or(name, |(owner, _)| owner)
}

/// Returns the components whose default streams lead to `streams`. It does not follow rejected and late rows.
pub(crate) fn producers<'a>(components: &'a [Component], streams: &[String]) -> Vec<&'a Component> {
    let mut streams = BTreeSet::from_iter(streams);
    let mut found = Vec::new();

    for component in components.iter().rev() {
        if streams.contains(&component.id) {
            streams.extend(&component.inputs);
            found.push(component);
        }
    }
    found
}

impl Component {
    /// Returns the name of the file's section that holds the component.
    pub fn section(&self) -> &'static str {
        match self.kind {
            Kind::Source { .. } => "spout",
            Kind::Query { .. } | Kind::Operator(_) => "bolt",
            Kind::Sink { .. } => "sink",
            Kind::View(_) => "view",
            Kind::Result(_) => "result",
        }
    }

    /// Returns `true` if the output depends on earlier rows.
    pub fn is_stateful(&self) -> bool {
        match &self.kind {
            Kind::Query { query, .. } => query.is_stateful(),
            Kind::Operator(operators) => operators.live.is_stateful(),
            Kind::Source { connector, .. } => connector.change_key().is_some(),
            Kind::Result(_) => true,
            Kind::Sink { .. } | Kind::View(_) => false,
        }
    }

    /// Returns `true` for a bolt that emits the changes of its input as ordinary rows. Its last column is their version.
    pub fn emits_change_rows(&self) -> bool {
        let Kind::Operator(operators) = &self.kind else { return false };
        operators.reading.as_ref().is_some_and(|reading| reading.delivery == Delivery::Log)
    }

    /// Returns `true` for a query whose `ORDER BY` has no effect.
    pub fn ignores_order(&self) -> bool {
        matches!(&self.kind, Kind::Query { query, .. } if query.ignores_order())
    }

    /// Returns `true` for a query whose rows enter or leave as time passes.
    pub fn follows_clock(&self) -> bool {
        let Kind::Query { query, .. } = &self.kind else { return false };
        query.lowered().nodes.iter().any(|node| matches!(node.operator, physical::Operator::Clock(_)))
    }

    /// Returns the component's own `event_time`.
    pub fn event_time(&self) -> Option<&EventTimeKeys> {
        match &self.kind {
            Kind::Source { keys, .. } => keys.event_time.as_ref(),
            Kind::Query { keys, .. } => keys.event_time.as_ref(),
            Kind::Operator(_) | Kind::Sink { .. } | Kind::View(_) | Kind::Result(_) => None,
        }
    }

    pub fn is_single_task(&self) -> bool {
        match &self.kind {
            Kind::Source { connector, .. } => connector.is_single_task(),
            Kind::Sink { connector, .. } => connector.is_single_task(),
            Kind::Operator(operators) => operators.live.is_single_task(),
            Kind::Query { .. } => false,
            Kind::View(_) => true,
            Kind::Result(result) => result.layout.key.is_empty(),
        }
    }

    /// Returns `None` unless the component is a source.
    pub fn source_facts(&self) -> Option<SourceFacts> {
        let Kind::Source { connector, .. } = &self.kind else { return None };
        Some(connector.facts())
    }

    /// Returns `None` unless the component is a sink.
    pub fn sink_facts(&self) -> Option<SinkFacts> {
        let Kind::Sink { connector, .. } = &self.kind else { return None };
        Some(connector.facts())
    }

    /// Returns `None` unless the component is a result.
    pub fn result(&self) -> Option<&DeclaredResult> {
        let Kind::Result(result) = &self.kind else { return None };
        Some(result)
    }

    pub fn reads_stdin(&self) -> bool {
        self.source_facts().is_some_and(|facts| facts.is_stdio)
    }

    pub fn writes_stdout(&self) -> bool {
        self.sink_facts().is_some_and(|facts| facts.is_stdio)
    }

    /// Returns the local path that the component uses, and whether the file declares it as shared.
    pub fn local_path(&self) -> Option<(&Path, bool)> {
        match &self.kind {
            Kind::Source { connector, keys } => Some((connector.local_path()?, keys.shared)),
            Kind::Sink { connector, shared, .. } => Some((connector.local_path()?, *shared)),
            Kind::Query { .. } | Kind::Operator(_) | Kind::View(_) | Kind::Result(_) => None,
        }
    }
}

impl Pipeline {
    /// Returns the topology's name.
    pub fn name(&self) -> &str {
        &self.top.name
    }

    /// Returns the topology's number of key groups.
    pub fn key_groups(&self) -> u16 {
        self.top.key_groups.unwrap_or(squall_types::topology::Topology::DEFAULT_KEY_GROUPS)
    }

    /// Returns `true` if the topology takes checkpoints on a cluster or with a state directory.
    pub fn has_checkpoints(&self) -> bool {
        match &self.checkpoints {
            Some(keys) => keys.enabled != Some(false),
            None => self.components.iter().any(Component::is_stateful) || self.can_commit_once(),
        }
    }

    /// Returns the names of the results that clients can read.
    pub fn results(&self) -> Vec<&str> {
        self.components.iter().filter_map(Component::result).map(|result| result.name.as_str()).collect()
    }

    /// Returns the checkpoint settings, with the default store.
    pub(crate) fn checkpoints(&self) -> Option<Checkpoints> {
        let interval = self.checkpoints.as_ref().and_then(|keys| keys.interval);
        self.has_checkpoints().then(|| interval.map_or_else(Checkpoints::default, |it| Checkpoints::new(it.0)))
    }

    pub(crate) fn component(&self, id: &str) -> Option<&Component> {
        self.components.iter().find(|component| component.id == id)
    }

    /// Returns the JSON Schema of the options of the connector `id` in `section`, or null if it is not a connector.
    pub(crate) fn connector_schema(&self, section: &str, id: &str) -> serde_json::Value {
        let schema = match (section, self.component(id).map(|component| &component.kind)) {
            ("spout", Some(Kind::Source { connector, .. })) => Some(connector.schema()),
            ("sink", Some(Kind::Sink { connector, .. })) => Some(connector.schema()),
            ("table", _) => self.tables.iter().find(|table| table.id == id).map(|table| table.connector.schema()),
            _ => None,
        };
        schema.unwrap_or_default()
    }

    /// Returns the components that read a stream.
    pub(crate) fn readers(&self, stream: &str) -> Vec<&Component> {
        self.components.iter().filter(|component| component.inputs.iter().any(|input| input == stream)).collect()
    }

    /// Returns the columns that a sink, view or result reads, or that a spout or bolt emits.
    pub(crate) fn schema_of(&self, component: &Component) -> &StreamSchema {
        match component.kind {
            Kind::Sink { .. } | Kind::View(_) | Kind::Result(_) => &self.streams[&component.inputs[0]],
            _ => &self.streams[&component.id],
        }
    }
}
