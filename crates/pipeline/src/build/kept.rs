//! Tells the slots to keep rejected records, and decides which of them each component can take again.

use std::collections::BTreeSet;

use squall_connectors::facts::History;
use squall_operators::ResultInput;
use squall_sql::StreamSchema;
use squall_sql::physical::PhysicalNode;
use squall_types::rejected::{DEFAULT_LIMIT, KEEPING, Keeping, RECORDS_LOSSES, RESEND, Resend};
use squall_types::setting::Setting;
use squall_types::topology::rebuild::Writes;
use squall_types::topology::{Component as Part, Topology};
use xxhash_rust::xxh3::xxh3_64;

use super::{Builder, Target, pushdown};
use crate::document::Node;
use crate::model::{Component, Kind, Pipeline, owner};

const IS_CHANGE: &str = "it is a change, and a later change of its key may have been applied; rebuild";
const HAS_CHANGED_STATE: &str = "the bolt has state, which later rows have changed; rebuild";
const IS_LATE: &str = "the windows of its time may have closed; rebuild";

impl Pipeline {
    /// Returns the size at which the store of rejected records is full.
    fn rejected_limit(&self) -> u64 {
        let written = self.root.get("state").and_then(|state| state.get("max_rejected")).and_then(Node::as_text);
        written.and_then(|size| squall_types::size::parse(size).ok()).unwrap_or(DEFAULT_LIMIT)
    }

    fn option_of(&self, component: &Component, key: &str) -> Option<&Node> {
        self.root.get(component.section())?.get(&component.id)?.get(key)
    }
}

/// The effect that a row has on the components after it, if it arrives after later rows.
#[derive(Default)]
struct Consequences {
    /// A component in which it would replace a later row.
    overwrites: Option<String>,
    /// Whether a bolt could drop it as late.
    has_windows: bool,
}

impl Builder<'_> {
    /// Adds the settings for rejected records and lost input. All components must have been added.
    pub(super) fn keep_rejected(&mut self) {
        let pipeline = self.pipeline;
        let is_durable = matches!(self.target, Target::Resumable | Target::Cluster);
        let description = self.topology.topology().clone();

        for component in &pipeline.components {
            for part in description.components.iter().filter(|part| owner(part.id.as_str()) == component.id) {
                if part.inputs.is_empty() && pipeline.option_of(component, "on_loss").is_none() {
                    self.set_on(part, &RECORDS_LOSSES, true);
                }
                if is_durable && part.streams.iter().any(|stream| stream.id.as_str() == squall::REJECTED) {
                    self.set_on(part, &RESEND, self.resend(component, part, &description));
                }
            }
        }

        if is_durable {
            let can_return = |it: &Component| it.source_facts().is_some_and(|facts| facts.history != History::Live);
            let keeping = Keeping {
                limit: pipeline.rejected_limit(),
                pauses: pipeline.components.iter().any(can_return),
                ends_for_good: pipeline.components.iter().any(Component::is_stateful),
            };
            self.topology.set(&KEEPING, keeping);
        }
    }

    fn set_on<T: serde::Serialize>(&mut self, part: &Part, setting: &Setting<T>, value: T) {
        let set = self.topology.set_config(Some(part.id.as_str()), setting.key(), serde_json::json!(value));
        set.expect("the component has been added");
    }

    /// Returns the rules for one of the runtime's components that make up `component`.
    fn resend(&self, component: &Component, part: &Part, description: &Topology) -> Resend {
        let mut resend = Resend { form: self.form(component, part), unused: self.unused(part), ..Resend::default() };

        if let Kind::Sink { connector, .. } = &component.kind {
            let output = self.output_of(component, connector.as_ref());
            let columns = &self.pipeline.schema_of(component).columns;
            resend.is_net = output.is_net;
            match output.writes {
                Writes::Appends | Writes::Final => {}
                Writes::Upserts => resend.key = Some(output.key.iter().map(|it| columns[*it].name.clone()).collect()),
                Writes::Log | Writes::Versions => resend.obstacle = Some(IS_CHANGE.to_owned()),
            }
            return resend;
        }

        let mut later = Consequences::default();
        self.follow(component, &mut later, &mut BTreeSet::new());
        let is_source = matches!(component.kind, Kind::Source { .. });
        let has_time_field = self.pipeline.schema_of(component).event_time.is_some();

        resend.has_windows = later.has_windows;
        resend.obstacle = if self.handles_changes(component) {
            Some(IS_CHANGE.to_owned())
        } else if has_state_before(part, description) {
            Some(HAS_CHANGED_STATE.to_owned())
        } else if later.has_windows && !(is_source && has_time_field) {
            // Only a source can compare a row with the watermark.
            Some(IS_LATE.to_owned())
        } else {
            later.overwrites.map(|name| format!("it could replace a later row of its key in `{name}`; rebuild"))
        };
        resend
    }

    /// Returns `true` if a source emits changes, or a bolt reads them.
    fn handles_changes(&self, component: &Component) -> bool {
        if let Kind::Source { connector, .. } = &component.kind {
            return connector.change_key().is_some();
        }

        let is_updating = |input: &String| self.pipeline.streams.get(input).is_some_and(StreamSchema::is_updating);
        component.inputs.iter().any(is_updating) || self.pipeline.follows_change_rows(component)
    }

    /// Adds the consequences of a row that enters `component`.
    fn follow(&self, component: &Component, later: &mut Consequences, visited: &mut BTreeSet<String>) {
        if !visited.insert(component.id.clone()) {
            return;
        }

        let mut absorbs_order = false;
        let depends_on_order = match &component.kind {
            Kind::Source { .. } | Kind::View(_) => false,
            Kind::Query { query, .. } => {
                let nodes = &query.lowered().nodes;
                later.has_windows |= nodes.iter().any(PhysicalNode::drops_late_rows);
                // The query's own results then reach its readers in order.
                absorbs_order =
                    self.pipeline.schema_of(component).is_updating() || nodes.iter().any(PhysicalNode::closes_windows);
                nodes.iter().any(|node| node.transform.reads_arrival())
            }
            Kind::Operator(_) => component.is_stateful(),
            Kind::Result(result) => result.input == ResultInput::Identified,
            Kind::Sink { connector, .. } => self.output_of(component, connector.as_ref()).writes == Writes::Upserts,
        };
        if depends_on_order {
            later.overwrites.get_or_insert_with(|| component.id.clone());
        }

        if !absorbs_order {
            for reader in self.pipeline.readers(&component.id) {
                self.follow(reader, later, visited);
            }
        }
    }

    /// Hashes the columns of a component's inputs. The later stages of a query also depend on its text.
    fn form(&self, component: &Component, part: &Part) -> u32 {
        let mut text = String::new();
        for schema in component.inputs.iter().filter_map(|input| self.pipeline.streams.get(input)) {
            for column in &schema.columns {
                text += &format!("{:?} {}, ", column.name, column.data_type);
            }
            text += "; ";
        }

        if part.inputs.iter().any(|input| owner(input.from.as_str()) == component.id) {
            text += self.pipeline.option_of(component, "sql").and_then(Node::as_text).unwrap_or_default();
        }
        xxh3_64(text.as_bytes()) as u32
    }

    /// Returns the fields that the sources before a component do not decode.
    fn unused(&self, part: &Part) -> Vec<String> {
        let mut unused = Vec::new();
        for source in part.inputs.iter().filter_map(|input| self.pipeline.component(input.from.as_str())) {
            if !matches!(source.kind, Kind::Source { .. }) {
                continue;
            }
            let Some(used) = pushdown::plan(self.pipeline, source).used else { continue };

            let schema = self.pipeline.schema_of(source);
            for (index, column) in schema.columns.iter().enumerate() {
                if !used.contains(&index) && schema.arrival_time != Some(index) && schema.event_time != Some(index) {
                    unused.push(column.name.clone());
                }
            }
        }
        unused
    }
}

/// Returns `true` if a stage has state, or follows a stage of the same bolt that has.
fn has_state_before(part: &Part, description: &Topology) -> bool {
    let is_earlier = |stage: &&Part| {
        owner(stage.id.as_str()) == owner(part.id.as_str()) && part.inputs.iter().any(|input| input.from == stage.id)
    };
    let mut earlier = description.components.iter().filter(is_earlier);
    !part.keeps.is_empty() || earlier.any(|stage| has_state_before(stage, description))
}
