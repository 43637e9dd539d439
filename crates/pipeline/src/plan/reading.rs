//! Decides how each sink, view, result and alert reads an updating result.

use squall::Column;
use squall_connectors::registry::OptionError;
use squall_operators::Delivery;
use squall_sql::StreamSchema;

use crate::connectors::AnySink;
use crate::document::Node;
use crate::keys::Emit;
use crate::model::{Component, DeclaredResult, Kind, Pipeline, producers};
use crate::options::has_choice;

/// The value of `format` with which a sink writes a change log.
const LOG_FORMAT: &str = "debezium-json";

/// The form in which a component gets the changes of its input.
#[derive(Clone, Debug)]
pub(crate) struct Reading {
    pub delivery: Delivery,
    /// The columns that identify a row, if any do.
    pub key: Option<Vec<usize>>,
    /// Whether the component uses only the result for the whole input.
    pub is_final: bool,
}

impl Reading {
    /// Returns a reading by the result's shortest key, if it has one.
    pub fn by_own_key(delivery: Delivery, schema: &StreamSchema) -> Self {
        Self { delivery, key: schema.unique_keys().next().cloned(), is_final: delivery == Delivery::Final }
    }

    /// Returns upserts by the columns that identify a row of a result.
    pub fn of_result(result: &DeclaredResult) -> Self {
        Self { delivery: Delivery::Upserts, key: Some(result.layout.identity.clone()), is_final: false }
    }

    /// Returns upserts by the columns `names`, which must identify a row.
    pub fn upserts(schema: &StreamSchema, names: &[String]) -> Result<Self, OptionError> {
        let position = |name: &String| schema.columns.iter().position(|column| column.name == *name);
        let key: Vec<_> = names.iter().filter_map(position).collect();
        // An unknown name is reported with the component's other options.
        if key.len() < names.len() || schema.unique_keys().any(|own| own.iter().all(|column| key.contains(column))) {
            return Ok(Self { delivery: Delivery::Upserts, key: Some(key), is_final: false });
        }
        let help = match schema.unique_keys().next() {
            Some(own) => format!("write key = {:?}", Vec::from_iter(own.iter().map(|it| &schema.columns[*it].name))),
            None => {
                "select the keys of the query's GROUP BY or PARTITION BY, or add DISTINCT ON with this key".to_owned()
            }
        };
        Err(OptionError::new("key", format!("this key does not identify a row of the updating result; {help}")))
    }

    /// Returns a change log by the columns `names`, which must identify a row, or by the result's own key if there are none.
    pub fn log(schema: &StreamSchema, names: &[String]) -> Result<Self, OptionError> {
        if names.is_empty() {
            return Ok(Self::by_own_key(Delivery::Log, schema));
        }
        Ok(Self { delivery: Delivery::Log, ..Self::upserts(schema, names)? })
    }

    /// Returns the reading of a sink, or `None` if it reads its input's rows as they are.
    pub fn of_sink(
        connector: &dyn AnySink,
        node: &Node,
        emit: Option<Emit>,
        inputs: &[&StreamSchema],
    ) -> Result<Option<Self>, OptionError> {
        let is_log = node.get("format").and_then(Node::as_text) == Some(LOG_FORMAT);
        if emit == Some(Emit::Upsert) && (is_log || !connector.can_delete()) {
            let message = "only PostgreSQL, MySQL, Redis and Kafka can upsert, with a `key` and without debezium-json";
            return Err(OptionError::new("emit", message));
        }
        let Some(schema) = inputs.iter().find(|schema| schema.is_updating()) else { return Ok(None) };
        let must_change = is_log || emit.is_some() || inputs.iter().any(|schema| schema.has_changes);
        let upserts = connector.can_delete() && (connector.is_idempotent() || emit == Some(Emit::Upsert));
        match inputs {
            // The rows of GROUP BY replace each other, and only HAVING can remove one.
            [_] if !must_change => {
                Ok(Self::upserts(schema, connector.key()).ok().filter(|_| upserts && schema.removes_rows()))
            }
            _ if !must_change => Ok(None),
            [_] if emit == Some(Emit::Final) => Ok(Some(Self::by_own_key(Delivery::Final, schema))),
            [_] if is_log && node.get("value").is_some() => {
                Err(OptionError::new("value", "a change has all columns; select those that you need in the query"))
            }
            [_] if is_log => Ok(Some(Self::by_own_key(Delivery::Log, schema))),
            [_] if upserts => Self::upserts(schema, connector.key()).map(Some),
            [_] => Err(OptionError::new(
                "input",
                format!("the input updates its rows, but this sink only appends; {}", choices(connector)),
            )),
            _ => Err(OptionError::new(
                "input",
                "an updating result must be a sink's only input; combine the inputs with UNION ALL",
            )),
        }
    }

    /// Returns the columns that the component gets.
    pub fn columns(reading: Option<&Self>, result: &[Column]) -> Vec<Column> {
        result.iter().cloned().chain(reading.into_iter().flat_map(|it| it.delivery.columns())).collect()
    }
}

impl Pipeline {
    /// Returns the way in which a component reads an updating result, unless it is a query or takes the rows as they are.
    pub(crate) fn reading(&self, component: &Component) -> Option<Reading> {
        match &component.kind {
            Kind::Sink { reading, .. } => reading.clone(),
            Kind::Operator(operators) => operators.reading.clone(),
            Kind::View(_) => {
                let schema = self.schema_of(component);
                schema.removes_rows().then(|| Reading::by_own_key(Delivery::Changes, schema))
            }
            Kind::Result(result) => self.schema_of(component).is_updating().then(|| Reading::of_result(result)),
            Kind::Source { .. } | Kind::Query { .. } => None,
        }
    }

    /// Returns `true` if a bolt before `sink`, such as an alert or a script, turns net changes into appended rows.
    ///
    /// Net changes depend on where the barriers fall, so a replay need not repeat such a row, or emit the one that undoes
    /// it. Rejected and late rows do not count, because no later row undoes them.
    pub(crate) fn follows_changes(&self, sink: &Component) -> bool {
        producers(&self.components, &sink.inputs).into_iter().any(|it| self.reading(it).is_some())
    }

    /// Returns `true` if a component's rows come from a `changes` bolt, so that each is valid only after the earlier ones.
    pub(crate) fn follows_change_rows(&self, component: &Component) -> bool {
        producers(&self.components, &component.inputs).into_iter().any(Component::emits_change_rows)
    }
}

/// Returns the ways in which a sink that only appends can get an updating result.
fn choices(connector: &dyn AnySink) -> String {
    let has_log = has_choice(&connector.schema(), "format", LOG_FORMAT);
    let log = if has_log { format!(", or set format = \"{LOG_FORMAT}\"") } else { String::new() };

    format!(
        "for its changes, read it through a bolt with type = \"changes\"{log}; for the last result of input that ends, \
         set emit = \"final\"; or write to PostgreSQL, MySQL or Redis with a `key`, or to Kafka with emit = \"upsert\""
    )
}
